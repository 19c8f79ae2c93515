//! One version of the permissions of a subscriber's tokens. It never changes, so all subscriptions of an agent can share it.

use std::{future::poll_fn, sync::Arc, task::Poll};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared, select_all},
};
use usher_catalog::{
    Catalog, Topic, TopicWatch,
    acl::{AclToken, Secret},
    authz::{AclResolver, Authorizer, EntryPoint, TokenRules},
};

/// The tokens of a subscriber, and where they apply.
#[derive(Clone)]
pub(super) struct TokenScope {
    pub(super) acl_resolver: Arc<AclResolver>,
    /// Without that of the anonymous token, which every subscriber has.
    pub(super) secrets: Vec<Secret>,
    /// The datacenter of the data, if it is another one.
    pub(super) datacenter: Option<Arc<str>>,
}

pub(super) struct TokenPermissions {
    pub(super) scope: TokenScope,
    /// Those of the secrets that can be resolved: none before this server's catalog is loaded.
    pub(super) authorizers: Vec<Authorizer>,
    /// One for each token. It fires when the token or one of its policies or roles changes.
    watches: Arc<[TopicWatch]>,
    first_change: Shared<BoxFuture<'static, ()>>,
}

impl TokenPermissions {
    /// The present permissions. `catalog` is that of the agent's own datacenter.
    pub(super) fn resolve(scope: TokenScope, catalog: &Catalog) -> Self {
        let anonymous = Secret::from(AclToken::ANONYMOUS_SECRET);
        let secrets = || scope.secrets.iter().chain([&anonymous]);
        // The watches begin before the state is read, so that no change is lost.
        let watches: Arc<[_]> = secrets().map(|secret| catalog.watch(Topic::AclToken(secret.digest()))).collect();
        let state = catalog.state();
        let resolve = |secret: &Secret| {
            let authorizer = scope.acl_resolver.resolve_token(&state, secret.reveal(), EntryPoint::Rpc).ok()?;
            match &scope.datacenter {
                Some(datacenter) => authorizer.in_datacenter(datacenter, &state).ok(),
                None => Some(authorizer),
            }
        };
        let authorizers = secrets().filter_map(resolve).collect();
        Self { scope, authorizers, first_change: first_change(watches.clone()).boxed().shared(), watches }
    }

    /// Whether resolving the tokens again would give the same.
    pub(super) fn is_current(&self) -> bool {
        !self.is_replaced() && !self.authorizers.iter().any(Authorizer::has_expired)
    }

    fn is_replaced(&self) -> bool {
        self.watches.iter().any(TopicWatch::has_changed)
    }

    /// Waits until the catalog has another version of a token, or of one of its policies or roles.
    pub(super) async fn wait_until_replaced(&self) {
        let mut change = self.first_change.clone();
        // A shared future is pending while another thread polls it, even after the change.
        poll_fn(|context| if self.is_replaced() { Poll::Ready(()) } else { change.poll_unpin(context) }).await;
    }

    /// The rules of each token; `None` for an unknown one.
    pub(super) fn rules(&self) -> impl Iterator<Item = Option<Arc<TokenRules>>> {
        self.authorizers.iter().map(|authorizer| Some(authorizer.compiled_rules()?.token_rules().clone()))
    }
}

async fn first_change(watches: Arc<[TopicWatch]>) {
    select_all(watches.iter().map(|watch| watch.until_changed().boxed())).await;
}
