//! Entry point that fuzzes the messages between agents, for `tests/fuzz`.

use serde::{Serialize, de::DeserializeOwned};
use usher_catalog::{RemovedItems, command::Command};

use super::{
    admission::{IdentifiedRequest, JoinReply, JoinRequest},
    message::{RpcRequest, RpcResponse, SubscribeRequest, SubscriptionUpdate},
    snapshot_rpc::{SnapshotFreshness, SnapshotRequest},
    wire::{self, ANSWER, CALL, CHANGES, FAILURE, LONG_LIMIT, SUBSCRIBE, UPDATE},
};

/// What a message asks of its receiver's catalog.
pub enum RpcEffect {
    Command(Box<Command>),
    /// With the items that are gone, if it has only changes.
    Update(Box<SubscriptionUpdate>, Option<RemovedItems>),
}

/// Decodes the body of a frame. Kinds that calls do not have stand for the messages of the other connections.
pub fn message(kind: u8, body: &[u8]) -> Option<RpcEffect> {
    match kind {
        CALL => match decode(body)? {
            RpcRequest::Propose { command, .. } => return Some(RpcEffect::Command(command)),
            request => _ = request.is_watch(),
        },
        UPDATE => return Some(RpcEffect::Update(decode(body)?, None)),
        CHANGES => return decode(body).map(|(update, removed)| RpcEffect::Update(update, Some(removed))),
        SUBSCRIBE => _ = decode::<SubscribeRequest>(wire::split_window(body)?.1),
        ANSWER => _ = decode::<RpcResponse>(body),
        FAILURE => {
            let written = wire::encode_error(&wire::decode_error(body).ok()?);
            assert!(wire::decode_error(&written).is_ok(), "an error that was read can be passed on");
        }
        _ => {
            let _ = (decode::<IdentifiedRequest>(body), decode::<JoinRequest>(body), decode::<JoinReply>(body));
            let _ = (decode::<SnapshotRequest>(body), decode::<SnapshotFreshness>(body));
        }
    }
    None
}

/// Decodes a message, and asserts that it can be passed on without a change.
fn decode<T: Serialize + DeserializeOwned>(body: &[u8]) -> Option<T> {
    let encode = |message: &T| wire::encode(message, LONG_LIMIT).map_err(|error| error.to_string());
    let message = wire::decode(body).ok()?;
    let written = encode(&message);
    let again = written.clone().and_then(|bytes| encode(&wire::decode(&bytes).map_err(|error| error.to_string())?));
    assert!(written.is_ok() && written == again, "written as {written:?}, and then as {again:?}");
    Some(message)
}
