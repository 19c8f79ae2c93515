//! A change in the form in which it is kept for an hour.

use std::time::SystemTime;

use usher_model::api::RecordedState;

use super::{ChangeOrigin, InstanceTransition};

/// An [`InstanceTransition`] with its texts in one allocation instead of six.
#[derive(Debug)]
pub(super) struct PackedTransition {
    pub(super) at: SystemTime,
    port: i64,
    origin: ChangeOrigin,
    was_answered: bool,
    is_answered: bool,
    /// Node, ID, address, states before and after, and cause.
    texts: Box<str>,
    lengths: [u32; 6],
}

impl PackedTransition {
    pub(super) fn new(change: &InstanceTransition) -> Self {
        let InstanceTransition { at, node, id, address, port, before, after, was_answered, is_answered, cause, origin } =
            change;
        let texts = [node, id, address, before.as_str(), after.as_str(), cause];
        // They come from commands, which are limited to a few MiB.
        Self {
            at: *at,
            port: *port,
            origin: *origin,
            was_answered: *was_answered,
            is_answered: *is_answered,
            texts: texts.concat().into(),
            lengths: texts.map(|text| text.len() as u32),
        }
    }

    pub(super) fn unpack(&self) -> InstanceTransition {
        let [node, id, address, before, after, cause] = self.texts();
        InstanceTransition {
            at: self.at,
            node: node.into(),
            id: id.into(),
            address: address.into(),
            port: self.port,
            before: before.into(),
            after: after.into(),
            cause: cause.into(),
            origin: self.origin,
            was_answered: self.was_answered,
            is_answered: self.is_answered,
        }
    }

    /// Node and ID of the instance, if it stays registered and has changed its state or verdict, as one with a flapping check does.
    pub(super) fn instance_with_new_state(&self) -> Option<(&str, &str)> {
        let [node, id, _, before, after, _] = self.texts();
        let [before, after] = [before, after].map(RecordedState::from);
        let has_changed = before != after || self.was_answered != self.is_answered;
        (before.is_registered() && after.is_registered() && has_changed).then_some((node, id))
    }

    fn texts(&self) -> [&str; 6] {
        let mut rest = &*self.texts;
        self.lengths.map(|length| {
            let text;
            (text, rest) = rest.split_at_checked(length as usize).unwrap_or((rest, ""));
            text
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_unpacked_as_it_was() {
        let [node, id, address, cause] = ["nöde", "web-1", "::1", "registered ✓"].map(Into::into);
        let change = InstanceTransition {
            at: SystemTime::UNIX_EPOCH,
            node,
            id,
            address,
            port: 80,
            before: RecordedState::Absent,
            after: RecordedState::Draining,
            cause,
            was_answered: false,
            is_answered: true,
            origin: ChangeOrigin::Host,
        };
        assert_eq!(PackedTransition::new(&change).unpack(), change);
    }
}
