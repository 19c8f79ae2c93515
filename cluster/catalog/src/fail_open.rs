//! Rules by which services fail open: while too few instances of a name are healthy, DNS also returns unhealthy ones.

use serde::{Deserialize, Serialize};

use super::{
    entry::{ServiceInstance, Standing},
    service_rules::ServiceRule,
};

/// A rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailOpenRule {
    pub pattern: String,
    /// The percentage of healthy instances below which a name fails open, 1 to 100.
    pub below: u8,
    pub until: Option<u64>,
}

/// The properties of an instance that a rule depends on, besides its health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailOpenFacts {
    /// Its SRV priority.
    pub priority: u16,
    pub standing: Standing,
}

/// A name that fails open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailingOpen {
    pub healthy: usize,
    /// Its instances that are neither in maintenance nor withdrawn.
    pub total: usize,
    pub below: u8,
    /// The best SRV priority of a healthy instance. A failing one with a better priority would displace it.
    min_priority: u16,
    /// Whether every instance is on a host that has failed.
    has_only_dead_hosts: bool,
}

impl ServiceRule for FailOpenRule {
    const KIND: &'static str = "fail-open rule";

    fn pattern(&self) -> &str {
        &self.pattern
    }

    fn pattern_mut(&mut self) -> &mut String {
        &mut self.pattern
    }

    fn until(&self) -> Option<u64> {
        self.until
    }

    fn settings_error(&self) -> Option<String> {
        (!(1..=100).contains(&self.below)).then(|| format!("the percentage must be 1 to 100, not {}", self.below))
    }
}

impl FailOpenRule {
    /// Decides for sets of equal instances, each with whether they are healthy and with their number. `None` unless failing
    /// ones are added.
    pub(crate) fn judge(
        &self,
        groups: impl Iterator<Item = (FailOpenFacts, bool, usize)> + Clone,
    ) -> Option<FailingOpen> {
        let counted = groups.filter(|(facts, is_healthy, _)| *is_healthy || !facts.standing.is_out_of_service());
        let healthy = counted.clone().filter(|(_, is_healthy, _)| *is_healthy);
        let failing_open = FailingOpen {
            healthy: healthy.clone().map(|(.., count)| count).sum(),
            total: counted.clone().map(|(.., count)| count).sum(),
            below: self.below,
            min_priority: healthy.map(|(facts, ..)| facts.priority).min().unwrap_or_default(),
            has_only_dead_hosts: counted
                .clone()
                .all(|(facts, is_healthy, _)| !is_healthy && facts.standing.is_on_dead_host()),
        };
        let is_below = failing_open.healthy * 100 < usize::from(self.below) * failing_open.total;
        let mut failing = counted.filter(|(_, is_healthy, _)| !is_healthy);
        (is_below && failing.any(|(facts, ..)| failing_open.admits(facts))).then_some(failing_open)
    }
}

impl FailOpenFacts {
    /// The reasons against returning a failing instance, the strongest first.
    pub(crate) fn obstacles(self) -> [bool; 2] {
        [self.standing.is_out_of_service(), self.standing.is_on_dead_host()]
    }
}

impl From<&ServiceInstance> for FailOpenFacts {
    fn from(instance: &ServiceInstance) -> Self {
        Self { priority: instance.service.srv_priority(), standing: instance.standing }
    }
}

impl FailingOpen {
    /// Whether a failing instance of the name is returned.
    pub(crate) fn admits(&self, facts: FailOpenFacts) -> bool {
        !facts.standing.is_out_of_service()
            && facts.priority >= self.min_priority
            && (self.has_only_dead_hosts || !facts.standing.is_on_dead_host())
    }
}
