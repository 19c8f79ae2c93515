//! The retry policy for requests to servers.

use std::{net::SocketAddr, pin::pin, time::Duration};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};
use usher_catalog::{
    command::Command,
    proposal::{AppliedCommand, ClusterError},
    transaction::TxnOp,
};
use usher_platform::backoff::{Backoff, Retries};
use usher_rpc::{
    message::{ApiRequest, ApiResponse, RpcRequest, RpcResponse},
    released,
};

use crate::context::NodeContext;

/// Time limit for the commit of a write that reached the leader (Consul's enqueue limit).
pub(super) const COMMIT_TIME: Duration = Duration::from_secs(30);
/// Time limit for a forwarded request of the HTTP API: the longest wait of a blocking query, and a little more.
const API_TIME: Duration = Duration::from_mins(11);
/// Pauses between attempts.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
/// Delay before a call starts to watch for a change of server. Most calls finish earlier and avoid that cost.
const WATCH_AFTER: Duration = Duration::from_millis(100);
/// Time in which a replaced server may still respond, as it does after a leadership transfer.
const LAST_RESPONSE_TIME: Duration = Duration::from_millis(400);
/// The error of an attempt for which no server is known.
pub(super) const NO_SERVER: ClusterError = ClusterError::NotLeader(None);

/// Selects the server for an agent's requests.
pub(super) trait RequestRoute: Sync {
    fn node(&self) -> &NodeContext;

    /// The server for the next attempt; `None` while none is known.
    fn pick_server(&self) -> Option<SocketAddr>;

    /// Waits until another server has taken the place of this one.
    fn wait_until_replaced(&self, server: SocketAddr) -> BoxFuture<'_, ()>;

    /// The cluster to which the server must belong; `None` if Raft vouches for it.
    fn cluster_id(&self) -> Option<String> {
        None
    }

    /// Deprioritises a server that has not responded.
    fn avoid(&self, _server: SocketAddr) {}

    /// The error when no attempt has succeeded within the hold time.
    fn timeout_error(&self) -> ClusterError {
        ClusterError::NoLeader
    }
}

/// Whether a request that may have taken effect is sent again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RepetitionSafety {
    Harmless,
    /// Never retry: a repeated write could overwrite a concurrent one.
    Unsafe,
}

impl RepetitionSafety {
    pub(super) fn of(command: &Command) -> Self {
        match command {
            Command::Transaction(operations) if operations.iter().all(TxnOp::is_read_only) => Self::Harmless,
            _ => Self::Unsafe,
        }
    }
}

/// The attempts of one request, which begin within its hold time.
pub(super) struct RequestAttempts {
    retries: Retries,
    repetition: RepetitionSafety,
}

impl RequestAttempts {
    pub(super) fn within(hold: Duration, repetition: RepetitionSafety) -> Self {
        Self { retries: Retries::within(hold, PAUSES), repetition }
    }

    pub(super) fn time_left(&self) -> Duration {
        self.retries.time_left()
    }

    /// Waits until the next attempt is due, or returns the error for the caller.
    pub(super) async fn after(&mut self, error: ClusterError, route: &impl RequestRoute) -> Result<(), ClusterError> {
        // The server of a client agent has waited for a leader already.
        let has_waited = error == ClusterError::NoLeader && !route.node().options.server;
        if has_waited || !error.is_transient() {
            return Err(error);
        }
        if error.may_have_happened() && self.repetition == RepetitionSafety::Unsafe {
            return Err(ClusterError::OutcomeUnknown);
        }
        self.retries.wait().await.ok_or_else(|| route.timeout_error())
    }
}

/// Makes one call, and avoids the server if it does not respond. The call ends soon after the server is replaced.
pub(super) async fn call(
    route: &impl RequestRoute,
    server: SocketAddr,
    request: &RpcRequest,
    deadline: Duration,
) -> Result<RpcResponse, ClusterError> {
    let replaced = pin!(async {
        sleep(WATCH_AFTER).await;
        route.wait_until_replaced(server).await;
        sleep(LAST_RESPONSE_TIME).await;
    });
    let result = route.node().connections.call_until(server, request, deadline, replaced).await;
    if result.as_ref().is_err_and(ClusterError::is_unanswered) {
        route.avoid(server);
    }
    result
}

/// Calls servers until one responds.
pub(super) async fn call_until_answered(
    route: &impl RequestRoute,
    mut request: RpcRequest,
    repetition: RepetitionSafety,
) -> Result<(SocketAddr, RpcResponse), ClusterError> {
    let hold = route.node().options.rpc_hold;
    let mut attempts = RequestAttempts::within(hold, repetition);
    loop {
        let Some(server) = route.pick_server() else {
            attempts.after(NO_SERVER, route).await?;
            continue;
        };
        // For each attempt, since the agent may change to another cluster while the request waits.
        if let RpcRequest::Api { cluster_id, .. } = &mut request {
            *cluster_id = route.cluster_id();
        }
        let sent_at = Instant::now();
        let error = match call(route, server, &request, API_TIME).await {
            Ok(response) => return Ok((server, response)),
            Err(error) => error,
        };
        if sent_at.elapsed() >= hold {
            // This was a blocking query: the hold time for another server starts here.
            attempts = RequestAttempts::within(hold, repetition);
        }
        attempts.after(error, route).await?;
    }
}

/// Forwards a request of the HTTP API.
pub(super) async fn forward_api(
    route: &impl RequestRoute,
    request: ApiRequest,
    leader_only: bool,
) -> Result<ApiResponse, ClusterError> {
    let repetition = if request.method == "GET" { RepetitionSafety::Harmless } else { RepetitionSafety::Unsafe };
    let request = RpcRequest::Api { request, leader_only, cluster_id: None };
    match call_until_answered(route, request, repetition).await? {
        (_, RpcResponse::Api(response)) => Ok(response),
        (server, _) => Err(unexpected(server)),
    }
}

/// Has `server` commit the command of a `Propose` request, within the time limit of a commit after `time_left`.
pub(super) async fn propose_at(
    route: &impl RequestRoute,
    server: SocketAddr,
    request: &RpcRequest,
    time_left: Duration,
) -> Result<AppliedCommand, ClusterError> {
    let response = call(route, server, request, time_left + COMMIT_TIME).await?;
    released::applied_command(response).ok_or_else(|| unexpected(server))
}

/// The error for a response that does not belong to the request.
pub(super) fn unexpected(server: SocketAddr) -> ClusterError {
    ClusterError::Refused(format!(
        "rpc error: the response of server {server} does not match the request; does it have another version?"
    ))
}
