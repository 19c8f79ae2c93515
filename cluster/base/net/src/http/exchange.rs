//! One request over a connection of its own.

use std::{
    error::Error,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::{
    body::{Body, Frame, Incoming, SizeHint},
    client::conn::http1,
    ext::ReasonPhrase,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, timeout_at},
};

use super::write_first::WriteFirst;
use crate::dial::drive_connection;

/// Buffer size in bytes, which limits the response's head.
const MAX_BUFFER_BYTES: usize = 64 * 1024;
const MAX_HEADERS: usize = 1000;
/// Limits for reading the part of a body that is not needed.
const MAX_DRAIN_BYTES: usize = 4 * 1024 * 1024;
const MAX_DRAIN_TIME: Duration = Duration::from_secs(1);

/// Sends a request and waits for the head of the response. No task is started: the connection lives in this future, then
/// in the body, and closes when they are dropped.
pub async fn exchange<S, B>(stream: S, request: Request<B>) -> Result<Response<ResponseBody>, hyper::Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .max_headers(MAX_HEADERS)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .max_buf_size(MAX_BUFFER_BYTES)
        .handshake(TokioIo::new(WriteFirst::new(stream)))
        .await?;
    // Its errors appear in the response. Fused, so that it can be polled after its end.
    let mut connection = connection.map(drop).fuse().boxed();
    let response = drive_connection(&mut connection, sender.send_request(request)).await?;
    Ok(response.map(|body| ResponseBody { body, connection: Mutex::new(connection) }))
}

/// The status as the server worded it, such as `200 OK`.
pub fn status_line<B>(response: &Response<B>) -> String {
    let reason = match response.extensions().get::<ReasonPhrase>() {
        Some(own) => String::from_utf8_lossy(own.as_bytes()),
        None => response.status().canonical_reason().unwrap_or_default().into(),
    };
    let space = if reason.is_empty() { "" } else { " " };
    format!("{}{space}{reason}", response.status().as_str())
}

/// The body of a response, with its connection.
pub struct ResponseBody {
    body: Incoming,
    /// Never locked: the mutex only lets other threads refer to the body.
    connection: Mutex<BoxFuture<'static, ()>>,
}

impl ResponseBody {
    /// The next piece. `None` after the last.
    pub async fn next(&mut self) -> Result<Option<Bytes>, hyper::Error> {
        while let Some(frame) = self.frame().await {
            if let Ok(data) = frame?.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Reads until the end, or until `into` has `limit` bytes. It keeps what came before an error or a timeout.
    pub async fn read(&mut self, into: &mut Vec<u8>, limit: usize) -> Result<(), hyper::Error> {
        while into.len() < limit
            && let Some(data) = self.next().await?
        {
            into.extend_from_slice(data.get(..limit - into.len()).unwrap_or(&data));
        }
        Ok(())
    }

    /// Discards the rest, because a server logs an error for a connection that is closed earlier. Stops after
    /// 4 MiB, after 1 s or at `deadline`: the body may be endless.
    pub async fn drain(&mut self, deadline: Instant) {
        if self.is_end_stream() {
            return;
        }
        let discarding = async {
            let mut bytes = 0;
            while bytes < MAX_DRAIN_BYTES
                && let Ok(Some(data)) = self.next().await
            {
                bytes += data.len();
            }
        };
        let _complete = timeout_at(deadline.min(Instant::now() + MAX_DRAIN_TIME), discarding).await;
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        // The body says whether the connection has ended too early.
        let _ = self.connection.get_mut().poll_unpin(context);
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
