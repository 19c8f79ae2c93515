//! Which instances a name stands for, and which of them are healthy.

use std::iter;

use usher_catalog::{
    in_service::InstanceReadiness,
    prepared_query::ServiceQuery,
    traffic::{GroupShares, MAX_SHARES, TrafficShare},
};

use super::{InstanceGroup, SelectionInputs, rules::SelectionPurpose};
use crate::{
    answer::{
        port_prefix::PortPrefix,
        rendered::{AddressFamily, InstanceTraits, RenderedAddress},
        rendered_service::{RenderedChunkRef, RenderedService},
    },
    query_target::{InstanceFilter, TagFilter},
};

/// The conditions that a name sets for instances.
#[derive(Clone, Copy, Debug, Hash)]
pub(in crate::answer) enum InstanceCriteria<'q> {
    /// Those in the name of a service.
    Filter(InstanceFilter<'q>),
    /// Metadata with records at a port prefix.
    Prefix(PortPrefix<'q>),
    Query(&'q ServiceQuery),
}

impl InstanceCriteria<'_> {
    /// Whether the name is that of a single instance, to which the distribution of traffic does not apply.
    pub(in crate::answer) fn is_one_instance(&self) -> bool {
        matches!(self, Self::Filter(filter) if filter.label.is_some())
    }

    /// The shares of a traffic rule as they apply to the name.
    pub(super) fn group_shares(&self, shares: &[TrafficShare]) -> GroupShares {
        match self {
            Self::Filter(InstanceFilter { tags: TagFilter::One(tag), .. }) => {
                GroupShares::for_tags(shares, |own| tag.eq_ignore_ascii_case(own))
            }
            Self::Filter(InstanceFilter { tags: TagFilter::All(tags), .. }) => {
                GroupShares::for_tags(shares, |own| tags.split('.').any(|tag| tag.eq_ignore_ascii_case(own)))
            }
            Self::Query(query) if query.tags.iter().any(|tag| !tag.starts_with('!')) => {
                GroupShares::for_tags(shares, |own| query.tags.iter().any(|tag| tag.eq_ignore_ascii_case(own)))
            }
            Self::Filter(_) | Self::Query(_) => GroupShares::new(shares),
            // Clients need the TLSA records of a version before it gets traffic.
            Self::Prefix(_) => GroupShares::default(),
        }
    }
}

/// The result for the instances of one chunk, with a bit for each.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChunkMatch {
    chunk_id: u64,
    /// Those that the name stands for, and that the client may read.
    pub(super) registered: u64,
    /// Those that the name takes for healthy.
    healthy: u64,
    /// Those whose host name has not resolved, and those among them whose host name does not exist.
    unresolved: u64,
    denied: u64,
    /// For each share of the traffic rule those with its tag, and then all.
    tagged: [u64; MAX_SHARES],
}

impl ChunkMatch {
    /// The first one of `members`, which have these traits, together with all that are equal to it.
    pub(super) fn first_group(&self, chunk: u32, mut members: u64, traits: InstanceTraits) -> InstanceGroup {
        let first = members.isolate_lowest_one();
        let mut is_in = |set: u64| {
            let has_first = set & first != 0;
            members &= if has_first { set } else { !set };
            has_first
        };
        let is_healthy = is_in(self.healthy);
        let readiness = match (is_in(self.unresolved), is_in(self.denied)) {
            (false, _) => traits.readiness,
            (true, false) => InstanceReadiness::LookupFailed,
            (true, true) => InstanceReadiness::NoSuchHost,
        };
        let traffic_group = self.tagged.iter().position(|set| is_in(*set)).unwrap_or(MAX_SHARES);
        InstanceGroup { chunk, members, traits, is_healthy, readiness, traffic_group }
    }
}

/// The result for each chunk of the service. `former` has those of an earlier version, for the same inputs.
pub(super) fn match_chunks<'s>(
    service: &'s RenderedService,
    inputs: &'s SelectionInputs<'_>,
    mut former: &'s [ChunkMatch],
) -> impl Iterator<Item = ChunkMatch> {
    let mut labelled = labelled_instances(service, inputs).map(Iterator::peekable);
    service.chunks().enumerate().map(move |(number, chunk)| {
        let candidates = labelled.as_mut().map_or(chunk.all(), |labelled| {
            iter::from_fn(|| labelled.next_if(|(of, _)| *of == number)).fold(0, |set, (_, bit)| set | bit)
        });
        if candidates == 0 {
            return ChunkMatch { chunk_id: chunk.id, ..ChunkMatch::default() };
        }
        // Both versions have the same order.
        let known = former.iter().position(|found| found.chunk_id == chunk.id);
        match known.and_then(|at| former.get(at..)?.split_first()) {
            Some((found, rest)) => {
                former = rest;
                *found
            }
            None => match_chunk(chunk, candidates, service, inputs),
        }
    })
}

/// The chunk and the bit of each instance with the label in a DNS-SD name, in order; `None` for a name without one.
fn labelled_instances<'s>(
    service: &'s RenderedService,
    inputs: &'s SelectionInputs<'_>,
) -> Option<impl Iterator<Item = (usize, u64)>> {
    let InstanceCriteria::Filter(InstanceFilter { label: Some(label), .. }) = inputs.criteria else { return None };
    Some(service.instances_named(label).map(|(instance, _)| instance.location.chunk_and_bit()))
}

fn match_chunk(
    chunk: RenderedChunkRef<'_>,
    candidates: u64,
    service: &RenderedService,
    inputs: &SelectionInputs<'_>,
) -> ChunkMatch {
    let policy = &inputs.config.policy;
    let usable = match inputs.purpose {
        // Consul mode returns any text as an address, and the low bits of any port.
        _ if !policy.is_rfc_mode() => chunk.all(),
        SelectionPurpose::Listing => chunk.usable & chunk.with_valid_ports,
        SelectionPurpose::Addresses(_) | SelectionPurpose::Metadata => chunk.usable,
    };
    let mut registered = match inputs.criteria {
        InstanceCriteria::Filter(filter) => match_filter(chunk, usable & candidates, filter),
        InstanceCriteria::Prefix(prefix) => {
            let cache = service.metadata_records().filter(|cache| !cache.is_empty());
            chunk.filter(if cache.is_some() { chunk.all() } else { 0 }, |rendered| {
                let records = cache.and_then(|cache| cache.of(rendered.index));
                records.is_some_and(|records| prefix.matches(&rendered.instance.service, records))
            })
        }
        InstanceCriteria::Query(query) => chunk.filter(usable, |rendered| query.selects(&rendered.instance)),
    };
    if !inputs.read_scope.may_read_all_nodes() {
        registered = chunk.filter(registered, |rendered| inputs.read_scope.may_read_node(&rendered.instance.node.name));
    }
    let healthy = match inputs.criteria {
        InstanceCriteria::Query(query) => {
            chunk.passing | chunk.filter(registered & !chunk.passing, |it| query.considers_healthy(&it.instance))
        }
        _ if policy.only_passing => chunk.passing,
        _ => chunk.answerable,
    };
    let with_tag =
        |at| inputs.shares.get(at).map_or(u64::MAX, |it: &TrafficShare| chunk.tagged(TagFilter::One(&it.tag)));
    let tagged = std::array::from_fn(with_tag);
    let mut found = ChunkMatch { chunk_id: chunk.id, registered, healthy, tagged, ..ChunkMatch::default() };
    for dead in inputs.dead_hosts.iter().filter(|dead| dead.service_version == service.version) {
        let at_host = match_host(chunk, registered, dead.host);
        found.unresolved |= at_host;
        found.denied |= if dead.is_denied { at_host } else { 0 };
    }
    found
}

/// Those of `candidates` whose address is this host name (labels).
fn match_host(chunk: RenderedChunkRef<'_>, candidates: u64, host: &[u8]) -> u64 {
    chunk.filter(candidates, |rendered| {
        matches!(rendered.address(AddressFamily::Any), RenderedAddress::HostName(own) if rendered.bytes(own) == host)
    })
}

/// Those of `candidates` that have the tags and the port of the filter. It reads an instance only for a named port.
fn match_filter(chunk: RenderedChunkRef<'_>, mut candidates: u64, filter: InstanceFilter<'_>) -> u64 {
    candidates &= chunk.tagged(filter.tags);
    match filter.port_name {
        Some(name) => chunk.filter(candidates, |rendered| rendered.instance.service.port_named(name).is_some()),
        None => candidates,
    }
}
