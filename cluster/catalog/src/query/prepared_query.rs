//! Reads of prepared queries, and resolving names to them.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use usher_model::{
    AnyCase,
    permission::{Permission, Resource},
};
use uuid::Uuid;

use super::Indexed;
use crate::{acl::Secret, prepared_query::PreparedQuery, state::CatalogState, subscription::QueryResult};

impl CatalogState {
    /// All prepared queries, ordered by id (`Topic::Queries`).
    pub fn prepared_queries(&self) -> Indexed<Vec<Arc<PreparedQuery>>> {
        let queries: Vec<_> = self.prepared_queries.all().cloned().collect();
        let last = queries.iter().map(|query| query.modify_index).max().unwrap_or_default();
        Indexed::new(last.max(self.prepared_queries.last_removal_index), queries)
    }

    /// One prepared query as it is stored (`Topic::Queries`).
    pub fn prepared_query(&self, id: &Uuid) -> Indexed<Option<Arc<PreparedQuery>>> {
        match self.prepared_queries.get(id) {
            Some(entry) => Indexed::new(entry.query.modify_index, Some(entry.query.clone())),
            None => Indexed::new(self.prepared_queries.last_removal_index, None),
        }
    }

    /// Whether the query that a name resolves to has a token of its own. A partial state does not have that token.
    pub fn has_query_token(&self, name: &str) -> bool {
        match self.subscribed_query(name) {
            Some(subscribed) => subscribed.has_token,
            None => self.is_complete() && self.resolve_stored_query(name).is_some_and(|query| !query.token.is_empty()),
        }
    }

    /// The healthy instances of a query that `may` allows to read.
    pub fn execute_query(&self, query: &PreparedQuery, may: impl Fn(&Permission<'_>) -> bool) -> QueryResult {
        let name = &query.service.name;
        let all = self.stored_service(name).into_iter().flat_map(|entry| &entry.instances);
        let instances = all.filter(|it| {
            query.service.matches(it)
                && may(&Permission::read(Resource::Service, &it.service.name))
                && may(&Permission::read(Resource::Node, &it.node.name))
        });
        QueryResult::new(instances.cloned().collect(), self.traffic.matching(name).cloned().collect())
    }

    /// The tokens of the queries that may fail over to this service in another datacenter.
    pub fn failover_tokens(&self, service: &str) -> BTreeSet<Secret> {
        let failing_over =
            self.prepared_queries.all().filter(|it| !it.token.is_empty() && it.service.failover.is_set());
        let of_service =
            failing_over.filter(|it| it.service.name.contains("${") || AnyCase(&it.service.name) == AnyCase(service));
        of_service.map(|query| query.token.clone()).collect()
    }

    /// Whether names of queries end in a dot and `name`, as `a.b` does for `b`.
    pub fn has_queries_below(&self, name: &str) -> bool {
        self.subscribed_query(name)
            .map_or_else(|| self.prepared_queries.has_names_below(name), |subscribed| subscribed.below)
    }

    /// Resolves a name or an id in the table of a complete state.
    pub fn resolve_stored_query(&self, name: &str) -> Option<Cow<'_, PreparedQuery>> {
        self.assert_stored();
        if name.is_empty() {
            return None;
        }
        let by_id = || self.prepared_queries.get(&Uuid::try_parse(name).ok()?);
        match by_id().or_else(|| self.prepared_queries.named(name)) {
            Some(entry) if !entry.query.template.is_set() => return Some(Cow::Borrowed(&*entry.query)),
            // A template cannot be run by its id.
            Some(entry) if AnyCase(&entry.query.name) != AnyCase(name) => return None,
            _ => {}
        }
        let entry = self.prepared_queries.template_for(name)?;
        // The template was rendered once before it was stored, and whether that fails does not depend on the name.
        entry.render(name).ok().map(Cow::Owned)
    }
}
