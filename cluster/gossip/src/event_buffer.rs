//! Buffer of user events: keeps known events, and delivers new ones in order. Pure.
//!
//! ```text
//!   fired here ─┐                                 ┌─► relayed (broadcast, push/pull)
//!   datagram ───┼─► new and recent ─► buffered ───┤
//!   push/pull ──┘                                 └─► fired since this process started ─► delayed ─► delivered
//! ```
//!
//! Every member keeps the newest [`MAX_BUFFERED_EVENTS`] by Lamport time, whoever sent them. So all members converge on
//! the same events, no event is delivered twice, and a pull at rest transfers none of them. Events fired before a
//! process started are buffered there and not delivered. Datagrams are relayed unchanged, with the age that the event
//! had when the datagram was made: a process that may be younger than the event waits for the push/pull of its join,
//! which has the exact age.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::{Buf, BufMut};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use uuid::Uuid;

use super::codec::{WireError, get_bytes, get_text, put_packet, put_text};
use crate::event::{
    EVENT_VERSION, MAX_EVENT_BYTES, NewEvent, SIGNATURE_BYTES, ServerSignature, SignedEvent, UserEvent,
};

/// Events kept. The oldest is dropped, and older ones are not accepted any more.
pub(super) const MAX_BUFFERED_EVENTS: usize = 512;
/// Longest time that an event waits for its predecessor, which may have taken another way.
const MAX_REORDER_WAIT: Duration = Duration::from_millis(500);
/// Upper limit of the time for which an event is relayed by datagram.
const MAX_DATAGRAM_AGE: Duration = Duration::from_secs(1);
/// First byte of an encoded event. An encoded member record begins with 4 or 6.
pub(super) const EVENT_TYPE_BYTE: u8 = b'E';
/// Largest encoded event: its contents, five lengths, the header and a signature.
const MAX_WIRE_BYTES: usize = 64 + MAX_EVENT_BYTES + SIGNATURE_BYTES;

/// Sort key of events: Lamport time, then id.
type EventKey = (u64, Uuid);

/// User events that a member knows.
#[derive(Debug)]
pub(super) struct UserEventBuffer {
    /// Start time of this process.
    started: Instant,
    known: BTreeMap<EventKey, BufferedEvent>,
    /// Events that are not delivered yet.
    delayed: BTreeMap<EventKey, DelayedEvent>,
    has_new: bool,
}

/// An event that waits for its delivery.
#[derive(Debug)]
struct DelayedEvent {
    event: SignedEvent,
    /// Time at which it is delivered at the latest.
    until: Instant,
    /// Whether it may have been fired before this process started.
    may_be_older: bool,
}

/// An event with its age at `age_taken_at`.
#[derive(Clone, Debug)]
struct BufferedEvent {
    event: SignedEvent,
    age: Duration,
    age_taken_at: Instant,
}

/// An event as sent, with its age in milliseconds. Clocks need not agree: each member adds the time for which it had
/// the event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WireEvent {
    pub(super) event: Arc<UserEvent>,
    pub(super) age_ms: u64,
    pub(super) signature: Option<ServerSignature>,
}

impl UserEventBuffer {
    pub(super) fn new(started: Instant) -> Self {
        Self { started, known: BTreeMap::new(), delayed: BTreeMap::new(), has_new: false }
    }

    /// Creates an event of this member, with a Lamport time above all it knows.
    pub(super) fn fire(
        &mut self,
        now: Instant,
        id: Uuid,
        event: NewEvent,
        sign: impl FnOnce(&Arc<UserEvent>) -> Option<ServerSignature>,
    ) -> WireEvent {
        let time = self.known.last_key_value().map_or(0, |((time, _), _)| *time).saturating_add(1);
        let event = Arc::new(UserEvent { id, time, event });
        let wire_event = WireEvent { signature: sign(&event), event, age_ms: 0 };
        self.receive(now, wire_event.clone());
        wire_event
    }

    /// Adds an event whose exact age is known. Returns whether it is new and has to be relayed.
    pub(super) fn receive(&mut self, now: Instant, wire_event: WireEvent) -> bool {
        let key = (wire_event.event.time, wire_event.event.id);
        let age = Duration::from_millis(wire_event.age_ms);
        let is_older = age > now.saturating_duration_since(self.started);
        let signed = SignedEvent { event: wire_event.event, signature: wire_event.signature };
        if self.known.contains_key(&key) && !self.adds_signature(key, signed.signature) {
            if is_older {
                self.delayed.remove(&key);
            } else if let Some(delayed) = self.delayed.get_mut(&key) {
                delayed.may_be_older = false;
            }
            return false;
        }
        if self.known.len() >= MAX_BUFFERED_EVENTS && !self.known.contains_key(&key) {
            if self.known.first_key_value().is_none_or(|(oldest, _)| key < *oldest) {
                return false;
            }
            self.known.pop_first();
        }
        self.known.insert(key, BufferedEvent { event: signed.clone(), age, age_taken_at: now });
        if is_older {
            return false;
        }
        self.delayed.insert(key, DelayedEvent { event: signed, until: now + MAX_REORDER_WAIT, may_be_older: false });
        self.has_new = true;
        true
    }

    /// Adds an event from a datagram, which may be older than it says. Returns whether it is new and has to be relayed.
    pub(super) fn receive_datagram(&mut self, now: Instant, wire_event: WireEvent) -> bool {
        let key = (wire_event.event.time, wire_event.event.id);
        if self.known.contains_key(&key) && !self.adds_signature(key, wire_event.signature) {
            return false;
        }
        let is_news = self.receive(now, wire_event);
        if let Some(delayed) = self.delayed.get_mut(&key) {
            delayed.may_be_older = now.saturating_duration_since(self.started) < MAX_DATAGRAM_AGE;
        }
        is_news
    }

    /// Whether the event is known without its signature. It counts as new then: without a signature it may not have been
    /// delivered.
    fn adds_signature(&self, key: EventKey, signature: Option<ServerSignature>) -> bool {
        signature.is_some() && self.known.get(&key).is_some_and(|known| known.event.signature.is_none())
    }

    /// Whether new events were added since the last call.
    pub(super) fn take_has_new(&mut self) -> bool {
        std::mem::take(&mut self.has_new)
    }

    /// Takes the events that are due, in order: the predecessor is known, was waited for long enough, or too many
    /// events wait.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<SignedEvent> {
        let too_many = self.delayed.len() >= MAX_BUFFERED_EVENTS;
        let overdue = self.delayed.iter().rev().find(|(_, it)| too_many || it.until <= now).map(|(key, _)| *key);
        let mut due = Vec::new();
        while let Some(entry) = self.delayed.first_entry() {
            let key = *entry.key();
            let is_next = !entry.get().may_be_older && is_predecessor_known(&self.known, key);
            if overdue.is_none_or(|overdue| key > overdue) && !is_next {
                break;
            }
            due.push(entry.remove().event);
        }
        due
    }

    /// Time at which [`UserEventBuffer::take_due`] returns an event even if no other arrives.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.delayed.values().map(|it| it.until).min()
    }

    /// All buffered events with their current age.
    pub(super) fn to_wire(&self, now: Instant) -> Vec<WireEvent> {
        let age = |it: &BufferedEvent| (it.age + now.saturating_duration_since(it.age_taken_at)).as_millis();
        let wire_event = |it: &BufferedEvent| WireEvent {
            event: it.event.event.clone(),
            signature: it.event.signature,
            age_ms: u64::try_from(age(it)).unwrap_or(u64::MAX),
        };
        self.known.values().map(wire_event).collect()
    }
}

/// Whether an event with the preceding Lamport time is known.
fn is_predecessor_known(known: &BTreeMap<EventKey, BufferedEvent>, (time, _): EventKey) -> bool {
    let before = time.saturating_sub(1);
    before == 0 || known.range((before, Uuid::nil())..=(before, Uuid::max())).next().is_some()
}

impl WireEvent {
    pub(super) fn encode(&self) -> Vec<u8> {
        let UserEvent { id, time, event } = &*self.event;
        let mut buf = Vec::with_capacity(MAX_WIRE_BYTES);
        buf.put_u8(EVENT_TYPE_BYTE);
        buf.put_u8(EVENT_VERSION);
        buf.put_u64(*time);
        buf.put_slice(id.as_bytes());
        buf.put_u64(self.age_ms);
        for text in [&event.name, &event.node_filter, &event.service_filter, &event.tag_filter] {
            put_text(&mut buf, text);
        }
        put_packet(&mut buf, &event.payload);
        if let Some(signature) = &self.signature {
            buf.put_slice(signature);
        }
        buf
    }

    /// Decodes an event.
    pub(super) fn decode(mut buf: &[u8]) -> Result<Self, WireError> {
        if buf.len() > MAX_WIRE_BYTES {
            return Err(WireError::TooLong("an event"));
        }
        let buf = &mut buf;
        match (buf.try_get_u8()?, buf.try_get_u8()?) {
            (EVENT_TYPE_BYTE, EVENT_VERSION) => {}
            (EVENT_TYPE_BYTE, version) => return Err(WireError::Unknown("version of an event", version)),
            (type_byte, _) => return Err(WireError::Unknown("broadcast", type_byte)),
        }
        let time = buf.try_get_u64()?;
        let id = Uuid::from_u128(buf.try_get_u128()?);
        let age_ms = buf.try_get_u64()?;
        let text = |buf: &mut &[u8]| get_text(buf, MAX_EVENT_BYTES, "a text of an event");
        let name = text(buf)?;
        let node_filter = text(buf)?;
        let service_filter = text(buf)?;
        let tag_filter = text(buf)?;
        let length = usize::from(buf.try_get_u16()?);
        let payload = get_bytes(buf, length)?;
        let event = NewEvent { name, payload, node_filter, service_filter, tag_filter };
        let signature = buf.first_chunk().copied();
        Ok(Self { event: Arc::new(UserEvent { id, time, event }), age_ms, signature })
    }
}

/// Event buffer shared by the core and foca's broadcast handler.
#[derive(Clone, Debug)]
pub(super) struct SharedUserEventBuffer(Arc<Mutex<UserEventBuffer>>);

impl SharedUserEventBuffer {
    pub(super) fn new(started: Instant) -> Self {
        Self(Arc::new(Mutex::new(UserEventBuffer::new(started))))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, UserEventBuffer> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn wire_event(time: u64, id: u128, age_ms: u64) -> WireEvent {
        let event = NewEvent { name: format!("e{time}-{id}"), ..NewEvent::default() };
        WireEvent { event: Arc::new(UserEvent { id: Uuid::from_u128(id), time, event }), age_ms, signature: None }
    }

    fn names(events: Vec<SignedEvent>) -> Vec<String> {
        events.into_iter().map(|it| it.event.event.name.clone()).collect()
    }

    #[test]
    fn events_round_trip() {
        let event = NewEvent {
            name: "deploy".into(),
            payload: vec![0, 1, 255],
            node_filter: "n.*".into(),
            service_filter: "web".into(),
            tag_filter: "ü".into(),
        };
        let event = Arc::new(UserEvent { id: Uuid::from_u128(7), time: 9, event });
        let wire_event = WireEvent { event, age_ms: 3, signature: None };
        let signed = WireEvent { signature: Some([7; SIGNATURE_BYTES]), ..wire_event.clone() };
        assert_eq!(WireEvent::decode(&signed.encode()), Ok(signed));
        let bytes = wire_event.encode();
        assert_eq!(WireEvent::decode(&bytes), Ok(wire_event));
        for end in 0..bytes.len() {
            assert_eq!(WireEvent::decode(&bytes[..end]), Err(WireError::Short), "{end}");
        }
        assert_eq!(
            WireEvent::decode(&[&[EVENT_TYPE_BYTE, 2][..], &bytes[2..]].concat()),
            Err(WireError::Unknown("version of an event", 2))
        );
        assert_eq!(WireEvent::decode(&[0; 1000]), Err(WireError::TooLong("an event")));
        let longest = NewEvent { name: "n".repeat(256), payload: vec![7; 256], ..NewEvent::default() };
        assert_eq!(longest.validate(), Ok(()));
        let longest = Arc::new(UserEvent { id: Uuid::max(), time: u64::MAX, event: longest });
        let longest = WireEvent { event: longest, age_ms: 1, signature: Some([7; SIGNATURE_BYTES]) };
        assert_eq!(WireEvent::decode(&longest.encode()), Ok(longest));
    }

    #[test]
    fn each_event_is_delivered_once() {
        let now = Instant::now();
        let mut events = UserEventBuffer::new(now);
        assert!(events.receive(now, wire_event(1, 1, 0)));
        assert!(!events.receive(now, wire_event(1, 1, 0)));
        assert!(events.take_has_new() && !events.take_has_new());
        assert_eq!(names(events.take_due(now)), ["e1-1"]);
        assert!(!events.receive(now + SECOND, wire_event(1, 1, 1000)), "nor when it comes late by another way");
        assert!(events.take_due(now + SECOND).is_empty());
    }

    #[test]
    fn an_event_that_came_without_its_signature_is_delivered_with_it_again() {
        let now = Instant::now();
        let mut events = UserEventBuffer::new(now);
        assert!(events.receive(now, wire_event(1, 1, 0)));
        assert_eq!(events.take_due(now)[0].signature, None);
        let signed = WireEvent { signature: Some([7; SIGNATURE_BYTES]), ..wire_event(1, 1, 0) };
        assert!(events.receive_datagram(now, signed.clone()) && !events.receive_datagram(now, signed.clone()));
        assert_eq!(events.take_due(now + SECOND)[0].signature, signed.signature);
        assert!(!events.receive(now, wire_event(1, 1, 0)), "nor does it lose the signature");
        assert_eq!(events.to_wire(now)[0].signature, signed.signature);
    }

    #[test]
    fn an_event_waits_for_its_predecessor_but_not_for_long() {
        let now = Instant::now();
        let mut events = UserEventBuffer::new(now);
        events.receive(now, wire_event(3, 1, 0));
        events.receive(now, wire_event(2, 1, 0));
        assert!(events.take_due(now).is_empty());
        events.receive(now, wire_event(1, 1, 0));
        assert_eq!(names(events.take_due(now)), ["e1-1", "e2-1", "e3-1"]);
        assert_eq!(events.next_due(), None);
        events.receive(now, wire_event(5, 1, 0));
        events.receive(now, wire_event(7, 1, 0));
        let due = events.next_due().unwrap();
        assert!(events.take_due(due - Duration::from_millis(1)).is_empty());
        assert_eq!(names(events.take_due(due)), ["e5-1", "e7-1"]);
        events.receive(due, wire_event(4, 1, 0));
        assert_eq!(names(events.take_due(due)), ["e4-1"], "who comes late is told late");
        events.receive(due, wire_event(7, 2, 0));
        assert!(events.take_due(due).is_empty(), "6 is missing still");
    }

    #[test]
    fn events_from_before_the_start_are_buffered_and_not_delivered() {
        let start = Instant::now();
        let (mut events, now) = (UserEventBuffer::new(start), start + SECOND);
        assert!(!events.receive(now, wire_event(41, 1, 1001)));
        assert!(events.take_due(now).is_empty());
        assert!(events.receive(now, wire_event(42, 1, 999)));
        assert_eq!(names(events.take_due(now)), ["e42-1"]);
        let own = events.fire(now, Uuid::from_u128(9), NewEvent::default(), |_| None);
        assert_eq!(own.event.time, 43);
        let later = events.to_wire(now + SECOND);
        assert_eq!(later.iter().map(|it| it.age_ms).collect::<Vec<_>>(), [2001, 1999, 1000], "their age goes on");
    }

    #[test]
    fn a_young_process_waits_for_the_exact_age_of_an_event() {
        let start = Instant::now();
        let (mut events, now) = (UserEventBuffer::new(start), start + SECOND / 2);
        for time in 1..=3 {
            assert!(events.receive_datagram(now, wire_event(time, 1, 0)));
            assert!(!events.receive_datagram(now, wire_event(time, 1, 0)));
        }
        assert!(events.take_due(now).is_empty());
        assert!(!events.receive(now, wire_event(1, 1, 501)), "older than the process");
        assert!(!events.receive(now, wire_event(2, 1, 499)));
        assert_eq!(names(events.take_due(now)), ["e2-1"]);
        assert_eq!(names(events.take_due(now + MAX_REORDER_WAIT)), ["e3-1"], "nobody said anything of it");
        assert!(events.receive_datagram(start + MAX_DATAGRAM_AGE, wire_event(4, 1, 0)));
        assert_eq!(names(events.take_due(start + MAX_DATAGRAM_AGE)), ["e4-1"]);
    }

    #[test]
    fn the_newest_events_are_kept_and_older_ones_refused() {
        let now = Instant::now();
        let mut events = UserEventBuffer::new(now);
        let count = u64::try_from(MAX_BUFFERED_EVENTS).unwrap();
        for time in 1..=count + 10 {
            assert!(events.receive(now, wire_event(time, 1, 0)));
        }
        assert_eq!(events.take_due(now).len(), MAX_BUFFERED_EVENTS + 10, "all are told nevertheless");
        assert_eq!(events.to_wire(now).len(), MAX_BUFFERED_EVENTS);
        assert!(!events.receive(now, wire_event(3, 1, 0)), "it would be told again");
        assert!(!events.receive(now, wire_event(3, 2, 0)));
    }

    proptest! {
        #[test]
        #[ignore = "needs time"]
        fn buffers_converge_whatever_the_order_of_events(
            received in proptest::collection::vec((1..400u64, 0..3u128), 0..1500),
            rotation: usize,
        ) {
            let now = Instant::now();
            let receive_all = |received: &[(u64, u128)]| {
                let mut events = UserEventBuffer::new(now);
                let mut delivered = Vec::new();
                for (time, id) in received {
                    events.receive(now, wire_event(*time, *id, 0));
                    delivered.extend(names(events.take_due(now)));
                }
                delivered.extend(names(events.take_due(now + SECOND)));
                let count = delivered.len();
                delivered.sort_unstable();
                delivered.dedup();
                assert_eq!(delivered.len(), count, "told twice");
                events.to_wire(now)
            };
            let mut other = received.clone();
            other.rotate_left(rotation % received.len().max(1));
            other.extend(&received);
            prop_assert_eq!(receive_all(&received), receive_all(&other));
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let _ = WireEvent::decode(&[&[EVENT_TYPE_BYTE, EVENT_VERSION][..], &bytes].concat());
        }
    }
}
