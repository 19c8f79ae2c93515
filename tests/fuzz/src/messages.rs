//! Targets for what agents send each other: MessagePack, RPC, gossip and join strings.

use std::{assert_matches, time::Duration};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use tokio::runtime::{Builder, Runtime};
use usher_catalog::{CatalogState, ChangeSet, command::Command};
use usher_cluster::secure::{JoinString, SecureDirectory};
use usher_model::msgpack::decode;
use usher_net::transport::{
    frame::{FrameReader, MemoryBudget, RpcFrame, write_frame},
    handshake,
};
use usher_rpc::{
    fuzzing::{RpcEffect, message as rpc_message},
    message::SubscriptionUpdate,
};

use crate::{
    catalog::{self, encoded},
    input::parts,
};

/// Commands, which are applied. What passes as MessagePack does so with another parser, too.
pub(crate) fn msgpack(input: &[u8]) {
    catalog::apply(parts(input).filter_map(|bytes| {
        if decode::<IgnoredAny>(bytes).is_ok() {
            let other = rmpv::decode::read_value_ref_with_max_depth(&mut &*bytes, 200);
            assert_matches!(other, Ok(_) | Err(rmpv::decode::Error::DepthLimitExceeded));
        }
        decode_stable::<Command>(bytes)
    }));
}

/// Decodes a value, and asserts that it is read as it is written.
fn decode_stable<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let value = decode(bytes).ok()?;
    let written = encoded(&value);
    assert_eq!(encoded(&decode::<T>(&written).expect("what was written can be read")), written);
    Some(value)
}

/// After the byte `s` the stream of a connection: a handshake and frames. Otherwise frames as parts, each its kind and
/// its body. Commands are applied to a catalog, and updates to a partial one.
pub(crate) fn rpc(input: &[u8]) {
    let frames = match input {
        [b's', stream @ ..] => RUNTIME.with(|runtime| runtime.block_on(read_frames(stream))),
        _ => parts(input)
            .filter_map(<[u8]>::split_first)
            .map(|(kind, body)| RpcFrame::new(*kind, 0, body.to_vec()))
            .collect(),
    };
    let (mut commands, mut partial, mut last) = (Vec::new(), CatalogState::new_subscribed(), None);
    for effect in frames.iter().filter_map(|frame| rpc_message(frame.kind, &frame.body)) {
        match effect {
            RpcEffect::Command(command) => commands.push(*command),
            RpcEffect::Update(update, removed) => {
                let SubscriptionUpdate { key, applied_index, content, .. } = *update;
                last = match removed {
                    Some(removed) => last.and_then(|last| content.completed_by(last, &removed)),
                    None => Some(content),
                };
                let Some(content) = last.clone() else { continue };
                partial.apply_subscription(&key, applied_index, content, false, &mut ChangeSet::default());
                partial.held_snapshot(&key);
            }
        }
    }
    catalog::apply(commands);
}

thread_local! {
    /// For the deadlines of frames.
    static RUNTIME: Runtime = Builder::new_current_thread().enable_time().build().unwrap();
}

/// Reads frames, and asserts that they are written as they were read.
async fn read_frames(mut stream: &[u8]) -> Vec<RpcFrame> {
    let (mut frames, mut written) = (Vec::new(), Vec::new());
    if let Ok(Ok(_)) = handshake::receive(&mut stream).await {
        let mut reader = FrameReader::new(stream, 128 * 1024, MemoryBudget::of_kib(128), Duration::from_secs(3600));
        while let Ok(Some(received)) = reader.next().await {
            write_frame(&mut written, &received.frame).await.unwrap();
            frames.push(received.frame);
        }
    }
    assert!(stream.starts_with(&written));
    frames
}

/// What reaches a member of a pool, a part for each step.
pub(crate) fn gossip(input: &[u8]) {
    usher_gossip::fuzzing::member(parts(input).take(32));
}

/// A join string, or the JSON in one. An agent then sets up its directory with it.
pub(crate) fn join_string(input: &[u8]) {
    let parsed = JoinString::parse(&String::from_utf8_lossy(input));
    let Ok(parsed) = parsed.or_else(|_| JoinString::parse(&BASE64_URL_SAFE_NO_PAD.encode(input))) else { return };
    let text = parsed.to_text();
    assert_eq!(JoinString::parse(&text).expect("what was written can be read").to_text(), text);
    match parsed {
        JoinString::Ticket(ticket) => _ = usher_net::tls::pem::certificates_in(&ticket.ca),
        JoinString::Bundle(bundle) => {
            let _ = usher_gossip::Keyring::load(Some(&bundle.encrypt), None);
            let data_dir = tempfile::tempdir().unwrap();
            let _ = SecureDirectory::new(data_dir.path(), "dc1", "consul").create(&bundle, bundle.servers.is_some());
        }
    }
}
