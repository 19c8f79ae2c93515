//! The strings with which agents join a secured cluster: JSON in base64. Pure.

use std::net::SocketAddr;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use usher_catalog::acl::Secret;
use usher_invariant::DebugUnwrap as _;
use usher_net::tls::issuing::{self, IssuedCertificate};
use uuid::Uuid;

use super::error::SecureError;

/// Environment variable with the join string. A command line would be visible to every user of the host.
pub const JOIN_VARIABLE: &str = "USHER_JOIN";

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum JoinString {
    /// The string of `join-servers` or `join-clients`.
    Bundle(Box<JoinBundle>),
    Ticket(Box<JoinTicket>),
}

/// Settings and secrets that the agents of a cluster share.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct JoinBundle {
    /// Agents to join.
    pub join: Vec<String>,
    /// The gossip key.
    pub encrypt: String,
    pub ca: String,
    /// For a server's chain, by which hosts that know a former authority accept it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cross_certificates: String,
    /// Secret of the token for agents.
    pub agents: String,
    /// Datacenter and domain; `None` for those of the agent's own configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<(String, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub servers: Option<ServerSecrets>,
}

/// Secrets for servers only.
#[derive(Clone, Serialize, Deserialize)]
pub struct ServerSecrets {
    pub ca_key: String,
    /// Secret of the token that may do everything.
    pub management: String,
}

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

impl JoinString {
    /// Line breaks in it do not count.
    pub fn parse(given: &str) -> Result<Self, SecureError> {
        let text: String = given.split_whitespace().collect();
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| SecureError::InvalidJoinString)?;
        serde_json::from_slice(&bytes).map_err(|_| SecureError::InvalidJoinString)
    }

    pub fn to_text(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).debug_unwrap())
    }
}

impl JoinBundle {
    /// Creates the authority, keys and tokens of a new cluster.
    pub fn for_new_cluster() -> Result<Self, SecureError> {
        let IssuedCertificate { certificate: ca, key: ca_key } = issuing::create_authority(issuing::DEFAULT_DAYS, &[])?;
        let [management, agents] = [(); 2].map(|()| Uuid::new_v4().to_string());
        let servers = Some(ServerSecrets { ca_key, management });
        Ok(Self { encrypt: usher_gossip::generate_key(), ca, agents, servers, ..Self::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_join_string_is_refused() {
        for broken in ["", "x", "e30"] {
            assert!(matches!(JoinString::parse(broken), Err(SecureError::InvalidJoinString)), "{broken}");
        }
    }

    #[test]
    fn line_breaks_do_not_count() {
        let bundle = JoinBundle::for_new_cluster().unwrap();
        let mut text = JoinString::Bundle(Box::new(bundle.clone())).to_text();
        text.insert_str(20, "\r\n");
        let JoinString::Bundle(parsed) = JoinString::parse(&format!(" {text}\n")).unwrap() else { panic!("a ticket") };
        assert_eq!(parsed.encrypt, bundle.encrypt);
    }
}
