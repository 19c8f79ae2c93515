//! The ticket of a host that joins a closed cluster: the text that an operator gives it, and its exchange at a server.

use std::{net::SocketAddr, path::Path, time::Duration};

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use usher_catalog::acl::Secret;
use usher_net::{
    tls::{CertificateAuthorities, Options as TlsOptions, TlsConfig, TlsConfigurator},
    transport::AgentTransport,
};

use super::Agent;
pub use crate::rpc::admission::JoinReply;
use crate::{
    rpc::{admission::JoinRequest, certificate_rpc},
    server_member::ServerMember,
};

/// Time in which a server has to answer. The network of a host that starts may take a while.
const DEADLINE: Duration = Duration::from_secs(60);
/// Pause before the servers are asked again.
const PAUSE: Duration = Duration::from_millis(500);

/// A ticket, with what a host needs to present it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTicket {
    pub ticket: Secret,
    /// Addresses of the servers' RPC ports.
    pub servers: Vec<SocketAddr>,
    /// Certificates of the authorities that have signed those of the servers, in PEM.
    pub ca: String,
    pub datacenter: String,
    pub domain: String,
}

/// Reason why a host does not join with its ticket.
#[derive(Debug, thiserror::Error)]
pub enum TicketError {
    #[error(transparent)]
    Tls(#[from] usher_net::tls::TlsError),
    #[error("the cluster does not admit this host: {0}")]
    Refused(String),
    #[error("no server of the ticket can be reached: {0}")]
    Unreachable(String),
}

impl JoinTicket {
    /// The text that a host joins with.
    pub fn to_text(&self) -> String {
        // Plain values can always be encoded.
        BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    /// Exchanges the ticket for what the host `node` needs to join. `token` is the secret that its token gets, and
    /// `ca_file` the file with the ticket's authorities.
    pub fn redeem<'a>(
        &'a self,
        node: &'a str,
        token: &'a Secret,
        ca_file: &'a Path,
    ) -> BoxFuture<'a, Result<JoinReply, TicketError>> {
        Box::pin(async move {
            let authorities =
                CertificateAuthorities { file: Some(ca_file.to_owned()), ..CertificateAuthorities::default() };
            let options = TlsOptions {
                authorities,
                verify_outgoing: true,
                verify_server_hostname: true,
                domain: self.domain.clone(),
                ..TlsOptions::default()
            };
            let tls = TlsConfigurator::default();
            tls.replace(TlsConfig::read(&options)?);
            let transport = AgentTransport::new(tls, &self.datacenter);
            let request = JoinRequest { node: node.to_owned(), ticket: self.ticket.clone(), token: token.clone() };
            let until = Instant::now() + DEADLINE;
            let mut reason = "it names none".to_owned();
            loop {
                for server in &self.servers {
                    match certificate_rpc::join(&transport, *server, &request).await {
                        Ok(Ok(reply)) => return Ok(reply),
                        Ok(Err(refusal)) => return Err(TicketError::Refused(refusal)),
                        Err(error) => reason = format!("{server}: {error}"),
                    }
                }
                if self.servers.is_empty() || Instant::now() >= until {
                    return Err(TicketError::Unreachable(reason));
                }
                sleep(PAUSE).await;
            }
        })
    }
}

/// A certificate in PEM (RFC 7468).
pub(super) fn to_pem(certificate: &[u8]) -> String {
    let text = BASE64_STANDARD.encode(certificate);
    let lines = text.as_bytes().chunks(64).map(|line| format!("{}\n", String::from_utf8_lossy(line)));
    format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", lines.collect::<String>())
}

impl Agent {
    /// The ticket with that secret, for hosts of this datacenter. The error says what this server lacks.
    pub fn join_ticket(&self, ticket: Secret) -> Result<JoinTicket, String> {
        let tls = self.inner.node.connections.transport().current();
        if tls.signing_authority().is_none() {
            return Err("tickets need encrypted connections between agents, with certificates that servers sign \
                        (auto_encrypt.allow_tls, auto_encrypt.ca_key_file): see docs/security.md"
                .to_owned());
        }
        let members = self.members_lan();
        let servers = members.iter().filter_map(ServerMember::of).filter(ServerMember::is_alive);
        Ok(JoinTicket {
            ticket,
            servers: servers.map(|server| server.address).collect(),
            ca: tls.authorities().iter().map(|authority| to_pem(authority)).collect(),
            datacenter: self.options().datacenter.clone(),
            domain: tls.options().domain.clone(),
        })
    }
}
