//! The error of a host name lookup.

use std::{io, sync::Arc};

/// Why a name has no address. The texts are Go's.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ResolveError {
    #[error("no such host")]
    Unknown,
    #[error("temporary failure in name resolution")]
    Unavailable,
    #[error("i/o timeout")]
    Timeout,
    #[error("too many host names are being resolved")]
    TooManyNames,
    #[error("{0}")]
    Io(#[source] Arc<io::Error>),
}

impl From<ResolveError> for io::Error {
    fn from(error: ResolveError) -> Self {
        match &error {
            ResolveError::Io(source) if let Some(code) = source.raw_os_error() => Self::from_raw_os_error(code),
            ResolveError::Unknown => Self::new(io::ErrorKind::NotFound, error),
            ResolveError::Timeout => Self::new(io::ErrorKind::TimedOut, error),
            _ => Self::other(error),
        }
    }
}
