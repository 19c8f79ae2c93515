//! The keeper's state, and whether the relay may be alone. Pure.

use super::other_names::OtherNames;

/// Probes in a row that the relay has to miss. Its service manager has restarted it by then.
const MAX_MISSED_PROBES: u32 = 3;
/// Comparisons in a row that the relay has to lose. In one, a server may have come back between two queries.
const MAX_LOST_COMPARISONS: u32 = 2;

/// Each part is `None` before its first check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeeperState {
    responds: Verdict,
    relays_other_names: Verdict,
    pub(super) has_obstacle: Option<bool>,
}

/// The place of the relay in `resolv.conf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RelayRole {
    Alone,
    /// It works, and stands before the other name servers.
    First,
    /// It may not work, so the file is as its writer has meant it.
    Unreliable,
}

/// Holds after one success, and ends after several failures in a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Verdict {
    holds: Option<bool>,
    failures: u32,
}

impl Verdict {
    /// Returns whether it has changed.
    fn record(&mut self, is_success: bool, max_failures: u32) -> bool {
        self.failures = if is_success { 0 } else { self.failures.saturating_add(1) };
        let is_decided = is_success || self.failures >= max_failures;
        is_decided && self.holds.replace(is_success) != Some(is_success)
    }
}

impl KeeperState {
    pub(super) fn new(has_obstacle: Option<bool>) -> Self {
        Self { has_obstacle, ..Self::default() }
    }

    /// Returns whether the verdict has changed, like the next two.
    pub(super) fn record_probe(&mut self, has_responded: bool) -> bool {
        self.responds.record(has_responded, MAX_MISSED_PROBES)
    }

    pub(super) fn record_comparison(&mut self, result: OtherNames) -> bool {
        if result == OtherNames::Unanswered {
            self.relays_other_names.failures = 0;
            return self.assume_relaying();
        }
        self.relays_other_names.record(result == OtherNames::Relayed, MAX_LOST_COMPARISONS)
    }

    /// Without any evidence, hiding the servers costs no name.
    pub(super) fn assume_relaying(&mut self) -> bool {
        let is_new = self.relays_other_names.holds.is_none();
        self.relays_other_names.holds.get_or_insert(true);
        is_new
    }

    /// Whether the relay has lost a comparison, and the next one decides.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.relays_other_names.failures > 0 && self.relays_other_names.holds != Some(false)
    }

    /// Whether further probes can change anything. A relay that is down would fail them all.
    pub(super) fn needs_probes(&self) -> bool {
        self.responds.holds == Some(true) && self.has_obstacle != Some(true)
    }

    /// An obstacle that was found meanwhile stays.
    pub(super) fn record_clear_scan(&mut self) {
        self.has_obstacle.get_or_insert(false);
    }

    /// `None` while it is not known.
    pub(super) fn relay_role(self) -> Option<RelayRole> {
        let works = self.responds.holds == Some(true) && self.relays_other_names.holds != Some(false);
        Some(match self.may_hide()? {
            true => RelayRole::Alone,
            false if works => RelayRole::First,
            false => RelayRole::Unreliable,
        })
    }

    fn may_hide(self) -> Option<bool> {
        let conditions = [self.responds.holds, self.relays_other_names.holds, self.has_obstacle.map(|it| !it)];
        if conditions.contains(&Some(false)) {
            return Some(false);
        }
        conditions.iter().all(Option::is_some).then_some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After each event, whether the servers are `H`idden, `V`isible, or left as they are.
    fn verdicts(events: &str) -> String {
        let mut state = KeeperState::default();
        let verdict_after = |event| {
            let before = state.may_hide();
            let has_changed = match event {
                '+' | '-' => state.record_probe(event == '+'),
                'r' => state.record_comparison(OtherNames::Relayed),
                'f' => state.record_comparison(OtherNames::RelayFails(([192, 0, 2, 1], 53).into())),
                'u' => state.record_comparison(OtherNames::Unanswered),
                'a' => state.assume_relaying(),
                's' => {
                    state.record_clear_scan();
                    true
                }
                _ => state.has_obstacle.replace(true) != Some(true),
            };
            assert!(has_changed || state.may_hide() == before, "a change has to be reported: {events}");
            state.may_hide().map_or('.', |may_hide| if may_hide { 'H' } else { 'V' })
        };
        events.chars().map(verdict_after).collect()
    }

    #[test]
    fn the_servers_are_hidden_only_on_evidence() {
        for (events, expected) in [("+sr", "..H"), ("+us", "..H"), ("sa+", "..H"), ("+sffa", "...VV"), ("---", "..V")] {
            assert_eq!(verdicts(events), expected, "{events}");
        }
    }

    #[test]
    fn the_servers_return_while_the_relay_misses_probes() {
        assert_eq!(verdicts("sr+--+----+"), "..HHHHHHVVH");
    }

    #[test]
    fn the_servers_return_while_they_do_better_than_the_relay() {
        assert_eq!(verdicts("s+rfrfuffuar"), "..HHHHHHVVVH");
    }

    #[test]
    fn the_relay_is_first_after_an_obstacle_only_while_it_responds() {
        let mut state = KeeperState::new(Some(true));
        assert_eq!(state.relay_role(), Some(RelayRole::Unreliable));
        state.record_probe(true);
        assert_eq!(state.relay_role(), Some(RelayRole::First));
    }

    #[test]
    fn no_probe_ends_an_obstacle() {
        assert_eq!(verdicts("s+r!s+r"), "..HVVVV");
        let mut state = KeeperState::default();
        assert!(!state.needs_probes());
        state.record_probe(true);
        assert!(state.needs_probes() && !KeeperState { has_obstacle: Some(true), ..state }.needs_probes());
    }
}
