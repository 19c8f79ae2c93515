//! Answers for prepared queries: the matching instances of the service, sorted by distance if the query says so, up to
//! its limit and with its TTL. Everything else is as for services.
//!
//! | rule | |
//! |---|---|
//! | `only_passing` is the query's own setting, not that of DNS | as Consul |
//! | instances whose critical checks the query ignores have weight 0 | as Consul |
//! | sorted by priority, then by distance or, without it, by weight | ours |
//! | the limit counts records: duplicates and instances without such a record do not count | ours |
//! | `_ip` is the client's subnet by EDNS, else its address; for clients on this host, this agent's node | ours: the last |
//!
//! Without instances left, the query fails over to the datacenters it names. Their instances are not sorted by
//! distance.

use std::net::IpAddr;

use usher_catalog::{
    NodeDistances, Origin, ServiceEntry, SubscriptionKey,
    prepared_query::{PreparedQuery, ServiceQuery},
};

use super::{
    InstancePicker,
    context::AnswerContext,
    ede::info_code,
    fail_open,
    instance_order::order_instances,
    instance_records::ServiceLookup,
    negative::{answer_nodata, answer_nxdomain},
    read_scope::ReadScope,
    record_query::RecordQuery,
    rendered_service::{RenderedInstance, RenderedService},
    response::{Answer, DatacenterChoice},
    service::{NamingStyle, answer_selected},
};
use crate::wire::rcode;

/// Answers for the prepared query with this name or id.
pub(super) fn answer<'a>(
    name: &str,
    record_query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    if !context.query_catalog().is_query_loaded(name) {
        return out.need_subscription(SubscriptionKey::query(name));
    }
    let Some(query) = context.query_catalog().resolve_prepared_query(name) else {
        out.set_ede(info_code::OTHER, format_args!("no prepared query {name:?}"));
        return answer_no_match(name, record_query, context, out);
    };
    let service = query.service.folded_service_name();
    if !context.catalog.is_service_loaded(&service) {
        return out.need_subscription(SubscriptionKey::service(&service));
    }
    let near = match near(&query.service, record_query.client_ip, context) {
        Ok(near) => near,
        Err(subscription_key) => return out.need_subscription(subscription_key),
    };
    out.is_for_subnet = query.service.near == "_ip" || !context.config.policy.is_rfc_mode();
    // A token of the query's own replaces the agent's.
    let query_authorizer = (!query.token.is_empty()).then(|| context.authorizer_of(query.token.reveal())).flatten();
    let scope = match &query_authorizer {
        None => context.read_scope,
        Some(authorizer) => authorizer.read_scope(),
    };
    if !scope.is_decided(out) {
        return;
    }
    let found = find_instances(&query.service, &service, &scope, context, picker, out);
    let has_none = found.is_none() || picker.order.is_empty();
    if out.rcode != rcode::NOERROR || has_none && try_failover(&query.service, record_query, context, out) {
        return;
    }
    if let Some((entry, rendered_service)) = found {
        let visible = rendered_service.visible_instances(&scope);
        let health = |rendered: RenderedInstance<'_>| {
            let instance = Some(&rendered.rendering.instance)
                .filter(|_| visible.as_ref().is_none_or(|it| it.contains(rendered)))?;
            (rendered.is_usable(&context.config.policy) && query.service.selects(instance))
                .then(|| query.service.considers_healthy(instance))
        };
        fail_open::add_failing(&service, (entry, rendered_service), health, context, picker, out);
    }
    let Some((entry, rendered_service)) = found.filter(|_| !picker.order.is_empty()) else {
        if context.catalog.may_lack_instances(&service) {
            return out.need_subscription(SubscriptionKey::service(&service));
        }
        out.is_unavailable = true;
        match found {
            None => out.set_ede(info_code::OTHER, format_args!("prepared query {name:?}: no service {service:?}")),
            Some((entry, _)) => {
                let all = entry.instances.len();
                let message =
                    format_args!("prepared query {name:?}: it selects none of {all} instances of {service:?}");
                out.set_ede(info_code::OTHER, message);
            }
        }
        return answer_no_match(name, record_query, context, out);
    };
    let may_be_critical = !query.service.ignore_checks.is_empty();
    let is_uniform = rendered_service.is_uniform && !may_be_critical;
    order_instances(rendered_service, is_uniform, out.fails_open, record_query.qtype, context, picker);
    if let Some(near) = near {
        out.is_nearest_first = true;
        let rendered = |index: u32| rendered_service.get(index);
        let distance = |index| rendered(index).map(|rendered| near.distance_to(&rendered.instance.node.name));
        let tier = |index| rendered(index).map_or(u16::MAX, |rendered| rendered.priority);
        picker.sort_by_distance(|index| (tier(index), distance(index).unwrap_or(f64::INFINITY)));
    }
    let lookup = ServiceLookup {
        entry,
        rendered_service,
        ttl: ttl(&query, &service, context),
        records_max: usize::try_from(query.service.limit).unwrap_or(usize::MAX),
        may_be_critical,
        fails_open: out.fails_open,
        port_name: None,
        query: record_query,
        context,
    };
    answer_selected(lookup, NamingStyle::Addresses, picker, out);
}

/// Selects the matching instances of the service into `picker.order`. `None` if the service does not exist, or, with an
/// error in `out`, if it cannot be read.
fn find_instances<'a>(
    query: &ServiceQuery,
    service: &str,
    scope: &ReadScope<'_>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> Option<(&'a ServiceEntry, &'a RenderedService)> {
    let entry = context.catalog.service_entry(service).filter(|_| scope.may_read_service(service))?;
    out.service = Some(entry.name());
    let Some(rendered_service) = RenderedService::of(entry, context.remote.uses_wan_addresses) else {
        // Another type is in the entry's cache: a bug.
        out.rcode = rcode::SERVFAIL;
        return None;
    };
    // If checks are ignored, critical instances may be among those that match.
    let candidates =
        rendered_service.iter().filter(|rendered| !rendered.is_critical || !query.ignore_checks.is_empty());
    let visible = rendered_service.visible_instances(scope);
    let matching = candidates.filter(|rendered| {
        query.matches(&rendered.instance)
            && rendered.is_usable(&context.config.policy)
            && visible.as_ref().is_none_or(|visible| visible.contains(*rendered))
    });
    picker.order.clear();
    picker.order.extend(matching.map(|rendered| rendered.index));
    Some((entry, rendered_service))
}

/// Redirects the query to another datacenter, if the prepared query has failover datacenters.
fn try_failover(
    query: &ServiceQuery,
    record_query: &RecordQuery<'_>,
    context: &AnswerContext<'_>,
    out: &mut Answer<'_>,
) -> bool {
    let failover = &query.failover;
    out.try_redirect(record_query, context, || {
        let has_candidates = failover.nearest > 0 || !failover.datacenters.is_empty();
        has_candidates.then(|| DatacenterChoice::Failover {
            service: query.folded_service_name().into_owned(),
            candidates: failover.clone(),
        })
    })
}

/// Answers a query without matches: NXDOMAIN, or in RFC mode NODATA if other prepared queries have names below this
/// one, or if it begins with `_`, like `_tcp`.
fn answer_no_match<'a>(name: &str, record_query: &RecordQuery<'a>, context: &AnswerContext<'a>, out: &mut Answer<'a>) {
    if context.config.policy.is_rfc_mode() && (name.starts_with('_') || context.query_catalog().has_queries_below(name))
    {
        return answer_nodata(record_query, context, out);
    }
    answer_nxdomain(record_query, context, out);
}

/// Distances from the node or address in the query's `near`, if they are known. The error is the subscription that is
/// missing.
fn near<'a>(
    query: &'a ServiceQuery,
    client: Option<IpAddr>,
    context: &AnswerContext<'a>,
) -> Result<Option<NodeDistances<'a>>, SubscriptionKey> {
    if context.remote.own_catalog.is_some() {
        return Ok(None);
    }
    let agent = Origin::Node(&context.config.policy.node_name);
    let near = |origin| context.catalog.near(&query.folded_service_name(), origin);
    match (query.near.as_str(), client) {
        ("", _) | ("_ip", None) => Ok(None),
        ("_agent", _) => near(agent),
        ("_ip", Some(client)) => match near(Origin::Address(client))? {
            None if client.is_loopback() => near(agent),
            found => Ok(found),
        },
        (node, _) => near(Origin::Node(node)),
    }
}

/// The TTL in seconds.
fn ttl(query: &PreparedQuery, service: &str, context: &AnswerContext<'_>) -> u32 {
    if query.ttl.is_empty() {
        return context.config.service_ttl(service);
    }
    u32::try_from(query.ttl_time.as_secs()).unwrap_or(u32::MAX)
}
