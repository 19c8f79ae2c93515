//! Admission of client agents, on connections without a client certificate: a host gets what it needs to join for a
//! ticket, and an agent gets a certificate for the node that its token is for.

use std::net::IpAddr;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use usher_catalog::{acl::Secret, proposal::ClusterError};
use uuid::Uuid;

/// The node of an agent, with the token that proves it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentIdentity {
    pub node: String,
    /// Secret of a token that may write the node.
    pub token: Secret,
    /// See [`JoinRequest::can_return`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub can_return: bool,
}

/// A request for a certificate by an agent that says which one it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IdentifiedRequest {
    pub(crate) identity: AgentIdentity,
    /// The certificate signing request, in DER.
    #[serde(with = "usher_model::binary")]
    pub(crate) request: Vec<u8>,
}

/// A host's request for a token of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinRequest {
    pub node: String,
    /// Secret of the ticket, or of the token that the host has.
    pub ticket: Secret,
    /// Secret of the token that the host wants, chosen by itself: so it can repeat a request whose answer was lost.
    pub token: Secret,
    /// Whether the host asks for another token when its own has ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub can_return: bool,
    /// Services that were registered at the host with tokens that are replaced.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// Those tokens.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_tokens: Vec<Secret>,
}

impl JoinRequest {
    pub fn new(node: &str, ticket: Secret, token: Secret) -> Self {
        Self { node: node.to_owned(), ticket, token, can_return: true, ..Self::default() }
    }
}

/// The data with which a host joins the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinReply {
    /// The gossip key; empty if gossip is not encrypted.
    pub gossip_key: String,
    /// Gossip addresses of servers.
    pub join: Vec<String>,
    /// Certificate of the authority that signs for the servers, in PEM.
    pub authority: String,
    /// The token has ended, and the host gets the gossip key only with another one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub must_renew: bool,
    /// Fingerprints of the cluster's tokens that rotations replace or have replaced.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<String>,
}

/// Admits client agents on a server.
pub trait HostAdmission: Send + Sync {
    /// Checks that the token is one for the node, and returns its accessor id; `None` without access control.
    fn identify(&self, identity: AgentIdentity, caller: IpAddr) -> BoxFuture<'_, Result<Option<Uuid>, ClusterError>>;

    /// Exchanges a ticket for a token of the host's own.
    fn admit(&self, request: JoinRequest, caller: IpAddr) -> BoxFuture<'_, Result<JoinReply, ClusterError>>;

    /// Refuses a certificate that was signed for the token with that accessor id if the token was deleted.
    fn check_certificate(&self, accessor: Uuid) -> BoxFuture<'_, Result<(), ClusterError>>;

    /// Ends when the token with that accessor id is deleted: certificates that it was used for are revoked then.
    fn revocation(&self, accessor: Uuid) -> BoxFuture<'static, ()>;
}
