//! Names of prepared queries: the matching instances of the service, sorted by distance if the query says so, up to its
//! limit and with its TTL. Everything else is as for services.
//!
//! | rule | |
//! |---|---|
//! | `only_passing` is the query's own setting, not that of DNS | as Consul |
//! | instances whose critical checks the query ignores have weight 0 | as Consul |
//! | sorted by priority, then by distance or, without it, by weight | ours |
//! | the limit counts records: duplicates and instances without such a record do not count | ours |
//! | `_ip` is the client's subnet by EDNS, else its address; for clients on this host, this agent's node | ours: the last |
//!
//! Instances of other datacenters are not sorted by distance.

use std::{borrow::Cow, net::IpAddr};

use usher_catalog::{
    CatalogState, NodeDistances, Origin, SubscriptionKey,
    prepared_query::{PreparedQuery, QueryFailover},
    traffic::ServiceTrafficRule,
};

use super::{
    InstancePicker,
    context::AnswerContext,
    ede::info_code,
    instance_name::{FoundService, InstanceName, NamingStyle, ServiceRequest, ServiceSource},
    instance_records::ServiceLookup,
    negative::{answer_nodata, answer_nxdomain},
    read_scope::{DnsAuthorizer, ReadScope},
    record_query::RecordQuery,
    response::Answer,
    selection::InstanceCriteria,
};

/// The name or id of a prepared query, with that query.
pub(super) struct QueryName<'a, 'q> {
    name: &'q str,
    query: Cow<'a, PreparedQuery>,
    /// The name of its service in lower case, if the query spells it otherwise.
    folded_service: Option<String>,
    /// The datacenter that has the query.
    home: AnswerContext<'a>,
}

impl<'a, 'q> QueryName<'a, 'q> {
    /// The prepared query in the datacenter of `context`. Without one `out` has the reason.
    pub(super) fn look_up(
        name: &'q str,
        record_query: &RecordQuery<'a>,
        context: &mut AnswerContext<'a>,
        out: &mut Answer<'a>,
    ) -> Option<Self> {
        let catalog = context.catalog;
        let query = match catalog.resolve_prepared_query(name).loaded() {
            Ok(query) => query,
            Err(key) => {
                out.need_subscription(context, key);
                return None;
            }
        };
        if let Err(failure) = context.note_age_of(|| SubscriptionKey::query(name)) {
            out.failure = Some(failure);
            return None;
        }
        let Some(query) = query else {
            out.set_ede(info_code::OTHER, format_args!("no prepared query {name:?}"));
            answer_no_match(name, catalog, record_query, context, out);
            return None;
        };
        out.is_for_subnet = query.service.near == "_ip" || !context.config.policy.is_rfc_mode();
        let folded_service = match query.service.folded_service_name() {
            Cow::Owned(folded) => Some(folded),
            Cow::Borrowed(_) => None,
        };
        Some(Self { name, query, folded_service, home: *context })
    }

    fn service(&self) -> &str {
        self.folded_service.as_deref().unwrap_or(&self.query.service.name)
    }

    /// Distances from the node or address in the query's `near`, if they are known. The error is the subscription that is
    /// missing.
    fn near<'s>(
        &'s self,
        client: Option<IpAddr>,
        context: &AnswerContext<'s>,
    ) -> Result<Option<NodeDistances<'s>>, SubscriptionKey> {
        let agent = Origin::Node(&context.config.policy.node_name);
        let near = |origin| context.catalog.near(self.service(), origin);
        match (self.query.service.near.as_str(), client) {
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
    fn ttl(&self, context: &AnswerContext<'_>) -> u32 {
        if self.query.ttl.is_empty() {
            return context.config.service_ttl(self.service());
        }
        u32::try_from(self.query.ttl_time.as_secs()).unwrap_or(u32::MAX)
    }
}

impl<'a> InstanceName<'a> for QueryName<'a, '_> {
    fn find<'q>(
        &'q self,
        context: &AnswerContext<'a>,
        is_failover: bool,
        record_query: &RecordQuery<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) -> Option<FoundService<'a, 'q>> {
        let is_at_home = !is_failover && context.remote_datacenter().is_none();
        let has_distances = is_at_home && context.catalog.service_entry(self.service()).is_loaded();
        let near = match has_distances.then(|| self.near(record_query.client_ip, context)).transpose() {
            Ok(near) => near.flatten(),
            Err(subscription_key) => {
                out.need_subscription(context, subscription_key);
                return None;
            }
        };
        out.is_nearest_first = near.is_some();
        let authorizer = context.authorizer_of_query(&self.query, &self.home);
        let request = ServiceRequest {
            name: self.service(),
            criteria: InstanceCriteria::Query(&self.query.service),
            read_scope: authorizer.as_ref().map_or(context.read_scope, DnsAuthorizer::read_scope),
            near,
            may_fail_open: !is_failover,
        };
        // Only the servers of another datacenter have the token of its query, so they execute it if the client may read less.
        let is_executed_there = !is_failover
            && !is_at_home
            && context.catalog.has_query_token(self.name)
            && context.read_scope.may_hide_instances(self.service());
        if !is_executed_there {
            return request.select(record_query.qtype, context, picker, out);
        }
        let result = context.catalog.query_result(self.name).map_err(|key| out.need_subscription(context, key)).ok()?;
        let source = ServiceSource {
            entry: result.entry.as_ref(),
            traffic_rule: ServiceTrafficRule::combine(result.traffic.iter(), context.now.into()),
            key: || SubscriptionKey::query_result(self.name),
        };
        ServiceRequest { read_scope: ReadScope::All, ..request }.select_from(
            source,
            record_query.qtype,
            context,
            picker,
            out,
        )
    }

    fn failover<'q>(&'q self, _: &FoundService<'a, 'q>) -> Option<&'q QueryFailover>
    where
        'a: 'q,
    {
        Some(&self.query.service.failover).filter(|failover| failover.is_set())
    }

    fn add_records(
        &self,
        found: &FoundService<'a, '_>,
        record_query: &RecordQuery<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) {
        if let Some(lookup) = found.start_draw(self.ttl(&found.context), record_query, picker, out) {
            let limit = usize::try_from(self.query.service.limit).ok().filter(|limit| *limit > 0);
            let lookup = ServiceLookup {
                records_max: lookup.records_max.min(limit.unwrap_or(usize::MAX)),
                may_be_critical: lookup.may_be_critical || !self.query.service.ignore_checks.is_empty(),
                ..lookup
            };
            return lookup.add_records(NamingStyle::Addresses, picker, out);
        }
        if !found.proves_absence(out) {
            return;
        }
        out.is_unavailable = true;
        let name = self.name;
        let service = found.name;
        match &found.selected {
            None => out.set_ede(info_code::OTHER, format_args!("prepared query {name:?}: no service {service:?}")),
            Some(selected) => {
                let all = selected.entry.instances.len();
                let message =
                    format_args!("prepared query {name:?}: it selects none of {all} instances of {service:?}");
                out.set_ede(info_code::OTHER, message);
            }
        }
        answer_no_match(name, self.home.catalog, record_query, &found.context, out);
    }
}

/// Answers a query without matches: NXDOMAIN, or in RFC mode NODATA if other prepared queries of the `catalog` have names
/// below this one, or if it begins with `_`, like `_tcp`.
fn answer_no_match<'a>(
    name: &str,
    catalog: &CatalogState,
    record_query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) {
    if context.config.policy.is_rfc_mode() && (name.starts_with('_') || catalog.has_queries_below(name)) {
        return answer_nodata(record_query, context, out);
    }
    answer_nxdomain(record_query, context, out);
}
