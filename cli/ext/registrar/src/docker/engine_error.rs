//! Errors of requests to Docker's engine.

use usher_client::ClientError;

use crate::line_buffer::LineTooLong;

#[derive(Debug, thiserror::Error)]
pub(super) enum EngineError {
    #[error("Docker does not respond at {address}: {source} (is it running? -docker sets another address)")]
    Unreachable { address: String, source: std::io::Error },
    #[error("Docker: {0}")]
    Request(ClientError),
    #[error("Docker did not respond in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("Docker has closed the connection")]
    Stopped,
    #[error("Docker sent an invalid event: {0}")]
    InvalidEvent(#[source] serde_json::Error),
    #[error("Docker: {0}")]
    LongEvent(#[from] LineTooLong),
    #[error(
        "Docker is another engine than at the start. If it was reinstalled, restart the registrar with -take-over={0}"
    )]
    OtherEngine(String),
}

impl From<ClientError> for EngineError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Unreachable { address, source } => Self::Unreachable { address, source },
            other => Self::Request(other),
        }
    }
}
