//! ACL filter of a subscription: the subscriber sees what any of its tokens may read.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::select_all;
use parking_lot::Mutex;
use usher_catalog::{
    Catalog, CatalogState, FilteredItems, QueryResult, Topic, TopicWatch,
    acl::{AclToken, Secret},
    authz::{AclResolver, Authorizer, EntryPoint, ReadClass, TokenRules},
};
use usher_model::permission::{AclRule, Permission, Resource};

use super::{
    SubscriptionKey, SubscriptionUpdate,
    shared_filters::{ReadClasses, SharedFilters},
};

/// The rules by which each of a subscriber's tokens reads the catalog. Subscribers with equal ones see the same.
pub(crate) type ReadRules = BTreeSet<BTreeSet<AclRule>>;

/// Permissions of a subscriber's tokens. The default, also used without access control, filters nothing.
#[derive(Default)]
pub(crate) struct SubscriberAcl {
    /// `None` without access control.
    acl_resolver: Option<Arc<AclResolver>>,
    /// The datacenter of the data, if it is another one.
    datacenter: Option<Arc<str>>,
    secrets: Vec<Secret>,
    /// Those of the secrets that can be resolved: none before this server's catalog is loaded.
    authorizers: Vec<Authorizer>,
    rules: Vec<Option<Arc<TokenRules>>>,
    /// One for each token. It fires when the token or one of its policies or roles changes.
    watches: Vec<TopicWatch>,
    /// The last result with the present permissions.
    filtered: Option<Arc<Mutex<FilteredItems>>>,
    /// The results of other subscribers.
    shared_filters: Option<SharedFilters>,
}

impl SubscriberAcl {
    /// The filter for these tokens. The anonymous token's permissions are included.
    pub(crate) fn for_tokens(acl_resolver: &Arc<AclResolver>, catalog: &Catalog, tokens: &[Secret]) -> Self {
        Self::new(acl_resolver, catalog, tokens, None)
    }

    /// The same for data of another datacenter, by the rules for that one. `catalog` is that of the agent's own.
    pub(crate) fn in_datacenter(
        acl_resolver: &Arc<AclResolver>,
        catalog: &Catalog,
        tokens: &[Secret],
        datacenter: &str,
    ) -> Self {
        Self::new(acl_resolver, catalog, tokens, Some(datacenter.into()))
    }

    fn new(
        acl_resolver: &Arc<AclResolver>,
        catalog: &Catalog,
        tokens: &[Secret],
        datacenter: Option<Arc<str>>,
    ) -> Self {
        if !acl_resolver.settings().enabled {
            return Self::default();
        }
        let secrets: Vec<Secret> = tokens.iter().cloned().chain([AclToken::ANONYMOUS_SECRET.into()]).collect();
        let watches = secrets.iter().map(|secret| catalog.watch(Topic::AclToken(secret.digest()))).collect();
        let acl_resolver = Some(acl_resolver.clone());
        let mut acl = Self { acl_resolver, datacenter, secrets, watches, ..Self::default() };
        acl.refresh(&catalog.state());
        acl
    }

    /// The subscriber's rules, and the tokens that they are from. Local and unknown tokens count as the anonymous one, which
    /// every subscriber has.
    pub(crate) fn read_rules(&self) -> (ReadRules, Vec<Secret>) {
        let is_named = |authorizer: &&Authorizer| !["", AclToken::ANONYMOUS_SECRET].contains(&authorizer.secret());
        let rules_of = |it: &Authorizer| Some((it.compiled_rules()?.catalog_read_rules(), Secret::from(it.secret())));
        self.authorizers.iter().filter(is_named).filter_map(rules_of).unzip()
    }

    /// The same filter, which shares its results with those of other subscribers to the same catalog.
    pub(super) fn sharing(self, filters: &SharedFilters) -> Self {
        Self { shared_filters: Some(filters.clone()), ..self }
    }

    /// Removes what the subscriber may not read. All updates must have the same key.
    pub(crate) fn filter(&mut self, update: SubscriptionUpdate) -> SubscriptionUpdate {
        if self.is_unfiltered(&update.key) {
            return update;
        }
        let filtered = self.filtered.take().unwrap_or_else(|| match (&self.shared_filters, &update.key) {
            (Some(filters), key @ (SubscriptionKey::Service(_) | SubscriptionKey::Services)) => {
                filters.result_of(key, self.read_classes())
            }
            _ => Arc::default(),
        });
        let is_allowed =
            |permission: &Permission<'_>| self.authorizers.iter().any(|authorizer| authorizer.may(permission));
        let content = update.content.filter_by_acl(&is_allowed, &mut filtered.lock());
        self.filtered = Some(filtered);
        SubscriptionUpdate { content, ..update }
    }

    /// Executes the named prepared query with its own token. `None` if it has none, or an invalid one.
    pub(super) fn execute_query(&self, name: &str, state: &CatalogState) -> Option<QueryResult> {
        let query = state.resolve_prepared_query(name).found().filter(|query| !query.token.is_empty())?;
        let authorizer =
            self.acl_resolver.as_ref()?.resolve_token(state, query.token.reveal(), EntryPoint::Rpc).ok()?;
        authorizer.require_known_token().ok()?;
        Some(state.execute_query(&query, |permission| authorizer.may(permission)))
    }

    /// Whether the subscriber may read all data of `key`, whatever that is.
    pub(super) fn is_unfiltered(&self, key: &SubscriptionKey) -> bool {
        if self.acl_resolver.is_none() {
            return true;
        }
        match key {
            SubscriptionKey::Rights(_) | SubscriptionKey::QueryResult(_) => true,
            SubscriptionKey::Query(_) | SubscriptionKey::Access | SubscriptionKey::Signing => false,
            SubscriptionKey::Services => self
                .authorizers
                .iter()
                .filter_map(Authorizer::compiled_rules)
                .any(|rules| rules.may_read_all_services()),
            _ => self.authorizers.iter().any(|it| it.read_class() == ReadClass::Everything) || self.owns_node(key),
        }
    }

    pub(super) fn read_classes(&self) -> ReadClasses {
        self.authorizers.iter().map(Authorizer::read_class).collect()
    }

    /// Whether the subscriber is the agent of this node, and so sees all that is registered on it.
    fn owns_node(&self, key: &SubscriptionKey) -> bool {
        let SubscriptionKey::Node(name) = key else { return false };
        let writes = |authorizer: &Authorizer| {
            authorizer.compiled_rules().is_some_and(|rules| rules.allows(&Permission::write(Resource::Node, name)))
        };
        self.authorizers.iter().any(writes)
    }

    /// Updates the permissions from the catalog. Returns whether they changed.
    fn refresh(&mut self, state: &CatalogState) -> bool {
        let Some(acl_resolver) = &self.acl_resolver else { return false };
        let resolve = |secret: &Secret| {
            let authorizer = acl_resolver.resolve_token(state, secret.reveal(), EntryPoint::Rpc).ok()?;
            match &self.datacenter {
                Some(datacenter) => authorizer.in_datacenter(datacenter, state).ok(),
                None => Some(authorizer),
            }
        };
        self.authorizers = self.secrets.iter().filter_map(resolve).collect();
        let rules = self
            .authorizers
            .iter()
            .map(|authorizer| authorizer.compiled_rules().map(|rules| rules.token_rules().clone()))
            .collect();
        let previous = std::mem::replace(&mut self.rules, rules);
        let has_changed = previous != self.rules;
        if has_changed {
            self.filtered = None;
        }
        has_changed
    }

    /// Waits until the permissions change.
    pub(crate) async fn changed(&mut self, catalog: &Catalog) {
        if self.watches.is_empty() {
            return std::future::pending().await;
        }
        loop {
            select_all(self.watches.iter_mut().map(|watch| Box::pin(watch.changed()))).await;
            if self.refresh(&catalog.state()) {
                return;
            }
        }
    }
}
