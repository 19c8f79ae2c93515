//! Datagrams, exchanges, envelopes, signatures and fingerprints are those of the release before.

use std::sync::Arc;

use foca::{Codec as _, Header, Member, Message, State};
use usher_model::{MemberRole, TagKey, coordinate::Coordinate};
use usher_tests::recorded_messages::RecordedMessages;
use uuid::Uuid;

use crate::{
    EncryptionPolicy, JoinReason, Keyring, KeyringOperation, ServerSigner,
    datagram::DatagramCodec,
    envelope::Envelope,
    event::{ACTION_EVENT, NewEvent, RENEWAL_EVENT, UserEvent},
    event_buffer::WireEvent,
    exchange::{ExchangeReply, ExchangeRequest, PushPullState},
    fingerprint,
    identity::MemberIdentity,
    keyring::KeyringReply,
    record::{LeaveIntent, MemberRecord},
    sketch::StateSketch,
    stream::StreamTransport,
};

const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";

fn identity(address: &str, started: u64) -> MemberIdentity {
    let mut identity = MemberIdentity::new(address.parse().unwrap(), started);
    identity.renewals = 3;
    identity
}

fn members() -> [Member<MemberIdentity>; 3] {
    [("10.0.0.1:8301", State::Alive), ("[2001:db8::2]:8302", State::Suspect), ("10.0.0.3:1", State::Down)]
        .map(|(address, state)| Member::new(identity(address, 1_700_000_000_000), 258, state))
}

fn records() -> [MemberRecord; 4] {
    let tags = [(TagKey::Datacenter, "dc1"), (TagKey::Role, MemberRole::Server.as_str())];
    let address = members()[0].id().address();
    let record = MemberRecord::new(address, 7, "nöde".to_owned(), "its id".to_owned(), tags.into_iter().collect());
    [LeaveIntent::Staying, LeaveIntent::Leaving, LeaveIntent::Left, LeaveIntent::Pruned]
        .map(|leave_intent| MemberRecord { version: 5, leave_intent, ..record.clone() })
}

fn events() -> [WireEvent; 2] {
    let [name, node_filter, service_filter, tag_filter] = ["deploy", "node", "service", "tag"].map(str::to_owned);
    let event = NewEvent { name, payload: vec![0, 255], node_filter, service_filter, tag_filter };
    let event = Arc::new(UserEvent { id: Uuid::from_u128(0x0102 << 100), time: 9, event });
    [None, Some([6; 64])].map(|signature| WireEvent { event: event.clone(), age_ms: 40, signature })
}

fn states() -> [PushPullState; 3] {
    let members = members().into_iter().zip(10..).collect();
    let full =
        PushPullState { members, records: records().map(Arc::new).into(), events: events().into(), known: Vec::new() };
    [PushPullState::default(), PushPullState { known: vec![1, u64::MAX], ..full.clone() }, full]
}

fn check_datagrams(recorded: &mut RecordedMessages) {
    let ([src, dst, peer], probe_number) = (members().map(|member| *member.id()), 7);
    let coordinate =
        Coordinate { vec: std::array::from_fn(|at| at as f64), error: 0.5, adjustment: -0.25, height: 2.0 };
    let messages = [
        Message::Ping(probe_number),
        Message::Ack(probe_number),
        Message::PingReq { target: peer, probe_number },
        Message::IndirectPing { origin: peer, probe_number },
        Message::IndirectAck { target: peer, probe_number },
        Message::ForwardedAck { origin: peer, probe_number },
        Message::Announce,
        Message::Feed,
        Message::Gossip,
        Message::Broadcast,
        Message::TurnUndead,
    ];
    let codec = DatagramCodec::default();
    codec.set_own_coordinate(coordinate);
    let headers = messages.map(|message| Header { src, src_incarnation: 513, dst, message });
    let write = |header: &Header<_>| written(|bytes| codec.clone().encode_header(header, bytes).unwrap());
    recorded.values("header", headers, write, |bytes| codec.clone().decode_header(bytes).unwrap());
    assert_eq!(codec.take_received_coordinate(), Some(coordinate));
    let write = |member: &Member<_>| written(|bytes| codec.clone().encode_member(member, bytes).unwrap());
    recorded.values("member", members(), write, |bytes| codec.clone().decode_member(bytes).unwrap());
    recorded.values("record", records(), MemberRecord::encode, |bytes| MemberRecord::decode(bytes).unwrap());
    recorded.values("event", events(), WireEvent::encode, |bytes| WireEvent::decode(bytes).unwrap());
    recorded.bytes("names of own events", [ACTION_EVENT, RENEWAL_EVENT].join(" ").as_bytes());
}

fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes);
    bytes
}

fn check_exchanges(recorded: &mut RecordedMessages) {
    // The comparison of digests, which that release only answers.
    recorded.skip_retired(&["request 0", "reply 0", "reply 1"]);
    let ([asker, suspicion, member], text) = (members(), str::to_owned);
    let requests = [
        ExchangeRequest::TcpPing { asker, suspicion, ping: vec![1, 2, 3] },
        ExchangeRequest::Identify,
        ExchangeRequest::Keyring { operation: KeyringOperation::List, signature: None },
        ExchangeRequest::Keyring { operation: KeyringOperation::Install(text(KEY)), signature: Some([8; 64]) },
        ExchangeRequest::Keyring { operation: KeyringOperation::Use(text(KEY)), signature: None },
        ExchangeRequest::Keyring { operation: KeyringOperation::Remove(text(KEY)), signature: None },
        ExchangeRequest::DescribeSecurity,
        ExchangeRequest::ReadTag(text("role")),
    ];
    let pulls = states()
        .into_iter()
        .zip([None, None, Some(JoinReason::Operator)])
        .map(|(state, join)| ExchangeRequest::PushPull { join, state });
    let read = |bytes: &[u8]| ExchangeRequest::decode(bytes).unwrap();
    recorded.values("request", requests.into_iter().chain(pulls), ExchangeRequest::encode, read);
    let keys = KeyringReply { failed: true, message: text("message"), primary: text("primary"), keys: vec![text(KEY)] };
    let replies = [
        ExchangeReply::TcpAck { member, packets: vec![vec![1], vec![2, 3]] },
        ExchangeReply::Identity { name: text("name"), id: text("id") },
        ExchangeReply::Keyring(keys),
        ExchangeReply::Security(b"{}".to_vec()),
        ExchangeReply::Tag(text("consul")),
        ExchangeReply::Refused(text("reason")),
    ];
    let replies = replies.into_iter().chain(states().map(ExchangeReply::PushPull));
    recorded.values("reply", replies, ExchangeReply::encode, |bytes| ExchangeReply::decode(bytes).unwrap());
}

fn check_sketches(recorded: &mut RecordedMessages) {
    let sketch = StateSketch::new(&Vec::from_iter(1..=11), 2).unwrap();
    let pull = ExchangeRequest::Pull { state: PushPullState::default(), sketch };
    recorded.value("pull", &pull, ExchangeRequest::encode, |bytes| ExchangeRequest::decode(bytes).unwrap());
    let read = |bytes: &[u8]| ExchangeReply::decode(bytes).unwrap();
    recorded.value("sketch too small", &ExchangeReply::SketchTooSmall(258), ExchangeReply::encode, read);
}

fn check_envelopes(recorded: &mut RecordedMessages) {
    let [plain, encrypting] = [None, Some(KEY)]
        .map(|key| Envelope::new("dc1", Arc::new(Keyring::load(key, None).unwrap()), EncryptionPolicy::default()));
    let payload = b"payload".to_vec();
    recorded.value("envelope", &payload, |it| plain.seal(it.clone()), |bytes| plain.open(bytes).unwrap().payload);
    assert!(plain.open(&recorded.bytes("refusal", &plain.encode_refusal("reason"))).unwrap().refusal);
    let sealed = encrypting.seal(payload.clone());
    for sealed in [recorded.varying_bytes("encrypted envelope", &sealed), sealed] {
        assert_eq!(encrypting.open(&sealed).unwrap().payload, payload);
    }
    let transport = StreamTransport::new(plain.clone(), [127, 0, 0, 1].into(), &[]);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let write =
        |it: &Vec<u8>| written(|bytes| runtime.block_on(transport.write(bytes, plain.seal(it.clone()))).unwrap());
    recorded.value("frame", &payload, write, |mut bytes| runtime.block_on(transport.read(&mut bytes)).unwrap().payload);
}

/// Members compute these on both sides, and compare them.
fn check_signatures_and_fingerprints(recorded: &mut RecordedMessages) {
    let signer = ServerSigner::from_secret("secret").unwrap();
    recorded.bytes("server key", signer.key().as_bytes());
    recorded.bytes("signature of an event", &signer.sign_event(&events()[0].event).unwrap());
    recorded.bytes("signature of a leave", &signer.sign_leave("name", "id", 7).unwrap());
    let operation = KeyringOperation::Use(KEY.to_owned());
    recorded.bytes("signature of a key operation", &signer.sign_key_operation("name", &operation).unwrap());
    let fingerprints = [
        members().iter().map(fingerprint::of_liveness).collect::<Vec<_>>(),
        records().iter().map(fingerprint::of_record).collect(),
        events().iter().map(fingerprint::of_event).collect(),
    ];
    recorded.bytes("fingerprints", &Vec::from_iter(fingerprints.concat().into_iter().flat_map(u64::to_be_bytes)));
}

#[test]
fn all_messages_are_those_of_the_release_before() {
    RecordedMessages::check_all("gossip", |recorded| {
        check_datagrams(recorded);
        check_exchanges(recorded);
        check_sketches(recorded);
        check_envelopes(recorded);
        check_signatures_and_fingerprints(recorded);
    });
}
