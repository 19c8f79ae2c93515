//! The kinds of health checks, and all settings of a check.
//!
//! This is the one list of both. Configuration files, the HTTP API, the flags of `usher services register`, stored data,
//! imports from Consul and the registrar of containers read it:
//!
//! ```text
//!   file, request, flags, Consul's data ─► setting: JSON value ─► CheckSpec ─► setting: JSON value ─► request, reply
//!                                                                    └─► usher_probe runs it
//! ```
//!
//! The documentation of a setting is also its help text in the manual and `-help`.

mod definition;
mod setting;
mod status;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::{
    AppliesTo::{Every, Of, Polled},
    CheckKind::{Alias, Dns, Docker, Grpc, H2Ping, Http, Script, Tcp, Ttl, Udp},
    setting::{SettingField, check_settings},
};
pub use self::{
    definition::CheckDefinition,
    setting::{AddressOf, AppliesTo, CheckSetting, SettingType},
    status::HealthStatus,
};
use crate::{CheckId, NodeName, ServiceId};

check_settings! {
    // Kinds, each with its name in the catalog and the settings of which one is enough to select it. Of several kinds
    // that are set, the first counts.
    kinds {
        /// Copies the status of another service or node.
        Alias = "alias" if alias_node, alias_service;
        /// A program reports its status.
        Ttl = "ttl" if ttl;
        /// Sends an HTTP request.
        Http = "http" if http;
        /// Opens a TCP connection.
        Tcp = "tcp" if tcp;
        /// Sends a datagram.
        Udp = "udp" if udp;
        /// Sends an HTTP/2 ping.
        H2Ping = "h2ping" if h2ping;
        /// Queries a DNS server.
        Dns = "dns" if dns;
        /// Queries a server by the gRPC health protocol.
        Grpc = "grpc" if grpc;
        /// Runs a program.
        Script = "script" if args, os_service;
        /// Runs a program in a Docker container.
        Docker = "docker" if args;
    }
    // Settings, each with its type, its name in the HTTP API and in Consul's data, and the checks that have it. One
    // that is a `HOST:PORT` says whose it is.
    settings {
        /// ID of the check, unique on this agent.
        id: CheckId = "CheckID", Every, default: "`service:ID`, or the name";
        /// Human-readable name of the check.
        name: String = "Name", Every;
        /// Human-readable notes on the check.
        notes: String = "Notes", Every;
        /// ID of the service that the check belongs to.
        service_id: ServiceId = "ServiceID", Every, default: "the node";
        /// Status before the first result.
        status: Option<HealthStatus> = "Status", Every, default: "`critical`";
        /// Token with which the check is registered in the catalog.
        token: String = "Token", Every;

        /// Maximum time between heartbeats of the application.
        ttl: Option<Duration> = "TTL", Of(&[Ttl]);

        /// URL to request. The status 2xx is passing, 429 is a warning, anything else is critical.
        http: String = "HTTP", Of(&[Http]);
        /// Headers of the request.
        header: BTreeMap<String, Vec<String>> = "Header", Of(&[Http]);
        /// Method of the request.
        method: String = "Method", Of(&[Http]), default: "`GET`";
        /// Body of the request.
        body: String = "Body", Of(&[Http]);
        /// Use a redirect as the result instead of following it.
        disable_redirects: bool = "DisableRedirects", Of(&[Http]);

        /// Address to connect to, `HOST:PORT`.
        tcp: String = "TCP", Of(&[Tcp]), address_of: Service;
        /// Connect over TLS.
        tcp_use_tls: bool = "TCPUseTLS", Of(&[Tcp]);

        /// Address to send a datagram to, `HOST:PORT`. The check passes unless the port is unreachable.
        udp: String = "UDP", Of(&[Udp]), address_of: Service;

        /// Address of an HTTP/2 server to ping, `HOST:PORT`.
        h2ping: String = "H2PING", Of(&[H2Ping]), address_of: Service;
        /// Connect to the HTTP/2 server over TLS.
        h2ping_use_tls: Option<bool> = "H2PingUseTLS", Of(&[H2Ping]), default: "`true`";

        /// DNS name to query.
        dns: String = "DNS", Of(&[Dns]);
        /// Address of the DNS server to query, `HOST:PORT`.
        dns_server: String = "DNSServer", Of(&[Dns]), address_of: Resolver;
        /// Type of the DNS query.
        dns_type: String = "DNSType", Of(&[Dns]), default: "`A`";
        /// Records that the response must contain, in the format of a zone file.
        dns_expect: Vec<String> = "DNSExpect", Of(&[Dns]), default: "anything";

        /// Address of a gRPC health service, `HOST:PORT/SERVICE`.
        grpc: String = "GRPC", Of(&[Grpc]), address_of: Service;
        /// Connect to the gRPC service over TLS.
        grpc_use_tls: bool = "GRPCUseTLS", Of(&[Grpc]);

        /// Command to run, as a list of arguments. Exit code 0 is passing, 1 a warning, any other critical.
        args: Vec<String> = "ScriptArgs", Of(&[Script, Docker]);
        /// OS service to check: a systemd unit, a launchd label or a Windows service.
        #[serde(skip)]
        os_service: String = "OSService", Of(&[Script]);
        /// Docker container to run the command in.
        docker_container_id: String = "DockerContainerID", Of(&[Docker]);
        /// Shell in the Docker container.
        shell: String = "Shell", Of(&[Docker]);

        /// Node whose checks determine the status.
        alias_node: NodeName = "AliasNode", Of(&[Alias]);
        /// Service whose checks determine the status.
        alias_service: ServiceId = "AliasService", Of(&[Alias]);

        /// Name expected in the certificate.
        tls_server_name: String = "TLSServerName", Of(&[Http, Tcp, H2Ping, Grpc]), default: "the host";
        /// Accept any certificate.
        tls_skip_verify: bool = "TLSSkipVerify", Of(&[Http, Tcp, H2Ping, Grpc]);

        /// Interval between runs, at least 100 ms. TTL and alias checks have none.
        interval: Option<Duration> = "Interval", Polled, default: "required";
        /// Timeout of a run.
        timeout: Option<Duration> = "Timeout", Polled, default: "`10s`, scripts `30s`";
        /// Number of consecutive passing runs before the status becomes passing.
        success_before_passing: u32 = "SuccessBeforePassing", Polled, default: "`0`";
        /// Number of consecutive failed runs before the status becomes warning.
        failures_before_warning: u32 = "FailuresBeforeWarning", Polled, default: "`0`";
        /// Number of consecutive failed runs before the status becomes critical.
        failures_before_critical: u32 = "FailuresBeforeCritical", Polled, default: "`0`";
        /// Remove the service after it has been critical for this time, at least 1 s.
        deregister_critical_service_after: Option<Duration> = "DeregisterCriticalServiceAfter", Every;
        /// Maximum number of bytes of output to keep.
        output_max_size: Option<u32> = "OutputMaxSize", Every, default: "the agent's `check_output_max_size`";
    }
}

impl CheckKind {
    /// Whether the agent runs the check at each interval. The others change when something is reported.
    pub fn is_polled(self) -> bool {
        !matches!(self, Alias | Ttl)
    }

    /// Whether the check runs a program.
    pub fn runs_program(self) -> bool {
        matches!(self, Docker | Script)
    }

    /// Whether the catalog stores the settings of the kind, for programs that run the checks of nodes without an agent.
    /// As in Consul it does not for checks that only their own host can run.
    pub fn is_in_catalog(self) -> bool {
        !matches!(self, Alias | Ttl | Docker | Script)
    }
}

impl CheckSpec {
    /// Builds a check from the JSON values of its settings: `null` for those that are not set, and nanoseconds for
    /// durations. A value of the wrong type counts as not set.
    pub fn from_settings(mut value: impl FnMut(&'static CheckSetting) -> Value) -> Self {
        let mut spec = Self::default();
        for setting in CHECK_SETTINGS {
            setting.set(&mut spec, &value(setting));
        }
        if !spec.os_service.is_empty() {
            spec.args = systemd_unit_command(&std::mem::take(&mut spec.os_service));
        }
        // A negative time is read as zero. These two count as absent then, as in Consul; the others are refused.
        for time in [&mut spec.timeout, &mut spec.deregister_critical_service_after] {
            *time = time.filter(|time| !time.is_zero());
        }
        spec
    }

    /// The settings that are set, with their JSON values.
    pub fn settings(&self) -> impl Iterator<Item = (&'static CheckSetting, Value)> {
        CHECK_SETTINGS.iter().filter(|setting| setting.is_set(self)).map(|setting| (setting, setting.get(self)))
    }

    /// The id that the check is registered with: its name, if none is given.
    pub fn effective_id(&self) -> CheckId {
        if self.id.is_empty() { self.name.as_str().into() } else { self.id.clone() }
    }

    /// The service that `os_service` has named.
    pub fn os_service_name(&self) -> Option<&str> {
        self.args.last().filter(|name| self.args == systemd_unit_command(name)).map(String::as_str)
    }

    /// Its kind, if it has one.
    pub fn kind(&self) -> Option<CheckKind> {
        match self.kinds().next() {
            Some(Script) if !self.docker_container_id.is_empty() => Some(Docker),
            kind => kind,
        }
    }

    /// All kinds that are set.
    pub fn kinds(&self) -> impl Iterator<Item = CheckKind> {
        CheckKind::ALL.iter().copied().filter(|kind| kind.is_set(self))
    }
}

/// The form in which `os_service` is stored and sent on every system: the command that reports whether a systemd unit is
/// active. It changes nothing and runs no code of the user, so it is allowed even where script checks are not.
pub fn systemd_unit_command(unit: &str) -> Vec<String> {
    ["systemctl", "is-active", "--", unit].map(str::to_owned).to_vec()
}

/// Highest `output_max_size` of a check, in bytes: its output goes through the Raft log to every server.
pub const MAX_OUTPUT_BYTES: u32 = 1 << 20;
