//! `usher services register -lease`: a service that is only healthy while its lease is renewed.
//!
//! ```text
//!   register ─► start the program ─► renew, renew, … ─► the program ends ─► deregister ─► exit with its code
//!                     │               └─► SIGTERM ─► drain ─► signal the program
//!                     └─► cannot be started: deregister
//! ```
//!
//! Without a child process the lease is declared, and others renew it. With one (`-exec`) this process runs beside it
//! and forwards signals to it. If the agent is away, at the start or later, or has forgotten the service, the process runs
//! and is registered as soon as possible. If this process is killed, the lease expires and the service is removed.

mod child;
mod first_registration;
mod port;
mod renewal;

use std::{
    cell::Cell,
    io,
    ops::ControlFlow::{Break, Continue},
    process::{ExitCode, ExitStatus},
    time::Duration,
};

use futures_util::FutureExt as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use usher_client::{
    ApiClient, ClientError,
    error::without_os_codes,
    request_target::RequestTarget,
    subprocess::{Signal, end_after, exit_code, listen_for_signals},
};
use usher_model::{ServiceDefinition, ServiceOrigin, definition::service_to_json};
use usher_platform::process::{SignalListener, exit_signal, signal_number};
use usher_syntax::{
    duration,
    values::{go_duration, go_duration_or_zero},
};

use self::{
    child::LeaseChild,
    first_registration::{FirstRegistration, no_response},
    port::{PORT_VARIABLE, PortSource},
    renewal::{LeaseOutcome, LeaseRenewal, LeaseRequest},
};
use crate::{
    commands::error::{CommandError, ErrorContext},
    output::Output,
};

/// Lease of a service with a child process, unless one is given.
const DEFAULT_LEASE: Duration = Duration::from_secs(10);
/// Covers the load balancers as the manual configures them, and is half of the time that `docker stop` allows.
const DEFAULT_DRAIN: Duration = Duration::from_secs(5);
/// Variable in which the child process gets the ID of its instance.
const ID_VARIABLE: &str = "USHER_SERVICE_ID";
/// Status of a registration whose ID belongs to another instance.
const ID_TAKEN: u16 = 409;
/// Maximum time for the deregistration at the end. After that, the lease expires.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between attempts to drain or to deregister.
const LEAVING_RETRY: Duration = Duration::from_millis(100);
/// Minimum timeouts of a renewal and of a registration.
const RENEWAL_MIN: Duration = Duration::from_secs(1);
const REGISTRATION_MIN: Duration = Duration::from_secs(10);

/// Flags for leases.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct LeaseFlags {
    /// Keep the service healthy only while it is renewed within this time, such as 10s: by -exec, or by the application
    /// with PUT /v1/agent/service/renew/<id>. With -exec the default is 10s.
    #[arg(long, value_name = "time", value_parser = go_duration)]
    lease: Option<Duration>,
    /// Delay between the expiry of the lease and the deregistration of the service. The default is three leases.
    #[arg(long, value_name = "time", value_parser = go_duration)]
    lease_deregister_after: Option<Duration>,
    /// With -exec: time for which the service drains after SIGTERM, before the command gets the signal. A second signal ends
    /// the wait. The default is 5s.
    #[arg(long, value_name = "time", value_parser = go_duration_or_zero, requires = "exec")]
    drain: Option<Duration>,
    /// Command to run, after all flags: -exec <command> or -- <command>. The service is registered while it runs.
    #[arg(last = true, value_name = "command")]
    exec: Vec<String>,
}

impl LeaseFlags {
    /// Sets the lease of a definition from the flags.
    pub fn apply_to(&self, service: &mut ServiceDefinition) {
        service.lease = self.lease;
        service.lease_deregister_after = self.lease_deregister_after;
    }

    /// Gives the service of a child process a port, if it has none.
    pub fn assign_port(&self, services: &mut [ServiceDefinition]) -> Result<PortSource, CommandError> {
        let failed = |error| CommandError::Other(format!("cannot find a free port: {error}. Set one with -port."));
        match services {
            [service] if !self.exec.is_empty() => port::assign(service).map_err(failed),
            _ => Ok(PortSource::Definition),
        }
    }

    /// The child process to run and its arguments. Empty for none.
    pub fn program(&self) -> &[String] {
        &self.exec
    }
}

/// Registers the only service by `request`, runs the program while renewing its lease, and exits with the child process's code.
pub async fn run(
    services: Vec<ServiceDefinition>,
    request: RequestTarget,
    port_source: PortSource,
    flags: &LeaseFlags,
    client: &ApiClient,
    out: &mut Output,
) -> Result<ExitCode, CommandError> {
    let [mut service] = <[_; 1]>::try_from(services)
        .map_err(|all| CommandError::Usage(format!("-exec needs exactly one service, not {}.", all.len())))?;
    let lease = *service.lease.get_or_insert(DEFAULT_LEASE);
    let has_given_id = !service.id.is_empty();
    let mut leased = LeasedService { service, lease, client, abandoned_id: None, phase: Cell::new(LeasePhase::Unsent) };
    let mut signals = listen_for_signals().map_err(|error| CommandError::Other(format!("cannot listen: {error}")))?;
    let first = tokio::select! {
        first = leased.register_first(&request, port_source) => first.context(leased.failed_to_register())?,
        signal = signals.next() => {
            leased.deregister(out).await;
            return Ok(end_after(signal));
        }
    };
    let mut program = match LeaseChild::start(&flags.exec, leased.variables(out)) {
        Ok(program) => program,
        Err(error) => {
            leased.deregister(out).await;
            out.problem(without_os_codes(&error.to_string()));
            return Ok(error.code());
        }
    };
    let postponed = match first {
        FirstRegistration::Confirmed(warnings) => {
            leased.report_registration(warnings, out);
            None
        }
        FirstRegistration::Postponed(reason) => {
            let name = &leased.service.name;
            out.problem(format!(
                "Warning: service \"{name}\" starts now, and is registered as soon as possible: {reason}"
            ));
            Some(reason)
        }
    };
    if port_source != PortSource::Definition || (!has_given_id && !leased.service.name.is_spelled(leased.id())) {
        out.problem(format!("It has the ID {} and the port {}.", leased.id(), leased.service.port));
    }
    let serving = async {
        if let Some(reason) = postponed {
            leased.register_late(&request, reason, out).await;
        }
        leased.renew_for_ever(out).await
    };
    let first_end = program.run_until(&mut signals, |signal| signal == Signal::Terminate, serving).await;
    let was_stopped = first_end.is_continue();
    let status = match first_end {
        Break(status) => status,
        Continue(()) => leased.stop(&mut program, &mut signals, flags.drain.unwrap_or(DEFAULT_DRAIN), out).await,
    };
    leased.deregister(out).await;
    let status = status.map_err(|error| CommandError::Other(format!("cannot wait for the process: {error}")))?;
    // A service manager may signal both processes at once.
    let was_stopped = was_stopped || signals.next().now_or_never() == Some(Signal::Terminate);
    if was_stopped && exit_signal(status) == Some(signal_number(Signal::Terminate)) {
        return Ok(end_after(Signal::Terminate));
    }
    Ok(exit_code(status))
}

/// A service that is registered with a lease.
struct LeasedService<'a> {
    service: ServiceDefinition,
    lease: Duration,
    client: &'a ApiClient,
    /// The ID of a first attempt without a response. The agent may still store the service under it.
    abandoned_id: Option<String>,
    phase: Cell<LeasePhase>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeasePhase {
    /// The agent cannot have stored the service yet.
    Unsent,
    Serving,
    Draining,
    /// Somebody else has drained and deregistered the service.
    Removed,
}

impl LeasedService<'_> {
    fn id(&self) -> &str {
        if self.service.id.is_empty() { &self.service.name } else { &self.service.id }
    }

    fn failed_to_register(&self) -> String {
        format!("Error registering service \"{}\"", self.service.name)
    }

    fn may_be_registered(&self) -> bool {
        matches!(self.phase.get(), LeasePhase::Serving | LeasePhase::Draining)
    }

    /// Whether the instance with this ID has the name, address and port of this one. Fails with 404 if there is none.
    async fn holds(&self, id: &str) -> Result<bool, ClientError> {
        let known: Value = self.client.get(self.client.agent_request("/v1/agent/service").segment(id)).await?;
        let ServiceDefinition { name, address, port, .. } = &self.service;
        let own = [("Service", json!(name)), ("Address", json!(address)), ("Port", json!(port))];
        Ok(own.iter().all(|(field, value)| known.get(field) == Some(value)))
    }

    fn renewal_timeout(&self) -> Duration {
        (self.lease / 3).max(RENEWAL_MIN)
    }

    /// Variables that the child process gets. A port in the environment stays: in a container it may differ from the
    /// published one.
    fn variables(&self, out: &mut Output) -> Vec<(&'static str, String)> {
        let mut variables = vec![(ID_VARIABLE, self.id().to_owned())];
        match (self.service.port, port::inherited()) {
            (0, _) => {}
            (port, None) => variables.push((PORT_VARIABLE, port.to_string())),
            (port, Some(inherited)) if port == i64::from(inherited) => {}
            (port, Some(inherited)) => out.problem(format!(
                "The service has the port {port}, but the process keeps {PORT_VARIABLE}={inherited}."
            )),
        }
        variables
    }

    /// Registers the service, and returns the agent's warnings. While it drains, a successor keeps the ID.
    async fn register(&self) -> Result<Vec<String>, ClientError> {
        let mut request =
            self.client.agent_request("/v1/agent/service/register").with("source", ServiceOrigin::Exec.name());
        let mut service = self.service.clone();
        if self.phase.get() == LeasePhase::Draining {
            // In the definition it ends with this process, however that ends. The agent's mark would pass to a successor.
            service.draining = true;
            request = request.with_flag("keep-other");
        }
        self.client.put_for_warnings(request, Some(&service_to_json(&service))).await
    }

    /// Sends SIGTERM to the child process after `drain`, and renews the lease until the process ends.
    async fn stop(
        &self,
        program: &mut LeaseChild,
        signals: &mut SignalListener,
        drain: Duration,
        out: &mut Output,
    ) -> io::Result<ExitStatus> {
        let asks_to_end = |signal| matches!(signal, Signal::Terminate | Signal::Interrupt | Signal::Quit);
        if let Break(ended) = program.run_until(signals, asks_to_end, self.drain(drain, out)).await {
            return ended;
        }
        program.signal(Signal::Terminate);
        loop {
            if let Break(ended) = program.run_until(signals, |_| false, self.renew_for_ever(out)).await {
                return ended;
            }
        }
    }

    /// Takes the service out of service, and keeps its lease for `time`. It does not wait if the service was removed.
    async fn drain(&self, time: Duration, out: &mut Output) {
        let end = Instant::now() + time;
        if let Err(problem) = retry_for(time.max(RENEWAL_MIN), async || self.start_draining().await).await {
            return out.problem(format!("Error draining service \"{}\": {problem}", self.id()));
        }
        if self.phase.get() == LeasePhase::Draining && !time.is_zero() {
            out.problem(format!("Draining service for {}: {}", duration::format(time), self.id()));
            let Err(_elapsed) = timeout_at(end, self.renew_for_ever(out)).await;
        }
    }

    async fn start_draining(&self) -> Result<(), ClientError> {
        if self.phase.get() == LeasePhase::Unsent
            || self.send_request(LeaseRequest::Renew).await == LeaseOutcome::Removed
        {
            return Ok(());
        }
        self.phase.set(LeasePhase::Draining);
        match self.register().await {
            // The successor's registration has taken this instance out.
            Err(ClientError::Status { code: ID_TAKEN, .. }) => Ok(()),
            result => result.map(drop),
        }
    }

    async fn renew_for_ever(&self, out: &mut Output) -> ! {
        let mut renewal = LeaseRenewal::new(self.id(), self.lease);
        let mut step = renewal.first_step();
        while self.may_be_registered() {
            sleep(step.wait).await;
            let outcome = self.send_request(step.request).await;
            if outcome == LeaseOutcome::Removed {
                out.problem(format!(
                    "Service \"{}\" was drained and deregistered. The process keeps running.",
                    self.id()
                ));
                break;
            }
            step = renewal.next_step(step.request, outcome);
            if let Some(message) = &step.message {
                out.problem(message);
            }
        }
        std::future::pending().await
    }

    async fn send_request(&self, request: LeaseRequest) -> LeaseOutcome {
        if self.phase.get() == LeasePhase::Removed {
            return LeaseOutcome::Removed;
        }
        let limit = match request {
            LeaseRequest::Renew => self.renewal_timeout(),
            LeaseRequest::Register => self.lease.max(REGISTRATION_MIN),
        };
        let exchange = async {
            match request {
                LeaseRequest::Renew => {
                    let request = self.client.agent_request("/v1/agent/service/renew").segment(self.id());
                    self.client.put(request, None).await
                }
                LeaseRequest::Register => self.register().await.map(drop),
            }
        };
        match timeout(limit, exchange).await {
            Ok(Ok(())) => LeaseOutcome::Done,
            Ok(Err(ClientError::Status { code: 410, .. })) => {
                self.phase.set(LeasePhase::Removed);
                LeaseOutcome::Removed
            }
            // The service does not exist, or has no lease.
            Ok(Err(ClientError::Status { code: 404 | 400, .. })) if request == LeaseRequest::Renew => {
                LeaseOutcome::Forgotten
            }
            Ok(Err(ClientError::Status { code: 404, .. })) => LeaseOutcome::Forgotten,
            Ok(Err(error)) => LeaseOutcome::Failed(error.to_string()),
            Err(_) => LeaseOutcome::Failed(no_response(limit)),
        }
    }

    async fn deregister(&self, out: &mut Output) {
        if self.may_be_registered() {
            self.release(self.id(), out).await;
        }
    }

    /// Deregisters `id` once the agent has shown that it is this instance. If that fails for too long, it is left to the lease.
    async fn release(&self, id: &str, out: &mut Output) {
        let request = || self.client.agent_request("/v1/agent/service/deregister").segment(id);
        let attempt = async || match self.holds(id).await {
            Ok(true) => self.client.put(request(), None).await,
            Ok(false) | Err(ClientError::Status { code: 404, .. }) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(problem) = retry_for(self.lease.min(DEREGISTER_TIMEOUT), attempt).await {
            out.problem(format!(
                "Error deregistering service \"{id}\": {problem}. DNS stops returning it when its lease expires."
            ));
        }
    }
}

/// Repeats a request until it succeeds, for `limit` at most. The error describes the last failure.
async fn retry_for(limit: Duration, request: impl AsyncFn() -> Result<(), ClientError>) -> Result<(), String> {
    let mut problem = "no response".to_owned();
    let trying = async {
        while let Err(error) = request().await {
            problem = error.to_string();
            sleep(LEAVING_RETRY).await;
        }
    };
    timeout(limit, trying).await.map_err(|_| problem)
}
