//! The state of a service and that of a host, each in one word, and the numbers of instances behind them.

use maud::{Html, html};
use usher_api::{
    problems::{HostState, effective_status},
    v1::catalog::views::aggregated_status,
};
use usher_catalog::{CatalogState, NodeEntry, ServiceEntry, ServiceInstance, service_verdict::ServiceVerdict};
use usher_http::context::{ItemPermission, RequestContext};
use usher_model::{Check, CheckRole, HealthStatus};

use super::{dns_view, widgets};

/// Marks in a row of instances. With more instances, each stands for a share.
const MAX_MARKS: usize = 10;

/// Numbers of instances by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct InstanceCounts {
    pub(super) passing: usize,
    pub(super) warning: usize,
    pub(super) critical: usize,
    pub(super) maintenance: usize,
}

impl InstanceCounts {
    /// Counts the instances of a service on the nodes that the caller may read.
    pub(super) fn of_service(cx: &RequestContext, entry: &ServiceEntry) -> Self {
        let readable = entry.instances.iter().filter(|it| cx.may_read_item(&ItemPermission::node(&it.node.name)));
        Self::of_states(readable.map(|it| instance_state(cx, it)))
    }

    /// Counts the instances on a node of the services that the caller may read.
    pub(super) fn of_node(cx: &RequestContext, state: &CatalogState, entry: &NodeEntry) -> Self {
        Self::of_states(instances_on(cx, state, entry).map(|it| instance_state(cx, it)))
    }

    fn of_states<'s>(states: impl Iterator<Item = &'s str>) -> Self {
        let mut counts = Self::default();
        for state in states {
            match state {
                "passing" => counts.passing += 1,
                "critical" => counts.critical += 1,
                "maintenance" => counts.maintenance += 1,
                _ => counts.warning += 1,
            }
        }
        counts
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            passing: self.passing + other.passing,
            warning: self.warning + other.warning,
            critical: self.critical + other.critical,
            maintenance: self.maintenance + other.maintenance,
        }
    }

    /// The instances that pass or have a warning.
    pub(super) fn healthy(self) -> usize {
        self.passing + self.warning
    }

    pub(super) fn total(self) -> usize {
        self.healthy() + self.critical + self.maintenance
    }

    /// The states other than passing that occur, with their numbers.
    pub(super) fn exceptions(self) -> impl Iterator<Item = (&'static str, usize)> {
        let all = [("critical", self.critical), ("warning", self.warning), ("maintenance", self.maintenance)];
        all.into_iter().filter(|(_, count)| *count > 0)
    }

    /// The healthy instances as a number, and a mark for each instance.
    pub(super) fn meter(self) -> Html {
        let marks = |count: usize| (count * MAX_MARKS).div_ceil(self.total().max(MAX_MARKS));
        let states = [
            ("passing", self.passing),
            ("warning", self.warning),
            ("maintenance", self.maintenance),
            ("critical", self.critical),
        ];
        html! {
            span.meter {
                span.number { (self.healthy()) " of " (self.total()) }
                span.marks aria-hidden="true" {
                    @for (state, count) in states { @for _ in 0..marks(count) { i class=(widgets::tone(state)) {} } }
                }
            }
        }
    }
}

/// `maintenance`, or else the status that reports give an instance.
pub(super) fn instance_state<'i>(cx: &RequestContext, instance: &'i ServiceInstance) -> &'i str {
    match aggregated_status(instance) {
        "maintenance" => "maintenance",
        _ if dns_view::alias_fault(cx, instance).is_some() => "critical",
        _ => effective_status(instance).as_str(),
    }
}

/// The instances on a node of the services that the caller may read.
pub(super) fn instances_on<'s>(
    cx: &RequestContext,
    state: &'s CatalogState,
    entry: &NodeEntry,
) -> impl Iterator<Item = &'s ServiceInstance> {
    let readable = entry.services.iter().filter(|it| cx.may_read_item(&ItemPermission::service(&it.name)));
    readable.filter_map(|it| state.stored_service(&it.name)?.instance(&entry.node.name, &it.id)).map(AsRef::as_ref)
}

/// `maintenance`, or else the worst status of the checks.
pub(super) fn state_of<'c>(checks: impl Iterator<Item = &'c Check>) -> &'static str {
    checks.fold("passing", |state, check| match (&check.status, state) {
        _ if state == "maintenance" || check.is_maintenance() => "maintenance",
        (HealthStatus::Critical, _) | (_, "critical") => "critical",
        (HealthStatus::Passing, _) => state,
        _ => "warning",
    })
}

/// The state of a service, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServiceState {
    /// No instance is healthy.
    Down,
    FailsOpen,
    /// Some instances do not pass, as `usher status` counts it.
    Degraded,
    /// It would be healthy, but its DNS name does not lead to it.
    NotInDns,
    /// All instances are in maintenance.
    Maintenance,
    Healthy,
    /// The caller may read none of its nodes.
    Unknown,
}

impl ServiceState {
    pub(super) fn of(cx: &RequestContext, name: &str, counts: InstanceCounts, verdict: &ServiceVerdict<'_>) -> Self {
        match Self::new(counts, verdict.has_healthy_instance(), verdict.traffic.failing_open.is_some()) {
            Self::Healthy if dns_view::name_fault(cx, name).is_some() => Self::NotInDns,
            state => state,
        }
    }

    pub(super) fn new(counts: InstanceCounts, has_healthy: bool, is_failing_open: bool) -> Self {
        match counts {
            _ if counts.total() == 0 => Self::Unknown,
            _ if is_failing_open => Self::FailsOpen,
            _ if counts.maintenance == counts.total() => Self::Maintenance,
            _ if !has_healthy || counts.healthy() == 0 => Self::Down,
            _ if counts.passing < counts.total() => Self::Degraded,
            _ => Self::Healthy,
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::FailsOpen => "fails open",
            Self::Degraded => "degraded",
            Self::NotInDns => "not in DNS",
            Self::Maintenance => "maintenance",
            Self::Healthy => "healthy",
            Self::Unknown => "unknown",
        }
    }
}

/// The state of a host itself, whatever its instances do; the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeState {
    /// Its agent does not respond.
    Failed,
    /// Its agent gossips, but reaches no server.
    CutOff,
    /// A check of the node fails.
    Critical,
    Warning,
    Maintenance,
    /// Its agent has announced its stop.
    Restarting,
    Alive,
    /// It was registered without an agent.
    External,
}

impl NodeState {
    /// `host` is its state in `usher status`.
    pub(super) fn new(entry: &NodeEntry, host: Option<HostState>) -> Self {
        let own_checks =
            entry.checks_of("").map(AsRef::as_ref).filter(|check: &&Check| check.role() != CheckRole::Host);
        match (host, state_of(own_checks)) {
            (Some(HostState::Failed), _) => Self::Failed,
            (Some(HostState::CutOff), _) => Self::CutOff,
            (_, "maintenance") => Self::Maintenance,
            (_, "critical") => Self::Critical,
            (_, "warning") => Self::Warning,
            (Some(HostState::Restarting), _) => Self::Restarting,
            (Some(HostState::Alive), _) => Self::Alive,
            // It has left, and the leader has not removed it yet.
            (None, _) if entry.has_agent() => Self::Failed,
            (None, _) => Self::External,
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::CutOff => "no server",
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Maintenance => "maintenance",
            Self::Restarting => "restarting",
            Self::Alive => "alive",
            Self::External => "no agent",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_has_the_state_of_its_instances_together() {
        for (states, is_failing_open, expected) in [
            ("", false, "unknown"),
            ("passing", false, "healthy"),
            ("passing maintenance", false, "degraded"),
            ("maintenance", false, "maintenance"),
            ("passing mine", false, "degraded"),
            ("warning critical", false, "degraded"),
            ("maintenance critical", false, "down"),
            ("critical", true, "fails open"),
        ] {
            let counts = InstanceCounts::of_states(states.split_whitespace());
            assert_eq!(ServiceState::new(counts, counts.healthy() > 0, is_failing_open).as_str(), expected, "{states}");
        }
    }

    #[test]
    fn one_failing_instance_among_many_has_a_mark() {
        let meter = InstanceCounts { passing: 999, critical: 1, ..InstanceCounts::default() }.meter().into_string();
        assert_eq!((meter.matches("\"passing\"").count(), meter.matches("\"critical\"").count()), (MAX_MARKS, 1));
    }

    #[test]
    fn the_worst_check_counts() {
        let check = |status: &str| Check { status: status.into(), ..Check::default() };
        let state = |all: &[&str]| state_of(all.iter().map(|status| check(status)).collect::<Vec<_>>().iter());
        assert_eq!((state(&[]), state(&["passing", "mine"])), ("passing", "warning"));
        assert_eq!((state(&["warning", "passing"]), state(&["critical", "warning"])), ("warning", "critical"));
    }
}
