//! The input and the output of a check's state machine.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use usher_model::{HealthStatus, check::CheckSpec};

use crate::{health::outage::OutageTimes, registrations::CheckHealth};

/// Something that happens to a check.
#[derive(Clone, Debug)]
pub(crate) enum CheckEvent {
    /// It is new, or has another definition.
    Defined,
    /// The registrations have it with another health, as after a return.
    Listed(CheckHealth),
    /// The registrations keep its service only for a return.
    Unlisted,
    /// It has a result from before the start, which counts for `time_left`, or until `until` by the wall clock.
    Inherited {
        health: CheckHealth,
        time_left: Option<Duration>,
        until: Option<SystemTime>,
    },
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
    /// The target of an alias check has this health.
    Derived(CheckHealth),
    OutageBegan {
        is_healthy_in_catalog: bool,
    },
    OutageEnded {
        was_brief: bool,
    },
    /// This process was paused, and could accept no report.
    Paused(Duration),
    /// One of its deadlines may have passed.
    Due,
    /// [`CheckTask::Remove`] has ended.
    RemovalEnded {
        has_failed: bool,
    },
    /// [`CheckTask::Return`] has registered the service again.
    Returned {
        passed_index: u64,
    },
    /// [`CheckTask::Review`] has ended.
    Reviewed {
        is_on_probation: bool,
    },
}

/// The result of a run or a report.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) status: HealthStatus,
    pub(crate) began: Instant,
    /// Whether nothing listens at the target, which no outage explains.
    pub(crate) is_unreachable: bool,
    /// Whether the agent has held or refused a read that may be the application's.
    pub(crate) has_evidence: bool,
}

/// The surroundings of a check at the time of an event.
#[derive(Clone, Copy)]
pub(crate) struct CheckFacts<'a> {
    pub(crate) spec: &'a CheckSpec,
    pub(crate) now: Instant,
    /// The agent's minimum of `deregister_critical_service_after`.
    pub(crate) min_removal_time: Duration,
    pub(crate) outage: OutageTimes,
    /// That of the agent's copy.
    pub(crate) catalog_index: u64,
}

/// An action that the caller has to take after an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckEffect {
    None,
    /// Publish the check's health with this output.
    Publish(ResultOutput),
    /// The same with the event's output, and then start a task.
    PublishAndStart(CheckTask),
    Start(CheckTask),
    /// Run the probe ahead of its schedule.
    RunEarly,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResultOutput {
    /// That of the event.
    New,
    Kept,
    /// The last one, with a note that the TTL has expired.
    Expired,
}

/// A change of the registrations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckTask {
    /// Deregister the service, unless it fails open.
    Remove { may_return: bool, passed_at: Option<Instant> },
    /// Register it again, unless another instance has got its endpoint after `passed_index`.
    Return { health: CheckHealth, passed_index: u64 },
    /// Remove it for good if another instance has got its endpoint after `passed_index`.
    Review { passed_index: u64 },
    /// Make its removal final.
    Forget,
    /// Make its return final.
    EndProbation,
}
