//! Attempts to have a request done by a server, and the pauses between them.

use std::{net::SocketAddr, time::Duration};

use tokio::time::Instant;

use crate::{
    context::NodeContext,
    rpc::{
        CallError,
        message::{ApiRequest, ApiResponse, RpcFailure, RpcRequest, RpcResponse},
    },
};
use usher_catalog::proposal::{AppliedCommand, ProposeError};
use usher_model::permission::PermissionDenied;
use usher_platform::backoff::{Backoff, Retries};

/// Time limit for the commit of a write that reached the leader (Consul's enqueue limit).
pub(super) const COMMIT_TIME: Duration = Duration::from_secs(30);
/// Time limit for a forwarded request of the HTTP API: the longest wait of a blocking query, and a little more.
const API_TIME: Duration = Duration::from_secs(11 * 60);
/// Pauses between attempts.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));

/// Result of a failed attempt.
pub(super) enum AttemptError {
    /// It had no effect: worth a retry.
    Again,
    /// A retry is useless or unsafe.
    Failed(ProposeError),
}

impl From<CallError> for AttemptError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Unreachable { .. }
            | CallError::Failed(RpcFailure::NoLeader | RpcFailure::NotLeader | RpcFailure::Busy) => Self::Again,
            CallError::Lost { .. } | CallError::Deadline { .. } | CallError::Failed(RpcFailure::OutcomeUnknown) => {
                Self::Failed(ProposeError::OutcomeUnknown)
            }
            CallError::Failed(RpcFailure::RateLimited) => Self::Failed(ProposeError::RateLimited),
            CallError::Failed(failure) => {
                let text = failure.to_string();
                Self::Failed(PermissionDenied::parse(&text).map_or(ProposeError::Refused(text), ProposeError::Denied))
            }
        }
    }
}

/// The way of an agent's requests to the server that responds to them.
pub(super) trait RequestRoute {
    /// The server for the next attempt; `None` while none is known.
    fn pick_server(&self) -> Option<SocketAddr>;

    /// Judges a call that failed.
    fn judge(&self, server: SocketAddr, error: CallError) -> AttemptError;

    fn node(&self) -> &NodeContext;

    /// The error when that wait is over.
    fn timeout_error(&self) -> ProposeError {
        ProposeError::NoLeader
    }
}

/// Calls servers until one responds. A request that may have taken effect is repeated only if it is `repeatable`.
pub(super) async fn call_until_answered(
    route: &impl RequestRoute,
    request: &RpcRequest,
    repeatable: bool,
) -> Result<(SocketAddr, RpcResponse), ProposeError> {
    let mut attempts = retries(route.node().options.rpc_hold);
    loop {
        if let Some(server) = route.pick_server() {
            let sent_at = Instant::now();
            let result = route.node().connections.call(server, request, API_TIME).await;
            if sent_at.elapsed() >= route.node().options.rpc_hold {
                // This was a blocking query: the hold time for another server starts here.
                attempts = retries(route.node().options.rpc_hold);
            }
            match result {
                Ok(response) => return Ok((server, response)),
                Err(error) => match route.judge(server, error) {
                    AttemptError::Again => {}
                    AttemptError::Failed(ProposeError::OutcomeUnknown) if repeatable => {}
                    AttemptError::Failed(error) => return Err(error),
                },
            }
        }
        next_attempt(route, &mut attempts).await?;
    }
}

/// Forwards a request of the HTTP API.
pub(super) async fn forward_api(
    route: &impl RequestRoute,
    request: ApiRequest,
    leader_only: bool,
) -> Result<ApiResponse, ProposeError> {
    let only_reads = request.method == "GET";
    match call_until_answered(route, &RpcRequest::Api { request, leader_only }, only_reads).await? {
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
) -> Result<AppliedCommand, AttemptError> {
    match route.node().connections.call(server, request, time_left + COMMIT_TIME).await {
        Ok(RpcResponse::Applied { index, outcome }) => Ok(AppliedCommand { index, outcome }),
        Ok(_) => Err(AttemptError::Failed(unexpected(server))),
        Err(error) => Err(route.judge(server, error)),
    }
}

/// The error for a response that does not belong to the request.
pub(super) fn unexpected(server: SocketAddr) -> ProposeError {
    ProposeError::Refused(format!(
        "rpc error: the response of server {server} does not match the request; does it have another version?"
    ))
}

/// Attempts that begin within `hold`.
pub(super) fn retries(hold: Duration) -> Retries {
    Retries::within(hold, PAUSES)
}

/// Waits until the next attempt is due. Fails when the time is over.
pub(super) async fn next_attempt(route: &impl RequestRoute, retries: &mut Retries) -> Result<(), ProposeError> {
    if retries.wait().await { Ok(()) } else { Err(route.timeout_error()) }
}
