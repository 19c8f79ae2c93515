//! The service manager of Windows.

use std::{
    ffi::OsString,
    io,
    os::windows::io::AsRawHandle as _,
    path::{Path, PathBuf},
    sync::{
        Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use windows_service::{
    define_windows_service,
    service::{self, ServiceAccess, ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceType},
    service_control_handler::{self, ServiceControlHandlerResult, ServiceStatusHandle},
    service_dispatcher,
    service_manager::{ServiceManager, ServiceManagerAccess},
};

use super::states::{OwnState, ServiceStatus};
use crate::{
    process::{Signal, raise, with_main_stack},
    system::unavailable,
};

/// The manager ignores the name of a service that has a process of its own.
const NAME: &str = "usher";
/// Time that the manager is told to allow for a start or a stop.
const PENDING_TIME: Duration = Duration::from_secs(60);

type AgentMain = Box<dyn FnOnce() -> u8 + Send>;

/// The manager calls a function without arguments, which finds the agent here.
static AGENT: Mutex<Option<AgentMain>> = Mutex::new(None);
static MANAGER: OnceLock<ServiceStatusHandle> = OnceLock::new();
static IS_ASKED_TO_STOP: AtomicBool = AtomicBool::new(false);

/// Runs an agent and returns its exit code: as a service if the service manager has started this process.
pub fn run(agent: impl FnOnce() -> u8 + Send + 'static) -> u8 {
    *AGENT.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(agent));
    // A service has no standard output. For any other process the call fails, under Wine only after seconds.
    if !io::stdout().as_raw_handle().is_null() {
        return run_agent();
    }
    match service_dispatcher::start(NAME, service_entry) {
        Ok(()) => 0,
        Err(_) => run_agent(),
    }
}

fn run_agent() -> u8 {
    let agent = AGENT.lock().unwrap_or_else(PoisonError::into_inner).take();
    agent.map_or(1, with_main_stack)
}

define_windows_service!(service_entry, run_service);

fn run_service(_arguments: Vec<OsString>) {
    let Ok(manager) = service_control_handler::register(NAME, handle_control) else { return };
    MANAGER.get_or_init(|| manager);
    // There is nobody else to tell of these errors.
    let _ = report(ServiceState::StartPending, 0);
    let code = run_agent();
    // An agent that is stopped without leaving the cluster exits with 1, which is no failure of the service.
    let _ = report(ServiceState::Stopped, if IS_ASKED_TO_STOP.load(Ordering::Relaxed) { 0 } else { code });
}

fn handle_control(control: ServiceControl) -> ServiceControlHandlerResult {
    match control {
        ServiceControl::Stop | ServiceControl::Shutdown => {
            IS_ASKED_TO_STOP.store(true, Ordering::Relaxed);
            let _ = report(ServiceState::StopPending, 0);
            raise(Signal::Terminate);
        }
        ServiceControl::ParamChange => raise(Signal::Hangup),
        ServiceControl::Interrogate => {}
        _ => return ServiceControlHandlerResult::NotImplemented,
    }
    ServiceControlHandlerResult::NoError
}

fn report(state: ServiceState, code: u8) -> io::Result<()> {
    let Some(manager) = MANAGER.get() else { return Ok(()) };
    let accepted = ServiceControlAccept::STOP | ServiceControlAccept::SHUTDOWN | ServiceControlAccept::PARAM_CHANGE;
    let is_pending = matches!(state, ServiceState::StartPending | ServiceState::StopPending);
    let status = service::ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state: state,
        controls_accepted: if state == ServiceState::Running { accepted } else { ServiceControlAccept::empty() },
        exit_code: if code == 0 { ServiceExitCode::NO_ERROR } else { ServiceExitCode::ServiceSpecific(code.into()) },
        checkpoint: 0,
        wait_hint: if is_pending { PENDING_TIME } else { Duration::ZERO },
        process_id: None,
    };
    manager.set_service_status(status).map_err(system_error)
}

/// Does nothing unless this process is a service.
pub fn notify(state: OwnState) -> io::Result<()> {
    match state {
        OwnState::Ready if !IS_ASKED_TO_STOP.load(Ordering::Relaxed) => report(ServiceState::Running, 0),
        OwnState::Ready | OwnState::Responsive | OwnState::Watched(_) | OwnState::Reloading => Ok(()),
        OwnState::Stopping => report(ServiceState::StopPending, 0),
    }
}

/// The state of a service by its name.
pub async fn status_of(name: &str) -> io::Result<ServiceStatus> {
    let name = name.to_owned();
    let query = move || {
        let manager = ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CONNECT)?;
        manager.open_service(name, ServiceAccess::QUERY_STATUS)?.query_status()
    };
    let state = crate::blocking::run(query).await?.map_err(system_error)?.current_state;
    Ok(ServiceStatus { is_running: Some(state == ServiceState::Running), text: format!("{state:?}") })
}

fn system_error(error: windows_service::Error) -> io::Error {
    match error {
        windows_service::Error::Winapi(error) => error,
        other => io::Error::other(other),
    }
}

/// There is no syslog daemon.
pub enum SyslogSocket {}

impl SyslogSocket {
    pub fn default_path() -> io::Result<PathBuf> {
        Err(unavailable("syslog"))
    }

    pub fn connect(_: &Path, _write_timeout: Duration) -> io::Result<Self> {
        Err(unavailable("syslog"))
    }

    pub fn send(&self, _packet: &[u8]) -> io::Result<()> {
        match *self {}
    }
}
