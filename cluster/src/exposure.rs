//! The ways in which strangers could use a server. A server with one of them creates no cluster. Pure.
//!
//! Only a bootstrap is refused. A cluster that exists keeps running, and can get new servers.

use std::fmt;

/// A way in which callers without a secret can read or change the cluster's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// The ports between agents listen beyond loopback, and need no gossip key.
    Gossip,
    /// The API listens beyond loopback, and needs neither a token nor a certificate.
    Api,
    /// ACLs are enabled without a default policy, so they allow everything.
    AclPolicy,
}

impl Exposure {
    /// What is open.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Gossip => "any host that reaches this server can join it",
            Self::Api => "the API listens on the network without access control",
            Self::AclPolicy => "ACLs without a default policy allow every request",
        }
    }

    fn setting(self) -> &'static str {
        match self {
            Self::Gossip => {
                "set encrypt to the same key on all agents (usher keygen), and keep encrypt_verify_incoming true"
            }
            Self::Api => "set acl { default_policy = \"deny\" }, or let the API listen only on 127.0.0.1",
            Self::AclPolicy => "set acl { default_policy = \"deny\" }",
        }
    }
}

/// The refusal to create a cluster with these exposures. Its text has several lines.
#[derive(Clone, Debug, thiserror::Error)]
pub struct OpenCluster(Vec<Exposure>);

impl OpenCluster {
    /// Fails if there is an exposure.
    pub(crate) fn check(exposures: &[Exposure]) -> Result<(), Self> {
        exposures.is_empty().ok_or_else(|| Self(exposures.to_vec()))
    }
}

impl fmt::Display for OpenCluster {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join = |text: fn(Exposure) -> &'static str| Vec::from_iter(self.0.iter().copied().map(text)).join("; ");
        writeln!(formatter, "This server does not create an open cluster: {}. Choose one:", join(Exposure::describe))?;
        writeln!(
            formatter,
            "  Secure it with secure = true (-secure), which sets up keys, TLS and ACLs. See docs/cluster.md."
        )?;
        writeln!(formatter, "  Close it yourself: {}.", join(Exposure::setting))?;
        write!(formatter, "  Leave it open with secure = false (-secure=false), if you trust all that can reach it.")
    }
}
