//! The route to one other datacenter: its servers, a partial copy of its catalog, and since when it is unreachable.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{runtime::Handle, time::Instant};
use tokio_util::sync::CancellationToken;
use usher_catalog::{Catalog, RemoteCatalog, authz::AclResolver, proposal::ClusterError};
use usher_gossip::ServerKey;
use usher_platform::{
    backoff::{Backoff, Retries},
    tasks::TaskSet,
};
use usher_rpc::{
    ServerConnections,
    message::{ApiRequest, ApiResponse, RpcRequest, RpcResponse},
    subscription::{
        RemoteCacheOptions, SubscriberAcl, SubscriberTokens, SubscriptionCache, server_selector::ServerSelector as _,
    },
};

use super::{
    KnownServers,
    shared_copies::{CopyContext, SharedCopies},
};

/// Time limit for a request of the HTTP API: the longest wait of a blocking query, and a little more.
const API_TIME: Duration = Duration::from_mins(11);
/// How long servers are tried. With one last attempt the total stays within seven seconds.
const RETRY_TIMEOUT: Duration = Duration::from_secs(4);
/// A call that failed after this long met a silent server, or was a blocking query that had been waiting.
const SILENT: Duration = Duration::from_secs(3);
/// How long other servers are tried after such a call.
const LAST_RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a server to say the key of its signatures.
const KEY_TIME: Duration = Duration::from_secs(2);
/// Pause between attempts.
const PAUSES: Backoff = Backoff::constant(Duration::from_millis(50));

/// The route to a datacenter.
pub(super) struct RemoteDatacenter {
    name: Arc<str>,
    servers: KnownServers,
    /// Whether `servers` are those of the own datacenter, which relay subscriptions and requests.
    relayed: bool,
    catalog: OnceLock<RemoteCatalog>,
    shared_copies: Arc<SharedCopies>,
    /// When the current outage began.
    unreachable_since: Mutex<Option<Instant>>,
}

/// Dependencies of a remote catalog.
pub(super) struct RemoteCatalogContext<'r> {
    pub(super) connections: ServerConnections,
    /// The tokens of the copy that the agent's own DNS reads.
    pub(super) own_tokens: SubscriberTokens,
    pub(super) acl_resolver: &'r Arc<AclResolver>,
    pub(super) runtime: &'r Handle,
    pub(super) tasks: &'r TaskSet,
    pub(super) stop: &'r CancellationToken,
}

impl RemoteDatacenter {
    pub(super) fn new(name: &str, servers: KnownServers, relayed: bool) -> Self {
        Self {
            name: Arc::from(name),
            servers,
            relayed,
            catalog: OnceLock::new(),
            shared_copies: Arc::new(SharedCopies::new(name.into())),
            unreachable_since: Mutex::default(),
        }
    }

    /// The partial copy of its catalog for the agent's own tokens, filled by subscriptions on demand.
    pub(super) fn catalog(&self, context: &RemoteCatalogContext<'_>) -> RemoteCatalog {
        let catalog = self.catalog.get_or_init(|| {
            let _runtime = context.runtime.enter();
            let (catalog, source) = self.start_copy(context.own_tokens.clone(), context, context.stop);
            RemoteCatalog { catalog, source }
        });
        catalog.clone()
    }

    /// A partial copy with all that `acl` may read there. The `own` catalog has the tokens.
    pub(super) fn catalog_for(
        &self,
        acl: &SubscriberAcl,
        own: &Arc<Catalog>,
        context: &RemoteCatalogContext<'_>,
    ) -> RemoteCatalog {
        let RemoteCatalogContext { acl_resolver, tasks, stop, .. } = *context;
        if self.relayed || !acl_resolver.settings().enabled {
            return self.catalog(context);
        }
        let start = |tokens, stop: &CancellationToken| self.start_copy(tokens, context, stop);
        self.shared_copies.copy_for(acl, &CopyContext { own, acl_resolver, tasks, stop }, start)
    }

    fn start_copy(
        &self,
        tokens: SubscriberTokens,
        context: &RemoteCatalogContext<'_>,
        stop: &CancellationToken,
    ) -> (Arc<Catalog>, Arc<SubscriptionCache>) {
        let catalog = Arc::new(Catalog::partial());
        let options = RemoteCacheOptions {
            catalog: catalog.clone(),
            connections: context.connections.clone(),
            servers: Arc::new(self.servers.clone()),
            through: self.relayed.then(|| self.name.clone()),
            tokens,
            acl_resolver: context.acl_resolver.clone(),
        };
        (catalog, SubscriptionCache::for_remote(options, context.tasks, stop))
    }

    /// Forwards a request of the HTTP API to one of its servers.
    pub(super) async fn forward(
        &self,
        connections: &ServerConnections,
        request: ApiRequest,
    ) -> Result<ApiResponse, ClusterError> {
        let only_reads = request.method == "GET";
        let request = RpcRequest::api(request);
        // If gossip has all of them as failed, one attempt shows whether they are back.
        let time_limit = if self.servers.has_alive() { RETRY_TIMEOUT } else { Duration::ZERO };
        let mut retries = Retries::within(time_limit, PAUSES);
        let mut is_last = false;
        loop {
            let Some(server) = self.servers.pick() else {
                return Err(self.unreachable("it has no servers"));
            };
            let sent_at = Instant::now();
            let error = match connections.call(server, &request, API_TIME).await {
                Ok(RpcResponse::Api(response)) => {
                    *self.unreachable_since.lock() = None;
                    return Ok(response);
                }
                Ok(_) => {
                    return Err(ClusterError::Refused(format!(
                        "the response of server {server} does not match the request"
                    )));
                }
                // `Busy` means that the server is starting or overloaded: try another.
                Err(error) if !error.is_unanswered() && error != ClusterError::Busy => return Err(error),
                Err(error) => error,
            };
            self.servers.notify_failed(server);
            if !only_reads && error.may_have_happened() {
                let text = format!("{error}; whether datacenter {:?} has completed the request is unknown", self.name);
                return Err(ClusterError::Lost(text));
            }
            if sent_at.elapsed() >= SILENT && !std::mem::replace(&mut is_last, true) {
                retries = Retries::within(LAST_RETRY_TIMEOUT, PAUSES);
            }
            if !retries.wait().await {
                return Err(self.unreachable(&error.to_string()));
            }
        }
    }

    /// The key that verifies the signatures of its servers, if one says it at once.
    pub(super) async fn server_key(&self, connections: &ServerConnections) -> Option<ServerKey> {
        match connections.call(self.servers.pick()?, &RpcRequest::ServerKey, KEY_TIME).await {
            Ok(RpcResponse::ServerKey(key)) if !key.is_empty() => Some(ServerKey::from_bytes(key)),
            _ => None,
        }
    }

    /// Records the outage. Returns an error that says how long it has lasted.
    fn unreachable(&self, reason: &str) -> ClusterError {
        let since = self.unreachable_since.lock().get_or_insert_with(Instant::now).elapsed().as_secs();
        ClusterError::Unreachable(format!("datacenter {:?} cannot be reached, for {since} s: {reason}", self.name))
    }
}
