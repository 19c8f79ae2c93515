//! `usher agent`: starts all parts, connects them, and stops them in order.
//!
//! ```text
//!   Config ─► sockets ─► Agent (catalog, Raft) ─► DNS, HTTP ─► banner, READY
//!                          ▲
//!   signals, HTTP requests, a failure ─► reload, leave, stop ─► exit code
//! ```
//!
//! Only this module holds all parts at once. An error at the start goes to standard error, with exit code 1.

#![forbid(unsafe_code)]

mod api;
mod auto_reload;
mod banner;
mod certificates;
mod dns_updates;
mod file_stamps;
pub mod forward_sockets;
pub mod forwards;
mod free_memory;
mod host_address;
mod host_identity;
mod listeners;
mod node_names;
pub mod open_files;
mod pid_file;
mod process_conditions;
pub mod ready_socket;
pub mod reload_socket;
mod running_agent;
mod secure_setup;
mod service_manager;
mod signals;
mod socket_handover;
mod startup_hints;

use std::{io::Write as _, process::ExitCode, sync::Arc};

use usher_client::settings::process_environment;
use usher_cloud::auto_join;
use usher_cluster::agent::AgentStartError;
use usher_config::{self as config, AddressSettings, AgentFlags, AgentVariables, Config, ConfigError, ConfigFiles};
use usher_net::tls::TlsError;
use usher_platform::{
    service,
    supervisor::{self, FatalPanic},
    user::{NeededFiles, ProcessUser, UnknownUser},
};
use usher_telemetry::{
    audit::{AuditError, AuditGaps, AuditLog},
    logging::{JOURNAL_ERROR, LogHub},
};

use self::{
    host_address::{AddressChange, HostAddresses},
    listeners::BindError,
    running_agent::{AgentEnd, RunningAgent},
    secure_setup::SecuredAgent,
    service_manager::ServiceManager,
    socket_handover::HandedSockets,
};

/// Exit code if the sockets were passed to another process, such as a wrapper. The unit takes 1 for a stop; after this code it
/// closes them, so that the next start succeeds.
const UNUSABLE_SOCKETS: u8 = 2;

/// Reason why the agent did not start, or ended by itself.
#[derive(Debug, thiserror::Error)]
enum AgentError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Secure(#[from] secure_setup::SetupError),
    #[error(transparent)]
    User(#[from] UnknownUser),
    #[error(transparent)]
    Listen(#[from] BindError),
    #[error(transparent)]
    Dns(#[from] usher_dns::serve::DnsListenError),
    #[error("Error starting agent: {0}")]
    Start(#[from] AgentStartError),
    #[error("Error starting agent: enable_agent_tls_for_checks: {0}")]
    Certificates(TlsError),
    #[error("Error starting agent: {0}")]
    Tls(#[from] TlsError),
    #[error("{certificate} has expired on {ended}, while the certificate in use is still valid")]
    ExpiredCertificate { certificate: String, ended: String },
    #[error("cannot write the log file {path}: {source}")]
    Log { path: String, source: std::io::Error },
    #[error(transparent)]
    Audit(#[from] AuditError),
    #[error("cannot write the pid file {path}: {source}")]
    PidFile { path: String, source: std::io::Error },
    #[error("cannot start: {0}")]
    System(#[from] std::io::Error),
    #[error(transparent)]
    Panic(#[from] FatalPanic),
    #[error("cannot start the metrics: {0}")]
    Metrics(#[from] usher_telemetry::metrics::RecorderInstalled),
}

/// Reason why a running agent keeps its configuration.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
enum ReloadError {
    Config(#[from] ConfigError),
    Tls(#[from] TlsError),
    Certificates(#[from] AgentError),
    Dns(#[from] usher_dns_core::answer_config::AnswerConfigError),
    Listen(#[from] BindError),
    Audit(#[from] AuditError),
    Registrations(#[from] usher_local::LocalError),
    System(#[from] std::io::Error),
    Task(#[from] tokio::task::JoinError),
}

impl AgentError {
    /// Advice for the operator, if there is any for this error.
    fn hint(&self, config: &Config) -> Option<String> {
        match self {
            Self::Listen(error) => startup_hints::listen_error_hint(&error.place, &error.source, config),
            Self::Dns(error) => startup_hints::listen_error_hint(&error.address.to_string(), &error.source, config),
            Self::Start(AgentStartError::Listen { address, source, .. }) => {
                startup_hints::listen_error_hint(&address.to_string(), source, config)
            }
            _ => None,
        }
    }
}

/// A file that an agent with some configuration needs, and cannot use.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct UnusableFile(AgentError);

/// Checks the files that an agent with this configuration needs. Returns a line for each certificate and each zone.
pub fn check_files(config: &Config) -> Result<Vec<String>, UnusableFile> {
    let certificates = certificates::list(config).map_err(UnusableFile)?;
    let zones = config.dns.policy.zones.iter().filter(|_| !config.dns.addrs.is_empty());
    let zones = zones.map(|zone| {
        let noun = if zone.record_count() == 1 { "record" } else { "records" };
        format!("{}: zone {}, {} {noun}", zone.path.display(), zone.name, zone.record_count())
    });
    let certificates =
        certificates.into_iter().map(|(path, ends)| format!("{}: certificate, valid until {ends}", path.display()));
    Ok(certificates.chain(zones).collect())
}

/// Runs an agent until it ends.
pub fn run(flags: AgentFlags) -> ExitCode {
    service::run(|| run_to_end(flags).unwrap_or_else(|error| fail(&error))).into()
}

/// Returns the exit code.
fn run_to_end(mut flags: AgentFlags) -> Result<u8, AgentError> {
    supervisor::install();
    let handover = match service::take_handover() {
        Ok(handover) => handover,
        Err(error) => {
            print_error(&format!("cannot take the sockets that the service manager has kept: {error}"));
            return Ok(UNUSABLE_SOCKETS);
        }
    };
    let mut sockets = HandedSockets::take(handover.sockets)?;
    let manager = ServiceManager::take_from_environment(handover.watchdog_timeout);
    let _pid_file = manager.write_pid_file();
    flags.variables = AgentVariables::read(process_environment);
    let (mut config, secured, mut addresses) = load_config(&mut flags)?;
    if addresses.obstacle().is_some() {
        // Nobody reads them for an unknown time.
        sockets.retain(|_| false, |_| false);
        if !addresses.wait_for_start(&manager)? {
            return Ok(manager.exit_code_after_signal(0));
        }
        flags.addresses = addresses.own();
        config = config::load(&flags, auto_join::parse_entry)?;
    }
    let user = change_user(&config)?;
    close_unused(&mut sockets, &config);
    let audit_gaps = Arc::default();
    let log = open_log(&config, &audit_gaps)?;
    log.print("==> Starting Usher agent...");
    user.iter().for_each(|user| log.print(format!("==> Running as the user {user}")));
    flags.variables.names().for_each(|name| log.print(format!("==> Using the settings in {name}")));
    if let Some(secured) = secured.as_ref().filter(|_| config.agent.server) {
        secure_setup::server_banner(&secured.directory).into_iter().for_each(|line| log.print(line));
    }
    open_files::raise_limit();
    let secure = secured.map(|secured| secured.options);
    let start = RunningAgent::start(flags, config.clone(), secure, log.clone(), audit_gaps.clone(), manager, sockets);
    let result = run_with(start, config.clone(), addresses, &log, &audit_gaps);
    log.flush();
    Ok(match result {
        Ok(AgentEnd::Exit(code)) => code,
        Ok(AgentEnd::AddressChanged(change)) => restart_after(change),
        Err(AgentError::Start(AgentStartError::Open(refusal))) => {
            refusal.to_string().lines().for_each(print_error);
            1
        }
        Err(error) => {
            let advice = error.hint(&config).map(|advice| format!(" ({advice})"));
            print_error(&format!("{error}{}", advice.unwrap_or_default()));
            1
        }
    })
}

/// Closes the sockets of the previous process that this configuration does not have.
fn close_unused(sockets: &mut HandedSockets, config: &Config) {
    let dns = usher_dns::serve::expand_wildcard(&config.dns.addrs);
    sockets.retain(
        |socket| socket_handover::binding_of(socket).is_some_and(|(_, address)| dns.contains(&address)),
        |socket| config.forward.forwards.iter().any(|forward| forward_sockets::belongs_to(socket, &forward.listen)),
    );
}

/// Starts the agent again, or exits with an error so that the service manager does.
fn restart_after(change: AddressChange) -> u8 {
    if service::is_run_by_systemd() {
        print_error(&format!("{change}: exiting, to be restarted by systemd"));
    } else {
        let Err(error) = usher_platform::process::restart_in_place();
        print_error(&format!("{change}: start the agent again ({error})"));
    }
    1
}

/// Loads the configuration, with the part that secures the agent and the addresses of its last start.
fn load_config(flags: &mut AgentFlags) -> Result<(Config, Option<SecuredAgent>, HostAddresses), AgentError> {
    let mut files = ConfigFiles::of(flags)?;
    let mut merged = config::merge(flags, &files)?;
    let secured_by = secure_setup::prepare(&merged, flags.dev)?;
    secure_setup::forget_join_string();
    if let Some(file) = secured_by.as_ref().map(|secured| secured.directory.config_file()) {
        // It comes first, so that the operator's files override it.
        files.insert_first(&file, flags)?;
        merged = config::merge(flags, &files)?;
        flags.config_files.insert(0, file);
    }
    let addresses = HostAddresses::recall(AddressSettings::of(&merged, flags.dev)?);
    flags.addresses = addresses.own();
    Ok((config::build(merged, flags, auto_join::parse_entry)?, secured_by, addresses))
}

/// Changes to the user that the environment asks for, and returns it. A container that forbids this keeps working as root.
fn change_user(config: &Config) -> Result<Option<ProcessUser>, AgentError> {
    let Some(user) = ProcessUser::requested()? else { return Ok(None) };
    // With -dev the data directory has only tokens.
    let directory = config.agent.data_dir.as_deref().or(config.agent.acl.tokens_dir.as_deref());
    let changed = user.assume(NeededFiles { directory, socket: None });
    Ok(changed.inspect_err(|error| print_error(&error.to_string())).ok())
}

fn fail(error: &AgentError) -> u8 {
    print_error(&error.to_string());
    1
}

/// Prints one line on standard error. If that fails, nothing else can be done.
fn print_error(text: &str) {
    let priority = if service::is_journal(std::io::stderr()) { JOURNAL_ERROR } else { "" };
    let text = usher_client::error::without_os_codes(text).replace('\n', " ");
    let _closed = writeln!(std::io::stderr(), "{priority}==> {text}");
}

fn open_log(config: &Config, audit_gaps: &Arc<AuditGaps>) -> Result<LogHub, AgentError> {
    let log = LogHub::open(config.log.clone()).map_err(|source| AgentError::Log {
        path: config.log.file.as_ref().map_or_default(|file| file.path.clone()),
        source,
    })?;
    log.set_audit_log(config.audit.as_ref().map(|options| AuditLog::open(options, audit_gaps)).transpose()?);
    log.install();
    Ok(log)
}

fn run_with(
    start: impl Future<Output = Result<RunningAgent, AgentError>>,
    config: Config,
    addresses: HostAddresses,
    log: &LogHub,
    audit_gaps: &AuditGaps,
) -> Result<AgentEnd, AgentError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let running = async {
        let agent = start.await?;
        usher_platform::tasks::spawn(host_identity::remember(agent.agent.clone(), config));
        tokio::select! {
            end = agent.until_end(addresses) => Ok(end),
            never = usher_platform::process::reap_orphans(None) => never,
        }
    };
    let ended = runtime.block_on(async {
        tokio::select! {
            biased;
            // No orderly shutdown follows, since that may wait for the task that has panicked.
            panic = supervisor::wait_for_fatal_panic() => Err(panic.into()),
            ended = running => ended,
        }
    });
    let _unwritten_events = log.audit_log().and_then(|audit| {
        let error = audit.flush().err()?;
        tracing::warn!(target: "agent", %error, "The last events may be missing from the audit log");
        Some(audit.begin_change())
    });
    if let Err(error) = audit_gaps.close() {
        tracing::warn!(target: "agent", %error, "The next start will report a gap in the audit log");
    }
    // All parts have stopped. Threads that still wait, for example for a file system, are abandoned.
    runtime.shutdown_background();
    ended
}
