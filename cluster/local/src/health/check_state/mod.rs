//! The state of one check, and the one function that changes it. Pure.
//!
//! ```text
//!               ┌─ a failure that an outage explains ─► Excused ─ any other failure, a missed TTL ──────┐
//!   Healthy ────┤                                                                                       ▼
//!      ▲        └─ any other failure, a missed TTL ─────────────────────────────────────────────────► Failing
//!      │                                                                   critical for too long        │
//!      └─ a success, in every phase ─── Removed ◄── Removing ◄── a further failed run ── Overdue ◄──────┘
//! ```
//!
//! A service that returns from `Removed` is on probation: its check passes for any program at the same address and port.

mod event;

use std::{
    mem,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;
use usher_model::{
    HealthStatus, STALL_TIME,
    check::{CheckKind, CheckSpec},
};

pub(super) use self::event::{CheckEffect, CheckEvent, CheckFacts, CheckTask, Finding, ResultOutput};
use super::{outage::heartbeat_wait, status_thresholds::StatusThresholds};
use crate::registrations::CheckHealth;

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
    /// Whether its last success was a warning, which an excuse keeps.
    was_warning: bool,
    /// `None` until its status is the result of a run.
    thresholds: Option<StatusThresholds>,
    is_probed: bool,
    excuse_chance: ExcuseChance,
    heartbeat_due: Option<Instant>,
    /// The deadline of a result from before the start that nothing has confirmed since.
    inherited_until: Option<SystemTime>,
    last_pass: Option<LastPass>,
    /// The start and the status of the last run or report of its present definition.
    last_finding: Option<(Instant, HealthStatus)>,
    /// Whether its next run takes place because somebody waits for it.
    is_run_awaited: bool,
    /// The start of the last run that the thresholds have counted.
    last_counted: Option<Instant>,
    probation: Option<Probation>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum CheckPhase {
    /// Any status but critical.
    Healthy(HealthStatus),
    /// It fails, perhaps only because of an outage. After the outage it needs a new result by `review_at`.
    Excused {
        review_at: Option<Instant>,
    },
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

/// Whether a check that is critical already can still be excused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExcuseChance {
    None,
    /// Its failure has evidence of an outage that the agent has not noticed yet.
    NextOutage,
    /// It counted as healthy when the present outage began. Its application may restart in it.
    ThisOutage,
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
            was_warning: false,
            thresholds: None,
            is_probed: false,
            excuse_chance: ExcuseChance::None,
            heartbeat_due: None,
            inherited_until: None,
            last_pass: None,
            last_finding: None,
            is_run_awaited: false,
            last_counted: None,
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

    /// The health with which it is published.
    pub(super) fn health(&self) -> CheckHealth {
        match self.phase {
            CheckPhase::Excused { .. } => CheckHealth::excused(self.was_warning),
            _ => self.status().into(),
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
            CheckPhase::Excused { review_at: at }
            | CheckPhase::Failing { removal_at: at }
            | CheckPhase::Removed { until: at } => at,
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
            CheckEvent::Listed(health) => self.list(health, facts),
            CheckEvent::Unlisted => self.unlist(facts),
            CheckEvent::Inherited { health, time_left, until } => return self.inherit(health, time_left, until, facts),
            CheckEvent::Ran(finding) => return self.count_run(&finding, facts),
            CheckEvent::Inconclusive if self.has_run() || self.is_removed() => {}
            // The output says why there is no result yet.
            CheckEvent::Inconclusive => return CheckEffect::Publish(ResultOutput::New),
            CheckEvent::Unrunnable => {
                self.is_probed = false;
                return self.settle(HealthStatus::Critical.into(), ResultOutput::New, facts);
            }
            CheckEvent::Reported(finding) => {
                self.renew(facts);
                return self.accept(finding.status.clone(), &finding, facts);
            }
            CheckEvent::Renewed => self.renew(facts),
            CheckEvent::Awaited(since) => {
                if self.last_finding.take_if(|(began, _)| self.is_probed && *began < since).is_some() {
                    self.is_run_awaited = true;
                    return CheckEffect::RunEarly;
                }
            }
            CheckEvent::Derived(health) => return self.derive(health, facts),
            CheckEvent::OutageBegan { is_healthy_in_catalog } => {
                return self.begin_outage(is_healthy_in_catalog, facts);
            }
            CheckEvent::OutageEnded { was_brief } => self.end_outage(was_brief, facts),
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

    fn list(&mut self, health: CheckHealth, facts: &CheckFacts<'_>) {
        if health.is_excused {
            self.was_warning = health.status == HealthStatus::Warning;
            // An excuse that outlasts its outage, or its agent, still needs an end.
            let review_at = if facts.outage.is_ongoing { None } else { review_time(false, facts) };
            self.phase = CheckPhase::Excused { review_at };
        } else if health.status == HealthStatus::Critical {
            self.begin_failing(facts);
        } else {
            self.was_warning = health.status == HealthStatus::Warning;
            self.phase = CheckPhase::Healthy(health.status);
        }
    }

    fn unlist(&mut self, facts: &CheckFacts<'_>) {
        let since = if let CheckPhase::Removing { since } = self.phase { since } else { facts.now };
        self.phase = CheckPhase::Removed { until: Some(since + return_time(facts)) };
        self.probation = None;
    }

    fn inherit(
        &mut self,
        health: CheckHealth,
        time_left: Option<Duration>,
        until: Option<SystemTime>,
        facts: &CheckFacts<'_>,
    ) -> CheckEffect {
        // The program may have died meanwhile, so a later instance at its endpoint is a stranger.
        self.last_pass = Some(LastPass { at: facts.now, catalog_index: 0 });
        if time_left == Some(Duration::ZERO) {
            self.begin_failing(facts);
            return CheckEffect::Publish(ResultOutput::New);
        }
        self.last_finding = Some((facts.now, health.status.clone()));
        self.list(health, facts);
        self.thresholds = Some(StatusThresholds::for_known_status());
        self.inherited_until = until;
        if facts.spec.ttl.is_some() {
            self.heartbeat_due = time_left.map(|time_left| facts.now + time_left);
        }
        CheckEffect::Publish(ResultOutput::New)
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
        let due = self.last_counted.zip(facts.spec.interval).map(|(last, interval)| last + interval);
        let is_early = mem::take(&mut self.is_run_awaited) && due.is_some_and(|due| finding.began < due);
        if is_early && has_failed && current != HealthStatus::Critical && facts.spec.failures_before_critical > 1 {
            return CheckEffect::None;
        }
        self.last_counted = Some(finding.began);
        let thresholds = self.thresholds.get_or_insert_with(StatusThresholds::for_unknown_status);
        let effect = match thresholds.apply(facts.spec, &current, finding.status.clone()) {
            Some(status) => self.accept(status, finding, facts),
            None => CheckEffect::None,
        };
        let is_given_up = matches!(self.phase, CheckPhase::Overdue { since } if has_failed && finding.began >= since);
        match effect {
            _ if !is_given_up => effect,
            CheckEffect::None => CheckEffect::Start(self.begin_removal(facts)),
            _ => CheckEffect::PublishAndStart(self.begin_removal(facts)),
        }
    }

    /// Takes the `status` that a finding leads to. A failure that is below its threshold leads to a warning.
    fn accept(&mut self, status: HealthStatus, finding: &Finding, facts: &CheckFacts<'_>) -> CheckEffect {
        if status != HealthStatus::Critical && finding.status != HealthStatus::Critical {
            self.record_success(&status, facts);
        }
        let health = if status != HealthStatus::Critical || finding.is_unreachable {
            self.drop_early_evidence();
            status.into()
        } else if self.is_excusable(finding, facts) {
            CheckHealth::excused(self.was_warning)
        } else {
            HealthStatus::Critical.into()
        };
        self.settle(health, ResultOutput::New, facts)
    }

    fn record_success(&mut self, status: &HealthStatus, facts: &CheckFacts<'_>) {
        self.was_warning = *status == HealthStatus::Warning;
        // A removed service may have passed for a stranger.
        if !self.is_removed() {
            self.last_pass = Some(LastPass { at: facts.now, catalog_index: facts.catalog_index });
        }
    }

    /// Whether an outage explains a failure. Records what it means for later ones.
    fn is_excusable(&mut self, finding: &Finding, facts: &CheckFacts<'_>) -> bool {
        if !finding.has_evidence {
            self.excuse_chance = ExcuseChance::None;
            return false;
        }
        let was_excused = matches!(self.phase, CheckPhase::Excused { .. });
        let was_in_service = was_excused || matches!(self.phase, CheckPhase::Healthy(_));
        if !was_in_service && self.excuse_chance != ExcuseChance::ThisOutage {
            return false;
        }
        // An application needs a moment to notice the end.
        let margin = if was_excused { STALL_TIME } else { Duration::ZERO };
        if !facts.outage.covers(finding.began, margin) {
            self.excuse_chance = ExcuseChance::NextOutage;
            return false;
        }
        true
    }

    fn drop_early_evidence(&mut self) {
        if self.excuse_chance == ExcuseChance::NextOutage {
            self.excuse_chance = ExcuseChance::None;
        }
    }

    fn derive(&mut self, health: CheckHealth, facts: &CheckFacts<'_>) -> CheckEffect {
        if health.is_excused {
            self.was_warning = health.status == HealthStatus::Warning;
        } else if health.status != HealthStatus::Critical {
            self.record_success(&health.status, facts);
        }
        self.settle(health, ResultOutput::New, facts)
    }

    /// Enters the phase of a new result. A phase that has this health already goes on, with its deadline.
    fn settle(&mut self, health: CheckHealth, output: ResultOutput, facts: &CheckFacts<'_>) -> CheckEffect {
        let is_failure = health.status == HealthStatus::Critical && !health.is_excused;
        match self.phase {
            CheckPhase::Removed { .. } if is_failure => return CheckEffect::None,
            CheckPhase::Removed { .. } => {
                let passed_index = self.last_pass.map_or(0, |pass| pass.catalog_index);
                return CheckEffect::Start(CheckTask::Return { health, passed_index });
            }
            CheckPhase::Healthy(_) | CheckPhase::Excused { .. } if is_failure => self.begin_failing(facts),
            _ if is_failure => {}
            CheckPhase::Excused { .. } if health.is_excused => {}
            _ if health.is_excused => self.phase = CheckPhase::Excused { review_at: None },
            _ => self.phase = CheckPhase::Healthy(health.status),
        }
        CheckEffect::Publish(output)
    }

    fn begin_failing(&mut self, facts: &CheckFacts<'_>) {
        self.phase = CheckPhase::Failing { removal_at: removal_time(facts).map(|time| facts.now + time) };
    }

    fn begin_outage(&mut self, is_healthy_in_catalog: bool, facts: &CheckFacts<'_>) -> CheckEffect {
        let has_failed_early = self.excuse_chance == ExcuseChance::NextOutage && is_healthy_in_catalog;
        self.excuse_chance = ExcuseChance::ThisOutage;
        match &mut self.phase {
            CheckPhase::Healthy(_) => {}
            CheckPhase::Excused { review_at } => *review_at = None,
            CheckPhase::Failing { .. } | CheckPhase::Overdue { .. } if has_failed_early => {
                return self.settle(CheckHealth::excused(self.was_warning), ResultOutput::Kept, facts);
            }
            _ => self.excuse_chance = ExcuseChance::None,
        }
        CheckEffect::None
    }

    fn end_outage(&mut self, was_brief: bool, facts: &CheckFacts<'_>) {
        self.excuse_chance = ExcuseChance::None;
        if let CheckPhase::Excused { review_at } = &mut self.phase {
            *review_at = review_time(was_brief, facts);
        }
    }

    /// The check gets no further excuse until it has recovered.
    fn end_excuse(&mut self, facts: &CheckFacts<'_>) -> CheckEffect {
        self.excuse_chance = ExcuseChance::None;
        self.settle(HealthStatus::Critical.into(), ResultOutput::Kept, facts)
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
            // Heartbeats need no server, and silence does not show that the application runs.
            self.drop_early_evidence();
            return self.settle(HealthStatus::Critical.into(), ResultOutput::Expired, facts);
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
            CheckPhase::Excused { .. } if self.is_probed => {
                self.phase = CheckPhase::Excused { review_at: None };
                CheckEffect::RunEarly
            }
            CheckPhase::Excused { .. } => self.end_excuse(facts),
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

/// The end of an excuse whose outage has just ended. That of an alias check ends with the one of its target.
fn review_time(was_brief: bool, facts: &CheckFacts<'_>) -> Option<Instant> {
    if facts.spec.kind() == Some(CheckKind::Alias) {
        return None;
    }
    let wait = if was_brief { Duration::ZERO } else { heartbeat_wait(facts.spec) };
    Some(facts.now + STALL_TIME + wait)
}

#[cfg(test)]
mod tests;
