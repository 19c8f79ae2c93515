//! User events in the core: fired, relayed and delivered.

use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;
use uuid::Builder;

use super::{CoreOutput, GossipCore};
use crate::{
    event::{EventError, NewEvent, UserEvent},
    event_buffer::WireEvent,
    server_signature::ServerSigner,
    timers::TimerTask,
};

/// Interval of the gossip rounds that relay new events. The first round is immediate, and rounds continue until each
/// event was sent as often as it has to be, so an event reaches all members in a few steps.
const RELAY_INTERVAL: Duration = Duration::from_millis(20);

impl GossipCore {
    /// Fires an event to all members, signed if there is a signer.
    pub(crate) fn fire(
        &mut self,
        now: Instant,
        event: NewEvent,
        signer: Option<&ServerSigner>,
    ) -> Result<UserEvent, EventError> {
        if self.has_left() {
            return Err(EventError::Left);
        }
        event.validate()?;
        let id = Builder::from_random_bytes(self.rng.random()).into_uuid();
        let wire_event = self.events.lock().fire(now, id, event, |event| signer?.sign_event(event));
        self.broadcast(&wire_event.encode());
        if self.relay_scheduled {
            // The first transmission does not wait for the next round.
            self.gossip();
        }
        self.process_new_events(now);
        self.flush_effects(now);
        Ok((*wire_event.event).clone())
    }

    /// Merges the events that another member knows. Those that are new here may be new to others, so they are
    /// broadcast.
    pub(super) fn merge_events(&mut self, now: Instant, events: Vec<WireEvent>) {
        for wire_event in events {
            let is_new = self.events.lock().receive(now, wire_event.clone());
            if is_new {
                self.broadcast(&wire_event.encode());
            }
        }
        self.process_new_events(now);
    }

    /// Relays new events, and delivers those that are due.
    pub(super) fn process_new_events(&mut self, now: Instant) {
        if !self.events.lock().take_has_new() {
            return;
        }
        if !self.relay_scheduled {
            self.relay_events(now);
        }
        self.deliver_due_events(now);
    }

    pub(super) fn relay_events(&mut self, now: Instant) {
        self.relay_scheduled = self.foca.custom_broadcast_backlog() > 0 && self.foca.num_members() > 0;
        if self.relay_scheduled {
            self.gossip();
            self.timers.schedule(now + RELAY_INTERVAL, TimerTask::RelayEvents);
        }
    }

    /// Delivers events that have waited long enough for their predecessor.
    pub(super) fn deliver_delayed_events(&mut self, now: Instant) {
        self.delivery_scheduled = false;
        self.deliver_due_events(now);
    }

    fn deliver_due_events(&mut self, now: Instant) {
        let (due, next) = {
            let mut events = self.events.lock();
            (events.take_due(now), events.next_due())
        };
        self.outputs.extend(due.into_iter().map(CoreOutput::Event));
        // One timer is enough: later events are due later.
        if let Some(next) = next
            && !std::mem::replace(&mut self.delivery_scheduled, true)
        {
            self.timers.schedule(next, TimerTask::DeliverEvents);
        }
    }
}
