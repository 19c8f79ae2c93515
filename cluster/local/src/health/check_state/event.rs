//! The input and the output of a check's state machine.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use usher_model::{HealthStatus, check::CheckSpec};

/// Something that happens to a check.
#[derive(Clone, Debug)]
pub(crate) enum CheckEvent {
    /// It is new, or has another definition.
    Defined,
    /// The registrations have it with another status, as after a return.
    Listed(HealthStatus),
    /// The registrations keep its service only for a return.
    Unlisted,
    /// It has a status from before the start, which counts for `time_left`, or until `until` by the wall clock.
    Inherited { status: HealthStatus, has_run: bool, time_left: Option<Duration>, until: Option<SystemTime> },
    /// A run has ended. It counts once the thresholds are met.
    Ran(Finding),
    /// A run says nothing about the target.
    Inconclusive,
    /// Its definition cannot be run.
    Unrunnable,
    /// The application has reported on a TTL check.
    Reported(Finding),
    /// The application has called without a status.
    Renewed,
    /// Somebody waits for a run that begins after this time.
    Awaited(Instant),
    /// The target of an alias check has this status.
    Derived(HealthStatus),
    /// This process was paused, and could accept no report.
    Paused(Duration),
    /// One of its deadlines may have passed.
    Due,
    /// [`CheckTask::Remove`] has ended.
    RemovalEnded { has_failed: bool },
    /// [`CheckTask::Return`] has registered the service again.
    Returned { passed_index: u64 },
    /// [`CheckTask::Review`] has ended.
    Reviewed { is_on_probation: bool },
}

/// The result of a run or a report.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) status: HealthStatus,
    pub(crate) began: Instant,
    /// Whether it is of a run ahead of the schedule.
    pub(crate) is_early: bool,
}

/// The surroundings of a check at the time of an event.
#[derive(Clone, Copy)]
pub(crate) struct CheckFacts<'a> {
    pub(crate) spec: &'a CheckSpec,
    pub(crate) now: Instant,
    /// The agent's minimum of `deregister_critical_service_after`.
    pub(crate) min_removal_time: Duration,
    /// That of the agent's copy.
    pub(crate) catalog_index: u64,
}

/// An action that the caller has to take after an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckEffect {
    None,
    /// Publish the check's status with the event's output.
    Publish,
    /// The same with its last output, and a note that the TTL has expired.
    PublishExpiry,
    Start(CheckTask),
    /// Run the probe ahead of its schedule.
    RunEarly,
}

/// A change of the registrations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckTask {
    /// Deregister the service, unless it fails open.
    Remove { may_return: bool, passed_at: Option<Instant> },
    /// Register it again, unless another instance has got its endpoint after `passed_index`.
    Return { status: HealthStatus, passed_index: u64 },
    /// Remove it for good if another instance has got its endpoint after `passed_index`.
    Review { passed_index: u64 },
    /// Make its removal final.
    Forget,
    /// Make its return final.
    EndProbation,
}
