//! Whether a container is being stopped. Pure.
//!
//! Podman describes it as `stopping`. Docker describes it as running, and only reports the signal as an event.

use serde_json::Value;

/// The stop signals of common images, by their numbers on Linux.
const SIGNALS: [(&str, u8); 9] = [
    ("HUP", 1),
    ("INT", 2),
    ("QUIT", 3),
    ("USR1", 10),
    ("USR2", 12),
    ("TERM", 15),
    ("WINCH", 28),
    ("PWR", 30),
    ("RTMIN+3", 37),
];

/// The stop state of a container's current run.
#[derive(Default)]
pub(super) struct StopTracker {
    started_at: String,
    stop_signal: Option<u8>,
    is_signalled: bool,
}

impl StopTracker {
    pub(super) fn note_signal(&mut self, signal: u8) {
        self.is_signalled |= self.stop_signal == Some(signal);
    }

    /// Takes a new description of the container, and returns whether that is being stopped.
    pub(super) fn update(&mut self, container: &Value) -> bool {
        let text = |path| container.pointer(path).and_then(Value::as_str).filter(|text| !text.is_empty());
        let started_at = text("/State/StartedAt").unwrap_or_default();
        self.is_signalled &= self.started_at == started_at;
        started_at.clone_into(&mut self.started_at);
        self.stop_signal = signal_number(text("/Config/StopSignal").unwrap_or("TERM"));
        self.is_signalled || text("/State/Status") == Some("stopping")
    }
}

fn signal_number(text: &str) -> Option<u8> {
    let name = text.to_ascii_uppercase();
    let known = SIGNALS.iter().find(|(known, _)| *known == name.trim_start_matches("SIG"));
    known.map(|(_, number)| *number).or_else(|| text.parse().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_stop_signal_counts_and_only_until_the_next_start() {
        for (stop_signal, signal, is_stop) in [("", 15, true), ("", 1, false), ("SIGQUIT", 3, true), ("28", 28, true)] {
            let run = |start| json!({"State": {"StartedAt": start}, "Config": {"StopSignal": stop_signal}});
            let mut tracker = StopTracker::default();
            assert!(!tracker.update(&run("first")));
            tracker.note_signal(signal);
            assert_eq!(["first", "first", "second"].map(|it| tracker.update(&run(it))), [is_stop, is_stop, false]);
        }
    }
}
