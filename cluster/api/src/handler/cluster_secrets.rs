//! The secrets of a cluster that was secured with `-secure`, and the steps in which agents replace them.

use serde::{Deserialize, Serialize};
use usher_catalog::acl::Secret;

/// Secrets that the servers of a cluster share, with those that they replace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSecrets {
    /// Certificate of the new authority, in PEM.
    pub ca: String,
    pub ca_key: Secret,
    /// Another certificate of the new authority, signed by the former one: agents that know only that accept it.
    pub cross_certificate: String,
    pub former_ca: String,
    /// The token that may do everything.
    pub management: Secret,
    pub agents: Secret,
    pub former_tokens: Vec<Secret>,
}

/// A step in replacing the secrets of an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SecretsStep {
    /// Return the secrets of the renewal that is under way here, if there is one.
    Read,
    /// Make new secrets for all servers.
    Make,
    /// Use the secrets, and trust the former authority, too.
    Use(Box<ClusterSecrets>),
    /// Trust the new authority alone.
    Finish,
    /// Use a new token on a client agent, and trust this authority alone.
    UseToken {
        token: Secret,
        /// The authority's certificate, in PEM.
        ca: String,
    },
}
