//! ACL filter of a subscription: the subscriber sees what any of its tokens may read.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use usher_catalog::{
    Catalog, CatalogState, FilteredItems, QueryResult,
    acl::{AclToken, Secret},
    authz::{AclResolver, Authorizer, EntryPoint, ReadClass},
};
use usher_model::permission::{AclRule, Permission, Resource};

use super::{
    SubscriptionKey, SubscriptionUpdate,
    shared_filters::{ReadClasses, SharedFilters},
    token_permissions::{TokenPermissions, TokenScope},
};

/// The rules by which each of a subscriber's tokens reads the catalog. Subscribers with equal ones see the same.
pub type ReadRules = BTreeSet<BTreeSet<AclRule>>;

/// Permissions of a subscriber's tokens. The default, also used without access control, filters nothing.
#[derive(Default)]
pub struct SubscriberAcl {
    /// `None` without access control.
    permissions: Option<Arc<TokenPermissions>>,
    /// The last result with the present permissions.
    filtered: Option<Arc<Mutex<FilteredItems>>>,
    shared_filters: Option<Arc<SharedFilters>>,
}

impl SubscriberAcl {
    /// The filter for these tokens. The anonymous token's permissions are included.
    pub fn for_tokens(acl_resolver: &Arc<AclResolver>, catalog: &Catalog, tokens: &[Secret]) -> Self {
        Self::default().with_tokens(acl_resolver, catalog, tokens, None)
    }

    /// The same, which shares its permissions and results with other subscribers to the same catalog.
    pub fn sharing(
        filters: &Arc<SharedFilters>,
        acl_resolver: &Arc<AclResolver>,
        catalog: &Catalog,
        tokens: &[Secret],
    ) -> Self {
        Self { shared_filters: Some(filters.clone()), ..Self::default() }.with_tokens(
            acl_resolver,
            catalog,
            tokens,
            None,
        )
    }

    /// The filter for data of another datacenter, by the rules for that one. `catalog` is that of the agent's own.
    pub fn in_datacenter(
        acl_resolver: &Arc<AclResolver>,
        catalog: &Catalog,
        tokens: &[Secret],
        datacenter: &str,
    ) -> Self {
        Self::default().with_tokens(acl_resolver, catalog, tokens, Some(datacenter.into()))
    }

    fn with_tokens(
        self,
        acl_resolver: &Arc<AclResolver>,
        catalog: &Catalog,
        tokens: &[Secret],
        datacenter: Option<Arc<str>>,
    ) -> Self {
        if !acl_resolver.settings().enabled {
            return Self::default();
        }
        let scope = TokenScope { acl_resolver: acl_resolver.clone(), secrets: tokens.to_vec(), datacenter };
        Self { permissions: Some(self.resolve(scope, catalog)), ..self }
    }

    fn resolve(&self, scope: TokenScope, catalog: &Catalog) -> Arc<TokenPermissions> {
        match &self.shared_filters {
            Some(filters) => filters.permissions_of(scope, catalog),
            None => Arc::new(TokenPermissions::resolve(scope, catalog)),
        }
    }

    fn authorizers(&self) -> impl Iterator<Item = &Authorizer> {
        self.permissions.iter().flat_map(|permissions| &permissions.authorizers)
    }

    /// The subscriber's rules, and the tokens that they are from. Local and unknown tokens count as the anonymous one, which
    /// every subscriber has.
    pub fn read_rules(&self) -> (ReadRules, Vec<Secret>) {
        let is_named = |authorizer: &&Authorizer| !["", AclToken::ANONYMOUS_SECRET].contains(&authorizer.secret());
        let rules_of = |it: &Authorizer| Some((it.compiled_rules()?.catalog_read_rules(), Secret::from(it.secret())));
        self.authorizers().filter(is_named).filter_map(rules_of).unzip()
    }

    /// Removes what the subscriber may not read. All updates must have the same key.
    pub fn filter(&mut self, update: SubscriptionUpdate) -> SubscriptionUpdate {
        if self.is_unfiltered(&update.key) {
            return update;
        }
        let filtered = self.filtered.take().unwrap_or_else(|| match (&self.shared_filters, &update.key) {
            (Some(filters), key @ (SubscriptionKey::Service(_) | SubscriptionKey::Services)) => {
                filters.result_of(key, self.read_classes())
            }
            _ => Arc::default(),
        });
        let is_allowed = |permission: &Permission<'_>| self.authorizers().any(|authorizer| authorizer.may(permission));
        let all_items = update.content.item_count();
        let content = update.content.filter_by_acl(&is_allowed, &mut filtered.lock());
        self.filtered = Some(filtered);
        SubscriptionUpdate { is_whole: update.is_whole && content.item_count() == all_items, content, ..update }
    }

    /// Executes the named prepared query with its own token. `None` if it has none, or an invalid one.
    pub(super) fn execute_query(&self, name: &str, state: &CatalogState) -> Option<QueryResult> {
        let acl_resolver = &self.permissions.as_ref()?.scope.acl_resolver;
        let query = state.resolve_stored_query(name).filter(|query| !query.token.is_empty())?;
        let authorizer = acl_resolver.resolve_token(state, query.token.reveal(), EntryPoint::Rpc).ok()?;
        authorizer.require_known_token().ok()?;
        Some(state.execute_query(&query, |permission| authorizer.may(permission)))
    }

    /// Whether the subscriber may read all data of `key`, whatever that is.
    pub(super) fn is_unfiltered(&self, key: &SubscriptionKey) -> bool {
        if self.permissions.is_none() {
            return true;
        }
        match key {
            SubscriptionKey::Rights(_) | SubscriptionKey::QueryResult(_) => true,
            SubscriptionKey::Query(_) | SubscriptionKey::Access | SubscriptionKey::Signing => false,
            SubscriptionKey::Services => {
                self.authorizers().filter_map(Authorizer::compiled_rules).any(|rules| rules.may_read_all_services())
            }
            _ => self.authorizers().any(|it| it.read_class() == ReadClass::Everything) || self.owns_node(key),
        }
    }

    pub(super) fn read_classes(&self) -> ReadClasses {
        self.authorizers().map(Authorizer::read_class).collect()
    }

    /// Whether the subscriber is the agent of this node, and so sees all that is registered on it.
    fn owns_node(&self, key: &SubscriptionKey) -> bool {
        let SubscriptionKey::Node(name) = key else { return false };
        let writes = |authorizer: &Authorizer| {
            authorizer.compiled_rules().is_some_and(|rules| rules.allows(&Permission::write(Resource::Node, name)))
        };
        self.authorizers().any(writes)
    }

    /// Waits until the permissions change.
    pub async fn changed(&mut self, catalog: &Catalog) {
        loop {
            let Some(former) = &self.permissions else { return std::future::pending().await };
            former.wait_until_replaced().await;
            let current = self.resolve(former.scope.clone(), catalog);
            let has_changed = current.rules().ne(former.rules());
            self.permissions = Some(current);
            if has_changed {
                self.filtered = None;
                return;
            }
        }
    }
}
