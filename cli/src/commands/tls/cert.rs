//! `usher tls cert create`: creates a certificate for an agent or for a client of the API.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    process::ExitCode,
};

use rcgen::{Issuer, KeyPair};
use usher_model::api::format_time;
use usher_net::tls::{
    ValidityPeriod, certificate,
    issuing::{self, CertificateSubject},
    pem,
};

use super::certificate_files::save;
use crate::{commands::CommandError, output::Output};

/// Create a certificate signed by the CA
///
/// Writes the certificate DC-KIND-DOMAIN-N.pem and the key
/// DC-KIND-DOMAIN-N-key.pem, where N is the first free number. With a server
/// certificate an agent can act as a server: give it to servers only.
///
/// Examples:
///     usher tls cert create -server
///     usher tls cert create -client -dc=east
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Create a certificate for a server.
    #[arg(long)]
    server: bool,
    /// Create a certificate for a client agent.
    #[arg(long)]
    client: bool,
    /// Create a certificate for commands and other clients of the HTTP API.
    #[arg(long)]
    cli: bool,
    /// Certificate of the CA [default: DOMAIN-agent-ca.pem]
    #[arg(long, value_name = "file")]
    ca: Option<PathBuf>,
    /// Private key of the CA [default: DOMAIN-agent-ca-key.pem]
    #[arg(long, value_name = "file")]
    key: Option<PathBuf>,
    /// Validity in days.
    #[arg(long, value_name = "days", default_value_t = 365)]
    days: u32,
    /// Datacenter of the agent.
    #[arg(long, value_name = "name", default_value = "dc1")]
    dc: String,
    /// Domain of the agents.
    #[arg(long, value_name = "domain", default_value = "consul")]
    domain: String,
    /// With -server: name of the node, for NODE.server.DC.DOMAIN.
    #[arg(long, value_name = "name")]
    node: Option<String>,
    /// Additional DNS name of the agent. May be given several times.
    #[arg(long, value_name = "name")]
    additional_dnsname: Vec<String>,
    /// Additional IP address of the agent. May be given several times.
    #[arg(long, value_name = "address")]
    additional_ipaddress: Vec<String>,
}

/// The text is the one of Consul.
const SERVER_WARNING: &str = "\
==> WARNING: Server Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.";

pub(super) fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let kind = args.kind()?;
    let default_path = |suffix: &str| PathBuf::from(format!("{}-agent-{suffix}.pem", args.domain));
    let ca = args.ca.clone().unwrap_or_else(|| default_path("ca"));
    let key = args.key.clone().unwrap_or_else(|| default_path("ca-key"));
    let (issuer, ca_validity) = issuer(&ca, &key)?;
    if args.server {
        out.step(SERVER_WARNING)?;
    }
    out.step(format!("==> Using {} and {}", ca.display(), key.display()))?;

    let certificate = issuing::create_certificate(args.subject(kind)?, args.days, &issuer)?;
    save(&certificate, &free_files(&format!("{}-{kind}-{}", args.dc, args.domain)), out)?;
    let (_, validity) = issuing::first_certificate(&certificate.certificate).map_err(issuing::IssueError::from)?;
    if let Some(ca_validity) = ca_validity.filter(|of_ca| of_ca.end < validity.end) {
        out.problem(format!(
            "Warning: the CA expires on {}, before this certificate. Replace it by then: see docs/tls.md#rotate-the-ca",
            format_time(ca_validity.end)
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Loads the authority, after checking that its certificate and key match.
fn issuer(ca: &Path, key: &Path) -> Result<(Issuer<'static, KeyPair>, Option<ValidityPeriod>), CommandError> {
    let failed = |error: &dyn std::fmt::Display| CommandError::Other(format!("Error reading the CA: {error}"));
    certificate::load(ca, key).map_err(|error| failed(&error))?;
    let certificates = pem::read_certificates(ca).map_err(|error| failed(&error))?;
    let key = pem::read_private_key(key).map_err(|error| failed(&error))?;
    let key = KeyPair::try_from(&key).map_err(|error| failed(&error))?;
    let first = certificates.first().ok_or_else(|| failed(&pem::PemError::NoCertificate))?;
    Ok((issuing::issuer(first, key).map_err(|error| failed(&error))?, ValidityPeriod::of(first)))
}

/// Names of the files with the first free number.
fn free_files(prefix: &str) -> [String; 2] {
    let mut number = 0u32;
    loop {
        let files = [format!("{prefix}-{number}.pem"), format!("{prefix}-{number}-key.pem")];
        if files.iter().all(|file| !Path::new(file).exists()) {
            return files;
        }
        number += 1;
    }
}

impl Args {
    fn kind(&self) -> Result<&'static str, CommandError> {
        match [self.server, self.client, self.cli] {
            [true, false, false] => Ok("server"),
            [false, true, false] => Ok("client"),
            [false, false, true] => Ok("cli"),
            _ => Err(CommandError::Usage("Please provide one of -server, -client and -cli".into())),
        }
    }

    fn subject(&self, kind: &str) -> Result<CertificateSubject, CommandError> {
        let common_name = format!("{kind}.{}.{}", self.dc, self.domain);
        let mut names = self.additional_dnsname.clone();
        names.extend(self.node.iter().filter(|_| self.server).map(|node| format!("{node}.{common_name}")));
        let mut addresses = Vec::new();
        for text in &self.additional_ipaddress {
            let address: IpAddr = text
                .parse()
                .map_err(|_| CommandError::Usage(format!("-additional-ipaddress: {text:?} is not an IP address")))?;
            addresses.push(address);
        }
        Ok(CertificateSubject { common_name, names, addresses, is_agent: !self.cli })
    }
}
