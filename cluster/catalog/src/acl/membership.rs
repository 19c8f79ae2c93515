//! The tokens that say who belongs to a secured cluster: its first two, those of hosts, tickets and revocations.
//!
//! ```text
//!   ticket ─► host's token ─► it has left, or missed a rotation ─► return ticket ─► host's token
//!                  └─► revocation
//! ```
//!
//! Tickets and revocations permit nothing. A server takes a ticket in exchange for a token that the host keeps, which may
//! write the host's own node, and has the policies, roles and services of the ticket.
//!
//! As tokens they expire, are listed and are deleted like others, and servers of earlier releases store them.

use usher_model::{AnyCase, FoldedName};
use uuid::Uuid;

use super::{AclPolicy, AclTemplatedPolicy, AclToken, NodeIdentity, Secret};

/// Template of a ticket for one host. Its name is that of the host, or empty for one that is not known yet.
pub(super) const TICKET: &str = "builtin/ticket";
/// Template of a ticket for any number of new hosts, until it expires.
pub(super) const IMAGE_TICKET: &str = "builtin/image-ticket";
/// Template of a ticket whose secret follows from the host's name and from its former token.
pub(super) const RETURN_TICKET: &str = "builtin/return-ticket";
/// Template of the record that the host of this name was revoked.
pub(super) const REVOCATION: &str = "builtin/revocation";
/// Template of the record that a reusable ticket has admitted a host. Its name is the accessor id of that ticket.
pub(super) const ADMISSION: &str = "builtin/admission";
/// Template of the permission to read the DNSSEC keys, which sign responses.
pub(super) const DNSSEC: &str = "builtin/dnssec";
/// Template of the token that any number of agents share.
pub(super) const AGENTS: &str = "builtin/agents";
/// Description of the first token. Consul's.
const FIRST_TOKEN: &str = "Master Token";

/// A token as a ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket<'a> {
    accessor: Uuid,
    /// The host that it is for; empty for any host that is new.
    pub node: &'a str,
    /// Whether it is valid for several hosts.
    pub is_reusable: bool,
    /// Whether the cluster has made it for a host that is away.
    pub is_for_return: bool,
}

fn template(template: &str, name: &str) -> AclTemplatedPolicy {
    AclTemplatedPolicy { template: template.to_owned(), name: name.to_owned(), datacenters: Vec::new() }
}

fn add_missing<T: Clone + PartialEq>(to: &mut Vec<T>, from: impl IntoIterator<Item = T>) {
    for item in from {
        if !to.contains(&item) {
            to.push(item);
        }
    }
}

/// The constructors leave out ids and times, unless they take them.
impl AclToken {
    /// `method` of the tokens that hosts get for tickets. No auth method can have this name.
    pub const HOST_METHOD: &'static str = "builtin/host";

    /// The token of the configuration that may do everything.
    pub fn first(secret: Secret) -> Self {
        Self { secret, description: FIRST_TOKEN.to_owned(), policies: vec![AclPolicy::MANAGEMENT], ..Self::default() }
    }

    /// The token of the configuration for all agents.
    pub fn shared_by_agents(secret: Secret) -> Self {
        Self { secret, description: "Agents".to_owned(), templates: vec![template(AGENTS, "")], ..Self::default() }
    }

    /// A ticket for the host `node`, or for any new one if that is empty.
    pub fn new_ticket(node: &str, is_reusable: bool) -> Self {
        let description = match (node, is_reusable) {
            ("", false) => "Ticket for one host".to_owned(),
            ("", true) => "Ticket for hosts of an image".to_owned(),
            (node, _) => format!("Ticket for {node}"),
        };
        let templates = vec![template(if is_reusable { IMAGE_TICKET } else { TICKET }, node)];
        Self { description, templates, ..Self::default() }
    }

    /// The ticket with which the host `node` gets a successor of this token.
    pub fn return_ticket(&self, node: &str, created: u64, until: u64) -> Self {
        let secret = Self::return_secret(node, &self.secret);
        let id = secret.digest().as_bytes().iter().take(16).fold(0, |id, byte| id << 8 | u128::from(*byte));
        let mut ticket = Self {
            accessor: Uuid::from_u128(id),
            secret,
            description: format!("Ticket for the return of {node}"),
            templates: vec![template(RETURN_TICKET, node)],
            local: self.local,
            created,
            until: Some(until),
            ..Self::default()
        };
        ticket.inherit(self);
        ticket
    }

    /// Secret of the return ticket that a host's former token stands for.
    pub fn return_secret(node: &str, former: &Secret) -> Secret {
        Secret::new(Secret::new(format!("return {} {}", FoldedName::new(node), former.reveal())).fingerprint())
    }

    /// The record that a host was revoked.
    pub fn new_revocation(node: &str) -> Self {
        let description = format!("Revocation of {node}");
        let templates = vec![template(REVOCATION, node)];
        Self { description, templates, ..Self::default() }
    }

    /// The token of the agent on a node: writes the node, and reads what DNS answers.
    pub fn for_host(node: &str, datacenter: &str, secret: Secret) -> Self {
        Self {
            secret,
            description: format!("Agent of {node}"),
            nodes: vec![NodeIdentity { name: node.to_owned(), datacenter: datacenter.to_owned() }],
            templates: vec![template("builtin/dns", ""), template(DNSSEC, "")],
            method: Self::HOST_METHOD.to_owned(),
            ..Self::default()
        }
    }

    /// Adds what operators have given to the token or the ticket that this one follows.
    pub fn inherit(&mut self, former: &Self) {
        let is_given =
            |it: &&AclTemplatedPolicy| ![TICKET, IMAGE_TICKET, RETURN_TICKET, AGENTS].contains(&it.template.as_str());
        add_missing(&mut self.policies, former.policies.iter().copied());
        add_missing(&mut self.roles, former.roles.iter().copied());
        add_missing(&mut self.services, former.services.iter().cloned());
        add_missing(&mut self.nodes, former.nodes.iter().cloned());
        add_missing(&mut self.templates, former.templates.iter().filter(is_given).cloned());
        add_missing(&mut self.templates, former.as_ticket().and_then(|ticket| ticket.admission()));
    }

    /// Whether it follows from a reusable ticket, also through rotations and returns.
    pub fn is_admitted_by(&self, ticket: &Ticket<'_>) -> bool {
        ticket.admission().is_some_and(|admission| self.templates.contains(&admission))
    }

    /// The token as a ticket; `None` if it is none.
    pub fn as_ticket(&self) -> Option<Ticket<'_>> {
        let first = self.templates.first()?;
        let (is_reusable, is_for_return) = match first.template.as_str() {
            TICKET => (false, false),
            IMAGE_TICKET => (true, false),
            RETURN_TICKET => (false, true),
            _ => return None,
        };
        Some(Ticket { accessor: self.accessor, node: &first.name, is_reusable, is_for_return })
    }

    /// The host whose revocation it records.
    pub fn revoked_host(&self) -> Option<&str> {
        self.templates.first().filter(|first| first.template == REVOCATION).map(|first| first.name.as_str())
    }

    /// The host whose agent has it.
    pub fn host(&self) -> Option<&str> {
        if self.method != Self::HOST_METHOD {
            return None;
        }
        self.nodes.first().map(|identity| identity.name.as_str())
    }

    /// Whether all agents may have it.
    pub fn is_shared_by_agents(&self) -> bool {
        self.as_ticket().is_none() && self.templates.iter().any(|template| template.template == AGENTS)
    }

    /// Whether it is the token of the agent on that node.
    pub fn is_for_host(&self, node: &str) -> bool {
        self.host().map(AnyCase) == Some(AnyCase(node))
    }

    /// The host whose token or revocation it is, or the one host that may use it as a ticket.
    pub(super) fn named_host(&self) -> Option<&str> {
        self.host().or(self.revoked_host()).or(self.as_ticket().map(|ticket| ticket.node)).filter(|it| !it.is_empty())
    }

    /// Whether it is a token of a host, a ticket or a revocation.
    pub fn is_about_hosts(&self) -> bool {
        self.host().is_some() || self.as_ticket().is_some() || self.revoked_host().is_some()
    }

    /// Whether it is one of the tokens that this module describes, and no token that a user has made for others.
    pub fn is_of_membership(&self) -> bool {
        let is_first = self.description == FIRST_TOKEN && self.policies.contains(&AclPolicy::MANAGEMENT);
        is_first || self.is_shared_by_agents() || self.is_about_hosts()
    }
}

impl Ticket<'_> {
    fn admission(&self) -> Option<AclTemplatedPolicy> {
        self.is_reusable.then(|| template(ADMISSION, &self.accessor.to_string()))
    }

    /// Accessor id of the token that a host gets for a ticket that is valid once. It follows from the ticket's id, so that
    /// of two hosts only the first one gets a token: for the second one the id is in use. `None` for any new id.
    pub fn host_accessor(&self) -> Option<Uuid> {
        (!self.is_reusable).then(|| Uuid::from_u128(self.accessor.as_u128() ^ 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_for_one_host_gives_one_token() {
        let token = AclToken { accessor: Uuid::from_u128(8), ..AclToken::new_ticket("db1", false) };
        let ticket = token.as_ticket().unwrap();
        assert_eq!((ticket.node, ticket.is_reusable), ("db1", false));
        assert_eq!(ticket.host_accessor(), Some(Uuid::from_u128(9)));
        let token = AclToken::new_ticket("", true);
        let ticket = token.as_ticket().unwrap();
        assert_eq!((ticket.is_reusable, ticket.host_accessor()), (true, None));
        let host = AclToken::for_host("Db1", "dc1", Secret::default());
        assert!(host.as_ticket().is_none() && host.is_for_host("db1") && !host.is_for_host("db"));
    }
}
