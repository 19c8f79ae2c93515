//! Calls, subscriptions and their responses are read and written as the release before does.

use std::sync::Arc;

use serde::{Serialize, de::DeserializeOwned};
use usher_catalog::{
    SnapshotRecord, SubscriptionKey, SubscriptionSnapshot,
    command::{Command, Registration},
    restore::{RestoreStep, SnapshotPiece},
};
use usher_model::{
    api::SecuritySettings,
    check::{CheckDefinition, CheckSpec},
};
use usher_tests::recorded_messages::{RecordedMessages, samples};
use uuid::Uuid;

use crate::{
    admission::{IdentifiedRequest, JoinReply, JoinRequest},
    certificate_rpc,
    message::{RpcRequest, RpcResponse, SubscribeRequest, SubscriptionUpdate},
    released::ReleasedError,
    snapshot_rpc::{self, SnapshotFreshness, SnapshotRequest},
    wire,
};

fn check<T: Serialize + DeserializeOwned>(
    recorded: &mut RecordedMessages,
    name: &str,
    samples: impl FnOnce() -> Vec<T>,
) {
    let write = |message: &T| wire::encode(message, wire::REQUEST_LIMIT).unwrap().to_vec();
    let read = |bytes: &[u8]| wire::decode(bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
    recorded.named_fields(name, samples, write, read);
}

/// Commands with the two types that have encodings of their own: definitions of checks, and pieces of snapshots.
fn commands_with_own_encodings() -> Vec<Command> {
    let mut registration = samples::<Registration>(&[]).remove(0);
    let target = samples::<CheckSpec>(&[]).into_iter().next().map(Box::new);
    registration.checks[0].definition =
        CheckDefinition { interval_ns: 1, timeout_ns: 2, deregister_critical_service_after_ns: 3, target };
    let piece = Arc::new(SnapshotPiece::pack(samples::<SnapshotRecord>(&[])).unwrap());
    vec![
        Command::Register(registration),
        Command::Restore(RestoreStep::Piece { restore: Uuid::max(), number: 4, piece }),
    ]
}

/// An agent gets no instances again if its server computes the same digest for them.
fn check_digest(recorded: &mut RecordedMessages) {
    let has_instances = |snapshot: &SubscriptionSnapshot| snapshot.instance_digest().is_some();
    let sample = samples::<SubscriptionSnapshot>(&[]).into_iter().find(has_instances).unwrap();
    let encoded = recorded.varying_bytes("digested service", &wire::encode(&sample, wire::REQUEST_LIMIT).unwrap());
    let service: SubscriptionSnapshot = wire::decode(&encoded).unwrap();
    recorded.bytes("digest", &service.instance_digest().unwrap().to_be_bytes());
}

#[test]
fn all_messages_are_those_of_the_release_before() {
    RecordedMessages::check_all("rpc", |recorded| {
        check(recorded, "request", || samples::<RpcRequest>(&["Piece"]));
        check(recorded, "command", commands_with_own_encodings);
        check(recorded, "response", || samples::<RpcResponse>(&[]));
        recorded.named_fields(
            "failure",
            || samples::<ReleasedError>(&[]),
            |error| wire::encode(error, wire::REQUEST_LIMIT).unwrap().to_vec(),
            |bytes| ReleasedError::of(&wire::decode_error(bytes).unwrap()),
        );
        check(recorded, "subscription key", || samples::<SubscriptionKey>(&[]));
        check(recorded, "subscription", || samples::<SubscribeRequest>(&[]));
        check(recorded, "update", || samples::<SubscriptionUpdate>(&[]));
        check_digest(recorded);
        check(recorded, "certificate request", || samples::<IdentifiedRequest>(&[]));
        check(recorded, "join request", || samples::<JoinRequest>(&[]));
        check(recorded, "join reply", || samples::<JoinReply>(&[]));
        check(recorded, "snapshot request", || samples::<SnapshotRequest>(&[]));
        check(recorded, "snapshot freshness", || samples::<SnapshotFreshness>(&[]));
        recorded.named_fields(
            "security settings",
            || samples::<SecuritySettings>(&[]),
            |settings| serde_json::to_vec(settings).unwrap(),
            |bytes| serde_json::from_slice(bytes).unwrap(),
        );
        recorded.value(
            "subscription window",
            &(70_000, "key".to_owned()),
            |(window, key)| wire::encode_subscription(*window, key).unwrap().to_vec(),
            |bytes| wire::split_window(bytes).map(|(window, key)| (window, wire::decode(key).unwrap())).unwrap(),
        );
        {
            use wire::{ANSWER, CALL, CHUNK, CREDIT, END, FAILURE, SUBSCRIBE, UPDATE};
            recorded.bytes("frame kinds of calls", &[CALL, SUBSCRIBE, CREDIT, ANSWER, FAILURE, UPDATE, CHUNK, END]);
        }
        {
            use certificate_rpc::{CERTIFICATE, FAILED, IDENTIFIED, JOIN, JOINED, REQUEST};
            recorded.bytes("frame kinds of certificates", &[REQUEST, CERTIFICATE, FAILED, IDENTIFIED, JOIN, JOINED]);
        }
        use snapshot_rpc::{CHUNK, END, FAILED, FRESHNESS, REQUEST};
        recorded.bytes("frame kinds of snapshots", &[REQUEST, FRESHNESS, CHUNK, END, FAILED]);
    });
}
