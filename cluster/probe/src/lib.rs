//! Runs of active health checks, with their sockets, processes and protocols: a module for each kind.
//!
//! A probe is parsed once from a check's definition and run any number of times, never twice at once. A run ends within
//! the check's timeout (a killed script and a [second address](node_address) may take a little more), whatever the other
//! side does, and leaves no connection, process or task behind. Dropping a run ends it. Between runs a probe holds only its
//! parsed definition, so that thousands cost little.
//!
//! ```text
//!   CheckSpec ─► Probe::new: parsed ─► Probe::run ─► usher_net::{dial, http} ─► CheckOutcome
//! ```
//!
//! Only HTTP checks use the proxies in the environment. [`output_tail`] keeps the end of a program's output.

#![forbid(unsafe_code)]

mod dns;
mod docker;
mod grpc;
mod h2ping;
mod http;
mod node_address;
mod os_service;
pub mod output_tail;
mod script;
mod service_target;
mod shown_target;
#[cfg(feature = "simulation")]
pub mod simulation;
mod tcp;
mod udp;

use std::{error::Error, io, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use usher_model::check::{CheckKind, CheckSpec, HealthStatus};
use usher_net::dial::{
    TimeLimit,
    tls_client::{Alpn, ClientTlsOptions, TlsClient, TlsFilesError},
};
use usher_platform::{error_codes::is_exhausted, net::is_out_of_ports};

use self::{
    dns::DnsProbe,
    docker::DockerProbe,
    grpc::GrpcProbe,
    h2ping::H2PingProbe,
    http::HttpProbe,
    node_address::{LocalFallback, NodeProbe},
    os_service::OsServiceProbe,
    script::ScriptProbe,
    service_target::complete_target,
    tcp::TcpProbe,
    udp::UdpProbe,
};
pub use self::{
    service_target::{CompletedCheck, follow_host, follow_service},
    shown_target::shown_target,
};

/// Timeout of a run without a configured one (Consul's: 10 s, scripts 30 s).
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for checks that run a program.
const DEFAULT_SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings for all probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeOptions {
    /// Bytes of output kept per run, unless the check sets its own limit (`check_output_max_size`).
    pub output_max_size: usize,
    /// The agent's certificates with `enable_agent_tls_for_checks`, else none.
    pub tls: ClientTlsOptions,
}

impl Default for ProbeOptions {
    fn default() -> Self {
        Self { output_max_size: 4096, tls: ClientTlsOptions::default() }
    }
}

impl ProbeOptions {
    /// Largest output kept for a check, in bytes.
    pub fn output_max(&self, spec: &CheckSpec) -> usize {
        let own = spec.output_max_size.and_then(|size| usize::try_from(size).ok());
        own.filter(|size| *size > 0).unwrap_or(self.output_max_size)
    }
}

/// Result of one run of a check, or of a program's report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckOutcome {
    pub status: HealthStatus,
    /// For display: the response, the program's output, or the error.
    pub output: String,
    /// Whether the run failed for lack of a resource on this host, which says nothing about the service.
    pub inconclusive: bool,
    /// Whether SIGTERM has ended the program. A supervisor that stops the agent may send that to all its processes.
    pub was_terminated: bool,
    /// Whether nothing listens at the target.
    pub was_refused: bool,
}

impl CheckOutcome {
    /// The outcome of a run that says something about the service.
    pub fn new(status: HealthStatus, output: String) -> Self {
        Self { status, output, inconclusive: false, was_terminated: false, was_refused: false }
    }
}

/// A check's definition cannot be run. The text names the field and the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ProbeError(String);

impl ProbeError {
    /// An invalid field of the definition. The text reaches the catalog, so it omits a value that may have credentials, a
    /// query or arguments.
    fn field(name: &str, value: &str, reason: impl std::fmt::Display) -> Self {
        match value.contains(['@', '?', '=', ' ']) {
            true => Self(format!("Invalid {name}: {reason}")),
            false => Self(format!("Invalid {name} \"{value}\": {reason}")),
        }
    }
}

/// An active check, ready to run.
pub struct Probe {
    runner: Box<dyn ProbeRunner>,
    timeout: Duration,
}

/// The parsed definition of a check of one kind.
#[async_trait]
trait ProbeRunner: Send + Sync {
    /// Runs the check once. Failures are outcomes, too.
    async fn run(&self, limit: TimeLimit) -> CheckOutcome;
}

impl Probe {
    /// Parses a definition; `None` for a check that is not active (TTL, alias, maintenance).
    pub fn new(spec: &CheckSpec, options: &ProbeOptions) -> Result<Option<Self>, ProbeError> {
        let Some(kind) = spec.kind() else { return Ok(None) };
        let runner: Box<dyn ProbeRunner> = match kind {
            #[cfg(feature = "simulation")]
            CheckKind::Http if let Some(probe) = simulation::SimulatedProbe::of(spec) => Box::new(probe),
            CheckKind::Http => Box::new(HttpProbe::parse(spec, options)?),
            CheckKind::Tcp => Box::new(TcpProbe::parse(spec, options)?),
            CheckKind::Udp => Box::new(UdpProbe::parse(spec)?),
            CheckKind::H2Ping => Box::new(H2PingProbe::parse(spec, options)?),
            CheckKind::Grpc => Box::new(GrpcProbe::parse(spec, options)?),
            CheckKind::Dns => Box::new(DnsProbe::parse(spec, options)?),
            CheckKind::Docker => Box::new(DockerProbe::parse(spec, options)?),
            CheckKind::Script => match spec.os_service_name() {
                Some(name) => Box::new(OsServiceProbe(name.into())),
                None => Box::new(ScriptProbe::parse(spec, options)?),
            },
            CheckKind::Alias | CheckKind::Ttl => return Ok(None),
        };
        let default_timeout = if kind.runs_program() { DEFAULT_SCRIPT_TIMEOUT } else { DEFAULT_TIMEOUT };
        let timeout = spec.timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(default_timeout);
        Ok(Some(Self { runner, timeout }))
    }

    /// The same for a check of its service's address.
    pub fn for_service(check: &CompletedCheck, options: &ProbeOptions) -> Result<Option<Self>, ProbeError> {
        let parse = |spec: &Option<CheckSpec>| spec.as_ref().map_or(Ok(None), |spec| Self::new(spec, options));
        Ok(match (Self::new(&check.spec, options)?, parse(&check.of_localhost)?) {
            (Some(of_node), Some(of_localhost)) => {
                let fallback = parse(&check.of_port)?.zip(parse(&check.of_loopback)?);
                let fallback = fallback.map(|(of_port, of_loopback)| LocalFallback { of_port, of_loopback });
                Some(Self { timeout: of_node.timeout, runner: Box::new(NodeProbe { of_node, of_localhost, fallback }) })
            }
            (probe, _) => probe,
        })
    }

    /// Runs once. Failures are outcomes, too.
    ///
    /// The future is boxed, so that a check that waits for its next run does not hold the memory of one.
    pub fn run(&self) -> BoxFuture<'_, CheckOutcome> {
        self.runner.run(TimeLimit::after(self.timeout))
    }
}

/// Fails if a check can never run, such as one with an invalid URL or an address without a port.
pub fn validate(spec: &CheckSpec) -> Result<(), ProbeError> {
    Probe::new(&complete_target(spec, "", 0), &ProbeOptions::default()).map(drop)
}

fn tls_client(spec: &CheckSpec, options: &ProbeOptions, alpn: Alpn) -> Result<TlsClient, ProbeError> {
    let name = if spec.tls_server_name.is_empty() { &options.tls.server_name } else { &spec.tls_server_name };
    let client = TlsClient::new(options.tls.clone(), alpn).skip_verify(spec.tls_skip_verify);
    client.named(name).map_err(|error| ProbeError::field("TLSServerName", name, error))
}

fn passing(output: String) -> CheckOutcome {
    CheckOutcome::new(HealthStatus::Passing, output)
}

fn warning(output: String) -> CheckOutcome {
    CheckOutcome::new(HealthStatus::Warning, output)
}

fn critical(output: String) -> CheckOutcome {
    CheckOutcome::new(HealthStatus::Critical, output)
}

/// Critical for this error. Inconclusive if this host has no file descriptors, memory or source ports left, or cannot
/// read its certificates.
fn error_outcome(output: String, error: &(dyn Error + 'static)) -> CheckOutcome {
    let mut chain = std::iter::successors(Some(error), |error| Error::source(*error));
    let was_refused =
        chain.clone().filter_map(system_error).any(|error| error.kind() == io::ErrorKind::ConnectionRefused);
    let inconclusive = chain.any(|error| {
        error.is::<TlsFilesError>() || system_error(error).is_some_and(|it| is_exhausted(it) || is_out_of_ports(it))
    });
    CheckOutcome { inconclusive, was_refused, ..critical(output) }
}

fn system_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    error.downcast_ref::<io::Error>().or_else(|| error.downcast_ref::<Arc<io::Error>>().map(AsRef::as_ref))
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
