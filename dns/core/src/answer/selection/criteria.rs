//! Which instances a name stands for, and which of them are healthy.

use usher_catalog::prepared_query::ServiceQuery;

use super::SelectionInputs;
use crate::{
    answer::{
        port_prefix::PortPrefix,
        rendered_service::{RenderedChunkRef, RenderedService},
    },
    query_target::InstanceFilter,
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

/// The result for the instances of one chunk, with a bit for each.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkMatch {
    chunk_id: u64,
    /// Those that the name stands for, and that the client may read.
    pub(super) registered: u64,
    /// The healthy ones among them.
    pub(super) healthy: u64,
}

/// The result for each chunk of the service. `former` has those of an earlier version, for the same inputs.
pub(super) fn match_chunks<'s>(
    service: &'s RenderedService,
    inputs: &'s SelectionInputs<'_>,
    mut former: &'s [ChunkMatch],
) -> impl Iterator<Item = ChunkMatch> {
    service.chunks().map(move |chunk| {
        // Both versions have the same order.
        let known = former.iter().position(|found| found.chunk_id == chunk.id);
        match known.and_then(|at| former.get(at..)?.split_first()) {
            Some((found, rest)) => {
                former = rest;
                *found
            }
            None => match_chunk(chunk, service, inputs),
        }
    })
}

fn match_chunk(chunk: RenderedChunkRef<'_>, service: &RenderedService, inputs: &SelectionInputs<'_>) -> ChunkMatch {
    let policy = &inputs.config.policy;
    // Consul mode returns any text as an address.
    let usable = if policy.is_rfc_mode() { chunk.usable } else { chunk.all() };
    let mut registered = match inputs.criteria {
        InstanceCriteria::Filter(filter) => match_filter(chunk, usable, filter, service),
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
    ChunkMatch { chunk_id: chunk.id, registered, healthy: healthy & registered }
}

/// Those of `candidates` that pass the filter. It reads an instance only for a named port.
fn match_filter(
    chunk: RenderedChunkRef<'_>,
    mut candidates: u64,
    filter: InstanceFilter<'_>,
    service: &RenderedService,
) -> u64 {
    if let Some(label) = filter.label {
        let labelled = service.labels().into_iter().flat_map(|labels| labels.instances_with(label));
        candidates &= labelled.fold(0, |set, index| set | chunk.bit_of(index));
    }
    candidates &= chunk.tagged(filter.tags);
    match filter.port_name {
        Some(name) => chunk.filter(candidates, |rendered| rendered.instance.service.port_named(name).is_some()),
        None => candidates,
    }
}
