//! The one reason why an instance is not well. Pure.

use std::{sync::Arc, time::SystemTime};

use usher_catalog::ServiceInstance;
use usher_model::{
    Check, CheckRole, HealthStatus,
    api::DnsInspector,
    cause::CheckCause,
    discoverability::{describe_missing_name, describe_unusable},
};
use usher_syntax::shortened;

use super::{
    hosts::{HostState, HostTable},
    timeline::{FlapRecord, ServiceTimeline},
};

/// Characters of the reason for a maintenance, and of the cause of a recorded change.
const MAX_NOTE_CHARS: usize = 160;
/// The end of the notes of a maintenance without a reason.
const DEFAULT_NOTE_END: &str = "This is a default message.";

/// The reasons, each of which hides those after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InstanceFault {
    HostFailed,
    /// With the reason that was given.
    Maintenance(String),
    /// With its description.
    UnusableAddress(String),
    /// Whatever its health at this moment.
    Flapping(FlapRecord),
    /// Its worst check, which may be one of its node.
    Check(CheckCause),
    /// Its agent cannot report on it.
    HostCutOff,
}

impl InstanceFault {
    /// `None` if the instance is well.
    pub(super) fn of(
        instance: &ServiceInstance,
        hosts: &HostTable<'_>,
        timeline: &ServiceTimeline,
        now: SystemTime,
    ) -> Option<Self> {
        let host = hosts.state(&instance.node.name);
        let host_check = instance.host_health();
        if host == Some(HostState::Failed) || host_check == Some(&HealthStatus::Critical) {
            return Some(Self::HostFailed);
        }
        if let Some(check) = instance.checks.iter().find(|check| check.is_maintenance()) {
            return Some(Self::Maintenance(maintenance_reason(check)));
        }
        if !instance.has_usable_address() {
            return Some(Self::UnusableAddress(shortened(&describe_unusable(instance.dns_address()), MAX_NOTE_CHARS)));
        }
        if let Some(record) = timeline.flapping(instance, now) {
            return Some(Self::Flapping(FlapRecord { cause: shortened(&record.cause, MAX_NOTE_CHARS), ..record }));
        }
        let is_worst = |check: &&Arc<Check>| check.status == instance.status && is_failing(check);
        if let Some(check) = instance.checks.iter().find(is_worst) {
            return Some(Self::Check(CheckCause::of(check, &instance.node, &instance.service.address)));
        }
        // Only the leader's checks about a host that cannot report are left.
        (host == Some(HostState::CutOff) || *effective_status(instance) != HealthStatus::Passing)
            .then_some(Self::HostCutOff)
    }

    /// One line.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::HostFailed => "its host does not respond".to_owned(),
            Self::HostCutOff => "its host reaches no server".to_owned(),
            Self::Maintenance(reason) | Self::UnusableAddress(reason) => reason.clone(),
            Self::Flapping(record) => record.cause.clone(),
            Self::Check(cause) => cause.text.clone(),
        }
    }
}

/// The reason why DNS omits an instance whose address is one of its own names.
pub fn alias_fault(dns: Option<&dyn DnsInspector>, instance: &ServiceInstance) -> Option<String> {
    let address = instance.dns_address();
    let is_name = address.bytes().any(|byte| byte.is_ascii_alphabetic()) && !address.contains(':');
    (is_name && dns?.is_missing_name(address)).then(|| describe_missing_name(address))
}

/// The status of an instance's checks, or critical if no client of DNS can use its address.
pub fn effective_status(instance: &ServiceInstance) -> &HealthStatus {
    if instance.has_usable_address() { &instance.status } else { &HealthStatus::Critical }
}

/// Whether a check does not pass, and is not one that Usher writes about hosts or maintenance.
pub(super) fn is_failing(check: &Check) -> bool {
    let is_built_in = check.role() != CheckRole::Defined;
    check.status != HealthStatus::Passing && !is_built_in
}

pub(super) fn maintenance_reason(check: &Check) -> String {
    let has_reason = !check.notes.trim().is_empty() && !check.notes.ends_with(DEFAULT_NOTE_END);
    if has_reason { shortened(&check.notes, MAX_NOTE_CHARS) } else { "no reason was given".to_owned() }
}
