//! Member records: names, tags and leave intents. They spread beside foca's liveness, by broadcast and by push/pull.
//!
//! A member writes its own record. Others may only mark it as left or pruned (`force-leave`). Of two records for one
//! address the later one wins on every member, whatever the order of their arrival.

use std::net::SocketAddr;

use bytes::{Buf, BufMut};

use super::{
    codec::{WireError, get_address, get_text, put_address, put_text},
    membership::{Member, MemberInfo, MemberStatus, MemberTags},
};

/// Longest member name; longer ones are refused. Consul allows none of this length.
const MAX_NAME_BYTES: usize = 512;
const MAX_ID_BYTES: usize = 128;
/// Largest encoded record; other members refuse larger ones.
pub(super) const MAX_RECORD_BYTES: usize = 8 * 1024;
/// Size that few encoded records exceed.
pub(super) const USUAL_RECORD_BYTES: usize = 384;

/// Leave intent of a member. Within one version of a record the later intent wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LeaveIntent {
    /// Takes part in the pool.
    Staying,
    Leaving,
    /// Marked as left by another member.
    Left,
    /// Marked for removal by another member.
    Pruned,
}

/// Everything known of a member except its liveness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberRecord {
    pub(super) address: SocketAddr,
    /// Start time of the process (see [`super::identity::MemberIdentity`]).
    pub(super) started: u64,
    /// Number of changes that this process made.
    pub(super) version: u32,
    pub(super) leave_intent: LeaveIntent,
    pub(super) node_id: String,
    /// Name and tags, in the form in which the member is published while it is alive.
    pub(super) alive: Member,
}

impl MemberRecord {
    /// The first record of a process.
    pub(super) fn new(address: SocketAddr, started: u64, name: String, node_id: String, tags: MemberTags) -> Self {
        let alive = MemberInfo { name, address: address.ip(), port: address.port(), tags, status: MemberStatus::Alive };
        Self { address, started, version: 1, leave_intent: LeaveIntent::Staying, node_id, alive: alive.into() }
    }

    pub(super) fn name(&self) -> &str {
        &self.alive.name
    }

    pub(super) fn tags(&self) -> &MemberTags {
        &self.alive.tags
    }

    pub(super) fn set_tags(&mut self, tags: MemberTags) {
        self.alive = MemberInfo { tags, ..(*self.alive).clone() }.into();
    }

    /// The member as it is published with this status.
    pub(super) fn member(&self, status: MemberStatus) -> Member {
        match status {
            MemberStatus::Alive => self.alive.clone(),
            _ => MemberInfo { status, ..(*self.alive).clone() }.into(),
        }
    }

    /// Orders the records for one address.
    pub(super) fn precedence(&self) -> (u64, u32, LeaveIntent) {
        (self.started, self.version, self.leave_intent)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut buf = Vec::with_capacity(USUAL_RECORD_BYTES);
        self.put(&mut buf);
        buf
    }

    pub(super) fn put(&self, buf: &mut Vec<u8>) {
        put_address(buf, self.address);
        buf.put_u64(self.started);
        buf.put_u32(self.version);
        buf.put_u8(self.leave_intent as u8);
        put_text(buf, self.name());
        put_text(buf, &self.node_id);
        self.tags().encode(buf);
    }

    /// Decodes a record. Fields that later versions may have appended are ignored.
    pub(super) fn decode(mut buf: &[u8]) -> Result<Self, WireError> {
        if buf.len() > MAX_RECORD_BYTES {
            return Err(WireError::TooLong("a member's record"));
        }
        let buf = &mut buf;
        let address = get_address(buf)?;
        let started = buf.try_get_u64()?;
        let version = buf.try_get_u32()?;
        let leave_intent = match buf.try_get_u8()? {
            0 => LeaveIntent::Staying,
            1 => LeaveIntent::Leaving,
            2 => LeaveIntent::Left,
            3 => LeaveIntent::Pruned,
            leave_intent => return Err(WireError::Unknown("standing", leave_intent)),
        };
        let name = get_text(buf, MAX_NAME_BYTES, "a member's name")?;
        let id = get_text(buf, MAX_ID_BYTES, "a member's id")?;
        let tags = MemberTags::decode(buf)?;
        Ok(Self { version, leave_intent, ..Self::new(address, started, name, id, tags) })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use usher_model::TagKey;

    use super::*;

    fn named(name: String) -> MemberRecord {
        let tags = [(TagKey::Role, "consul"), (TagKey::Segment, "")].into_iter().collect();
        let first = MemberRecord::new("[::1]:8301".parse().unwrap(), 7, name, "some-id".to_owned(), tags);
        MemberRecord { version: 3, leave_intent: LeaveIntent::Leaving, ..first }
    }

    fn record() -> MemberRecord {
        named("n1".to_owned())
    }

    #[test]
    fn records_round_trip_and_may_grow() {
        let mut bytes = record().encode();
        assert_eq!(MemberRecord::decode(&bytes), Ok(record()));
        bytes.extend([1, 2, 3]);
        assert_eq!(MemberRecord::decode(&bytes), Ok(record()), "a later version's fields are passed over");
        for end in 0..record().encode().len() {
            assert_eq!(MemberRecord::decode(&bytes[..end]), Err(WireError::Short), "{end}");
        }
    }

    #[test]
    fn oversized_records_are_refused() {
        let long = |change: fn(&mut MemberRecord)| {
            let mut record = record();
            change(&mut record);
            MemberRecord::decode(&record.encode())
        };
        assert_eq!(long(|it| *it = named("x".repeat(513))), Err(WireError::TooLong("a member's name")));
        assert_eq!(long(|it| it.node_id = "x".repeat(129)), Err(WireError::TooLong("a member's id")));
        assert_eq!(
            long(|it| it.set_tags(MemberTags::from_texts((0..200).map(|n| (n.to_string(), ""))))),
            Err(WireError::TooLong("the list of a member's tags"))
        );
        assert_eq!(
            long(|it| it.set_tags(MemberTags::from_texts((0..20).map(|n| (n.to_string(), "x".repeat(1000)))))),
            Err(WireError::TooLong("a member's record"))
        );
    }

    #[test]
    fn later_processes_win_then_versions_then_leave_intents() {
        let base = record();
        let process = MemberRecord { started: 8, version: 0, leave_intent: LeaveIntent::Staying, ..record() };
        let version = MemberRecord { version: 4, leave_intent: LeaveIntent::Staying, ..record() };
        let leave_intent = MemberRecord { leave_intent: LeaveIntent::Left, ..record() };
        assert!(base.precedence() < leave_intent.precedence());
        assert!(leave_intent.precedence() < version.precedence());
        assert!(version.precedence() < process.precedence());
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let _ = MemberRecord::decode(&bytes);
        }
    }
}
