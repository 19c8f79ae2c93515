//! Resolves a parsed name under one of our domains, and adds its records.
//!
//! ```text
//!   name ─► its datacenter ─► node, address, browsing, stable name ───────────────────────────────► records
//!                 ▲        └► prepared query ─┐                                                     ▲
//!                 │        └──────────────────┴► service ─► selection ─► none ready?  failover ─► draw
//!                 └───────────────────────────── alias: an address that is a name of our own ◄──────┘
//! ```
//!
//! The client's query and every alias target take this path. It is bounded: at most
//! [`MAX_CHASES`](super::record_query::MAX_CHASES) aliases in a row, and for each name a few selections, each with one pass
//! over the datacenters of its failover. On a cache miss the answer lists the missing data, and the query is resolved again
//! after it is fetched.

use usher_catalog::{SubscriptionKey, in_service::InstanceReadiness};

use super::{
    InstancePicker, apex,
    context::{AnswerContext, DatacenterDiscovery},
    dns_sd,
    ede::info_code,
    failover,
    instance_name::{FoundService, InstanceName, SelectedService},
    negative::{answer_nodata, answer_nxdomain},
    node,
    prepared_query::QueryName,
    record_query::RecordQuery,
    response::Answer,
    service::ServiceName,
    spelled_address, stable_records,
};
use crate::{
    lookup::LookupFailure,
    query_target::{ParsedName, QueryTarget},
    wire::qname::{QName, has_no_escapes},
};

/// The datacenters that a name was resolved in.
pub struct NameResolution<'a> {
    /// The one in the name.
    pub(crate) named: DatacenterResult<'a>,
    /// The one that it has failed over to.
    pub(crate) failover: Option<DatacenterResult<'a>>,
}

/// What a datacenter has for a name.
pub(crate) struct DatacenterResult<'a> {
    pub(crate) context: AnswerContext<'a>,
    /// The service that the name stands for, if it exists and the client may read it.
    pub(crate) service: Option<SelectedService<'a>>,
}

impl<'a> NameResolution<'a> {
    /// For a name without instances.
    pub(super) fn in_context(context: AnswerContext<'a>) -> Self {
        Self { named: DatacenterResult { context, service: None }, failover: None }
    }

    /// The datacenter that the records are from.
    pub(crate) fn answering(&self) -> &DatacenterResult<'a> {
        self.failover.as_ref().unwrap_or(&self.named)
    }
}

/// Adds the records of `name`, which was parsed as `parsed` with the settings of `context`.
pub(super) fn resolve<'a>(
    parsed: ParsedName<'_>,
    name: &QName,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> NameResolution<'a> {
    let Some(label) = parsed.datacenter else {
        return resolve_target(parsed.target, name, query, context, picker, out);
    };
    let datacenter = str::from_utf8(label).ok().filter(|_| has_no_escapes(label));
    if let Some(there) = datacenter.and_then(|datacenter| context.in_datacenter(datacenter)) {
        return resolve_target(parsed.target, name, &query.in_datacenter_of(&there), &there, picker, out);
    }
    match context.remote.views().filter(|_| datacenter.is_some()).map(|views| views.discovery()) {
        Some(DatacenterDiscovery::Needed) => out.needs_datacenters = true,
        Some(DatacenterDiscovery::Failed) => out.failure = Some(LookupFailure::NO_SERVER_REACHABLE),
        _ if matches!(parsed.target, QueryTarget::Node { .. }) && !context.config.policy.is_rfc_mode() => {
            node::answer(None, query, context, picker, out);
        }
        _ => {
            out.set_ede(info_code::OTHER, format_args!("datacenter {:?} is not known", datacenter.unwrap_or_default()));
            answer_nxdomain(query, context, out);
        }
    }
    NameResolution::in_context(*context)
}

/// Adds the records of a target in the datacenter of `context`.
fn resolve_target<'a>(
    target: QueryTarget<'_>,
    name: &QName,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> NameResolution<'a> {
    let mut context = *context;
    match target {
        QueryTarget::Service { name: Some(service), filter } => {
            return resolve_instances(&ServiceName { service, filter, qname: name }, query, &context, picker, out);
        }
        QueryTarget::PreparedQuery { name: Some(name) } => {
            if let Some(prepared) = QueryName::look_up(name, query, &mut context, out) {
                return resolve_instances(&prepared, query, &context, picker, out);
            }
        }
        QueryTarget::Stable(stable) => stable_records::answer(stable, name, query, &mut context, picker, out),
        QueryTarget::Node { name } => match name.map(|name| context.note_age_of(|| SubscriptionKey::node(name))) {
            Some(Err(failure)) => out.failure = Some(failure),
            Some(Ok(())) | None => node::answer(name, query, &context, picker, out),
        },
        QueryTarget::Addr(address, other) => {
            spelled_address::answer([Some(address), other], query, name, &context, out)
        }
        QueryTarget::BrowsingDomain => dns_sd::answer_browsing_domain(query, &context, out),
        QueryTarget::ServiceTypes => dns_sd::answer_service_types(query, &context, out),
        QueryTarget::NsHost => apex::answer_ns_host(query, &context, picker, out),
        QueryTarget::EmptyAnswer => {}
        QueryTarget::EmptyNonTerminal => {
            out.set_ede(info_code::OTHER, format_args!("there are names below this one, but it has no records"));
            answer_nodata(query, &context, out);
        }
        QueryTarget::Service { name: None, .. } => {
            out.set_ede(info_code::OTHER, format_args!("this is not a valid name of a service"));
            answer_nxdomain(query, &context, out);
        }
        QueryTarget::PreparedQuery { name: None } => {
            out.set_ede(info_code::OTHER, format_args!("this is not a valid name of a prepared query"));
            answer_nxdomain(query, &context, out);
        }
        QueryTarget::NoMatch(reason) => {
            out.set_ede(info_code::OTHER, format_args!("{reason}"));
            answer_nxdomain(query, &context, out);
        }
        // `answer` handles these. A name that an address refers to has none of them.
        QueryTarget::NotAZone
        | QueryTarget::Ns
        | QueryTarget::ExternalName
        | QueryTarget::ParentSideDs
        | QueryTarget::Reverse(_)
        | QueryTarget::Soa
        | QueryTarget::ZoneTransfer => answer_nxdomain(query, &context, out),
    }
    NameResolution::in_context(context)
}

/// Adds the records of a name's instances. If their host names turn out not to resolve, or the nearest ones are too few, it
/// selects again with that knowledge.
fn resolve_instances<'a>(
    name: &impl InstanceName<'a>,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> NameResolution<'a> {
    // Eight for the client's name. Each alias halves them, because their costs multiply.
    let mut repeats_left = 1_u32 << query.chases_left;
    loop {
        let known_dead = out.dead_hosts.len();
        let resolution = select_and_add_records(name, query, context, picker, out);
        let has_learned = std::mem::take(&mut picker.draw.lacks_distant_instances) || out.dead_hosts.len() > known_dead;
        if !has_learned || out.is_unresolved() || repeats_left == 0 {
            return resolution;
        }
        repeats_left -= 1;
        out.needs_distant_instances = true;
        out.discard_records();
    }
}

/// Selects the instances of a name, in other datacenters if none is ready, and adds their records.
fn select_and_add_records<'a, 'q>(
    name: &'q impl InstanceName<'a>,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> NameResolution<'a> {
    let Some(named) = name.find(context, false, query, picker, out) else {
        return NameResolution::in_context(*context);
    };
    let candidates = if named.readiness() == Some(InstanceReadiness::Ready) { None } else { name.failover(&named) };
    let failover = candidates.and_then(|candidates| failover::search(name, candidates, &named, query, picker, out));
    if !out.is_unresolved() {
        match &failover {
            Some(found) => name.add_records(found, &query.in_datacenter_of(&found.context), picker, out),
            None => name.add_records(&named, query, picker, out),
        }
    }
    let result = |found: FoundService<'a, 'q>| DatacenterResult { context: found.context, service: found.selected };
    NameResolution { named: result(named), failover: failover.filter(FoundService::has_instances).map(result) }
}
