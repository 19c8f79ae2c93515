//! A client agent's change to another cluster, after its own has lost all servers. It keeps its cache, which has its
//! permissions, until the other cluster has accepted it.
//!
//! ```text
//!   `cluster_id` chooses a cluster ─► a server accepts the agent ─► all agents register ─► the cache is replaced
//! ```
//!
//! | a cluster | accepts |
//! |---|---|
//! | without access control | every agent |
//! | with it | an agent without a token, and one whose token it knows |
//! | that is restored from a snapshot | every agent that it lets connect: a token that it lacks is revoked |
//!
//! An empty catalog would deny every name and every token. Without access control only the operator knows that a restore
//! follows, and says so with `await_restore`.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::time::{Instant, sleep};
use usher_catalog::{SubscriptionKey, proposal::ClusterError};
use usher_local::LocalRegistry;
use usher_rpc::subscription::server_selector::ServerSelector as _;

use crate::role::ClientRole;

/// Shortest pause between requests.
const MIN_PAUSE: Duration = Duration::from_millis(500);
/// Time in which the other agents are accepted as well, and register what the new catalog lacks.
const REGISTRATION_TIME: Duration = Duration::from_secs(5);
/// Time until the log says why the agent is not accepted, and the interval at which it says so again.
const WARNING_DELAY: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The reason why a cluster has not accepted this agent.
#[derive(Debug, thiserror::Error)]
enum NotAccepted {
    #[error("none of its servers is alive")]
    NoServer,
    #[error(transparent)]
    Request(#[from] ClusterError),
    #[error(
        "it does not know this agent's token. Restore the snapshot of the former cluster (usher snapshot restore). If \
         there is none, give this agent a token of the new one (acl.tokens.agent)"
    )]
    UnknownToken,
}

/// Takes a client agent from one cluster to the next.
#[derive(Clone)]
pub(super) struct ClusterAcceptance {
    pub(super) client: Arc<ClientRole>,
    pub(super) local: Arc<LocalRegistry>,
}

impl ClusterAcceptance {
    /// Protects the cache at once. The future ends when the servers of the cluster `id` may replace it.
    pub(super) fn begin(&self, id: String) -> BoxFuture<'static, ()> {
        self.client.cache.begin_history();
        let this = self.clone();
        async move {
            this.wait_until_accepted(&id).await;
            this.local.request_full_sync();
            sleep(REGISTRATION_TIME).await;
            this.client.cache.accept_history();
        }
        .boxed()
    }

    /// Lets the servers replace the cache at once: its cluster is back, and may have revoked the agent's token meanwhile, or
    /// an operator has moved the agent.
    pub(super) fn release_cache(&self) {
        self.client.cache.begin_history();
        self.client.cache.accept_history();
    }

    async fn wait_until_accepted(&self, id: &str) {
        let began = Instant::now();
        let mut next_warning = began + WARNING_DELAY;
        while let Err(reason) = self.ask_server().await {
            if Instant::now() >= next_warning {
                next_warning = Instant::now() + WARNING_INTERVAL;
                tracing::warn!(
                    target: "agent",
                    "This agent keeps its cache and its permissions, because the new cluster {id} has not accepted it: {reason}"
                );
            }
            sleep(MIN_PAUSE.max(self.client.cache.outage_pause(began))).await;
        }
    }

    async fn ask_server(&self) -> Result<(), NotAccepted> {
        let ClientRole { node, cache, .. } = &*self.client;
        let server = node.servers.pick().ok_or(NotAccepted::NoServer)?;
        let token = node.acl_resolver.agent_tokens().agent_token().clone();
        let needs_token = node.acl_resolver.settings().enabled && !token.is_empty();
        let update = cache.fetch_uncached(server, SubscriptionKey::Rights(token)).await;
        let update = update.inspect_err(|_| node.servers.notify_failed(server))?;
        if needs_token && update.content.is_absent() && update.restored == 0 {
            return Err(NotAccepted::UnknownToken);
        }
        Ok(())
    }
}
