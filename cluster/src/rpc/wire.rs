//! Encoding of calls: a version byte and named MessagePack, which tolerates fields added later. Pure.

use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    CallError,
    message::{RpcFailure, RpcResponse},
};
use usher_model::msgpack;
use usher_net::transport::frame::RpcFrame;

/// Frame kind: a request.
pub(super) const CALL: u8 = 16;
/// Frame kind: a subscription. The window of updates (4, big endian) precedes the key.
pub(super) const SUBSCRIBE: u8 = 17;
/// Frame kind: credit for so many more updates (4, big endian).
pub(super) const CREDIT: u8 = 18;
/// Frame kind: the response to a request.
pub(super) const ANSWER: u8 = 32;
/// Frame kind: the failure of a request, or the reason a subscription ends.
pub(super) const FAILURE: u8 = 33;
/// Frame kind: an update of a subscription.
pub(super) const UPDATE: u8 = 34;
/// Frame kind: a chunk of a response.
pub(super) const CHUNK: u8 = 35;
/// Frame kind: the end of a response in chunks.
pub(super) const END: u8 = 36;

const VERSION: u8 = 1;

/// Messages up to this size are decoded on the async thread, in bytes.
const MAX_INLINE_BYTES: usize = 256 * 1024;

/// The largest request, in bytes: enough for the body of an HTTP request, and for a command.
pub(super) const REQUEST_LIMIT: usize = 8 * 1024 * 1024;
/// The largest response in one frame, in bytes.
pub(super) const ANSWER_LIMIT: usize = 64 * 1024 * 1024;
/// The largest response in parts, in bytes: enough for a service with all its instances.
pub(super) const LONG_LIMIT: usize = 1024 * 1024 * 1024;

/// Encodes a value, unless it is larger than `limit`.
pub(super) fn encode<T: Serialize>(value: &T, limit: usize) -> Result<Bytes, String> {
    let mut bytes = vec![VERSION];
    msgpack::encode(&mut bytes, value).map_err(|error| error.to_string())?;
    if bytes.len() > limit {
        return Err(format!("a message of {} bytes is too large: the limit is {limit}", bytes.len()));
    }
    Ok(bytes.into())
}

/// Builds the frame of a failure.
pub(super) fn failure_frame(id: u64, reason: &RpcFailure) -> RpcFrame {
    // A failure's text is short; if encoding fails, the frame's kind alone says enough.
    RpcFrame::new(FAILURE, id, encode(reason, ANSWER_LIMIT).unwrap_or_default())
}

/// Decodes a value.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match bytes.split_first() {
        Some((&VERSION, body)) => msgpack::decode(body).map_err(|error| error.to_string()),
        Some((version, _)) => Err(format!("version {version} of a message is not known")),
        None => Err("a message without content".to_owned()),
    }
}

/// Decodes the response in a frame.
pub(super) async fn decode_reply(server: SocketAddr, frame: RpcFrame) -> Result<RpcResponse, CallError> {
    let not_understood = |reason: String| CallError::Lost { server, reason };
    match frame.kind {
        ANSWER => decode_offloaded(frame.body).await.map_err(not_understood),
        FAILURE => Err(CallError::Failed(decode(&frame.body).map_err(not_understood)?)),
        other => Err(not_understood(format!("a response of unknown kind {other}"))),
    }
}

/// Decodes a value, on a blocking thread if it is large.
pub(super) async fn decode_offloaded<T: DeserializeOwned + Send + 'static>(bytes: Bytes) -> Result<T, String> {
    if bytes.len() <= MAX_INLINE_BYTES {
        return decode(&bytes);
    }
    usher_platform::blocking::run(move || decode(&bytes)).await.map_err(|error| error.to_string())?
}

/// Encodes a value, on a blocking thread if it is `large`.
pub(super) async fn encode_offloaded<T>(value: T, large: bool, limit: usize) -> Result<Bytes, String>
where
    T: Serialize + Send + 'static,
{
    if !large {
        return encode(&value, limit);
    }
    usher_platform::blocking::run(move || encode(&value, limit)).await.map_err(|error| error.to_string())?
}

/// Encodes a subscription: its window, then its key or request.
pub(super) fn encode_subscription<T: Serialize>(window: u32, subscription: &T) -> Result<Bytes, String> {
    let mut bytes = window.to_be_bytes().to_vec();
    bytes.extend(encode(subscription, REQUEST_LIMIT)?);
    Ok(bytes.into())
}

/// Splits a subscription into window and the rest.
pub(super) fn split_window(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (window, rest) = bytes.split_first_chunk::<4>()?;
    Some((u32::from_be_bytes(*window), rest))
}
