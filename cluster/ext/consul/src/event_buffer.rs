//! The newest user events that this agent received and that match it, in the order of their arrival.

use std::{collections::VecDeque, sync::Arc, time::SystemTime};

use tokio::sync::watch;
use usher_gossip::event::{NewEvent, UserEvent};
use usher_local::LocalState;
use usher_syntax::filter;

/// Events kept, as in Consul. Further ones replace the oldest.
const MAX_EVENTS: usize = 256;
/// Event by which Consul's `exec` runs a command on agents. It is neither run nor listed here.
const REMOTE_EXECUTION: &str = "_rexec";

/// A received event.
pub(crate) type SharedEvent = Arc<UserEvent>;

/// An event with the time of its arrival.
type ReceivedEvent = (SharedEvent, SystemTime);

/// The events kept. Readers can wait for new ones.
#[derive(Debug, Default)]
pub struct EventBuffer {
    events: watch::Sender<Arc<VecDeque<ReceivedEvent>>>,
}

impl EventBuffer {
    /// The current events.
    pub fn snapshot(&self) -> Arc<VecDeque<ReceivedEvent>> {
        self.events.borrow().clone()
    }

    /// A receiver that is notified of new events.
    pub fn subscribe(&self) -> watch::Receiver<Arc<VecDeque<ReceivedEvent>>> {
        self.events.subscribe()
    }

    /// Stores an event that is for the agent on `node` with these registrations.
    pub(crate) fn ingest(&self, event: SharedEvent, node: &str, local: &LocalState) {
        let name = &event.event.name;
        let id = event.id;
        if name == REMOTE_EXECUTION {
            return tracing::info!(target: "agent", event_id = %id, "ignoring remote exec event, disabled.");
        }
        // The firing agent has validated the filters, but its version may support more than this one.
        let matches = Audience::of(&event.event).is_ok_and(|audience| audience.includes(node, local));
        if !matches {
            return tracing::debug!(
                target: "agent", event_name = name, event_id = %id,
                "ignoring an event that is addressed to other nodes"
            );
        }
        tracing::debug!(target: "agent", event_name = name, event_id = %id, "new event");
        self.events.send_modify(|events| {
            let events = Arc::make_mut(events);
            if events.len() >= MAX_EVENTS {
                events.pop_front();
            }
            events.push_back((event, usher_platform::clock::now()));
        });
    }
}

/// The agents that an event is meant for.
pub(crate) struct Audience {
    node: Option<filter::CompiledPattern>,
    service: Option<filter::CompiledPattern>,
    tag: Option<filter::CompiledPattern>,
}

impl Audience {
    /// Parses the filters of an event. The error texts are Consul's.
    pub(crate) fn of(event: &NewEvent) -> Result<Self, String> {
        if !event.tag_filter.is_empty() && event.service_filter.is_empty() {
            return Err("Cannot provide tag filter without service filter".to_owned());
        }
        let filter = |kind: &str, pattern: &str| match pattern {
            "" => Ok(None),
            pattern => filter::compile_go_regex(pattern)
                .map(Some)
                .map_err(|problem| format!("Invalid {kind} filter: error parsing regexp: {problem}")),
        };
        Ok(Self {
            node: filter("node", &event.node_filter)?,
            service: filter("service", &event.service_filter)?,
            tag: filter("tag", &event.tag_filter)?,
        })
    }

    /// Whether the agent on `node` with the registrations `local` matches. As in Consul, the service filter applies to
    /// IDs.
    fn includes(&self, node: &str, local: &LocalState) -> bool {
        let matches = |pattern: &Option<filter::CompiledPattern>, text: &str| {
            pattern.as_ref().is_none_or(|pattern| pattern.is_match(text))
        };
        let has_tag = |tags: &[String]| self.tag.is_none() || tags.iter().any(|tag| matches(&self.tag, tag));
        let has_service =
            || local.services.iter().any(|(id, service)| matches(&self.service, id) && has_tag(&service.tags));
        matches(&self.node, node) && (self.service.is_none() || has_service())
    }
}

#[cfg(test)]
mod tests {
    use usher_model::Service;
    use uuid::Uuid;

    use super::*;

    fn local() -> LocalState {
        let mut local = LocalState::default();
        let tags = vec!["blue".to_owned(), "t2".to_owned()];
        let service = Service { id: "x1".into(), name: "web".into(), tags, ..Service::default() };
        local.services.insert("x1".into(), Arc::new(service));
        local
    }

    fn event(name: &str, node: &str, service: &str, tag: &str) -> NewEvent {
        NewEvent {
            name: name.to_owned(),
            node_filter: node.to_owned(),
            service_filter: service.to_owned(),
            tag_filter: tag.to_owned(),
            ..NewEvent::default()
        }
    }

    // Recorded from Consul.
    #[test]
    fn events_match_agents() {
        for (node, service, tag, expected) in [
            ("", "", "", true),
            ("ref", "", "", true),
            ("^ref$", "", "", false),
            ("REFA", "", "", false),
            ("", "x1", "", true),
            ("", "^x1$", "", true),
            ("", "web", "", false),
            ("", "x", "blue", true),
            ("", "x", "lue$", true),
            ("", "x", "red", false),
            ("ref.$", "x1", "t2", true),
            ("other", "x1", "", false),
        ] {
            let audience = Audience::of(&event("e", node, service, tag)).unwrap();
            assert_eq!(audience.includes("refa", &local()), expected, "{node} {service} {tag}");
        }
    }

    #[test]
    fn invalid_filters() {
        for (node, service, tag, expected) in [
            ("[", "", "", "Invalid node filter: error parsing regexp: missing closing ]: `[`"),
            ("", "[", "", "Invalid service filter: error parsing regexp: missing closing ]: `[`"),
            ("", "a", "[", "Invalid tag filter: error parsing regexp: missing closing ]: `[`"),
            ("", "", "a", "Cannot provide tag filter without service filter"),
        ] {
            assert_eq!(Audience::of(&event("e", node, service, tag)).err().as_deref(), Some(expected));
        }
    }

    #[test]
    fn the_newest_are_kept() {
        let events = EventBuffer::default();
        let mut changes = events.subscribe();
        let ingest = |name: &str, node: &str| {
            let event = UserEvent { id: Uuid::new_v4(), time: 1, event: event(name, node, "", "") };
            events.ingest(Arc::new(event), "refa", &local());
        };
        ingest("not for us", "other");
        ingest(REMOTE_EXECUTION, "");
        assert!(events.snapshot().is_empty() && !changes.has_changed().unwrap());
        for number in 0..MAX_EVENTS + 2 {
            ingest(&number.to_string(), "");
        }
        assert!(changes.has_changed().unwrap());
        changes.mark_unchanged();
        let (first, last) = (events.snapshot().front().cloned().unwrap(), events.snapshot().back().cloned().unwrap());
        assert_eq!((first.0.event.name.as_str(), last.0.event.name.as_str()), ("2", "257"));
    }
}
