//! The programs of the fleet, and the services that they register. Pure.

use std::{net::SocketAddr, time::Duration};

use usher_model::{HealthStatus, ServiceDefinition, check::CheckSpec};

use crate::{closed_cluster::MANAGEMENT, faults::Host, layout};

/// Interval of runs and heartbeats.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_secs(6);
/// The value of `deregister_critical_service_after`.
const REMOVAL_TIME: Duration = Duration::from_secs(5);
/// The share of healthy instances below which `shop` fails open.
pub(super) const FAIL_OPEN_PERCENT: u8 = 50;
const PORT: u16 = 8080;

/// A program's place in the list of all that have ever run.
pub(crate) type ProgramId = usize;

/// The kind of a program. Each has other rules for its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProgramRole {
    /// Serves `web` and `metrics` at one port. Both are removed when they have been critical for some seconds.
    Web,
    /// Like a Spring application, it registers the name of its host, and its health endpoint asks the agent.
    Api,
    /// A database that tags its primary, and sends heartbeats. The check of `pool` is an alias of its check.
    Db,
    /// A database whose check passes only on the primary, and has thresholds.
    Pg,
    /// Its check can fail while it still serves, so its service fails open.
    Shop,
    /// Nothing happens to it, and it is seldom looked up.
    Report,
    /// Gets the address and port of a program that is gone.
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
    /// It is gone for good.
    Stopped,
}

#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) role: ProgramRole,
    /// Part of the IDs of its services. A database keeps it when it moves.
    pub(super) number: usize,
    pub(crate) host: Host,
    pub(crate) endpoint: SocketAddr,
    pub(crate) phase: ProgramPhase,
    pub(crate) is_primary: bool,
    /// Whether its endpoint gives a warning in place of a success.
    pub(crate) is_degraded: bool,
    /// Whether it registers with the status `passing`.
    pub(super) starts_passing: bool,
}

impl ProgramRole {
    /// The names of its services. The program registers the first at each start, and the deploy the others.
    pub(crate) fn services(self) -> &'static [&'static str] {
        match self {
            Self::Web => &["web", "metrics"],
            Self::Api => &["api"],
            Self::Db => &["db", "pool"],
            Self::Pg => &["pg"],
            Self::Shop => &["shop"],
            Self::Report => &["report"],
            Self::Job => &["job"],
        }
    }
}

impl Program {
    /// A program that is starting, at an endpoint that no other has had.
    pub(super) fn new(id: ProgramId, role: ProgramRole, host: Host) -> Self {
        let [host_byte, id_byte] = [host, id].map(|number| u8::try_from(number).unwrap());
        let endpoint = match role {
            ProgramRole::Api => SocketAddr::new(layout::address(host), PORT + u16::from(id_byte)),
            _ => SocketAddr::from(([10, 0, host_byte, id_byte], PORT)),
        };
        Self {
            role,
            number: id,
            host,
            endpoint,
            phase: ProgramPhase::Starting,
            is_primary: false,
            is_degraded: false,
            starts_passing: false,
        }
    }

    pub(super) fn is_listening(&self) -> bool {
        !matches!(self.phase, ProgramPhase::Starting | ProgramPhase::Crashed | ProgramPhase::Stopped)
    }

    /// Whether its endpoint fails, although it listens and has a working agent.
    pub(super) fn fails_its_check(&self) -> bool {
        let is_standby = self.role == ProgramRole::Pg && !self.is_primary;
        self.is_listening() && (self.phase == ProgramPhase::Unhealthy || is_standby)
    }

    pub(super) fn service_id(&self, service: &str) -> String {
        format!("{service}-{}", self.number)
    }

    /// The definition of one of its services.
    pub(super) fn definition(&self, service: &str) -> ServiceDefinition {
        let mut definition = ServiceDefinition {
            id: self.service_id(service).into(),
            name: service.into(),
            address: self.endpoint.ip().to_string(),
            port: self.endpoint.port().into(),
            token: MANAGEMENT.to_owned(),
            checks: vec![self.check(service)],
            ..ServiceDefinition::default()
        };
        if service == "api" {
            definition.address = layout::name(self.host);
        }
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
            http: format!("http://{}/{}", self.endpoint, self.host),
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

/// The endpoint in the URL of a check, and the host whose agent runs the check.
pub(super) fn parse_check_url(url: &str) -> (SocketAddr, Host) {
    let (endpoint, host) = url.trim_start_matches("http://").split_once('/').unwrap();
    (endpoint.parse().unwrap(), host.parse().unwrap())
}
