//! Filters user events, so that a watch reports each event once. Pure.

use serde_json::Value;

/// ID of the last reported event. It is kept over errors and restarts of the agent.
#[derive(Debug, Default)]
pub(super) struct LastEvent(Option<String>);

impl LastEvent {
    /// Removes events that were reported before.
    pub(super) fn retain_new(&mut self, list: &mut Value) {
        let Value::Array(events) = list else { return };
        let id = |event: &Value| event.get("ID").and_then(Value::as_str).map(str::to_owned);
        if let Some(last_index) = events.iter().position(|event| self.0.is_some() && id(event) == self.0) {
            events.drain(..=last_index);
        }
        if let Some(last) = events.last().and_then(id) {
            self.0 = Some(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_event_is_reported_once() {
        let mut last = LastEvent::default();
        for (list, expected) in [
            (json!([]), json!([])),
            (json!([{"ID": "a"}, {"ID": "b"}]), json!([{"ID": "a"}, {"ID": "b"}])),
            (json!([{"ID": "a"}, {"ID": "b"}, {"ID": "c"}]), json!([{"ID": "c"}])),
            (json!([{"ID": "b"}, {"ID": "c"}]), json!([])),
            (json!([{"ID": "b"}, {"ID": "c"}, {"ID": "d"}]), json!([{"ID": "d"}])),
            // The agent was restarted.
            (json!([]), json!([])),
            (json!([{"ID": "e"}]), json!([{"ID": "e"}])),
        ] {
            let mut left = list.clone();
            last.retain_new(&mut left);
            assert_eq!(left, expected, "{list}");
        }
    }
}
