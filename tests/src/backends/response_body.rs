//! Response bodies of the test servers: complete, endless, streamed, and with gRPC's trailers.

use std::{
    future::Future as _,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use http::HeaderMap;
use hyper::body::{Body, Bytes, Frame};
use tokio::time::{Sleep, sleep};

use super::lock;

/// Pause between two calls of a [`ChunkSource`].
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// One chunk of an endless body.
const PIECE: &[u8] = &[b'x'; 16 << 10];

/// Returns the text that a streamed body has gained, or `None` at its end.
#[derive(Clone)]
pub struct ChunkSource(Arc<Mutex<dyn FnMut() -> Option<String> + Send>>);

impl ChunkSource {
    pub fn new(next: impl FnMut() -> Option<String> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(next)))
    }
}

/// A response body.
pub enum BackendBody {
    /// These frames in order.
    Frames(std::vec::IntoIter<Frame<Bytes>>),
    /// Endless, as fast as the client reads.
    Flood,
    Streamed(ChunkSource, Pin<Box<Sleep>>),
}

impl BackendBody {
    /// A complete body.
    pub fn whole(bytes: impl Into<Bytes>) -> Self {
        Self::Frames(vec![Frame::data(bytes.into())].into_iter())
    }

    /// A complete body with trailers.
    pub fn with_trailers(bytes: impl Into<Bytes>, trailers: HeaderMap) -> Self {
        Self::Frames(vec![Frame::data(bytes.into()), Frame::trailers(trailers)].into_iter())
    }

    pub fn streamed(source: ChunkSource) -> Self {
        Self::Streamed(source, Box::pin(sleep(POLL_INTERVAL)))
    }
}

impl Body for BackendBody {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        match &mut *self {
            Self::Frames(frames) => Poll::Ready(frames.next().map(Ok)),
            Self::Flood => Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(PIECE))))),
            Self::Streamed(source, sleeping) => loop {
                std::task::ready!(sleeping.as_mut().poll(context));
                sleeping.set(sleep(POLL_INTERVAL));
                let chunk = lock(&source.0)();
                if chunk.as_ref().is_none_or(|chunk| !chunk.is_empty()) {
                    return Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk.into()))));
                }
            },
        }
    }
    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Frames(frames) if frames.len() == 0)
    }
}
