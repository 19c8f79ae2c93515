//! Detects recursors that forward to this agent, by queries for names that nobody else uses.
//!
//! ```text
//!   probe: <random token>.usher-loop.internal TXT ─► recursor ─► … ─► received by us: a loop, the recursor is left out
//! ```
//!
//! A recursor is probed when it is new, after it fails, and regularly while it loops, so that it is used again
//! afterwards. The recursor of a domain gets a name of that domain, and others one of `internal`: that is never
//! delegated, and resolvers do not answer it themselves, unlike `test` and `invalid` (RFC 6303, RFC 6761). Pure: time and
//! tokens are passed in.

use std::time::Duration;

use tokio::time::Instant;
use usher_dns_core::wire::{MAX_NAME, qname::QName};

/// Interval of probes while a recursor loops.
const LOOPING_PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum interval of probes after failures.
const SUSPECT: Duration = Duration::from_secs(10);
/// How long a token is valid. Someone who reads it later in a log cannot use it to have a recursor left out.
const TOKEN_LIFE: Duration = Duration::from_secs(30);
/// The label after the token, and the domain of a probe for a recursor of all names.
const PROBE_LABEL: &[u8] = b"\x0ausher-loop";
const DEFAULT_DOMAIN: &[u8] = b"\x08internal";

/// Identifies a probe.
pub(super) type ProbeToken = [u8; 16];

/// The state of one recursor.
#[derive(Debug)]
pub(super) struct LoopDetector {
    probe: Option<(ProbeToken, Instant)>,
    has_returned: bool,
    is_looping: bool,
    next_probe: Option<Instant>,
}

impl LoopDetector {
    /// The state of a new recursor, whose first probe is due at once.
    pub(super) fn new(now: Instant) -> Self {
        Self { probe: None, has_returned: false, is_looping: false, next_probe: Some(now) }
    }

    /// Whether the recursor forwards to this agent.
    pub(super) fn is_looping(&self) -> bool {
        self.is_looping
    }

    /// When the next probe is due.
    pub(super) fn next_probe(&self) -> Option<Instant> {
        self.next_probe
    }

    /// Records that a probe with this token is sent.
    pub(super) fn on_probe_sent(&mut self, token: ProbeToken, now: Instant) {
        self.probe = Some((token, now));
        self.has_returned = false;
        self.next_probe = None;
    }

    /// Records that a query with this token was received. Returns whether the recursor was not known to loop; `None` if
    /// the token is not that of its last probe.
    pub(super) fn on_probe_received(&mut self, token: ProbeToken, now: Instant) -> Option<bool> {
        self.probe.filter(|(sent, since)| *sent == token && now < *since + TOKEN_LIFE)?;
        let is_new = !self.is_looping;
        self.has_returned = true;
        self.is_looping = true;
        self.next_probe = Some(now + LOOPING_PROBE_INTERVAL);
        Some(is_new)
    }

    /// Records that the probe was answered or timed out. Returns whether this ends a loop.
    pub(super) fn on_probe_ended(&mut self) -> bool {
        let has_recovered = self.is_looping && !self.has_returned;
        if has_recovered {
            self.is_looping = false;
            self.next_probe = None;
        }
        has_recovered
    }

    /// Records that a query failed, perhaps because of a loop. Returns whether this made a probe due.
    pub(super) fn on_query_failed(&mut self, now: Instant) -> bool {
        if self.next_probe.is_some() {
            return false;
        }
        self.next_probe = Some(self.probe.map_or(now, |(_, since)| now.max(since + SUSPECT)));
        true
    }
}

/// The labels of the name with this token, for a recursor of this domain (labels).
pub(super) fn probe_name(token: ProbeToken, domain: &[u8]) -> Vec<u8> {
    let mut labels = vec![32];
    labels.extend(format!("{:032x}", u128::from_be_bytes(token)).into_bytes());
    labels.extend_from_slice(PROBE_LABEL);
    let has_room = labels.len() + domain.len() < MAX_NAME;
    labels.extend_from_slice(if has_room && !domain.is_empty() { domain } else { DEFAULT_DOMAIN });
    labels
}

/// The token in a probe's name.
pub(super) fn token(name: &QName) -> Option<ProbeToken> {
    let digits = std::str::from_utf8(name.label(0)).ok()?;
    if Some(name.label(1)) != PROBE_LABEL.get(1..) || digits.len() != 32 {
        return None;
    }
    u128::from_str_radix(digits, 16).ok().map(u128::to_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: ProbeToken = [0xab; 16];

    fn read(labels: &[u8]) -> Option<ProbeToken> {
        let mut name = QName::default();
        name.set(labels).unwrap();
        token(&name)
    }

    #[test]
    fn names_carry_their_token_in_any_case() {
        assert_eq!(read(&probe_name(TOKEN, b"")), Some(TOKEN));
        assert_eq!(read(&probe_name(TOKEN, b"").to_ascii_uppercase()), Some(TOKEN));
        assert_eq!(read(&probe_name([0; 16], b"")), Some([0; 16]));
        for other in [&b"\x03www\x04test"[..], PROBE_LABEL, b"\x01a\x0ausher-loop\x08internal", b""] {
            assert_eq!(read(other), None);
        }
        assert_eq!(read(&[b"\x01x", probe_name(TOKEN, b"").as_slice()].concat()), None);
    }

    #[test]
    fn loops_are_detected_and_end() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut detector = LoopDetector::new(start);
        assert_eq!(detector.on_probe_received([0; 16], start), None, "nothing was sent");
        assert_eq!(detector.next_probe(), Some(start));
        detector.on_probe_sent(TOKEN, start);
        assert_eq!((detector.next_probe(), detector.is_looping()), (None, false));
        assert_eq!(detector.on_probe_received([1; 16], after(1)), None, "somebody else's");
        assert!(detector.on_probe_received(TOKEN, after(1)) == Some(true) && detector.is_looping());
        assert_eq!(detector.on_probe_received(TOKEN, after(1)), Some(false), "no news");
        assert!(!detector.on_probe_ended());
        assert!(!detector.on_query_failed(after(2)));
        assert_eq!(detector.next_probe(), Some(after(31)));
        detector.on_probe_sent([2; 16], after(31));
        assert_eq!(detector.on_probe_received(TOKEN, after(31)), None, "the last one's");
        assert!(detector.is_looping(), "until the probe has ended");
        assert!(detector.on_probe_ended() && !detector.is_looping());
        assert_eq!(detector.next_probe(), None);
        assert!(
            detector.on_probe_received([2; 16], after(60)) == Some(true) && detector.is_looping(),
            "it took its time"
        );
        assert_eq!(detector.next_probe(), Some(after(90)));
        detector.on_probe_sent(TOKEN, after(90));
        assert!(detector.on_probe_ended());
        assert_eq!(detector.on_probe_received(TOKEN, after(121)), None, "read in a log");
    }

    #[test]
    fn failures_are_probed_at_intervals() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut detector = LoopDetector::new(start);
        assert!(!detector.on_query_failed(start), "it is due already");
        detector.on_probe_sent(TOKEN, start);
        assert!(!detector.on_probe_ended());
        assert!(detector.on_query_failed(after(3)));
        assert!(!detector.on_query_failed(after(4)));
        assert_eq!(detector.next_probe(), Some(after(10)));
        detector.on_probe_sent(TOKEN, after(10));
        assert!(!detector.on_probe_ended());
        assert!(detector.on_query_failed(after(60)));
        assert_eq!(detector.next_probe(), Some(after(60)));
    }
}
