//! A change in the form in which it is kept for an hour.

use std::time::SystemTime;

use super::{ChangeOrigin, InstanceTransition};

/// An [`InstanceTransition`] with its texts in one allocation instead of six.
#[derive(Debug)]
pub(super) struct PackedTransition {
    pub(super) at: SystemTime,
    port: i64,
    origin: ChangeOrigin,
    /// Node, ID, address, states before and after, and cause.
    texts: Box<str>,
    lengths: [u32; 6],
}

impl PackedTransition {
    pub(super) fn new(change: &InstanceTransition) -> Self {
        let InstanceTransition { at, node, id, address, port, before, after, cause, origin } = change;
        let texts = [node, id, address, before, after, cause].map(String::as_str);
        // They come from commands, which are limited to a few MiB.
        Self {
            at: *at,
            port: *port,
            origin: *origin,
            texts: texts.concat().into(),
            lengths: texts.map(|text| text.len() as u32),
        }
    }

    pub(super) fn unpack(&self) -> InstanceTransition {
        let [node, id, address, before, after, cause] = self.texts().map(str::to_owned);
        InstanceTransition {
            at: self.at,
            node,
            id,
            address,
            port: self.port,
            before,
            after,
            cause,
            origin: self.origin,
        }
    }

    /// Node and ID of the instance, if it stays registered and has changed its state, as one with a flapping check does.
    pub(super) fn instance_with_new_state(&self) -> Option<(&str, &str)> {
        let [node, id, _, before, after, _] = self.texts();
        (!before.is_empty() && !after.is_empty() && before != after).then_some((node, id))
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
        let [node, id, address, before, after, cause] =
            ["nöde", "web-1", "::1", "", "passing", "registered ✓"].map(Into::into);
        let change = InstanceTransition {
            at: SystemTime::UNIX_EPOCH,
            node,
            id,
            address,
            port: 80,
            before,
            after,
            cause,
            origin: ChangeOrigin::Host,
        };
        assert_eq!(PackedTransition::new(&change).unpack(), change);
    }
}
