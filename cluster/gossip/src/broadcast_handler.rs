//! foca's handler for custom broadcasts: member records and user events, which travel with foca's own updates. It
//! decides whether a broadcast is new and has to be spread further.

use std::{collections::VecDeque, net::SocketAddr, sync::Arc};

use foca::{BroadcastHandler, Invalidates};

use super::{
    codec::WireError,
    event_buffer::{self, SharedUserEventBuffer, WireEvent},
    identity::MemberIdentity,
    record::MemberRecord,
    table::SharedMemberTable,
};

/// User events broadcast by datagram at a time. A further one replaces the oldest, which the members it has not reached
/// get by push/pull. So a flood of events does not hold up member records.
const MAX_INFLIGHT_EVENTS: usize = 64;
/// Records of other members broadcast by datagram at a time. A further one replaces the oldest, which the members it has
/// not reached get by a pull.
pub(super) const MAX_INFLIGHT_RECORDS: usize = 16;

/// Handler of foca's custom broadcasts.
#[derive(Clone, Debug)]
pub(super) struct GossipBroadcastHandler {
    table: SharedMemberTable,
    events: SharedUserEventBuffer,
    events_passed: usize,
    /// The other members whose records were accepted for broadcast last, oldest first.
    records_passed: VecDeque<SocketAddr>,
}

/// Key of a broadcast. A later broadcast replaces an earlier one with the same key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BroadcastKey {
    /// Record of the member at `address`. It also replaces that of `evicted`.
    Member { address: SocketAddr, evicted: Option<SocketAddr> },
    /// User event in this slot.
    Event(usize),
}

impl GossipBroadcastHandler {
    pub(super) fn new(table: SharedMemberTable, events: SharedUserEventBuffer) -> Self {
        Self { table, events, events_passed: 0, records_passed: VecDeque::new() }
    }

    fn receive_record(&mut self, data: &[u8], is_own: bool) -> Result<Option<BroadcastKey>, WireError> {
        let record = MemberRecord::decode(data)?;
        let address = record.address;
        let mut table = self.table.lock();
        // A record that this member adds about itself is always broadcast.
        if is_own && address == table.own().address {
            return Ok(Some(BroadcastKey::Member { address, evicted: None }));
        }
        if !table.merge_record(Arc::new(record)) {
            return Ok(None);
        }
        self.records_passed.retain(|other| *other != address);
        self.records_passed.push_back(address);
        let is_full = self.records_passed.len() > MAX_INFLIGHT_RECORDS;
        let evicted = if is_full { self.records_passed.pop_front() } else { None };
        Ok(Some(BroadcastKey::Member { address, evicted }))
    }

    fn receive_event(&mut self, data: &[u8], is_own: bool) -> Result<Option<BroadcastKey>, WireError> {
        // An event that this member adds itself is in the buffer already.
        if !is_own {
            let now = self.table.lock().now();
            if !self.events.lock().receive_datagram(now, WireEvent::decode(data)?) {
                return Ok(None);
            }
        }
        self.events_passed = self.events_passed.wrapping_add(1);
        Ok(Some(BroadcastKey::Event(self.events_passed % MAX_INFLIGHT_EVENTS)))
    }
}

impl Invalidates for BroadcastKey {
    fn invalidates(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Member { address, evicted }, Self::Member { address: other, .. }) => {
                address == other || *evicted == Some(*other)
            }
            _ => self == other,
        }
    }
}

impl BroadcastHandler<MemberIdentity> for GossipBroadcastHandler {
    type Key = BroadcastKey;
    type Error = WireError;

    fn receive_item(
        &mut self,
        data: &[u8],
        sender: Option<&MemberIdentity>,
    ) -> Result<Option<BroadcastKey>, WireError> {
        match data.first() {
            Some(&event_buffer::EVENT_TYPE_BYTE) => self.receive_event(data, sender.is_none()),
            _ => self.receive_record(data, sender.is_none()),
        }
    }
}
