//! State that all requests share, and the commands that they send to the agent's process.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, oneshot};
use usher_model::api::{DnsInspector, ForwardReport, ReloadReport};
use usher_telemetry::{logging::LogHub, metrics::AgentMetrics};

use super::{options::Options, request_limiter::RequestLimiter, shared_replies::SharedReplies};

/// State shared by all requests.
pub struct ApiState {
    pub agent: usher_cluster::agent::Agent,
    /// This agent's DNS; `None` if it does not serve any.
    pub dns: Option<Arc<dyn DnsInspector>>,
    pub forwards: Box<dyn Fn() -> Vec<ForwardReport> + Send + Sync>,
    pub log: LogHub,
    pub options: ArcSwap<Options>,
    pub shared_replies: Arc<SharedReplies>,
    pub request_limiter: RequestLimiter,
    pub metrics: AgentMetrics,
    /// Sends commands to the agent's process.
    pub control: mpsc::Sender<Control>,
    /// The effective configuration without secrets, for `/v1/agent/self`.
    pub debug_config: serde_json::Value,
    /// Cancelled when the API stops.
    pub stopping: tokio_util::sync::CancellationToken,
}

/// A command to the agent's process, with the channel for its result.
#[derive(Debug)]
pub enum Control {
    Reload(oneshot::Sender<Result<ReloadReport, Box<dyn std::error::Error + Send + Sync>>>),
    Leave(oneshot::Sender<()>),
}
