//! `usher services register -lease`: a service that is only healthy while its lease is renewed.
//!
//! Without a child process the lease is declared, and others renew it. With one (`-exec`) this process runs beside it
//! and forwards signals to it. If the agent is away, at the start or later, or has forgotten the service, the process runs
//! and is registered as soon as possible. If this process is killed, the lease expires and the service is removed.
//!
//! `machine` decides, and this module connects it to the agent, the program, the signals and the clock.

mod agent_link;
mod child;
mod machine;
mod port;

use std::{pin::pin, process::ExitCode, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{Fuse, OptionFuture},
};
use tokio::time::sleep;
use usher_client::{
    ApiClient,
    error::without_os_codes,
    request_target::RequestTarget,
    subprocess::{Signal, end_after, exit_code, listen_for_signals},
};
use usher_model::{ServiceDefinition, ServiceOrigin};
use usher_platform::process::{exit_signal, signal_number};
use usher_syntax::values::{go_duration, go_duration_or_zero};

use self::{
    agent_link::{AgentLink, SentRegistration},
    machine::{ExecAction, ExecEvent, ExecMachine, LeaseRequest},
    port::{PORT_VARIABLE, PortSource},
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
    service.origin = ServiceOrigin::Exec;
    let lease = *service.lease.get_or_insert(DEFAULT_LEASE);
    let is_announced = service.id.is_empty() || port_source != PortSource::Definition;
    if service.id.is_empty() {
        service.id = service.exec_id(port_source == PortSource::Free);
    }
    let limit = machine::request_timeout(lease);
    let link = AgentLink { client, service: &service, registration: request, limit, sent: SentRegistration::default() };
    let send =
        async |request, pause| link.send(request, pause).await.map(|outcome| ExecEvent::Responded(request, outcome));
    let mut machine = ExecMachine::new(&service.name, &service.id, lease, flags.drain.unwrap_or(DEFAULT_DRAIN));
    let mut signals = listen_for_signals().map_err(|error| CommandError::Other(format!("cannot listen: {error}")))?;
    let mut response = pin!(send(LeaseRequest::RegisterFirst, Duration::ZERO).fuse());
    let mut timer = pin!(Fuse::terminated());
    let (mut program, mut ended_program, mut status, mut spawn_code) = (None, None, None, None);
    let mut next_event = None;
    'events: loop {
        let event = match next_event.take() {
            Some(event) => event,
            None => tokio::select! {
                biased;
                Some(ended) = OptionFuture::from(program.as_mut().map(child::wait)) => {
                    (ended_program, status) = (program.take(), Some(ended));
                    ExecEvent::ProgramEnded
                }
                signal = signals.next() => ExecEvent::Signalled(signal),
                event = &mut response => event.context(format!("Error registering service \"{}\"", service.name))?,
                () = &mut timer => ExecEvent::TimeIsUp,
            },
        };
        for action in machine.next(event) {
            match action {
                ExecAction::Send(request, pause) => response.set(send(request, pause).fuse()),
                ExecAction::SetTimer(time) => timer.set(sleep(time).fuse()),
                ExecAction::StartProgram => match child::start(&flags.exec, variables(&service, is_announced, out)) {
                    Ok(started) => program = Some(started),
                    Err(error) => {
                        out.problem(without_os_codes(&error.to_string()));
                        (spawn_code, next_event) = (Some(error.code()), Some(ExecEvent::ProgramEnded));
                    }
                },
                ExecAction::Forward(signal) => program.iter().for_each(|program| program.forward(signal)),
                // Standard output belongs to the program.
                ExecAction::Tell(message) => out.problem(message),
                ExecAction::Exit => break 'events,
            }
        }
    }
    OptionFuture::from(ended_program.map(child::end_leftovers)).await;
    let status =
        status.transpose().map_err(|error| CommandError::Other(format!("cannot wait for the process: {error}")))?;
    let is_terminated = |status| exit_signal(status) == Some(signal_number(Signal::Terminate));
    Ok(match (status, machine.stop_signal) {
        (Some(status), Some(Signal::Terminate)) if is_terminated(status) => end_after(Signal::Terminate),
        (Some(status), _) => exit_code(status),
        (None, signal) => spawn_code.or_else(|| signal.map(end_after)).unwrap_or(ExitCode::FAILURE),
    })
}

/// Variables that the child process gets. A port in the environment stays: in a container it may differ from the published one.
fn variables(service: &ServiceDefinition, is_announced: bool, out: &mut Output) -> Vec<(&'static str, String)> {
    if is_announced {
        out.problem(format!("It has the ID {} and the port {}.", service.id, service.port));
    }
    let mut variables = vec![(ID_VARIABLE, service.id.to_string())];
    match (service.port, port::inherited()) {
        (0, _) => {}
        (port, None) => variables.push((PORT_VARIABLE, port.to_string())),
        (port, Some(inherited)) if port == i64::from(inherited) => {}
        (port, Some(inherited)) => {
            out.problem(format!("The service has the port {port}, but the process keeps {PORT_VARIABLE}={inherited}."))
        }
    }
    variables
}
