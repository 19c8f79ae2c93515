//! The programs of the fleet, and the services that they register. Pure.

use std::{net::Ipv4Addr, time::Duration};

use usher_model::{HealthStatus, ServiceDefinition, check::CheckSpec};

use crate::{closed_cluster::MANAGEMENT, faults::Host};

/// Interval of runs and heartbeats.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const TTL: Duration = Duration::from_secs(6);
/// The value of `deregister_critical_service_after`.
pub(super) const REMOVAL_TIME: Duration = Duration::from_secs(5);
/// The share of healthy instances below which `shop` fails open.
pub(crate) const FAIL_OPEN_PERCENT: u8 = 50;
const PORT: i64 = 8080;

/// A program's place in the list of all that have ever run.
pub(crate) type ProgramId = usize;

/// The kind of a program. Each has other rules for its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProgramRole {
    /// Serves `web` and `metrics` at one port. Both are removed when they have been critical for some seconds.
    Web,
    /// Its health endpoint asks the agent, and so fails in an outage.
    Api,
    /// A database that tags its primary, and sends heartbeats. The check of `pool` is an alias of its check.
    Db,
    /// A database whose check passes only on the primary, and has thresholds.
    Pg,
    /// Its service fails open.
    Shop,
    /// Gets the address and port of a program that has crashed.
    Job,
}

/// The state of a program while its host has power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProgramPhase {
    /// It is registered, and does not listen yet.
    Starting,
    /// It listens, and is not registered yet.
    Unannounced,
    Running,
    /// It listens, and fails its check.
    Unhealthy,
    Draining,
    InMaintenance,
    Crashed,
    /// It has deregistered.
    Stopped,
}

#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) role: ProgramRole,
    /// Part of the IDs of its services. A database keeps it when it moves.
    pub(crate) number: usize,
    pub(crate) host: Host,
    pub(crate) address: Ipv4Addr,
    pub(crate) phase: ProgramPhase,
    pub(crate) is_primary: bool,
    /// Whether its endpoint gives a warning in place of a success.
    pub(crate) is_degraded: bool,
    /// Whether it registers with the status `passing`.
    pub(super) starts_passing: bool,
    /// Whether the catalog has it for sure, in some state.
    pub(crate) is_admitted: bool,
    /// Whether the catalog has its present state for sure.
    pub(crate) is_reported: bool,
    /// The last time at which its state in the catalog may have changed.
    pub(super) catalog_changed: Duration,
    /// The last change of its phase, of `is_primary`, or of its host's power.
    pub(crate) changed: Duration,
}

impl ProgramRole {
    /// The names of its services. The program registers the first at each start, and the deploy the others.
    pub(super) fn services(self) -> &'static [&'static str] {
        match self {
            Self::Web => &["web", "metrics"],
            Self::Api => &["api"],
            Self::Db => &["db", "pool"],
            Self::Pg => &["pg"],
            Self::Shop => &["shop"],
            Self::Job => &["job"],
        }
    }
}

impl Program {
    pub(super) fn is_listening(&self) -> bool {
        !matches!(self.phase, ProgramPhase::Starting | ProgramPhase::Crashed | ProgramPhase::Stopped)
    }

    /// Whether its endpoint fails, although it listens and has a working agent.
    pub(crate) fn fails_its_check(&self) -> bool {
        let is_standby = self.role == ProgramRole::Pg && !self.is_primary;
        self.is_listening() && (self.phase == ProgramPhase::Unhealthy || is_standby)
    }

    /// Whether its services are removed if it stays in this phase.
    pub(super) fn may_be_removed(&self) -> bool {
        self.role == ProgramRole::Web && (!self.is_listening() || self.fails_its_check())
    }

    pub(super) fn service_id(&self, service: &str) -> String {
        format!("{service}-{}", self.number)
    }

    /// The definition of one of its services.
    pub(super) fn definition(&self, service: &str) -> ServiceDefinition {
        let mut definition = ServiceDefinition {
            id: self.service_id(service).into(),
            name: service.into(),
            address: self.address.to_string(),
            port: PORT,
            token: MANAGEMENT.to_owned(),
            checks: vec![self.check(service)],
            ..ServiceDefinition::default()
        };
        if service == "db" {
            definition.tags = vec![if self.is_primary { "primary" } else { "replica" }.to_owned()];
        }
        if service == "pool" {
            definition.port += 1;
        }
        definition
    }

    fn check(&self, service: &str) -> CheckSpec {
        let endpoint = CheckSpec {
            http: format!("http://{}:{PORT}", self.address),
            interval: Some(CHECK_INTERVAL),
            status: self.starts_passing.then_some(HealthStatus::Passing),
            ..CheckSpec::default()
        };
        match service {
            "web" | "metrics" => CheckSpec { deregister_critical_service_after: Some(REMOVAL_TIME), ..endpoint },
            "db" => CheckSpec { ttl: Some(TTL), ..CheckSpec::default() },
            "pool" => CheckSpec { alias_service: self.service_id("db").into(), ..CheckSpec::default() },
            "pg" => CheckSpec { success_before_passing: 2, failures_before_critical: 2, ..endpoint },
            _ => endpoint,
        }
    }
}

/// The address in the URL of a check.
pub(super) fn address_in(url: &str) -> Ipv4Addr {
    let target = url.trim_start_matches("http://");
    target.split_once(':').unwrap().0.parse().unwrap()
}
