//! The tokens that an agent subscribes with.

use std::sync::Arc;

use futures_util::{
    FutureExt,
    future::{BoxFuture, select},
};
use tokio::sync::watch;
use usher_catalog::{Catalog, SubscriptionKey, Topic, acl::Secret, authz::AclResolver};

#[derive(Clone)]
pub enum SubscriberTokens {
    /// All of the agent's own.
    Own(Arc<AclResolver>),
    /// A server's own, and for a service those of the prepared queries in its catalog that fail over to that service.
    OwnAndQueries(Arc<AclResolver>, Arc<Catalog>),
    /// Those of other subscribers, for which a server fetches the data.
    Borrowed(watch::Receiver<Vec<Secret>>),
}

impl SubscriberTokens {
    pub(super) fn current(&self) -> Vec<Secret> {
        match self {
            Self::Own(acl_resolver) | Self::OwnAndQueries(acl_resolver, _) => own_tokens(acl_resolver),
            Self::Borrowed(tokens) => tokens.borrow().clone(),
        }
    }

    /// The tokens for one subscription.
    pub(super) fn for_key(&self, key: &SubscriptionKey) -> Vec<Secret> {
        let mut tokens = self.current();
        if let (Self::OwnAndQueries(_, catalog), SubscriptionKey::Service(service)) = (self, key) {
            tokens.extend(catalog.load().failover_tokens(service));
        }
        tokens
    }

    /// Completes at the first change of [`Self::for_key`] after this call, whenever it is first polled.
    pub(super) fn next_change(&self, key: &SubscriptionKey) -> BoxFuture<'static, ()> {
        let of_holders = match self {
            Self::Own(acl_resolver) | Self::OwnAndQueries(acl_resolver, _) => {
                next_change(acl_resolver.watch_agent_tokens())
            }
            Self::Borrowed(tokens) => next_change(tokens.clone()),
        };
        let (Self::OwnAndQueries(_, catalog), SubscriptionKey::Service(service)) = (self.clone(), key.clone()) else {
            return of_holders;
        };
        let mut queries = catalog.watch(Topic::Queries);
        let known = catalog.load().failover_tokens(&service);
        let of_queries = async move {
            while catalog.state().failover_tokens(&service) == known {
                queries.changed().await;
            }
        };
        select(of_holders, of_queries.boxed()).map(drop).boxed()
    }
}

/// All tokens of the agent's own.
pub(super) fn own_tokens(acl_resolver: &AclResolver) -> Vec<Secret> {
    if !acl_resolver.settings().enabled {
        return Vec::new();
    }
    let agent_tokens = acl_resolver.agent_tokens();
    let mut tokens: Vec<Secret> = Vec::new();
    for token in agent_tokens.tokens_for_reads().chain([&agent_tokens.replication]) {
        if !token.is_empty() && !tokens.contains(token) {
            tokens.push(token.clone());
        }
    }
    tokens
}

fn next_change<T: Send + Sync + 'static>(mut changes: watch::Receiver<T>) -> BoxFuture<'static, ()> {
    changes.mark_unchanged();
    async move {
        if changes.changed().await.is_err() {
            std::future::pending().await
        }
    }
    .boxed()
}
