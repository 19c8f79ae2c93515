//! The registrations of an agent: their definitions, and what has become of a change.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Map, Value};
use usher_syntax::duration;

use crate::{Check, Service, ServiceDefinition, definition::service_to_json};

api_types! {
    /// An entry of `/v1/agent/definitions`, and of `/v1/status/instances?detailed`.
    pub struct InstanceDefinition {
        /// The fields that are set, as in a registration.
        fields: Map<String, Value>,
        checks: Vec<CheckDescription>,
        /// See [`ServiceOrigin::name`](crate::ServiceOrigin::name). Only the instance's own agent has it, and the file.
        #[serde(skip_serializing_if = "String::is_empty")]
        source: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        file: String,
    }

    /// A check. Only its own agent has target and TTL.
    pub struct CheckDescription {
        #[serde(rename = "CheckID")]
        id: String,
        #[serde(rename = "Type")]
        kind: String,
        status: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        target: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        interval: String,
        #[serde(rename = "TTL", skip_serializing_if = "String::is_empty")]
        ttl: String,
    }

    /// `/v1/agent/reload?changes`.
    pub struct ReloadReport {
        /// Names of changed settings, whose values may be secrets.
        in_force: Vec<String>,
        after_restart: Vec<String>,
        /// IDs of instances.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        added_services: Vec<String>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        changed_services: Vec<String>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        removed_services: Vec<String>,
        /// The added and changed instances that the servers refuse, each with the reason.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        refused_services: BTreeMap<String, String>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<String>,
    }

    /// `/v1/agent/readiness/:id`.
    pub struct InstanceReadiness {
        ready: bool,
        /// Empty if it is ready.
        reason: String,
    }

    /// `/v1/agent/definitions`.
    pub struct OwnDefinitions {
        datacenter: String,
        node: String,
        /// By the ID of the instance.
        definitions: BTreeMap<String, InstanceDefinition>,
    }
}

impl InstanceDefinition {
    /// The parts that the catalog has.
    pub fn new(service: &Service, checks: Vec<CheckDescription>) -> Self {
        let fields = service_to_json(&ServiceDefinition::from(service)).as_object().cloned().unwrap_or_default();
        Self { fields, checks, ..Self::default() }
    }
}

impl From<&Check> for CheckDescription {
    fn from(check: &Check) -> Self {
        let interval = Some(duration::from_nanos(check.definition.interval_ns)).filter(|time| *time != Duration::ZERO);
        Self {
            id: check.id.to_string(),
            kind: check.kind.clone(),
            status: check.status.as_str().to_owned(),
            interval: interval.map_or_default(duration::format),
            ..Self::default()
        }
    }
}
