//! Moves recursors that time out to the end of the order.
//!
//! Each query to such a recursor costs its timeout. A single timeout is not enough: a recursor that is slow for one
//! name may know others, and the configured order may be deliberate. Pure: time is passed in.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;
use usher_dns_core::wire::qname::QName;

/// Timeouts in a row after which a recursor is tried last.
const MAX_SILENT: u8 = 3;
/// How long it is tried last. Then one query tries it in its normal position.
const LAST: Duration = Duration::from_secs(10);
/// Failures in a row after which a recursor counts as down, and the time for which it does after the last.
const MAX_FAILURES: u8 = 5;
const DOWN: Duration = Duration::from_secs(60);
/// Failures in this many domains count even if the recursor responds to a probe, which it may do without an uplink.
const MAX_FAILED_DOMAINS: usize = 3;

/// The recent failures of a recursor.
#[derive(Debug, Default)]
pub(super) struct UpstreamHealth {
    silent: u8,
    last_until: Option<Instant>,
    failures: u8,
    down_until: Option<Instant>,
    has_failed_probe: bool,
    /// The first second-level domains of the failed queries.
    failed_domains: BTreeSet<Vec<u8>>,
}

impl UpstreamHealth {
    /// Records a reply, whatever its response code.
    pub(super) fn on_reply(&mut self) {
        *self = Self::default();
    }

    /// Records a failure without a delay, which does not change the order.
    pub(super) fn on_error(&mut self, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        self.down_until = (self.failures >= MAX_FAILURES).then(|| now + DOWN);
    }

    /// Records the result of a probe, which follows failed queries.
    pub(super) fn on_probe(&mut self, has_replied: bool) {
        self.has_failed_probe = !has_replied;
    }

    /// Records the name of a query without a reply.
    pub(super) fn on_failed_name(&mut self, name: &QName) {
        let labels = name.label_count();
        if self.failed_domains.len() < MAX_FAILED_DOMAINS {
            self.failed_domains.insert(name.span(labels.saturating_sub(2), labels).to_ascii_lowercase());
        }
    }

    /// Whether the recent queries have all failed, and one slow domain does not explain that.
    pub(super) fn is_down(&self, now: Instant) -> bool {
        let is_general = self.has_failed_probe || self.failed_domains.len() >= MAX_FAILED_DOMAINS;
        is_general && self.down_until.is_some_and(|until| now < until)
    }

    /// Records a timeout.
    pub(super) fn on_timeout(&mut self, now: Instant) {
        self.on_error(now);
        self.silent = self.silent.saturating_add(1);
        if self.silent >= MAX_SILENT {
            self.last_until = Some(now + LAST);
        }
    }

    /// Whether the recursor is to be tried last. After [`LAST`] this is false once, for one query, and true again until
    /// that query has a result.
    pub(super) fn is_demoted(&mut self, now: Instant) -> bool {
        let Some(until) = self.last_until else { return false };
        if now < until {
            return true;
        }
        self.last_until = Some(now + LAST);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_recursor_is_tried_last_and_retried() {
        let start = Instant::now();
        let mut health = UpstreamHealth::default();
        // Seconds, whether it replied (if there was a query), and whether it is then tried last.
        let cases: &[(u64, Option<bool>, bool)] = &[
            (0, None, false),
            (1, Some(false), false),
            (2, Some(false), false),
            (3, Some(true), false),
            (4, Some(false), false),
            (5, Some(false), false),
            (6, Some(false), true),
            (15, None, true),
            (16, None, false),
            (16, None, true),
            (18, Some(false), true),
            (27, None, true),
            (28, None, false),
            (28, Some(true), false),
            (29, None, false),
        ];
        for (seconds, replied, last) in cases {
            let now = start + Duration::from_secs(*seconds);
            match replied {
                Some(true) => health.on_reply(),
                Some(false) => health.on_timeout(now),
                None => {}
            }
            assert_eq!(health.is_demoted(now), *last, "{seconds} s");
        }
    }

    #[test]
    fn a_recursor_is_down_only_if_its_probe_or_several_domains_fail() {
        let now = Instant::now();
        let mut health = UpstreamHealth::default();
        (0..MAX_FAILURES).for_each(|_| health.on_timeout(now));
        assert!(!health.is_down(now));
        health.on_probe(false);
        assert!(health.is_down(now) && !health.is_down(now + DOWN));
        health.on_probe(true);
        for (text, is_down) in [("a.one.test", false), ("b.ONE.test", false), ("two.test", false), ("three", true)] {
            let mut name = QName::default();
            name.set(&usher_dns_core::wire::name::encoded_name(text).unwrap()).unwrap();
            health.on_failed_name(&name);
            assert_eq!(health.is_down(now), is_down, "{text}");
        }
    }
}
