//! `usher agent`: starts all parts, connects them, and stops them in order.
//!
//! ```text
//!   Config ─► sockets ─► Agent (catalog, Raft) ─► DNS, HTTP ─► banner, READY
//!                          ▲
//!   signals, HTTP requests, a failure ─► reload, leave, stop ─► exit code
//! ```
//!
//! Only this module holds all parts at once. An error at the start is one line on standard error, with exit code 1.

#![forbid(unsafe_code)]

mod auto_reload;
mod banner;
mod certificates;
mod dns_updates;
mod file_stamps;
pub mod forward_sockets;
pub mod forwards;
mod join_strings;
mod listeners;
pub mod open_files;
mod pid_file;
mod private_file;
mod running_agent;
mod secret_renewal;
mod secure_error;
mod secure_setup;
mod signals;
mod socket_handover;
mod startup_hints;

use std::{io::Write as _, process::ExitCode};

use usher_config::{self as config, AgentFlags, Config, ConfigError, ConfigFiles};
use usher_net::tls::TlsError;
use usher_telemetry::{
    audit::{AuditError, AuditLog},
    logging::LogHub,
};

use self::{listeners::BindError, running_agent::RunningAgent};

/// Reason why the agent did not start, or ended by itself.
#[derive(Debug, thiserror::Error)]
enum AgentError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Secure(#[from] secure_error::SecureError),
    #[error(transparent)]
    JoinString(#[from] join_strings::JoinStringError),
    #[error(transparent)]
    Listen(#[from] BindError),
    #[error(transparent)]
    Dns(#[from] usher_dns::serve::DnsListenError),
    #[error("Error starting agent: {0}")]
    Start(#[from] usher_cluster::agent::AgentStartError),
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
    #[error("cannot start the metrics: {0}")]
    Metrics(String),
}

/// Reason why a running agent keeps its configuration or its secrets.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
enum ReloadError {
    Config(#[from] ConfigError),
    Tls(#[from] TlsError),
    Certificates(#[from] AgentError),
    Listen(#[from] BindError),
    Audit(#[from] AuditError),
    Registrations(#[from] usher_local::LocalError),
    Secrets(#[from] secure_error::SecureError),
    JoinString(#[from] join_strings::JoinStringError),
    System(#[from] std::io::Error),
    Task(#[from] tokio::task::JoinError),
    #[error("the agent has no data directory")]
    NoDataDirectory,
}

impl AgentError {
    /// Advice for the operator, if there is any for this error.
    fn hint(&self, config: &Config) -> Option<String> {
        use usher_cluster::agent::AgentStartError;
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

/// Checks the files that an agent with this configuration needs. Returns a line for each certificate and each zone.
pub fn check_files(config: &Config) -> Result<Vec<String>, String> {
    let certificates = certificates::list(config).map_err(|error| error.to_string())?;
    let zones = config.dns.policy.zones.iter().filter(|_| !config.dns.addrs.is_empty());
    let zones = zones.map(|it| format!("{}: zone {}, {} records", it.path.display(), it.name, it.record_count()));
    let certificates =
        certificates.into_iter().map(|(path, ends)| format!("{}: certificate, valid until {ends}", path.display()));
    Ok(certificates.chain(zones).collect())
}

/// Runs an agent until it ends.
pub fn run(flags: AgentFlags) -> ExitCode {
    usher_platform::service::run(|| run_to_end(flags)).into()
}

fn run_to_end(mut flags: AgentFlags) -> u8 {
    let (config, is_secured) = match load_config(&mut flags) {
        Ok(loaded) => loaded,
        Err(error) => return fail(&error),
    };
    let log = match open_log(&config) {
        Ok(log) => log,
        Err(error) => return fail(&error),
    };
    log.print("==> Starting Usher agent...");
    match if is_secured { join_strings::write(&config) } else { Ok(Vec::new()) } {
        Ok(lines) => lines.into_iter().for_each(|line| log.print(line)),
        Err(error) => return fail(&error.into()),
    }
    open_files::raise_limit();
    let result = run_with(flags, config.clone(), log.clone(), is_secured);
    log.flush();
    match result {
        Ok(code) => code,
        Err(error) => {
            let advice = error.hint(&config).map(|advice| format!(" ({advice})"));
            print_error(&format!("{error}{}", advice.unwrap_or_default()));
            1
        }
    }
}

/// Loads the configuration, with the part that secures the agent. Returns whether there is one.
fn load_config(flags: &mut AgentFlags) -> Result<(Config, bool), AgentError> {
    let mut files = ConfigFiles::of(flags)?;
    let mut merged = config::merge(flags, &files)?;
    let secured_by = secure_setup::prepare(&merged, flags.dev)?;
    secure_setup::forget_join_string();
    let is_secured = secured_by.is_some();
    if let Some(file) = secured_by {
        // It comes first, so that the operator's files override it.
        files.insert_first(&file, flags)?;
        merged = config::merge(flags, &files)?;
        flags.config_files.insert(0, file);
    }
    Ok((config::build(merged, flags)?, is_secured))
}

fn fail(error: &AgentError) -> u8 {
    print_error(&error.to_string());
    1
}

/// Prints one line on standard error. If that fails, nothing else can be done.
fn print_error(text: &str) {
    let _closed = writeln!(std::io::stderr(), "==> {}", text.replace('\n', " "));
}

fn open_log(config: &Config) -> Result<LogHub, AgentError> {
    let log = LogHub::open(config.log.clone()).map_err(|source| AgentError::Log {
        path: config.log.file.as_ref().map(|file| file.path.clone()).unwrap_or_default(),
        source,
    })?;
    log.set_audit_log(config.audit.as_ref().map(AuditLog::open).transpose()?);
    log.install();
    Ok(log)
}

fn run_with(flags: AgentFlags, config: Config, log: LogHub, is_secured: bool) -> Result<u8, AgentError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let ended = runtime.block_on(async {
        let running = RunningAgent::start(flags, config, log).await?;
        if is_secured {
            running.keep_join_strings_current();
        }
        Ok(running.until_end().await)
    });
    // All parts have stopped. Threads that still wait, for example for a file system, are abandoned.
    runtime.shutdown_background();
    ended
}
