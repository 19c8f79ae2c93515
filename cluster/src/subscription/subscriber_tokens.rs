//! The tokens that an agent subscribes with.

use std::sync::Arc;

use futures_util::{FutureExt, future::BoxFuture};
use tokio::sync::watch;
use usher_catalog::{acl::Secret, authz::AclResolver};

#[derive(Clone)]
pub(crate) enum SubscriberTokens {
    /// All of the agent's own.
    Own(Arc<AclResolver>),
    /// Those of other subscribers, for which a server fetches the data.
    Borrowed(watch::Receiver<Vec<Secret>>),
}

impl SubscriberTokens {
    pub(super) fn current(&self) -> Vec<Secret> {
        match self {
            Self::Own(acl_resolver) => own_tokens(acl_resolver),
            Self::Borrowed(tokens) => tokens.borrow().clone(),
        }
    }

    /// Completes at the first change after this call, whenever it is first polled.
    pub(super) fn next_change(&self) -> BoxFuture<'static, ()> {
        match self {
            Self::Own(acl_resolver) => next_change(acl_resolver.watch_agent_tokens()),
            Self::Borrowed(tokens) => next_change(tokens.clone()),
        }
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
