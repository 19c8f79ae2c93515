//! Derives the status of a check from its runs: a change takes a number of equal results in a row. Pure.

use usher_model::{HealthStatus, check::CheckSpec};

/// Successes and failures in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StatusThresholds {
    successes: u32,
    failures: u32,
}

impl StatusThresholds {
    /// For a check without a known status: the first result counts at once, as in Consul.
    pub(super) fn for_unknown_status() -> Self {
        Self { successes: u32::MAX, failures: u32::MAX }
    }

    /// For a check with earlier results: a change takes the usual number of results.
    pub(super) fn for_known_status() -> Self {
        Self { successes: 0, failures: 0 }
    }

    /// New status after a run found `found`; `None` changes nothing. A warning counts as a success, as in Consul.
    /// Failures never improve the status.
    pub(super) fn apply(
        &mut self,
        spec: &CheckSpec,
        current: &HealthStatus,
        found: HealthStatus,
    ) -> Option<HealthStatus> {
        if matches!(found, HealthStatus::Passing | HealthStatus::Warning) {
            self.successes = self.successes.saturating_add(1);
            self.failures = 0;
            return (self.successes >= spec.success_before_passing).then_some(found);
        }
        self.failures = self.failures.saturating_add(1);
        self.successes = 0;
        if self.failures >= spec.failures_before_critical {
            return Some(found);
        }
        let warns = match spec.failures_before_warning {
            0 => false,
            needed => self.failures >= needed,
        };
        (warns && *current != HealthStatus::Critical).then_some(HealthStatus::Warning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Status of a check after each result of a sequence, with `p`, `w` and `c` for the statuses.
    fn shown(limits: (u32, u32, u32), mut thresholds: StatusThresholds, first: char, found: &str) -> String {
        let spec = CheckSpec {
            success_before_passing: limits.0,
            failures_before_warning: limits.1,
            failures_before_critical: limits.2,
            ..CheckSpec::default()
        };
        let status = |character| match character {
            'p' => HealthStatus::Passing,
            'w' => HealthStatus::Warning,
            _ => HealthStatus::Critical,
        };
        let mut current = status(first);
        let mut shown = String::new();
        for character in found.chars() {
            current = thresholds.apply(&spec, &current, status(character)).unwrap_or(current);
            shown.push(current.as_str().chars().next().unwrap());
        }
        shown
    }

    #[test]
    fn a_change_takes_as_many_results_as_configured() {
        let known = StatusThresholds::for_known_status();
        let cases = [
            ((0, 0, 0), known, 'c', "pwcwp", "pwcwp"),
            ((1, 1, 1), known, 'c', "pwcwp", "pwcwp"),
            ((3, 0, 0), known, 'c', "ppcppppc", "cccccppc"),
            ((3, 0, 0), known, 'c', "wpw", "ccw"),
            ((0, 0, 3), known, 'p', "ccpccccp", "pppppccp"),
            ((0, 2, 4), known, 'p', "cccccp", "pwwccp"),
            ((0, 1, 3), known, 'p', "ccc", "wwc"),
            // Failures never improve a status.
            ((3, 1, 4), known, 'c', "pcccc", "ccccc"),
            // Without a known status the first result counts at once, and the next as usual.
            ((3, 0, 3), StatusThresholds::for_unknown_status(), 'c', "pcccp", "pppcc"),
            ((3, 0, 3), StatusThresholds::for_unknown_status(), 'p', "cppp", "cccp"),
        ];
        for (limits, thresholds, first, found, expected) in cases {
            assert_eq!(shown(limits, thresholds, first, found), expected, "{limits:?} {found}");
        }
    }
}
