//! The recent changes of one service, as times at which things began and as instances that flap. Pure.

use std::{
    collections::HashMap,
    time::{Duration, SystemTime},
};

use usher_catalog::ServiceInstance;
use usher_cluster::history::{ChangeOrigin, InstanceTransition};
use usher_model::{HealthStatus, api::RecordedState};

use super::facts::ClusterFacts;

/// An instance flaps if its health has become worse this often within the window. A deployment does that once or twice.
const FLAP_FAILURES: usize = 3;
pub(super) const FLAP_WINDOW: Duration = Duration::from_mins(10);
/// Time without a change after which it has stopped flapping.
const CALM_AFTER: Duration = Duration::from_mins(3);

/// The changes of health of a service's instances.
#[derive(Default)]
pub(super) struct ServiceTimeline {
    /// By node and id, the newest first.
    changes: HashMap<(String, String), Vec<InstanceTransition>>,
}

/// The failures of an instance that flaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FlapRecord {
    /// Those within [`FLAP_WINDOW`] that are still recorded.
    pub(super) failures: usize,
    /// The cause of the last one.
    pub(super) cause: String,
    /// Time of the first in a row without calm between them.
    pub(super) since: SystemTime,
}

impl ServiceTimeline {
    pub(super) fn of(facts: &ClusterFacts<'_>, service: &str) -> Self {
        let mut timeline = Self::default();
        for change in facts.history.iter().flat_map(|history| (history.changes_of)(service)) {
            if change.before != change.after && facts.may_read_node(&change.node) {
                timeline.changes.entry((change.node.clone(), change.id.clone())).or_default().push(change);
            }
        }
        timeline
    }

    fn changes_of(&self, instance: &ServiceInstance) -> &[InstanceTransition] {
        if self.changes.is_empty() {
            return &[];
        }
        self.changes.get(&(instance.node.name.to_string(), instance.service.id.to_string())).map_or(&[], Vec::as_slice)
    }

    /// The change that gave an instance its health. An agent's own corrections of an old catalog are not recorded.
    fn current_change(&self, instance: &ServiceInstance) -> Option<&InstanceTransition> {
        let is_current = |change: &&InstanceTransition| {
            change.after == RecordedState::Health(instance.status.clone())
                || change.after.is_healthy() && instance.service.draining
        };
        self.changes_of(instance).first().filter(is_current)
    }

    /// The time since which an instance has its health.
    pub(super) fn since(&self, instance: &ServiceInstance) -> Option<SystemTime> {
        self.current_change(instance).map(|change| change.at)
    }

    /// The same, if a fault of its host was the cause.
    pub(super) fn since_by_host(&self, instance: &ServiceInstance) -> Option<SystemTime> {
        let is_worse =
            |change: &InstanceTransition| !change.after.is_healthy() || change.before == RecordedState::PASSING;
        let change = self.current_change(instance)?;
        (change.origin == ChangeOrigin::Host && is_worse(change)).then_some(change.at)
    }

    /// The time at which the service has lost its last healthy instance.
    pub(super) fn last_loss(&self) -> Option<SystemTime> {
        let losses =
            self.changes.values().flatten().filter(|change| change.before.is_healthy() && !change.after.is_healthy());
        losses.map(|change| change.at).max()
    }

    /// The failures of an instance, if it flaps at `now`.
    pub(super) fn flapping(&self, instance: &ServiceInstance, now: SystemTime) -> Option<FlapRecord> {
        let changes = self.changes_of(instance);
        let age = |change: &InstanceTransition| now.duration_since(change.at).unwrap_or_default();
        changes.first().filter(|last| age(last) < CALM_AFTER)?;
        let failures: Vec<&InstanceTransition> = changes.iter().filter(|change| is_failure(change)).collect();
        let recent = failures.iter().take_while(|change| age(change) < FLAP_WINDOW).count();
        let last = failures.first().filter(|_| recent >= FLAP_FAILURES)?;
        let earlier = |since: SystemTime, change: &&InstanceTransition| {
            if since.duration_since(change.at).is_ok_and(|gap| gap < FLAP_WINDOW) { change.at } else { since }
        };
        Some(FlapRecord { failures: recent, cause: last.cause.clone(), since: failures.iter().fold(last.at, earlier) })
    }
}

/// Whether a check has made the health of an instance worse.
fn is_failure(change: &InstanceTransition) -> bool {
    use HealthStatus::{Critical, Passing, Warning};
    let (RecordedState::Health(before), RecordedState::Health(after)) = (&change.before, &change.after) else {
        return false;
    };
    let is_worse = matches!((before, after), (Passing, Warning) | (Passing | Warning, Critical));
    is_worse && change.origin != ChangeOrigin::Maintenance
}
