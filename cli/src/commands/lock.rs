//! `usher lock`: runs a child process while a lock is held.
//!
//! ```text
//!   session ─► acquire ─► start the program ─► exit, loss of the lock, or a signal ─► release ─► cleanup
//!      └─ renewed in the background
//! ```
//!
//! The holder gives up before another client can acquire the lock: see [`usher_client::lock::hold`].

use std::{
    io::{self, IsTerminal as _},
    pin::{Pin, pin},
    process::{ExitCode, ExitStatus, Stdio},
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep, timeout};
use usher_client::{
    ApiClient, ClientError,
    flags::ClusterFlags,
    lock::{
        acquire::{AcquireOutcome, acquire},
        hold::{RETRY_PAUSE, STOP_TIME, SessionEnd, keep_session, wait_until_lost},
        keys::LockKeys,
        release::{CleanupOutcome, clean_up, release},
        session::LockSession,
        stop_notice::StopNotice,
        store::LockStore as _,
    },
    subprocess::{ChildCommand, ChildProcess, Signal, describe_exit, end_after, listen_for_signals},
};
use usher_model::{LOCK_DELAY, MAX_LOCK_DELAY};
use usher_platform::process::SignalListener;
use usher_syntax::{duration, values::go_int};

use super::error::{CommandError, ErrorContext};
use crate::output::{Output, progress::waiting_for};

/// Maximum time for the release. After that, the lock ends with its session.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);
/// The error after a signal or a timeout, as Consul words it.
const NOT_ACQUIRED: &str = "Shutdown triggered or timeout during lock acquisition";
/// Exit code if the child process has failed, or has lost its lock.
const CHILD_FAILED: u8 = 2;

/// Run a command under a distributed lock
///
/// Waits until the lock at the given prefix is free, and runs the command with the environment variable
/// CONSUL_LOCK_HELD. If the lock is lost, the command and all its child processes get SIGTERM, and SIGKILL five seconds
/// later. The lock is compatible with those of Consul's clients.
///
/// Exits with 2 if the command fails or loses its lock, and with 1 after other errors.
///
/// Examples:
///     usher lock jobs/backup /usr/local/bin/backup
///     usher lock -n=3 -timeout=1m jobs/index 'make index'
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher lock [OPTIONS] PREFIX CHILD...")]
pub struct Args {
    /// Maximum number of holders.
    #[arg(long, value_name = "number", value_parser = go_int, default_value = "1")]
    n: i64,
    /// Name of the session. The default contains the prefix.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
    /// Number of consecutive failed requests, one second apart, after which the lock is considered lost. By default it is
    /// kept for as long as nobody else can get it.
    #[arg(long, value_name = "number", value_parser = go_int)]
    monitor_retry: Option<i64>,
    /// Maximum time to wait for the lock, such as 30s. The default is no limit.
    #[arg(long, alias = "try", value_name = "time", value_parser = nanoseconds, default_value = "0",
          hide_default_value = true)]
    timeout: i64,
    /// Time for which nobody gets the lock after its holder has failed, from 15s (the default) to 60s. The command keeps
    /// running without servers until 5s before that.
    #[arg(long, value_name = "time", value_parser = parse_lock_delay)]
    lock_delay: Option<Duration>,
    /// Pass standard input to the child process.
    #[arg(long)]
    pass_stdin: bool,
    /// Exit with 2 if the command fails. With false, its failure is only printed.
    #[arg(long, action = clap::ArgAction::Set, num_args = 0..=1, default_value_t = true, default_missing_value = "true")]
    child_exit_code: bool,
    /// Run the command in a shell. Otherwise it is executed directly.
    #[arg(long, action = clap::ArgAction::Set, num_args = 0..=1, default_value_t = true, default_missing_value = "true")]
    shell: bool,
    /// Print each step.
    #[arg(long)]
    verbose: bool,
    /// Prefix of the lock, and the command to run.
    #[arg(last = true, value_name = "prefix")]
    words: Vec<String>,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

fn nanoseconds(text: &str) -> Result<i64, String> {
    duration::parse(text).map_err(|error| error.to_string())
}

/// Servers shorten a delay above their limit without an error, which would allow two holders.
fn parse_lock_delay(text: &str) -> Result<Duration, String> {
    let delay = duration::from_nanos(nanoseconds(text)?);
    if (LOCK_DELAY..=MAX_LOCK_DELAY).contains(&delay) {
        return Ok(delay);
    }
    Err(format!("must be between {}s and {}s", LOCK_DELAY.as_secs(), MAX_LOCK_DELAY.as_secs()))
}

/// The validated arguments.
#[derive(Debug, PartialEq, Eq)]
struct LockOptions {
    prefix: String,
    child: Vec<String>,
    name: String,
    holders: u64,
    retries: Option<u32>,
    timeout: Option<Duration>,
}

impl LockOptions {
    fn from_args(args: &Args) -> Result<Self, CommandError> {
        let usage = |text: &str| Err(CommandError::Usage(text.to_owned()));
        let Ok(holders @ 1..) = u64::try_from(args.n) else { return usage("Lock holder limit must be positive") };
        let (prefix, child) = match args.words.as_slice() {
            [prefix, dashes, child @ ..] if dashes == "--" && !child.is_empty() => (prefix, child),
            [prefix, child @ ..] if !child.is_empty() => (prefix, child),
            _ => return usage("Key prefix and child command must be specified"),
        };
        if child.first().is_some_and(|word| word.starts_with('-')) {
            return usage("The command begins with a dash. Flags must come before the prefix");
        }
        if args.timeout < 0 {
            return usage("Timeout must be positive");
        }
        let Ok(retries) = args.monitor_retry.map(u32::try_from).transpose() else {
            return usage("Number for 'monitor-retry' must be >= 0");
        };
        let prefix = prefix.trim_prefix('/').to_owned();
        let name = match args.name.as_str() {
            // All readers of sessions see the name, and a command line may have a password.
            "" => format!("Consul lock at '{prefix}'"),
            name => name.to_owned(),
        };
        let timeout = (args.timeout > 0).then(|| duration::from_nanos(args.timeout));
        Ok(Self { prefix, child: child.to_vec(), name, holders, retries, timeout })
    }
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let options = LockOptions::from_args(args)?;
    let _agent = client.agent_self().await.context("Error querying agent")?;
    let mut signals = listen_for_signals().map_err(|error| CommandError::Other(format!("cannot listen: {error}")))?;
    let started = Instant::now();
    let time_left = || options.timeout.map(|limit| limit.saturating_sub(started.elapsed()));
    let mut is_waiting = false;
    loop {
        let store =
            match LockSession::open(client, &options.name, args.lock_delay.unwrap_or(LOCK_DELAY), options.holders > 1)
                .await
            {
                // A standby outlasts a time without a leader.
                Err(ClientError::Status { code: 500.., .. }) if is_waiting && time_left() != Some(Duration::ZERO) => {
                    match timeout(RETRY_PAUSE, next_shutdown_signal(&mut signals)).await {
                        Ok(_) => return Err(CommandError::Other(NOT_ACQUIRED.into())),
                        Err(_) => continue,
                    }
                }
                opened => opened.context("Lock acquisition failed: failed to create session")?,
            };
        is_waiting = true;
        let keys = LockKeys::new(&options.prefix, options.holders, store.id());
        let mut lock_run = LockRun { args, plan: &options, keys: &keys, store: &store, signals: &mut signals, out };
        lock_run.print_verbose(match options.holders {
            1 => format!("Setting up lock at path: {}", keys.lock_key()),
            more => format!("Setting up semaphore (limit {more}) at prefix: {}", options.prefix),
        })?;
        let Some(held) = lock_run.acquire_and_run(time_left()).await.transpose() else { continue };
        let released = lock_run.release(held.is_ok()).await;
        let end = held?;
        released?;
        return Ok(match end {
            ChildEnd::Succeeded => ExitCode::SUCCESS,
            ChildEnd::Failed if !args.child_exit_code => ExitCode::SUCCESS,
            ChildEnd::Failed | ChildEnd::LostLock => ExitCode::from(CHILD_FAILED),
            ChildEnd::Stopped(signal) => end_after(signal),
        });
    }
}

/// The way in which the child process has ended.
enum ChildEnd {
    Succeeded,
    Failed,
    LostLock,
    /// This command got the signal, and the child process did not end with success.
    Stopped(Signal),
}

/// Future that completes when the session ends unexpectedly.
type SessionEndFuture<'a> = Pin<&'a mut (dyn Future<Output = SessionEnd> + 'a)>;

/// The part of the command that uses one session.
struct LockRun<'a> {
    args: &'a Args,
    plan: &'a LockOptions,
    keys: &'a LockKeys,
    store: &'a LockSession<'a>,
    signals: &'a mut SignalListener,
    out: &'a mut Output,
}

impl LockRun<'_> {
    fn print_verbose(&mut self, text: impl AsRef<str>) -> Result<(), CommandError> {
        if self.args.verbose {
            self.out.step(text)?;
        }
        Ok(())
    }

    /// Acquires the lock and runs the child process. `None` if the session is lost before that.
    async fn acquire_and_run(&mut self, limit: Option<Duration>) -> Result<Option<ChildEnd>, CommandError> {
        self.print_verbose("Attempting lock acquisition")?;
        let store = self.store;
        let mut renewing = pin!(keep_session(store, self.keys, store.opened_at()));
        let subject = format!("the lock at {}", self.plan.prefix);
        let acquired = tokio::select! {
            acquired = waiting_for(&subject, acquire(store, self.keys, limit)) => {
                acquired.map_err(|error| error.to_string())
            }
            end = &mut renewing => match end {
                SessionEnd::Unknown | SessionEnd::Expired => return Ok(None),
                SessionEnd::AgentGone => Err("the agent is shutting down".to_owned()),
            },
            _ = next_shutdown_signal(self.signals) => Ok(AcquireOutcome::TimedOut),
        };
        match acquired {
            Ok(AcquireOutcome::Held) => self.run_child(renewing).await.map(Some),
            Ok(AcquireOutcome::TimedOut) => Err(CommandError::Other(NOT_ACQUIRED.into())),
            Err(error) => Err(CommandError::Other(format!("Lock acquisition failed: {error}"))),
        }
    }

    /// Runs the child process until it ends or has to be terminated.
    async fn run_child(&mut self, mut renewing: SessionEndFuture<'_>) -> Result<ChildEnd, CommandError> {
        self.print_verbose("Starting handler")?;
        let command = ChildCommand::from_words(&self.plan.child, self.args.shell);
        let mut program = match start_child(&command, self.args.pass_stdin) {
            Ok(program) => program,
            Err(error) => {
                self.out.problem(format!("Error starting handler: {error}"));
                return Ok(ChildEnd::Failed);
            }
        };
        let mut watching = pin!(wait_until_lost(self.store, self.keys, self.plan.retries));
        let stop_signal = loop {
            tokio::select! {
                biased;
                ended = program.wait() => {
                    let succeeded = self.report_exit(&ended);
                    self.print_verbose("Child terminated, releasing lock")?;
                    // A service manager may signal both processes at once.
                    let stop = next_shutdown_signal(self.signals).now_or_never();
                    return Ok(if succeeded { ChildEnd::Succeeded } else { stop.map_or(ChildEnd::Failed, ChildEnd::Stopped) });
                }
                signal = self.signals.next() => match signal {
                    Signal::User1 | Signal::User2 => program.forward(signal),
                    _ => break Some(signal),
                },
                _ = &mut watching => break None,
                _ = &mut renewing => break None,
            }
        };
        // The child process is terminated even if messages cannot be printed.
        match stop_signal {
            Some(_) => _ = self.print_verbose("Shutdown triggered, killing child"),
            None => self.out.problem("Lock lost, killing child"),
        }
        let _ignored = self.print_verbose(format!("Terminating child pid {}", program.id()));
        let ended = match program.terminate(STOP_TIME).await {
            Some(ended) => {
                let _ignored = self.print_verbose("Child terminated");
                ended
            }
            None => {
                let _ignored =
                    self.print_verbose(format!("Child did not exit after grace period of {}s", STOP_TIME.as_secs()));
                let _ignored = self.print_verbose(format!("Killing child pid {}", program.id()));
                program.kill().await
            }
        };
        Ok(match (self.report_exit(&ended), stop_signal) {
            (_, None) => ChildEnd::LostLock,
            (true, Some(_)) => ChildEnd::Succeeded,
            (false, Some(signal)) => ChildEnd::Stopped(signal),
        })
    }

    /// Reports a failure of the child process. Returns whether it succeeded.
    fn report_exit(&mut self, ended: &io::Result<ExitStatus>) -> bool {
        let problem = match ended {
            Ok(status) if status.success() => return true,
            Ok(status) => describe_exit(*status),
            Err(error) => error.to_string(),
        };
        self.out.problem(format!("Error running handler: {problem}"));
        false
    }

    /// Releases the lock. If it was held, its key is deleted unless the lock is in use.
    async fn release(&mut self, held: bool) -> Result<(), CommandError> {
        let store = self.store;
        let releasing = async {
            while let Err(error) = release(store, self.keys).await {
                // Only an agent that restarts is worth waiting for.
                if store.stop_notice().is_none_or(StopNotice::ends_sessions) {
                    return Err(format!("Lock release failed: {error}"));
                }
                sleep(RETRY_PAUSE).await;
            }
            store.close().await.map_err(|error| format!("Lock release failed: {error}"))?;
            if !held {
                return Ok(None);
            }
            let cleaned = clean_up(store, self.keys).await;
            cleaned.map(Some).map_err(|error| format!("Lock cleanup failed: {error}"))
        };
        let released = timeout(RELEASE_TIMEOUT, releasing).await;
        match released.unwrap_or_else(|_| {
            Err("Lock release failed: timeout; the lock is released when its session expires".into())
        }) {
            Ok(None) => Ok(()),
            Ok(Some(CleanupOutcome::Gone)) => self.print_verbose("Cleanup succeeded"),
            Ok(Some(CleanupOutcome::InUse)) => self.print_verbose("Cleanup aborted, lock in use"),
            Err(problem) => Err(CommandError::Other(problem)),
        }
    }
}

/// Starts the child process. Killing this command releases the lock, so the child process must end with it.
fn start_child(command: &ChildCommand, pass_stdin: bool) -> io::Result<ChildProcess> {
    let (_, mut process) = command.to_process();
    process.stdin(if pass_stdin { Stdio::inherit() } else { Stdio::null() });
    process.env("CONSUL_LOCK_HELD", "true").env("USHER_LOCK_HELD", "true");
    ChildProcess::start_tied(&mut process, pass_stdin && io::stdin().is_terminal())
}

/// Waits for a signal that ends this command.
async fn next_shutdown_signal(signals: &mut SignalListener) -> Signal {
    loop {
        match signals.next().await {
            Signal::User1 | Signal::User2 => {}
            signal => return signal,
        }
    }
}
