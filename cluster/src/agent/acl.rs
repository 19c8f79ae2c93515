//! Access control of one agent: its [`AclResolver`], and token resolution.

use std::{
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use futures_util::{FutureExt, future::BoxFuture};
use metrics::{Histogram, histogram};
use usher_catalog::{
    SubscriptionKey, SubscriptionSnapshot, Topic,
    acl::{AclChange, AclToken, Secret},
    authz::{AclResolver, Authorizer, DownPolicy, EntryPoint, NeedsSubscription},
    command::Command,
    proposal::{AppliedCommand, ClusterError},
};
use usher_local::Proposer as _;
use usher_model::TagKey;
use usher_platform::datadir::{read_optional, remove_durably};

pub use super::own_tokens::{AgentTokenKind, TokenNotPersisted};
use super::{AclReplicationStatus, Agent, Datacenter, Inner};
pub use crate::options::AclOptions as Options;
use crate::{context::NodeContext, role::AgentRole};

/// File by which an operator allows another ACL bootstrap. Consul's name.
const RESET: &str = "acl-bootstrap-reset";
/// Maximum age of a token's permissions on a client agent whose down policy is not `extend-cache`.
const MAX_ACL_AGE: Duration = Duration::from_secs(30);
/// Longest wait for a new token to reach this agent. The caller gets the token in any case.
const MAX_TOKEN_DELAY: Duration = Duration::from_secs(3);

/// Time to resolve a token, in milliseconds.
static RESOLVING: LazyLock<Histogram> = LazyLock::new(|| histogram!("acl.ResolveToken"));

impl Agent {
    /// Decides what each token permits on this agent.
    pub fn acl_resolver(&self) -> &Arc<AclResolver> {
        &self.inner.node.acl_resolver
    }

    /// Resolves a token to its permissions; an empty one means that the request has none. A client agent may have to
    /// query its servers.
    pub async fn resolve_token(&self, token: &str, entry_point: EntryPoint) -> Authorizer {
        let histogram = &*RESOLVING;
        let start = self.inner.node.acl_resolver.settings().enabled.then(Instant::now);
        let authorizer = self.inner.resolve_token(token, entry_point).await;
        if let Some(start) = start {
            histogram.record(start.elapsed().as_secs_f64() * 1e3);
        }
        authorizer
    }

    /// Waits while this agent would refuse a token that was just created, for a few seconds at most. A client
    /// agent does so only if it has cached the secret as unknown: otherwise it asks its server at the first use.
    pub fn wait_for_token<'a>(&'a self, secret: &'a Secret) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let catalog = &self.inner.node.catalog;
            let key = SubscriptionKey::Rights(secret.clone());
            let is_unknown = || match self.is_server() {
                true => catalog.load().token_by_secret(secret).is_none(),
                false => catalog.load().held_snapshot(&key) == Some(SubscriptionSnapshot::Rights(None)),
            };
            let mut changes = catalog.watch(Topic::AclToken(secret.digest()));
            let arrival = async {
                while is_unknown() {
                    changes.changed().await;
                }
            };
            if tokio::time::timeout(MAX_TOKEN_DELAY, arrival).await.is_err() {
                tracing::warn!(target: "agent.acl", "A new token has not reached this agent yet, and is refused until it does");
            }
        })
    }

    /// Whether tokens that are not local reach this agent. A server outside the primary datacenter needs a replication
    /// token for that.
    pub fn receives_global_tokens(&self) -> bool {
        let NodeContext { options, acl_resolver, .. } = &*self.inner.node;
        let needs_replication = options.server && options.acl.is_secondary(&options.datacenter);
        !needs_replication || !acl_resolver.agent_tokens().replication.is_empty()
    }
}

impl Inner {
    async fn resolve_token(&self, token: &str, entry_point: EntryPoint) -> Authorizer {
        let acl_resolver = &self.node.acl_resolver;
        let catalog = &self.node.catalog;
        let resolve = || acl_resolver.resolve_token(&catalog.load(), token, entry_point);
        let mut resolved = resolve();
        // Twice: the subscription may expire before its state is read.
        for _ in 0..2 {
            let Err(NeedsSubscription(key)) = resolved else { break };
            // Boxed: most requests do not wait here.
            let is_subscribed = Box::pin(self.wait_for_rights(key)).await;
            resolved = resolve();
            if !is_subscribed {
                break;
            }
        }
        match resolved {
            Ok(authorizer)
                if acl_resolver.settings().down_policy == DownPolicy::Extend
                    || authorizer.is_diagnosis_token()
                    || self.is_fresh(&authorizer) =>
            {
                authorizer
            }
            _ => match self.pending_initial_token() {
                Some(initial) => acl_resolver.resolve_token_before_first_leader(token, entry_point, initial),
                None => acl_resolver.resolve_token_offline(token, entry_point),
            },
        }
    }

    /// Waits until the catalog has the permissions of a token. Returns `false` if they do not arrive.
    async fn wait_for_rights(&self, key: SubscriptionKey) -> bool {
        match self.role.subscription_source() {
            Some(source) => source.subscribe(key).await.is_ok(),
            // A server whose catalog is not ready yet.
            None => tokio::time::timeout(self.node.options.rpc_hold, self.node.catalog.wait_for_index(0)).await.is_ok(),
        }
    }

    /// The token `initial_management` of a server that waits to found a cluster. One that exists may have deleted it.
    fn pending_initial_token(&self) -> Option<&Secret> {
        let AgentRole::Server(server) = &self.role else { return None };
        let initial = self.node.options.acl.initial_management.as_ref()?;
        let knows_cluster = !server.consensus.status().peers.is_empty()
            || self.pools.members_lan().iter().any(|member| member.tags.contains_key(TagKey::Cluster));
        (self.node.options.bootstrap_expect > 0 && !knows_cluster).then_some(initial)
    }

    /// Whether the permissions were current within [`MAX_ACL_AGE`].
    fn is_fresh(&self, authorizer: &Authorizer) -> bool {
        let age_of = |source: Arc<dyn usher_catalog::SubscriptionSource>| source.age(&authorizer.subscription_key());
        self.role.subscription_source().is_none_or(|source| age_of(source).is_none_or(|age| age < MAX_ACL_AGE))
    }
}

impl Datacenter {
    /// Status of ACL replication from the primary datacenter; `None` in the primary itself and without a replication
    /// token.
    pub fn acl_replication(&self) -> Option<AclReplicationStatus> {
        let primary = &self.agent.inner.node.options.acl.primary_datacenter;
        let is_other = !primary.is_empty() && !self.matches_name(primary);
        let has_token = !self.agent.inner.node.acl_resolver.agent_tokens().replication.is_empty();
        let server = self.agent.server()?;
        (is_other && has_token).then(|| server.acl_replication.get())
    }

    /// Resolves a token to its permissions in this datacenter.
    pub async fn resolve_token(&self, token: &str) -> Authorizer {
        self.agent.inner.resolve_token(token, EntryPoint::Http).await
    }

    /// Commits an ACL change without a permission check: for logins, and for callers that are authorized already.
    pub fn change_acl(&self, change: AclChange) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        let command = Command::Access(change);
        self.observe(&command);
        async move { self.agent.inner.role.forwarder().propose(command).await }.boxed()
    }

    /// The primary datacenter, where policies, roles and tokens are written; `None` if it is this one.
    pub fn remote_primary(&self) -> Option<&str> {
        let primary = self.agent.inner.node.options.acl.primary_datacenter.as_str();
        Some(primary).filter(|primary| !primary.is_empty() && !self.matches_name(primary))
    }

    /// Creates the first token. To allow another one, an operator writes the reset index from the refusal into the file
    /// `acl-bootstrap-reset`.
    pub fn bootstrap_acl(&self, token: AclToken) -> BoxFuture<'_, Result<AppliedCommand, ClusterError>> {
        Box::pin(async move {
            let path = self.agent.inner.node.options.acl.tokens_dir.as_ref().map(|path| path.join(RESET));
            let reset = path.as_ref().and_then(|path| read_optional(path));
            let change = AclChange::Bootstrap { token: Box::new(token), reset };
            let applied = self.change_acl(change).await?;
            if let (Some(path), Ok(_), Some(_)) = (path, &applied.outcome, reset)
                && let Err(error) = remove_durably(&path)
            {
                tracing::warn!(
                    target: "agent.server", path = %path.display(), %error,
                    "Cannot remove the outdated file"
                );
            }
            Ok(applied)
        })
    }
}
