//! Errors of commands. Each message is one line.

use std::io;

use usher_client::ClientError;

/// Reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The command was called the wrong way. The text explains the right one.
    #[error("{0}")]
    Usage(String),
    /// The client could not be created, so no request was sent.
    #[error("Error connecting to the agent: {0}")]
    Client(ClientError),
    /// A request to the agent failed or was refused.
    #[error("{context}: {source}")]
    Request {
        /// Description of the attempt, such as `Error retrieving members`.
        context: String,
        source: ClientError,
    },
    #[error("{0}")]
    Other(String),
    #[error("cannot write the result: {0}")]
    Output(#[from] io::Error),
}

/// Adds a description of the attempt to the error of a request.
pub trait ErrorContext<T> {
    /// `context` describes the attempt, such as `Error retrieving members`.
    fn context(self, context: impl Into<String>) -> Result<T, CommandError>;

    /// The same for a route that an agent of the release before lacks.
    fn context_of_new_route(self, context: impl Into<String>) -> Result<T, CommandError>;
}

impl<T> ErrorContext<T> for Result<T, ClientError> {
    fn context(self, context: impl Into<String>) -> Result<T, CommandError> {
        self.map_err(|source| CommandError::Request { context: context.into(), source })
    }

    fn context_of_new_route(self, context: impl Into<String>) -> Result<T, CommandError> {
        match self {
            Err(ClientError::Status { code: 404, text }) if text.is_empty() => Err(CommandError::Other(format!(
                "{}: the agent is older than this command. Upgrade and restart it.",
                context.into()
            ))),
            result => result.context(context),
        }
    }
}
