//! The effects of a change of the registrations on files and catalog.

use serde::{Deserialize, Serialize};
use usher_model::{Check, CheckId, HealthStatus, ServiceDefinition, ServiceId, ServiceName, check::CheckSpec};

/// Unit of synchronisation with the catalog.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SyncTarget {
    Node,
    Service(ServiceId),
    Check(CheckId),
}

/// Contents of a service's file. Its checks have files of their own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredService {
    pub(crate) definition: ServiceDefinition,
}

/// Contents of a check's file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredCheck {
    pub(crate) spec: CheckSpec,
    /// Result at the time of the registration.
    pub(crate) status: HealthStatus,
    pub(crate) output: String,
    /// For the maintenance of an instance whose lease has ended, the name of its service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ended_service: Option<ServiceName>,
}

impl StoredCheck {
    pub(super) fn new(spec: &CheckSpec, check: &Check) -> Self {
        Self { spec: spec.clone(), status: check.status.clone(), output: check.output.clone(), ended_service: None }
    }
}

/// Change of a file, by the id of its service or check.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FileChange {
    WriteService(ServiceId, Box<StoredService>),
    WriteCheck(CheckId, Box<StoredCheck>),
    RemoveService(ServiceId),
    RemoveCheck(CheckId),
    WriteDraining(ServiceId, Option<u64>),
    RemoveDraining(ServiceId),
}

/// Effects of a change.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OperationEffect {
    /// Whether the service or check existed; always true for registrations.
    pub(crate) existed: bool,
    /// Whether a registration of a service by the API differs from the one before.
    pub(crate) has_changed: bool,
    /// Whether it has taken effect before it is on disk.
    pub(crate) is_ahead_of_disk: bool,
    pub(crate) files: Vec<FileChange>,
    pub(crate) targets: Vec<SyncTarget>,
    /// Newly declared tags of services whose tags others may change, by id. `None` if there are none any more.
    pub(crate) declared_tags: Vec<(ServiceId, Option<Vec<String>>)>,
}
