//! Requests and replies between two members over TCP: push/pull of their state, probes when datagrams get no reply,
//! checks of identity, and key operations. A connection has one request and one reply; `stream` does the framing and
//! encryption.

use std::{net::SocketAddr, sync::Arc};

use bytes::{Buf, BufMut};
use foca::Member;
use usher_invariant::DebugUnwrap as _;

use super::{
    admission::JoinReason,
    codec::{WireError, get_bytes, get_member, get_text, put_member, put_packet, put_text},
    event_buffer::{MAX_BUFFERED_EVENTS, WireEvent},
    fingerprint::Fingerprint,
    identity::MemberIdentity,
    keyring::{KeyringOperation, KeyringReply},
    record::{MAX_RECORD_BYTES, MemberRecord, USUAL_RECORD_BYTES},
    sketch::StateSketch,
};
use crate::event::ServerSignature;

/// Members or records in one state; more are refused.
const MAX_STATE_ENTRIES: usize = 2 * super::table::MAX_MEMBERS;
/// Fingerprints in one pull; more are refused.
const MAX_FINGERPRINTS: usize = 2 * MAX_STATE_ENTRIES + MAX_BUFFERED_EVENTS;
pub(super) const MAX_TEXT_BYTES: usize = 1024;
/// Longest value of a tag that a member copies into its record.
const MAX_COPIED_TAG_BYTES: usize = 64;
const MAX_KEYS: usize = 256;
/// Datagrams in the reply to a TCP probe.
const MAX_PACKETS: usize = 8;

/// Request of one member to another.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ExchangeRequest {
    /// Push/pull: has the sender's state, and asks for the receiver's.
    PushPull {
        /// Why the sender wants to join, if it does. If it may not, the reply says why.
        join: Option<JoinReason>,
        /// State of the sender, with its own record first.
        state: PushPullState,
    },
    /// Asks for the items that are not in the sketch of the sender's state.
    Pull {
        /// The sender alone.
        state: PushPullState,
        sketch: StateSketch,
    },
    /// Probes a member that datagrams did not reach.
    TcpPing {
        /// The sender.
        asker: Member<MemberIdentity>,
        /// Liveness of the receiver as the sender sees it.
        suspicion: Member<MemberIdentity>,
        /// The ping as foca encoded it; empty if there is none.
        ping: Vec<u8>,
    },
    /// Asks for name and id of the receiver.
    Identify,
    /// Key operation. Accepted only if encrypted.
    Keyring {
        operation: KeyringOperation,
        /// Signature of a server, in a cluster with access control.
        signature: Option<ServerSignature>,
    },
    /// Asks how the receiver is secured.
    DescribeSecurity,
    /// Asks for the receiver's tag with this key.
    ReadTag(String),
}

/// Reply to an [`ExchangeRequest`].
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ExchangeReply {
    /// To `PushPull` and `Pull`: the state of the receiver before the merge, without the items that the sender knows.
    PushPull(PushPullState),
    /// To `Pull`: the states differ by more than this capacity of its sketch.
    SketchTooSmall(u16),
    /// To `TcpPing`.
    TcpAck {
        /// The probed member, as alive.
        member: Member<MemberIdentity>,
        /// foca's answers to the ping.
        packets: Vec<Vec<u8>>,
    },
    /// To `Identify`.
    Identity {
        name: String,
        id: String,
    },
    /// To `Keyring`.
    Keyring(KeyringReply),
    /// To `DescribeSecurity`.
    Security(Vec<u8>),
    /// To `ReadTag`: the value, empty if there is none.
    Tag(String),
    Refused(String),
}

/// State of a member, as push/pull exchanges it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PushPullState {
    /// Liveness of all members, the sender included, and the seconds since their status changed.
    pub(super) members: Vec<(Member<MemberIdentity>, u32)>,
    /// Records of all members, the sender's first.
    pub(super) records: Vec<Arc<MemberRecord>>,
    pub(super) events: Vec<WireEvent>,
    /// Further items that the sender has, and does not need in the reply.
    pub(super) known: Vec<Fingerprint>,
}

impl ExchangeRequest {
    /// Advertised address of the sender, if the request has it.
    pub(super) fn sender(&self) -> Option<SocketAddr> {
        match self {
            Self::PushPull { state, .. } | Self::Pull { state, .. } => {
                state.sender().map(|(sender, _)| sender.address())
            }
            Self::TcpPing { asker, .. } => Some(asker.id().address()),
            Self::Identify | Self::Keyring { .. } | Self::DescribeSecurity | Self::ReadTag(_) => None,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut buf = Vec::new();
        match self {
            Self::PushPull { join, state } => {
                buf.put_u8(0);
                buf.put_u8(join.map_or(0, |reason| reason as u8));
                state.put(&mut buf);
            }
            Self::TcpPing { asker, suspicion, ping } => {
                buf.put_u8(1);
                put_member(&mut buf, asker);
                put_member(&mut buf, suspicion);
                put_packet(&mut buf, ping);
            }
            Self::Identify => buf.put_u8(2),
            Self::Keyring { operation, signature } => {
                buf.put_u8(3);
                let (kind, key) = match operation {
                    KeyringOperation::List => (0, ""),
                    KeyringOperation::Install(key) => (1, key.as_str()),
                    KeyringOperation::Use(key) => (2, key.as_str()),
                    KeyringOperation::Remove(key) => (3, key.as_str()),
                };
                buf.put_u8(kind);
                put_text(&mut buf, key);
                if let Some(signature) = signature {
                    buf.put_slice(signature);
                }
            }
            Self::Pull { state, sketch } => {
                buf.put_u8(4);
                // Reserved.
                buf.put_u128(0);
                sketch.encode(&mut buf);
                state.put(&mut buf);
            }
            Self::DescribeSecurity => buf.put_u8(5),
            Self::ReadTag(key) => {
                buf.put_u8(6);
                put_text(&mut buf, key);
            }
        }
        buf
    }

    pub(super) fn decode(mut buf: &[u8]) -> Result<Self, WireError> {
        let buf = &mut buf;
        match buf.try_get_u8()? {
            0 => {
                let join = match buf.try_get_u8()? {
                    0 => None,
                    1 => Some(JoinReason::Operator),
                    2 => Some(JoinReason::Configured),
                    _ => Some(JoinReason::Remembered),
                };
                Ok(Self::PushPull { join, state: PushPullState::get(buf)? })
            }
            1 => Ok(Self::TcpPing { asker: get_member(buf)?, suspicion: get_member(buf)?, ping: get_packet(buf)? }),
            2 => Ok(Self::Identify),
            3 => {
                let kind = buf.try_get_u8()?;
                let key = get_text(buf, MAX_TEXT_BYTES, "a key")?;
                let operation = match kind {
                    0 => KeyringOperation::List,
                    1 => KeyringOperation::Install(key),
                    2 => KeyringOperation::Use(key),
                    3 => KeyringOperation::Remove(key),
                    _ => return Err(WireError::Unknown("key operation", kind)),
                };
                Ok(Self::Keyring { operation, signature: buf.first_chunk().copied() })
            }
            4 if buf.try_get_u128()? == 0 => {
                Ok(Self::Pull { sketch: StateSketch::decode(buf)?, state: PushPullState::get(buf)? })
            }
            5 => Ok(Self::DescribeSecurity),
            6 => Ok(Self::ReadTag(get_text(buf, MAX_TEXT_BYTES, "a tag")?)),
            kind => Err(WireError::Unknown("request", kind)),
        }
    }
}

impl ExchangeReply {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut buf = Vec::new();
        match self {
            Self::PushPull(state) => {
                buf.put_u8(0);
                state.put(&mut buf);
            }
            Self::TcpAck { member, packets } => {
                buf.put_u8(1);
                put_member(&mut buf, member);
                put_count(&mut buf, packets.len());
                packets.iter().for_each(|packet| put_packet(&mut buf, packet));
            }
            Self::Identity { name, id } => {
                buf.put_u8(2);
                put_text(&mut buf, name);
                put_text(&mut buf, id);
            }
            Self::Keyring(reply) => {
                buf.put_u8(3);
                put_text(&mut buf, &reply.message);
                buf.put_u8(u8::from(reply.failed));
                put_text(&mut buf, &reply.primary);
                put_count(&mut buf, reply.keys.len());
                reply.keys.iter().for_each(|key| put_text(&mut buf, key));
            }
            Self::Refused(reason) => {
                buf.put_u8(4);
                put_text(&mut buf, reason);
            }
            Self::Security(settings) => {
                buf.put_u8(6);
                put_packet(&mut buf, settings);
            }
            Self::Tag(value) => {
                buf.put_u8(7);
                put_text(&mut buf, value);
            }
            Self::SketchTooSmall(capacity) => {
                buf.put_u8(8);
                buf.put_u16(*capacity);
            }
        }
        buf
    }

    pub(super) fn decode(mut buf: &[u8]) -> Result<Self, WireError> {
        let buf = &mut buf;
        match buf.try_get_u8()? {
            0 => Ok(Self::PushPull(PushPullState::get(buf)?)),
            1 => {
                let member = get_member(buf)?;
                let count = get_count(buf, MAX_PACKETS, "the list of packets")?;
                Ok(Self::TcpAck { member, packets: (0..count).map(|_| get_packet(buf)).collect::<Result<_, _>>()? })
            }
            2 => Ok(Self::Identity {
                name: get_text(buf, MAX_TEXT_BYTES, "a name")?,
                id: get_text(buf, MAX_TEXT_BYTES, "an id")?,
            }),
            3 => {
                let message = get_text(buf, MAX_TEXT_BYTES, "a message")?;
                let failed = buf.try_get_u8()? != 0;
                let primary = get_text(buf, MAX_TEXT_BYTES, "a key")?;
                let count = get_count(buf, MAX_KEYS, "the list of keys")?;
                let keys = (0..count).map(|_| get_text(buf, MAX_TEXT_BYTES, "a key")).collect::<Result<_, _>>()?;
                Ok(Self::Keyring(KeyringReply { message, failed, primary, keys }))
            }
            4 => Ok(Self::Refused(get_text(buf, MAX_TEXT_BYTES, "a reason")?)),
            6 => Ok(Self::Security(get_packet(buf)?)),
            7 => Ok(Self::Tag(get_text(buf, MAX_COPIED_TAG_BYTES, "a tag")?)),
            8 => Ok(Self::SketchTooSmall(buf.try_get_u16()?)),
            kind => Err(WireError::Unknown("reply", kind)),
        }
    }
}

impl PushPullState {
    fn put(&self, buf: &mut Vec<u8>) {
        buf.reserve(self.records.len() * USUAL_RECORD_BYTES);
        put_count(buf, self.members.len());
        for (member, seconds) in &self.members {
            put_member(buf, member);
            buf.put_u32(*seconds);
        }
        put_records(buf, &self.records);
        put_count(buf, self.events.len());
        for event in &self.events {
            put_packet(buf, &WireEvent { signature: None, ..event.clone() }.encode());
        }
        self.put_signatures(buf);
        if !self.known.is_empty() {
            put_count(buf, self.known.len());
            self.known.iter().for_each(|fingerprint| buf.put_u64(*fingerprint));
        }
    }

    /// Signatures follow all events, and are left out if nothing else follows.
    fn put_signatures(&self, buf: &mut Vec<u8>) {
        let signed = self.events.iter().enumerate().filter_map(|(at, event)| Some((at, event.signature?)));
        let signed: Vec<(usize, ServerSignature)> = signed.collect();
        if signed.is_empty() && self.known.is_empty() {
            return;
        }
        put_count(buf, signed.len());
        for (at, signature) in signed {
            put_count(buf, at);
            buf.put_slice(&signature);
        }
    }

    fn get_signatures(buf: &mut &[u8], events: &mut [WireEvent]) -> Result<(), WireError> {
        if buf.is_empty() {
            return Ok(());
        }
        for _ in 0..get_count(buf, events.len(), "the list of signatures")? {
            let at = get_count(buf, events.len(), "a place in the list of events")?;
            let (signature, rest) = buf.split_first_chunk().ok_or(WireError::Short)?;
            *buf = rest;
            if let Some(event) = events.get_mut(at) {
                event.signature = Some(*signature);
            }
        }
        Ok(())
    }

    fn get(buf: &mut &[u8]) -> Result<Self, WireError> {
        let count = get_count(buf, MAX_STATE_ENTRIES, "the list of members")?;
        let members =
            (0..count).map(|_| Ok((get_member(buf)?, buf.try_get_u32()?))).collect::<Result<_, WireError>>()?;
        let records = get_records(buf)?;
        let count = get_count(buf, MAX_BUFFERED_EVENTS, "the list of events")?;
        let mut events: Vec<WireEvent> =
            (0..count).map(|_| WireEvent::decode(&get_packet(buf)?)).collect::<Result<_, _>>()?;
        Self::get_signatures(buf, &mut events)?;
        let count = if buf.is_empty() { 0 } else { get_count(buf, MAX_FINGERPRINTS, "the list of fingerprints")? };
        let known = (0..count).map(|_| buf.try_get_u64()).collect::<Result<_, _>>()?;
        Ok(Self { members, records, events, known })
    }

    /// Identity and record of the sender: the first record, if there is a liveness of the same process.
    pub(super) fn sender(&self) -> Option<(MemberIdentity, &Arc<MemberRecord>)> {
        let record = self.records.first()?;
        let (member, _) = self.members.iter().find(|(member, _)| member.id().address() == record.address)?;
        (member.id().started == record.started).then_some((*member.id(), record))
    }
}

fn put_records(buf: &mut Vec<u8>, records: &[Arc<MemberRecord>]) {
    put_count(buf, records.len());
    let mut encoded = Vec::new();
    for record in records {
        encoded.clear();
        record.put(&mut encoded);
        put_packet(buf, &encoded);
    }
}

fn get_records(buf: &mut &[u8]) -> Result<Vec<Arc<MemberRecord>>, WireError> {
    let record = |buf: &mut &[u8]| {
        let length = usize::from(buf.try_get_u16()?);
        if length > MAX_RECORD_BYTES {
            return Err(WireError::TooLong("a member's record"));
        }
        let (record, rest) = buf.split_at_checked(length).ok_or(WireError::Short)?;
        *buf = rest;
        MemberRecord::decode(record).map(Arc::new)
    };
    (0..get_count(buf, MAX_STATE_ENTRIES, "the list of records")?).map(|_| record(buf)).collect()
}

fn put_count(buf: &mut Vec<u8>, count: usize) {
    buf.put_u32(u32::try_from(count).debug_unwrap_or(u32::MAX));
}

fn get_count(buf: &mut &[u8], max: usize, field: &'static str) -> Result<usize, WireError> {
    usize::try_from(buf.try_get_u32()?).ok().filter(|count| *count <= max).ok_or(WireError::TooLong(field))
}

fn get_packet(buf: &mut &[u8]) -> Result<Vec<u8>, WireError> {
    let length = usize::from(buf.try_get_u16()?);
    get_bytes(buf, length)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use foca::State;
    use proptest::prelude::*;
    use usher_model::TagKey;

    use super::*;
    use crate::event::{NewEvent, UserEvent};

    fn address(last: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last], 8301))
    }

    fn record(last: u8) -> Arc<MemberRecord> {
        let tags = [(TagKey::Role, "node")].into_iter().collect();
        Arc::new(MemberRecord::new(address(last), 1, format!("n{last}"), String::new(), tags))
    }

    fn event(time: u64, age_ms: u64) -> WireEvent {
        let event = NewEvent { name: "deploy".into(), payload: vec![1, 2], ..NewEvent::default() };
        let event = Arc::new(UserEvent { id: uuid::Uuid::from_u128(7), time, event });
        WireEvent { event, age_ms, signature: None }
    }

    fn full_state() -> PushPullState {
        let member = |last, state| (Member::new(MemberIdentity::new(address(last), 1), 3, state), 7);
        PushPullState {
            members: vec![member(1, State::Alive), member(2, State::Suspect), member(3, State::Down)],
            records: vec![record(1), record(2), record(3)],
            events: vec![event(1, 5), event(2, 6)],
            known: Vec::new(),
        }
    }

    #[test]
    fn requests_and_replies_round_trip() {
        let member = full_state().members[0].0.clone();
        let requests = [
            ExchangeRequest::PushPull { join: Some(JoinReason::Operator), state: full_state() },
            ExchangeRequest::PushPull { join: Some(JoinReason::Configured), state: full_state() },
            ExchangeRequest::PushPull { join: Some(JoinReason::Remembered), state: full_state() },
            ExchangeRequest::Pull { state: full_state(), sketch: StateSketch::new(&[7; 11], 2).unwrap() },
            ExchangeRequest::TcpPing { asker: member.clone(), suspicion: member.clone(), ping: vec![1, 2, 3] },
            ExchangeRequest::Identify,
            ExchangeRequest::ReadTag("key".into()),
            ExchangeRequest::Keyring { operation: KeyringOperation::List, signature: None },
            ExchangeRequest::Keyring { operation: KeyringOperation::Install("a".into()), signature: None },
            ExchangeRequest::Keyring { operation: KeyringOperation::Use("b".into()), signature: None },
            ExchangeRequest::Keyring { operation: KeyringOperation::Remove("c".into()), signature: None },
            ExchangeRequest::DescribeSecurity,
        ];
        for request in requests {
            let bytes = request.encode();
            assert_eq!(ExchangeRequest::decode(&bytes), Ok(request));
            for end in 0..bytes.len() {
                assert!(ExchangeRequest::decode(&bytes[..end]).is_err());
            }
        }
        let keys = KeyringReply { failed: true, message: "m".into(), primary: "p".into(), keys: vec!["k".into()] };
        let replies = [
            ExchangeReply::PushPull(full_state()),
            ExchangeReply::SketchTooSmall(16),
            ExchangeReply::TcpAck { member, packets: vec![vec![1], vec![]] },
            ExchangeReply::Identity { name: "n".into(), id: "i".into() },
            ExchangeReply::Keyring(keys),
            ExchangeReply::Refused("no".into()),
            ExchangeReply::Tag("value".into()),
            ExchangeReply::Security(vec![1, 2]),
        ];
        for reply in replies {
            let bytes = reply.encode();
            assert_eq!(ExchangeReply::decode(&bytes), Ok(reply));
            for end in 0..bytes.len() {
                assert!(ExchangeReply::decode(&bytes[..end]).is_err());
            }
        }
    }

    #[test]
    fn signatures_of_events_round_trip() {
        let mut state = full_state();
        let unsigned = ExchangeReply::PushPull(state.clone()).encode();
        state.events[1].signature = Some([9; 64]);
        let bytes = ExchangeReply::PushPull(state.clone()).encode();
        assert!(bytes.starts_with(&unsigned), "the rest is as members older than 98b75a7 know it");
        let signed = ExchangeRequest::Keyring { operation: KeyringOperation::List, signature: Some([9; 64]) };
        assert_eq!(ExchangeRequest::decode(&signed.encode()), Ok(signed));
        assert_eq!(ExchangeReply::decode(&bytes), Ok(ExchangeReply::PushPull(state)));
        for end in unsigned.len() + 1..bytes.len() {
            assert_eq!(ExchangeReply::decode(&bytes[..end]), Err(WireError::Short), "{end}");
        }
    }

    #[test]
    fn fingerprints_round_trip() {
        let pull = ExchangeRequest::PushPull { join: None, state: PushPullState { known: vec![1, 2], ..full_state() } };
        assert_eq!(ExchangeRequest::decode(&pull.encode()), Ok(pull));
    }

    #[test]
    fn the_first_record_identifies_the_sender() {
        assert_eq!(full_state().sender().map(|(identity, _)| identity), Some(MemberIdentity::new(address(1), 1)));
        let mut other = full_state();
        other.members.remove(0);
        assert!(other.sender().is_none());
        assert!(PushPullState::default().sender().is_none());
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes: Vec<u8>, kind in 0..9u8) {
            let bytes = [&[kind][..], &bytes].concat();
            let _ = (ExchangeRequest::decode(&bytes), ExchangeReply::decode(&bytes));
        }
    }
}
