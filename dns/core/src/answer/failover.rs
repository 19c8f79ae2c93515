//! Finds the datacenter that answers for a name without a ready instance in its own one. The first of these applies:
//!
//! 1. Of the name's own datacenter and the candidates, the first one with healthy instances of the best readiness. It answers
//!    for every type: if these have no IPv6 address the name still exists, and a denial would make resolvers forget the IPv4
//!    address, too (RFC 2308 section 5).
//! 2. The name's own datacenter, if it fails open.
//! 3. RFC mode: the first candidate that is cut off, with the instances that it was last known to have. Without any, the
//!    answer is SERVFAIL if a candidate could not be asked: it may have some.
//! 4. RFC mode: the first candidate where the name exists because of names below it.

use std::{borrow::Cow, iter};

use usher_catalog::{in_service::InstanceReadiness, prepared_query::QueryFailover};

use super::{
    InstancePicker,
    context::{AnswerContext, DatacenterDiscovery, DatacenterViews},
    instance_name::{FoundService, InstanceName},
    record_query::RecordQuery,
    response::Answer,
};
use crate::{lookup::LookupFailure, wire::rcode};

/// The datacenter that answers in place of `named`. Without one `out` may say that data is missing, or have a failure.
#[cold]
pub(super) fn search<'a, 'q>(
    name: &'q impl InstanceName<'a>,
    candidates: &QueryFailover,
    named: &FoundService<'a, 'q>,
    query: &RecordQuery<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> Option<FoundService<'a, 'q>> {
    let views = named.context.remote.views()?;
    let others = other_datacenters(&named.context, views);
    let is_known = |wanted: &String| others.iter().any(|other| other.eq_ignore_ascii_case(wanted));
    let needs_all = candidates.nearest > 0 || !candidates.datacenters.iter().all(is_known);
    let discovery = if needs_all { views.discovery() } else { DatacenterDiscovery::Complete };
    if discovery == DatacenterDiscovery::Needed {
        out.needs_datacenters = true;
        return None;
    }
    let mut is_uncertain = discovery == DatacenterDiscovery::Failed;
    let mut passed_over = Vec::new();
    let mut best = None;
    for datacenter in candidates.select_datacenters(&others) {
        let Some(there) = named.context.in_datacenter(&datacenter.to_ascii_lowercase()) else { continue };
        let found = name.find(&there, true, query, picker, out);
        if out.failure.take().is_some() {
            is_uncertain = true;
            continue;
        }
        let Some(found) = found else {
            let can_answer = best.as_ref().unwrap_or(named).readiness().is_some_and(InstanceReadiness::is_last_resort);
            out.missing_data.iter_mut().for_each(|it| it.is_optional = can_answer && it.datacenter.is_some());
            return None;
        };
        let is_cut_off = found.context.stale_seconds.is_some();
        is_uncertain |= is_cut_off;
        let to_beat = best.as_ref().unwrap_or(named).readiness();
        match found.readiness().filter(|_| !is_cut_off) {
            Some(InstanceReadiness::Ready) => return Some(found),
            Some(readiness) if readiness.is_better_than(to_beat) => best = Some(found),
            _ => passed_over.push(found),
        }
    }
    if best.is_some() || named.has_instances() || !named.context.config.policy.is_rfc_mode() {
        return best;
    }
    if is_uncertain {
        let last_known = passed_over.into_iter().find(FoundService::has_instances);
        out.failure = last_known.is_none().then_some(LookupFailure::FAILOVER_UNREACHABLE);
        return last_known;
    }
    passed_over.into_iter().find(|found| {
        let mut denial = Answer::default();
        name.add_records(found, query, picker, &mut denial);
        out.take_needs_of(&mut denial);
        denial.rcode == rcode::NOERROR && denial.failure.is_none()
    })
}

/// All datacenters but that of `context`, the nearest to this agent first.
fn other_datacenters<'a>(context: &AnswerContext<'a>, views: &'a dyn DatacenterViews) -> Cow<'a, [String]> {
    let Some(current) = context.remote_datacenter() else { return Cow::Borrowed(views.other_names()) };
    let own = &context.in_own_datacenter().config.policy.datacenter;
    iter::once(own).chain(views.other_names()).filter(|name| !name.eq_ignore_ascii_case(current)).cloned().collect()
}
