//! Errors of requests to an agent. Each message is one line, with advice if there is any.

use std::{io, path::PathBuf};

use usher_net::{error_text, tls::TlsError};
use usher_syntax::one_line;

/// Reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{0}")]
    Address(#[from] super::address::ApiAddressError),
    #[error("{variable}: {problem}")]
    Environment { variable: String, problem: &'static str },
    #[error("Error loading {what}: {}: {problem}", path.display())]
    File {
        /// Purpose of the file.
        what: &'static str,
        path: PathBuf,
        problem: String,
    },
    #[error("Error loading {0}")]
    TlsFile(TlsError),
    /// TLS cannot be set up.
    #[error("TLS: {0}")]
    Tls(String),
    #[error(
        "no agent responds at {address}: {} (is it running there? -http-addr sets another address)",
        error_text::io_error(source)
    )]
    Unreachable { address: String, source: io::Error },
    /// The response did not arrive in time.
    #[error("{url}: no response within {seconds} s")]
    Timeout { url: String, seconds: u64 },
    /// The request cannot be built, for example because of a line break in a token.
    #[error("cannot build the request: {source}")]
    Request { source: http::Error },
    #[error("{url}: {}", describe_http_error(source))]
    Http { url: String, source: hyper::Error },
    #[error("{url}: the response is larger than {limit} bytes")]
    TooLarge {
        url: String,
        /// Maximum size in bytes.
        limit: usize,
    },
    #[error("{url}: unexpected response: {source}")]
    Json { url: String, source: serde_json::Error },
    /// The agent refused the request. Scripts match this text.
    #[error("Unexpected response code: {code} ({})", one_line(text))]
    Status { code: u16, text: String },
}

impl From<TlsError> for ClientError {
    fn from(error: TlsError) -> Self {
        match error {
            TlsError::Unusable(reason) => Self::Tls(reason),
            error => Self::TlsFile(error),
        }
    }
}

/// The text of an error without each ` (os error 98)`, which only repeats the words before it.
pub fn without_os_codes(text: &str) -> String {
    let mut parts = text.split(" (os error ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + part.split_once(')').map_or(part, |(_, rest)| rest))
}

fn describe_http_error(error: &hyper::Error) -> String {
    if error.is_parse() {
        return "the response is not HTTP (should the address begin with https://?)".into();
    }
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_the_system_are_left_out() {
        assert_eq!(
            without_os_codes("a: In use (os error 98) (hint); b: Gone (os error 2)"),
            "a: In use (hint); b: Gone"
        );
    }

    #[test]
    fn texts_are_one_line() {
        let status = ClientError::Status { code: 500, text: "1 error occurred:\n\t* no\n\n".into() };
        assert_eq!(status.to_string(), "Unexpected response code: 500 (1 error occurred: * no)");
        let source = io::ErrorKind::ConnectionRefused.into();
        let gone = ClientError::Unreachable { address: "http://127.0.0.1:1".into(), source };
        assert_eq!(
            gone.to_string(),
            "no agent responds at http://127.0.0.1:1: connection refused (is it running there? -http-addr sets another \
             address)"
        );
    }
}
