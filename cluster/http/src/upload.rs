//! Writes bodies that are too large for memory to a file while they arrive. The file has no name, so nothing can be
//! left over.

use std::{fs::File, io, path::Path};

use http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use tokio::{io::AsyncWriteExt, time::timeout};

use super::{body_limit::BodyLimit, limits::FILE_STALL, reply::ApiError};

/// Writes a body of at most `max_bytes` to a file in `directory`.
pub(crate) async fn save_to_temp_file(
    body: &mut Incoming,
    max_bytes: usize,
    directory: &Path,
) -> Result<File, ApiError> {
    let length = body.size_hint().exact();
    let limit = u64::try_from(max_bytes).unwrap_or(u64::MAX);
    let too_large = || ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, BodyLimit::File.too_large_text(max_bytes, length));
    if length.is_some_and(|length| length > limit) {
        return Err(too_large());
    }
    let path = directory.to_owned();
    let created = tokio::task::spawn_blocking(move || tempfile::tempfile_in(path)).await.map_err(io::Error::other);
    let write_error = |error: io::Error| {
        ApiError::internal(format!("cannot store the request body in {}: {error}", directory.display()))
    };
    let mut file = tokio::fs::File::from_std(created.and_then(|created| created).map_err(write_error)?);
    let mut written = 0;
    while let Some(frame) = timeout(FILE_STALL, body.frame()).await.map_err(|_| late())? {
        let Ok(bytes) = frame.map_err(ApiError::decode_failed)?.into_data() else { continue };
        written += bytes.len() as u64;
        if written > limit {
            return Err(too_large());
        }
        file.write_all(&bytes).await.map_err(write_error)?;
    }
    file.flush().await.map_err(write_error)?;
    Ok(file.into_std().await)
}

fn late() -> ApiError {
    ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout reading the request body")
}
