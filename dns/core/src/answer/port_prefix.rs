//! Port prefixes: the labels before a name at which TLSA, SVCB and HTTPS records of a port are.

use usher_model::Service;

use super::{metadata::InstanceMetadataRecords, rendered::low_word};
use crate::{
    query_target::{InstanceFilter, TagFilter},
    wire::rtype,
};

/// The labels before a name in `_443._tcp` or `_8443._https`, or only the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PortPrefix<'q> {
    /// The port. Without it the name is an empty non-terminal.
    pub(super) port: Option<u16>,
    protocol: &'q str,
}

impl<'q> PortPrefix<'q> {
    fn new(text: &'q str) -> Option<Self> {
        let (port, protocol) = match text.split_once('.') {
            Some((port, protocol)) => (Some(port_number(port.strip_prefix('_')?)?), protocol),
            None => (None, text),
        };
        let protocol = protocol.strip_prefix('_').filter(|name| !name.is_empty() && !name.contains('.'))?;
        Some(Self { port, protocol })
    }

    /// The prefix, if the filter's tag is one.
    pub(crate) fn of(filter: InstanceFilter<'q>) -> Option<Self> {
        match filter {
            InstanceFilter { tags: TagFilter::One(tag), port_name: None, label: None } => Self::new(tag),
            _ => None,
        }
    }

    /// The prefix of a node's name, and the name without it.
    pub(super) fn split_node_name(name: &'q str) -> Option<(Self, &'q str)> {
        let (first, rest) = name.split_once('.').filter(|(first, _)| first.starts_with('_'))?;
        match rest.split_once('.').filter(|(second, _)| second.starts_with('_')) {
            Some((second, node)) => Some((Self::new(name.get(..first.len() + 1 + second.len())?)?, node)),
            None => Some((Self::new(first)?, rest)),
        }
    }

    /// Whether the prefix is for TLSA records, not for SVCB or HTTPS.
    pub(super) fn is_for_tlsa(&self) -> bool {
        matches!(self.protocol, "tcp" | "udp" | "sctp")
    }

    /// Whether an instance has records at the prefix. An instance without a port matches every port.
    pub(super) fn matches(&self, service: &Service, records: &InstanceMetadataRecords) -> bool {
        let has = match self.is_for_tlsa() {
            true => records.of_type(rtype::TLSA).next().is_some(),
            false => records.svc_params.is_some(),
        };
        let own_port = records.svc_params.as_ref().and_then(|params| params.port);
        has && self.port.is_none_or(|port| own_port == Some(port) || listens_on(service, port))
    }

    /// The type of the records at the prefix.
    pub(super) fn rtype(&self) -> Option<u16> {
        self.port?;
        Some(match self.protocol {
            _ if self.is_for_tlsa() => rtype::TLSA,
            "https" => rtype::HTTPS,
            _ => rtype::SVCB,
        })
    }
}

/// Parses decimal digits.
fn port_number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

pub(super) fn listens_on(service: &Service, port: u16) -> bool {
    let mut ports = service.ports.iter().map(|other| other.port);
    service.port == 0 || low_word(service.port) == port || ports.any(|other| low_word(other) == port)
}
