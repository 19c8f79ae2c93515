//! `dns`: sends a DNS query to a server; passes if the response has the expected records.
//!
//! `dns` is the name, `dns_type` the type (default `A`), `dns_server` the server's address (default port 53). With
//! `dns_expect` every value in it must be among the answer's records of that type, in zone-file format; otherwise one
//! record of the type is enough. Names are compared without case and final dot, addresses as addresses. Records of
//! other types, such as CNAMEs on the way, are ignored.
//!
//! The query goes over UDP, repeated every second without a response, and over TCP after a truncated response.

mod normalize;
mod query;

use std::net::IpAddr;

use async_trait::async_trait;
use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{Name, RecordType},
};
use usher_model::check::CheckSpec;
use usher_net::dial::{HostPort, HostPortError, TimeLimit};

use super::{CheckOutcome, ProbeError, ProbeOptions, ProbeRunner, critical, error_outcome, passing};

const PORT: u16 = 53;

/// A DNS check.
pub(super) struct DnsProbe {
    server: HostPort,
    name: Name,
    record_type: RecordType,
    /// Normalised values.
    expected: Box<[String]>,
    output_max: usize,
}

impl DnsProbe {
    pub(super) fn parse(spec: &CheckSpec, options: &ProbeOptions) -> Result<Self, ProbeError> {
        if spec.dns_server.is_empty() {
            return Err(ProbeError("Missing DNSServer: a DNS check queries this server".to_owned()));
        }
        let server =
            server(&spec.dns_server).map_err(|error| ProbeError::field("DNSServer", &spec.dns_server, error))?;
        let mut name = Name::from_str_relaxed(&spec.dns).map_err(|error| ProbeError::field("DNS", &spec.dns, error))?;
        name.set_fqdn(true);
        let kind = match spec.dns_type.to_ascii_uppercase().as_str() {
            "" => RecordType::A,
            "ANY" | "AXFR" | "IXFR" | "OPT" | "TSIG" | "ZERO" => return Err(unknown_type(spec)),
            known => known.parse().map_err(|_| unknown_type(spec))?,
        };
        if spec.dns_expect.iter().any(String::is_empty) {
            return Err(ProbeError::field("DNSExpect", "", "a record cannot be empty"));
        }
        let expected = spec.dns_expect.iter().map(|value| normalize::normalize(kind, value)).collect();
        Ok(Self { server, name, record_type: kind, expected, output_max: options.output_max(spec) })
    }

    fn query_text(&self) -> String {
        format!("DNS {} {} @{}", self.name, self.record_type, self.server)
    }

    fn evaluate(&self, response: &Message) -> CheckOutcome {
        let query = self.query_text();
        let code = response.metadata.response_code;
        if code != ResponseCode::NoError {
            return critical(format!("{query}: {}", format!("{code:?}").to_ascii_uppercase()));
        }
        let records = response.answers.iter().filter(|record| record.record_type() == self.record_type);
        let mut found: Vec<String> =
            records.map(|record| normalize::normalize(self.record_type, &record.data.to_string())).collect();
        // Resolvers rotate records: the same set has to give the same output.
        found.sort_unstable();
        found.dedup();
        let records_text = self.format_records(&found);
        if found.is_empty() {
            return critical(format!("{query}: no record of this type"));
        }
        let missing: Vec<&str> =
            self.expected.iter().filter(|value| !found.contains(value)).map(String::as_str).collect();
        if missing.is_empty() {
            return passing(format!("{query}: {records_text}"));
        }
        critical(format!("{query}: {records_text}; missing: {}", missing.join(", ")))
    }

    fn format_records(&self, found: &[String]) -> String {
        let mut text = found.join(", ");
        let end = (0..=self.output_max.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
        text.truncate(end.unwrap_or(0));
        text
    }
}

#[async_trait]
impl ProbeRunner for DnsProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        match self.query(limit).await {
            Ok(response) => self.evaluate(&response),
            Err(error) => error_outcome(format!("{}: {error}", self.query_text()), &error),
        }
    }
}

fn unknown_type(spec: &CheckSpec) -> ProbeError {
    ProbeError::field("DNSType", &spec.dns_type, "it is not a type that can be queried")
}

fn server(address: &str) -> Result<HostPort, HostPortError> {
    if address.parse::<IpAddr>().is_ok() {
        return Ok(HostPort::new(address, PORT));
    }
    match HostPort::parse(address) {
        Err(HostPortError::NoPort) => HostPort::parse(&format!("{address}:{PORT}")),
        read => read,
    }
}

#[cfg(test)]
mod tests;
