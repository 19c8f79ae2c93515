//! Reads request bodies, into memory or into a file.
//!
//! If the response is ready before the body has arrived, the rest of the body is read and discarded for a while: most
//! clients read the response only after they have sent everything, and fail if the connection closes before.

use std::{fs::File, path::Path, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, StatusCode, header::EXPECT};
use http_body_util::{BodyExt, Collected, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use tokio::{runtime::Handle, time::timeout};

use crate::{body_limit::BodyLimit, reply::ApiError, upload};

/// Limits for reading an unwanted body: the total time, and the time without data.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_millis(500);

/// A request body, from a client or from another agent.
pub(super) trait RequestBody: Send {
    /// Reads the whole body. Fails if it exceeds `max_bytes`, or takes longer than `time_limit`, if set.
    fn collect(
        self,
        limit: BodyLimit,
        max_bytes: usize,
        time_limit: Option<Duration>,
    ) -> impl Future<Output = Result<Bytes, ApiError>> + Send;

    /// Saves the body to an unnamed file in `directory`.
    fn save_to_temp_file(
        self,
        max_bytes: usize,
        directory: &Path,
    ) -> impl Future<Output = Result<File, ApiError>> + Send;
}

/// A body that arrives over a connection. On drop, the rest is read and discarded.
pub(super) struct IncomingBody {
    /// `None` once the body is complete.
    body: Option<Incoming>,
    /// Whether the client waits for `100 Continue` before it sends the body (RFC 9110 section 10.1.1).
    expects_continue: bool,
}

impl IncomingBody {
    /// The body of a request with these headers.
    pub(super) fn new(body: Incoming, headers: &HeaderMap) -> Self {
        Self { body: Some(body), expects_continue: headers.contains_key(EXPECT) }
    }
}

impl RequestBody for IncomingBody {
    async fn collect(
        mut self,
        limit: BodyLimit,
        max_bytes: usize,
        time_limit: Option<Duration>,
    ) -> Result<Bytes, ApiError> {
        let Some(body) = &mut self.body else { return Ok(Bytes::new()) };
        let length = body.size_hint().exact();
        let too_large = || ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, limit.too_large_text(max_bytes, length));
        if length.is_some_and(|length| usize::try_from(length).map_or(true, |length| length > max_bytes)) {
            return Err(too_large());
        }
        self.expects_continue = false;
        let reading = Limited::new(body, max_bytes).collect();
        let result = match time_limit {
            Some(time_limit) => timeout(time_limit, reading).await,
            None => Ok(reading.await),
        };
        let collected = result
            .map_err(|_| ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout reading the request body"))?
            .map_err(
                |error| if error.is::<LengthLimitError>() { too_large() } else { ApiError::decode_failed(error) },
            )?;
        self.body = None;
        Ok(Collected::to_bytes(collected))
    }

    async fn save_to_temp_file(mut self, max_bytes: usize, directory: &Path) -> Result<File, ApiError> {
        let Some(body) = &mut self.body else { return Err(ApiError::decode_failed("EOF")) };
        let file = upload::save_to_temp_file(body, max_bytes, directory).await?;
        self.body = None;
        Ok(file)
    }
}

impl Drop for IncomingBody {
    fn drop(&mut self) {
        let unread = self.body.take().filter(|body| !body.is_end_stream() && !self.expects_continue);
        let (Some(mut body), Ok(runtime)) = (unread, Handle::try_current()) else { return };
        runtime.spawn(timeout(DRAIN_TIMEOUT, async move {
            while let Ok(Some(Ok(_))) = timeout(DRAIN_IDLE_TIMEOUT, body.frame()).await {}
        }));
    }
}

impl RequestBody for Bytes {
    async fn collect(self, _: BodyLimit, _: usize, _: Option<Duration>) -> Result<Bytes, ApiError> {
        // The agent that received it from the client has applied the limit.
        Ok(self)
    }

    async fn save_to_temp_file(self, _: usize, _: &Path) -> Result<File, ApiError> {
        Err(ApiError::plain_bad_request("this request cannot be forwarded: send it to the agent that handles it"))
    }
}
