//! Local health awareness (Lifeguard): a member whose own event loop runs late, or whose suspicions are refuted, raises
//! its health score, and with it its probe and suspicion timeouts.
//!
//! With fixed timeouts a slow host would declare others failed by mistake.

use std::time::Duration;

/// Minimum delay that counts as a sign that this host is overloaded.
pub(super) const LATE: Duration = Duration::from_millis(250);
/// Highest score: timeouts are then nine times their base length. Consul's limit is eight times.
const WORST: u32 = 8;

/// Local health score of a member. 0 is healthy; each point adds one base length to probe and suspicion timeouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HealthAwareness {
    score: u32,
}

impl HealthAwareness {
    /// A probe succeeded: lowers the score by one.
    pub(super) fn probe_answered(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    /// A suspicion of this member was refuted: raises the score by one.
    pub(super) fn suspicion_refuted(&mut self) {
        self.raise_score(1);
    }

    /// This member ran late: raises the score by one, or by two from one second on.
    pub(super) fn was_late(&mut self, by: Duration) {
        if by >= LATE {
            self.raise_score(if by >= Duration::from_secs(1) { 2 } else { 1 });
        }
    }

    /// Scales a probe or suspicion timeout by the score.
    pub(super) fn scale_timeout(self, time: Duration) -> Duration {
        time * (1 + self.score)
    }

    pub(super) fn score(self) -> u32 {
        self.score
    }

    fn raise_score(&mut self, steps: u32) {
        self.score = (self.score + steps).min(WORST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_grow_with_the_score_and_shrink_again() {
        let (mut awareness, second) = (HealthAwareness::default(), Duration::from_secs(1));
        assert_eq!(awareness.scale_timeout(second), second);
        awareness.was_late(LATE / 2);
        assert_eq!(awareness.score(), 0, "a little late is not ill");
        awareness.was_late(LATE);
        awareness.was_late(second);
        awareness.suspicion_refuted();
        assert_eq!(awareness.scale_timeout(second), second * 5);
        for _ in 0..20 {
            awareness.suspicion_refuted();
        }
        assert_eq!(awareness.score(), WORST);
        for _ in 0..20 {
            awareness.probe_answered();
        }
        assert_eq!(awareness, HealthAwareness::default());
    }
}
