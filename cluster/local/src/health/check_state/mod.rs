//! The state of one check, and the one function that changes it. Pure.
//!
//! ```text
//!   Healthy ─ a failure, a missed TTL ─► Failing ─ critical for too long ─► Overdue
//!      ▲                                                                       │ a further failed run
//!      └─ a success, in every phase ─── Removed ◄────────────────────────── Removing
//! ```
//!
//! A service that returns from `Removed` is on probation: its check passes for any program at the same address and port.
//!
//! It can return until it has been critical for a minute, unless it has a lease, the agent has restarted, or another service
//! has registered its address and port since the check last passed.

mod event;

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use usher_model::{
    HealthStatus,
    check::{CheckKind, CheckSpec},
};

pub(super) use self::event::{CheckEffect, CheckEvent, CheckFacts, CheckTask, Finding};
use super::status_thresholds::StatusThresholds;

/// Shortest time in critical status before a service is removed.
const MIN_REMOVAL_TIME: Duration = Duration::from_secs(1);
/// Pause before a failed removal is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Time in critical status within which a removed service can return. It is Consul's minimum for a removal.
const RETURN_TIME: Duration = Duration::from_secs(60);
/// Time after its return in which a service is removed again if another registers its address and port.
const PROBATION_TIME: Duration = Duration::from_secs(60);
/// Interval between looks at the catalog in that time.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub(super) struct CheckState {
    phase: CheckPhase,
    /// `None` until its status is the result of a run.
    thresholds: Option<StatusThresholds>,
    is_probed: bool,
    heartbeat_due: Option<Instant>,
    /// The deadline of a result from before the start that nothing has confirmed since.
    inherited_until: Option<SystemTime>,
    last_pass: Option<LastPass>,
    /// The start and the status of the last run or report of its present definition.
    last_finding: Option<(Instant, HealthStatus)>,
    probation: Option<Probation>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum CheckPhase {
    /// Any status but critical.
    Healthy(HealthStatus),
    Failing {
        removal_at: Option<Instant>,
    },
    /// It has failed for too long. Its last run may be older than that whole time, so a further one decides.
    Overdue {
        since: Instant,
    },
    Removing {
        since: Instant,
    },
    /// Its service is deregistered, and returns at a success. `None` once the time for that is over.
    Removed {
        until: Option<Instant>,
    },
}

/// Instances that were registered by then have not taken the address and port of the check's service.
#[derive(Clone, Copy, Debug)]
struct LastPass {
    /// For those of this agent.
    at: Instant,
    /// For those of other nodes.
    catalog_index: u64,
}

#[derive(Clone, Copy, Debug)]
struct Probation {
    until: Instant,
    passed_index: u64,
    /// `None` during a review.
    review_at: Option<Instant>,
}

impl CheckState {
    /// A critical check without any history. Its first event is [`CheckEvent::Defined`].
    pub(super) fn new() -> Self {
        Self {
            phase: CheckPhase::Failing { removal_at: None },
            thresholds: None,
            is_probed: false,
            heartbeat_due: None,
            inherited_until: None,
            last_pass: None,
            last_finding: None,
            probation: None,
        }
    }

    /// The status that its runs or reports have given it.
    pub(super) fn status(&self) -> HealthStatus {
        match &self.phase {
            CheckPhase::Healthy(status) => status.clone(),
            _ => HealthStatus::Critical,
        }
    }

    pub(super) fn is_removed(&self) -> bool {
        matches!(self.phase, CheckPhase::Removed { .. })
    }

    pub(super) fn has_run(&self) -> bool {
        self.thresholds.is_some()
    }

    /// Whether its last run or report has passed, and has begun at this time or later.
    pub(super) fn has_passed_since(&self, time: Instant) -> bool {
        matches!(self.last_finding, Some((began, HealthStatus::Passing)) if began >= time)
    }

    pub(super) fn inherited_until(&self) -> Option<SystemTime> {
        self.inherited_until
    }

    /// The [`LastPass::catalog_index`] before the removal of its service, while that is on probation.
    pub(super) fn probation_index(&self) -> Option<u64> {
        self.probation.map(|probation| probation.passed_index)
    }

    /// The time at which it needs [`CheckEvent::Due`].
    pub(super) fn next_due(&self) -> Option<Instant> {
        let of_probation = self.probation.and_then(|probation| probation.review_at);
        [self.heartbeat_due, self.phase_deadline(), of_probation].into_iter().flatten().min()
    }

    fn phase_deadline(&self) -> Option<Instant> {
        match self.phase {
            CheckPhase::Failing { removal_at: at } | CheckPhase::Removed { until: at } => at,
            CheckPhase::Healthy(_) | CheckPhase::Overdue { .. } | CheckPhase::Removing { .. } => None,
        }
    }

    /// The transition function.
    pub(super) fn next(&mut self, event: CheckEvent, facts: &CheckFacts<'_>) -> CheckEffect {
        if let CheckEvent::Ran(finding) | CheckEvent::Reported(finding) = &event {
            self.last_finding = Some((finding.began, finding.status.clone()));
        }
        match event {
            CheckEvent::Defined => self.define(facts),
            CheckEvent::Listed(status) => self.list(status, facts),
            CheckEvent::Unlisted => self.unlist(facts),
            CheckEvent::Inherited { status, has_run, time_left, until } => {
                self.inherit(status, time_left, until, facts);
                self.thresholds.take_if(|_| !has_run);
                return CheckEffect::Publish;
            }
            CheckEvent::Ran(finding) => return self.count_run(&finding, facts),
            CheckEvent::Inconclusive if self.has_run() || self.is_removed() => {}
            // The output says why there is no result yet.
            CheckEvent::Inconclusive => return CheckEffect::Publish,
            CheckEvent::Unrunnable => {
                self.is_probed = false;
                return self.settle(HealthStatus::Critical, CheckEffect::Publish, facts);
            }
            CheckEvent::Reported(finding) => {
                self.renew(facts);
                return self.accept(finding.status, false, facts);
            }
            CheckEvent::Renewed => self.renew(facts),
            CheckEvent::Awaited(since) => {
                if self.last_finding.take_if(|(began, _)| self.is_probed && *began < since).is_some() {
                    return CheckEffect::RunEarly;
                }
            }
            CheckEvent::Derived(status) => return self.accept(status, false, facts),
            CheckEvent::Paused(time) => self.postpone(time),
            CheckEvent::Due => return self.meet_deadline(facts),
            CheckEvent::RemovalEnded { has_failed } => self.stay_registered(has_failed, facts),
            CheckEvent::Returned { passed_index } => {
                let until = facts.now + PROBATION_TIME;
                self.probation = Some(Probation { until, passed_index, review_at: Some(facts.now) });
            }
            CheckEvent::Reviewed { is_on_probation: false } => self.probation = None,
            CheckEvent::Reviewed { is_on_probation: true } => {
                if let Some(probation) = &mut self.probation {
                    probation.review_at = Some(facts.now + REVIEW_INTERVAL);
                }
            }
        }
        CheckEffect::None
    }

    /// A definition begins all times anew, and keeps the status.
    fn define(&mut self, facts: &CheckFacts<'_>) {
        self.is_probed = !matches!(facts.spec.kind(), None | Some(CheckKind::Ttl | CheckKind::Alias));
        self.last_finding = None;
        if self.has_run() {
            self.thresholds = Some(StatusThresholds::for_known_status());
        }
        self.renew(facts);
        if matches!(self.phase, CheckPhase::Failing { .. } | CheckPhase::Overdue { .. }) {
            self.begin_failing(facts);
        }
    }

    fn list(&mut self, status: HealthStatus, facts: &CheckFacts<'_>) {
        match status {
            HealthStatus::Critical => self.begin_failing(facts),
            status => self.phase = CheckPhase::Healthy(status),
        }
    }

    fn unlist(&mut self, facts: &CheckFacts<'_>) {
        let since = if let CheckPhase::Removing { since } = self.phase { since } else { facts.now };
        self.phase = CheckPhase::Removed { until: Some(since + return_time(facts)) };
        self.probation = None;
    }

    fn inherit(
        &mut self,
        status: HealthStatus,
        time_left: Option<Duration>,
        until: Option<SystemTime>,
        facts: &CheckFacts<'_>,
    ) {
        // The program may have died meanwhile, so a later instance at its endpoint is a stranger.
        self.last_pass = Some(LastPass { at: facts.now, catalog_index: 0 });
        if time_left == Some(Duration::ZERO) {
            return self.begin_failing(facts);
        }
        self.last_finding = Some((facts.now, status.clone()));
        self.list(status, facts);
        self.thresholds = Some(StatusThresholds::for_known_status());
        self.inherited_until = until;
        if facts.spec.ttl.is_some() {
            self.heartbeat_due = time_left.map(|time_left| facts.now + time_left);
        }
    }

    fn renew(&mut self, facts: &CheckFacts<'_>) {
        self.heartbeat_due = facts.spec.ttl.map(|ttl| facts.now + ttl);
        self.inherited_until = None;
    }

    fn count_run(&mut self, finding: &Finding, facts: &CheckFacts<'_>) -> CheckEffect {
        let has_failed = finding.status == HealthStatus::Critical;
        if !has_failed {
            self.inherited_until = None;
        }
        let current = self.status();
        // `failures_before_critical` stands for a time, which runs ahead of the interval must not shorten.
        if finding.is_early
            && has_failed
            && current != HealthStatus::Critical
            && facts.spec.failures_before_critical > 1
        {
            return CheckEffect::None;
        }
        let thresholds = self.thresholds.get_or_insert_with(StatusThresholds::for_unknown_status);
        let status = thresholds.apply(facts.spec, &current, finding.status.clone());
        match (&self.phase, status) {
            (CheckPhase::Overdue { since }, _) if has_failed && finding.began >= *since => {
                CheckEffect::Start(self.begin_removal(facts))
            }
            (_, Some(status)) => self.accept(status, has_failed, facts),
            (_, None) => CheckEffect::None,
        }
    }

    /// Takes a result that says something about the program.
    fn accept(&mut self, status: HealthStatus, has_failed: bool, facts: &CheckFacts<'_>) -> CheckEffect {
        // A failure below its threshold leads to a warning, and a removed service may have passed for a stranger.
        if status != HealthStatus::Critical && !has_failed && !self.is_removed() {
            self.last_pass = Some(LastPass { at: facts.now, catalog_index: facts.catalog_index });
        }
        self.settle(status, CheckEffect::Publish, facts)
    }

    /// Enters the phase of a new status, which is then `published`.
    fn settle(&mut self, status: HealthStatus, published: CheckEffect, facts: &CheckFacts<'_>) -> CheckEffect {
        match (&self.phase, status) {
            (CheckPhase::Removed { .. }, HealthStatus::Critical) => return CheckEffect::None,
            (CheckPhase::Removed { .. }, status) => {
                let passed_index = self.last_pass.map_or(0, |pass| pass.catalog_index);
                return CheckEffect::Start(CheckTask::Return { status, passed_index });
            }
            (CheckPhase::Healthy(_), HealthStatus::Critical) => self.begin_failing(facts),
            // Further failures must not postpone the removal.
            (_, HealthStatus::Critical) => {}
            (_, status) => self.phase = CheckPhase::Healthy(status),
        }
        published
    }

    fn begin_failing(&mut self, facts: &CheckFacts<'_>) {
        self.phase = CheckPhase::Failing { removal_at: removal_time(facts).map(|time| facts.now + time) };
    }

    fn postpone(&mut self, time: Duration) {
        if let Some(due) = &mut self.heartbeat_due {
            *due += time;
        }
        if let CheckPhase::Failing { removal_at: Some(at) } = &mut self.phase {
            *at += time;
        }
    }

    /// Handles one deadline that has passed.
    fn meet_deadline(&mut self, facts: &CheckFacts<'_>) -> CheckEffect {
        let has_passed = |deadline: Option<Instant>| deadline.is_some_and(|at| at <= facts.now);
        if has_passed(self.heartbeat_due) {
            self.heartbeat_due = None;
            return self.settle(HealthStatus::Critical, CheckEffect::PublishExpiry, facts);
        }
        if has_passed(self.phase_deadline()) {
            return self.leave_phase(facts);
        }
        let Some(probation) = &mut self.probation else { return CheckEffect::None };
        if !has_passed(probation.review_at) {
            return CheckEffect::None;
        }
        if probation.until <= facts.now {
            self.probation = None;
            return CheckEffect::Start(CheckTask::EndProbation);
        }
        probation.review_at = None;
        CheckEffect::Start(CheckTask::Review { passed_index: probation.passed_index })
    }

    fn leave_phase(&mut self, facts: &CheckFacts<'_>) -> CheckEffect {
        match self.phase {
            CheckPhase::Failing { .. } if self.is_probed => {
                self.phase = CheckPhase::Overdue { since: facts.now };
                CheckEffect::None
            }
            CheckPhase::Failing { .. } => CheckEffect::Start(self.begin_removal(facts)),
            CheckPhase::Removed { .. } => {
                self.phase = CheckPhase::Removed { until: None };
                CheckEffect::Start(CheckTask::Forget)
            }
            CheckPhase::Healthy(_) | CheckPhase::Overdue { .. } | CheckPhase::Removing { .. } => CheckEffect::None,
        }
    }

    fn begin_removal(&mut self, facts: &CheckFacts<'_>) -> CheckTask {
        self.phase = CheckPhase::Removing { since: facts.now };
        let passed_at = self.last_pass.map(|pass| pass.at);
        CheckTask::Remove { may_return: !return_time(facts).is_zero(), passed_at }
    }

    /// A service that a removal has left registered gets its time again.
    fn stay_registered(&mut self, has_removal_failed: bool, facts: &CheckFacts<'_>) {
        if !matches!(self.phase, CheckPhase::Removing { .. }) {
            return;
        }
        if has_removal_failed {
            self.phase = CheckPhase::Failing { removal_at: Some(facts.now + RETRY_PAUSE) };
        } else {
            self.begin_failing(facts);
        }
    }
}

/// Time for which a check may be critical, if it is limited. Node checks remove nothing.
fn removal_time(facts: &CheckFacts<'_>) -> Option<Duration> {
    let CheckSpec { service_id, deregister_critical_service_after, .. } = facts.spec;
    let time = (*deregister_critical_service_after)?;
    if service_id.is_empty() || time.is_zero() {
        return None;
    }
    Some(time.max(facts.min_removal_time).max(MIN_REMOVAL_TIME))
}

/// Time after its removal in which a service can return.
fn return_time(facts: &CheckFacts<'_>) -> Duration {
    RETURN_TIME.saturating_sub(removal_time(facts).unwrap_or(RETURN_TIME))
}

#[cfg(test)]
mod tests;
