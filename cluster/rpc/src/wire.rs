//! Encoding of calls: a version byte and named MessagePack, which tolerates fields added later. Pure.

use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use usher_catalog::proposal::ClusterError;
use usher_model::msgpack;
use usher_net::transport::frame::RpcFrame;

use super::{message::RpcResponse, released::ReleasedError};

/// Frame kind: a request.
pub const CALL: u8 = 16;
/// Frame kind: a subscription. The window of updates (4, big endian) precedes the key.
pub const SUBSCRIBE: u8 = 17;
/// Frame kind: credit for so many more updates (4, big endian).
pub const CREDIT: u8 = 18;
/// Frame kind: the response to [`COMPARE`]. It has the hash (8, big endian) of each instance that the subscriber holds.
pub const HELD: u8 = 19;
/// Frame kind: the response to a request.
pub const ANSWER: u8 = 32;
/// Frame kind: the failure of a request, or the reason a subscription ends.
pub const FAILURE: u8 = 33;
/// Frame kind: an update of a subscription.
pub const UPDATE: u8 = 34;
/// Frame kind: a chunk of a response.
pub(super) const CHUNK: u8 = 35;
/// Frame kind: the end of a response in chunks.
pub(super) const END: u8 = 36;
/// Frame kind: an update with only what is new or changed since the one before, and the items that are gone.
pub const CHANGES: u8 = 37;
/// Frame kind: the server has accepted a subscription whose first update takes time.
pub const ACCEPTED: u8 = 38;
/// Frame kind: the same, and the server asks which instances the subscriber holds.
pub const COMPARE: u8 = 39;

const VERSION: u8 = 1;

/// Messages up to this size are decoded on the async thread, in bytes.
const MAX_INLINE_BYTES: usize = 256 * 1024;

/// The largest request, in bytes: enough for the body of an HTTP request, and for a command.
pub const REQUEST_LIMIT: usize = 8 * 1024 * 1024;
/// The largest response in one frame, in bytes.
pub const ANSWER_LIMIT: usize = 64 * 1024 * 1024;
/// The largest response in parts, in bytes: enough for a service with all its instances.
pub(super) const LONG_LIMIT: usize = 1024 * 1024 * 1024;

/// A message cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    #[error("a message of {size} bytes is too large: the limit is {limit}")]
    TooLarge { size: usize, limit: usize },
    #[error("version {0} of a message is not known")]
    Version(u8),
    #[error("a message without content")]
    Empty,
    #[error("a response of unknown kind {0}")]
    Kind(u8),
    #[error(transparent)]
    Content(#[from] msgpack::Error),
    #[error(transparent)]
    Thread(#[from] std::io::Error),
}

impl From<WireError> for ClusterError {
    fn from(error: WireError) -> Self {
        Self::Refused(format!("rpc error: {error}"))
    }
}

/// Encodes a value, unless it is larger than `limit`.
pub fn encode<T: Serialize>(value: &T, limit: usize) -> Result<Bytes, WireError> {
    let mut bytes = vec![VERSION];
    msgpack::encode(&mut bytes, value)?;
    if bytes.len() > limit {
        return Err(WireError::TooLarge { size: bytes.len(), limit });
    }
    Ok(bytes.into())
}

/// Replaces the last value of an encoded message, which must be `()`, by a value that [`encode`] has encoded alone.
pub(super) fn replace_last(message: &[u8], value: &[u8], limit: usize) -> Result<Bytes, WireError> {
    let (_nil, head) = message.split_last().ok_or(WireError::Empty)?;
    let (_version, tail) = value.split_first().ok_or(WireError::Empty)?;
    match head.len() + tail.len() {
        size if size > limit => Err(WireError::TooLarge { size, limit }),
        _ => Ok([head, tail].concat().into()),
    }
}

pub(super) fn failure_frame(id: u64, error: &ClusterError) -> RpcFrame {
    RpcFrame::new(FAILURE, id, encode_error(error))
}

/// Encodes an error in its released form, and after that as it is. Agents that know only the first ignore the rest.
pub(super) fn encode_error(error: &ClusterError) -> Bytes {
    let mut bytes = vec![VERSION];
    // Writing to a vector cannot fail.
    let _ = msgpack::encode(&mut bytes, &ReleasedError::of(error));
    let _ = msgpack::encode(&mut bytes, &for_caller(error));
    bytes.into()
}

/// An error of this server as its caller has to see it: some kinds describe the agent that has them.
fn for_caller(error: &ClusterError) -> ClusterError {
    match error {
        ClusterError::Unreachable(reason) => ClusterError::refused(reason),
        ClusterError::Lost(_) | ClusterError::Stopped(_) => ClusterError::OutcomeUnknown,
        error => error.clone(),
    }
}

/// Decodes an error. Its released form serves if the other is missing, or of a kind that this version does not know.
pub fn decode_error(bytes: &[u8]) -> Result<ClusterError, WireError> {
    let released: ReleasedError = decode(bytes)?;
    let rest = bytes.get(1 + msgpack::encoded_length(&released)..).unwrap_or_default();
    Ok(msgpack::decode(rest).unwrap_or_else(|_| released.into()))
}

/// Decodes a value.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    match bytes.split_first() {
        Some((&VERSION, body)) => Ok(msgpack::decode(body)?),
        Some((version, _)) => Err(WireError::Version(*version)),
        None => Err(WireError::Empty),
    }
}

/// Decodes the response in a frame.
pub(super) async fn decode_reply(server: SocketAddr, frame: RpcFrame) -> Result<RpcResponse, ClusterError> {
    let not_understood = |reason: WireError| ClusterError::lost(server, reason);
    match frame.kind {
        ANSWER => decode_offloaded(frame.body).await.map_err(not_understood),
        FAILURE => Err(decode_error(&frame.body).map_err(not_understood)?),
        other => Err(not_understood(WireError::Kind(other))),
    }
}

/// Decodes a value, on a blocking thread if it is large.
pub(super) async fn decode_offloaded<T: DeserializeOwned + Send + 'static>(bytes: Bytes) -> Result<T, WireError> {
    if bytes.len() <= MAX_INLINE_BYTES {
        return decode(&bytes);
    }
    usher_platform::blocking::run(move || decode(&bytes)).await?
}

/// Encodes a value, on a blocking thread if it is `large`.
pub(super) async fn encode_offloaded<T>(value: T, large: bool, limit: usize) -> Result<Bytes, WireError>
where
    T: Serialize + Send + 'static,
{
    if !large {
        return encode(&value, limit);
    }
    usher_platform::blocking::run(move || encode(&value, limit)).await?
}

/// Encodes a subscription: its window, then its key or request.
pub fn encode_subscription<T: Serialize>(window: u32, subscription: &T) -> Result<Bytes, WireError> {
    let mut bytes = window.to_be_bytes().to_vec();
    bytes.extend(encode(subscription, REQUEST_LIMIT)?);
    Ok(bytes.into())
}

/// The body of [`HELD`].
pub fn encode_hashes(hashes: impl Iterator<Item = u64>) -> Bytes {
    hashes.flat_map(u64::to_be_bytes).collect()
}

pub(super) fn decode_hashes(body: &[u8]) -> impl Iterator<Item = u64> {
    body.as_chunks().0.iter().copied().map(u64::from_be_bytes)
}

/// Splits a subscription into window and the rest.
pub(super) fn split_window(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (window, rest) = bytes.split_first_chunk::<4>()?;
    Some((u32::from_be_bytes(*window), rest))
}
