//! A query for the records of one name: the client's own, or one for a name that an answer refers to.

use std::net::IpAddr;

use super::context::AnswerContext;
use crate::{
    answer_config::{AnswerConfig, Domain},
    wire::{name::RecordName, rtype},
};

/// A query for the records of one owner: the client's own, or one for a name that an answer refers to.
#[derive(Clone, Copy)]
pub(crate) struct RecordQuery<'a> {
    pub(crate) owner: RecordName<'a>,
    /// The owner's labels as sent.
    pub(crate) owner_wire: &'a [u8],
    pub(crate) qtype: u16,
    /// The zone that the owner is in. It owns the SOA record.
    pub(crate) origin: RecordName<'a>,
    pub(crate) domain: &'a Domain,
    /// How many more names of our own may be followed.
    pub(crate) chases_left: u8,
    /// Whether external names may be resolved by recursors.
    pub(crate) may_recurse: bool,
    /// Whether this host's resolvers may add the addresses of registered host names, for lack of recursors.
    pub(crate) may_ask_host_resolvers: bool,
    /// Whether the addresses of an external host are returned in place of an alias to it: for a resolver that follows
    /// aliases itself. It may ask for an address first, to keep the type private (RFC 9156), and would then never see
    /// the SRV and TXT records of the name.
    pub(crate) replaces_aliases: bool,
    pub(crate) has_edns: bool,
    /// The client's subnet by EDNS, else its address, if known.
    pub(crate) client_ip: Option<IpAddr>,
    /// These three are those of [`AnswerLimit`].
    pub(crate) answers_max: usize,
    pub(crate) records_max: usize,
    pub(crate) is_sample: bool,
}

/// How many answers are collected. More cannot be sent.
#[derive(Clone, Copy, Debug)]
pub struct AnswerLimit {
    /// For an answer that may have only a part of the records.
    pub(crate) answers_max: usize,
    /// For one that must have all: no message has room for more.
    pub(crate) records_max: usize,
    /// Whether the addresses of a service are a sample by weight, as over UDP.
    pub(crate) is_sample: bool,
}

impl AnswerLimit {
    pub const NONE: Self = Self { answers_max: usize::MAX, records_max: usize::MAX, is_sample: false };
}

/// Maximum length of a chain of own names.
pub(super) const MAX_CHASES: u8 = 3;
/// A number of records that exceeds a message of 512 bytes: each has at least 16.
const LIST_MIN: usize = 33;

impl<'a> RecordQuery<'a> {
    /// The same query for another datacenter, whose name the targets of its SRV records have.
    pub(super) fn in_datacenter_of(&self, context: &AnswerContext<'a>) -> Self {
        Self { domain: context.config.domain_of(self.domain.wire()).unwrap_or(self.domain), ..*self }
    }

    /// Whether the client is on the agent's host, so that a loopback address means the same to both.
    pub(super) fn is_from_this_host(&self) -> bool {
        self.client_ip.is_some_and(|address| address.to_canonical().is_loopback())
    }

    /// Maximum number of records collected for a list that must be complete or have TC: a few more than fit.
    pub(super) fn list_max(&self) -> usize {
        self.answers_max.max(LIST_MIN)
    }
}

/// Whether a query of this type returns the address. Consul returns it for TXT and SRV as well.
pub(super) fn matches_qtype(address: IpAddr, qtype: u16, config: &AnswerConfig) -> bool {
    let own_type = if address.is_ipv4() { rtype::A } else { rtype::AAAA };
    qtype == own_type
        || qtype == rtype::ANY
        || (!config.policy.is_rfc_mode() && matches!(qtype, rtype::SRV | rtype::TXT))
}
