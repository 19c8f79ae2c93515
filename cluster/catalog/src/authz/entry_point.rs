//! The interfaces that requests come in through.

/// The interface that a request came in through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum EntryPoint {
    /// The HTTP API, for data of the datacenter.
    Http,
    /// The HTTP API, for this agent itself. The tokens for recovery and diagnosis are valid only here.
    AgentHttp,
    Dns,
    Rpc,
}
