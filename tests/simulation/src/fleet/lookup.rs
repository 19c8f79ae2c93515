//! The client of an agent's DNS and HTTP. It reduces a response to the places to which a program would connect.

use std::{net::IpAddr, sync::Arc, time::Duration};

use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType},
};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};
use usher_dns::serve::DnsHandle;
use usher_http::RoutedApi;

use super::{question::Question, world::HOSTS};
use crate::{closed_cluster::MANAGEMENT, layout};

/// Time after which a client gives up.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) enum LookupAnswer {
    /// The host's agent does not run.
    NoAgent,
    /// An error, or no response in time.
    Failure,
    /// Empty if the agent says that there is no instance.
    Targets(Vec<Target>),
    ServiceNames(Vec<String>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) address: IpAddr,
    /// `None` in an A record.
    pub(crate) port: Option<u16>,
}

pub(super) async fn ask(question: Question, dns: &DnsHandle, api: &Arc<RoutedApi>) -> LookupAnswer {
    let lookup = async {
        match question.record_type {
            Some(record_type) => ask_dns(dns, question.name, record_type).await,
            None => ask_http(api, &question.to_string()).await,
        }
    };
    timeout(PATIENCE, lookup).await.unwrap_or(LookupAnswer::Failure)
}

async fn ask_dns(dns: &DnsHandle, name: &str, record_type: RecordType) -> LookupAnswer {
    let mut request = Message::query();
    request.add_query(Query::query(Name::from_ascii(name).unwrap(), record_type));
    let response = Message::from_vec(&dns.answer_stream_query(&request.to_vec().unwrap()).await).unwrap();
    if !matches!(response.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain) {
        return LookupAnswer::Failure;
    }
    let target_in = |record: &Record| match &record.data {
        RData::SRV(srv) => {
            let mut of_target = response.additionals.iter().filter(|additional| additional.name == srv.target);
            let address = of_target.find_map(|additional| additional.data.ip_addr())?;
            Some(Target { address, port: Some(srv.port) })
        }
        other => Some(Target { address: other.ip_addr()?, port: None }),
    };
    LookupAnswer::Targets(response.answers.iter().filter_map(target_in).collect())
}

async fn ask_http(api: &Arc<RoutedApi>, path: &str) -> LookupAnswer {
    let Some(body) = get(api, path).await else { return LookupAnswer::Failure };
    match serde_json::from_str(&body).unwrap() {
        Value::Array(entries) => LookupAnswer::Targets(entries.iter().map(target_in_entry).collect()),
        Value::Object(services) => LookupAnswer::ServiceNames(services.keys().cloned().collect()),
        other => panic!("{path} returns {other}"),
    }
}

/// The target in an entry of `/v1/health/service` or `/v1/catalog/service`.
fn target_in_entry(entry: &Value) -> Target {
    let (address, port) = match entry.get("Service") {
        Some(service) => (&service["Address"], &service["Port"]),
        None => (&entry["ServiceAddress"], &entry["ServicePort"]),
    };
    let address = address.as_str().unwrap();
    let named_host = || HOSTS.into_iter().find(|host| layout::name(*host) == address).unwrap();
    Target {
        address: address.parse().unwrap_or_else(|_| layout::address(named_host())),
        port: Some(port.as_u64().unwrap().try_into().unwrap()),
    }
}

/// The body of the response, if the request succeeds.
pub(super) async fn get(api: &Arc<RoutedApi>, path: &str) -> Option<String> {
    let (mut client, server) = tokio::io::duplex(64 * 1024);
    tokio::spawn(usher_http::serve_stream(api.clone(), server));
    let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nX-Consul-Token: {MANAGEMENT}\r\n\r\n");
    client.write_all(request.as_bytes()).await.ok()?;
    let mut response = String::new();
    client.read_to_string(&mut response).await.ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    head.starts_with("HTTP/1.0 200").then(|| body.to_owned())
}
