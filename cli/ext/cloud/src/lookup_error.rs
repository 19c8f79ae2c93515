//! The reasons why a provider finds no addresses.

use std::{io, path::PathBuf, process::ExitStatus, time::Duration};

use usher_net::{
    http::{FailedRequest, HttpError, UrlError},
    tls::pem::PemError,
};
use usher_syntax::one_line;

/// A failed lookup. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    /// The entry, the environment or a file of credentials is incomplete, or asks for something that is not supported.
    #[error("{0}")]
    Settings(String),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error(transparent)]
    Signature(#[from] jsonwebtoken::errors::Error),
    #[error("cannot generate a random ID")]
    Random(#[from] aws_lc_rs::error::Unspecified),
    #[error("cannot start the command: {0}")]
    CommandStart(#[source] io::Error),
    #[error("the command took more than {} s", .0.as_secs())]
    CommandTimeout(Duration),
    /// With the first line of the command's standard error.
    #[error("{status}: {message}")]
    CommandFailed { status: ExitStatus, message: String },
    #[error("{url}: {source}")]
    Url { url: String, source: UrlError },
    #[error("{}", one_line(&.0.to_string()))]
    Request(#[source] Box<FailedRequest>),
    #[error("Unexpected response code: {code} ({})", one_line(text))]
    Status { code: u16, text: String },
    #[error("unexpected response: {0}")]
    Json(#[source] serde_json::Error),
    #[error("unexpected response: {0}")]
    Xml(#[from] roxmltree::Error),
    /// A response or a command's output lacks what it should have.
    #[error("{0}")]
    Content(String),
    /// One of the others, with the step at which it occurred.
    #[error("{step}: {source}")]
    Step { step: String, source: Box<Self> },
}

impl LookupError {
    pub fn settings(problem: impl Into<String>) -> Self {
        Self::Settings(problem.into())
    }

    pub(crate) fn in_step(self, step: impl Into<String>) -> Self {
        Self::Step { step: step.into(), source: Box::new(self) }
    }

    /// Whether no connection was made.
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self, Self::Request(failed) if matches!(failed.source, HttpError::Open(_)))
    }
}
