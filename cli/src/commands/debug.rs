//! `usher debug`: records an agent's activity in an archive.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use clap::ArgAction;
use flate2::{Compression, write::GzEncoder};
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use usher_client::{ApiClient, ClientError, flags::HttpFlags, request_target::RequestTarget};
use usher_model::api::AgentSelf;
use usher_platform::fs::{IfExists, PRIVATE, create, create_owner_only_directory, sync_all};
use usher_syntax::values::go_duration;

use super::{CommandError, error::ErrorContext, format::pretty_json};
use crate::output::{Output, progress::waiting_for};

/// Record an agent's activity, to investigate a problem
///
/// Writes an archive with information about the agent, its host and the other
/// members, with its metrics, and with its log at the level debug, whatever its
/// own log shows. Profiles need enable_debug. Tokens and keys are omitted, but
/// names and addresses are not: review the archive before you share it.
///
/// Examples:
///     usher debug -duration=1m -interval=10s -output=slow-agent
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Part to record. The default is all. May be given several times.
    #[arg(long, value_name = "part", value_enum, action = ArgAction::Append)]
    capture: Vec<CaptureTarget>,
    /// Duration of the recording.
    #[arg(long, value_name = "duration", value_parser = go_duration, default_value = "2m")]
    duration: Duration,
    /// Interval at which metrics and profiles are read. The default is 30s.
    #[arg(long, value_name = "duration", value_parser = go_duration)]
    interval: Option<Duration>,
    /// Name of the archive without its extension, .tar.gz. The default is usher-debug- and a time.
    #[arg(long, value_name = "path")]
    output: Option<PathBuf>,
    /// Pack the recorded directory into an archive.
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, default_value_t = true, default_missing_value = "true")]
    archive: bool,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Part of a recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum CaptureTarget {
    Agent,
    Host,
    #[value(alias = "cluster")]
    Members,
    Metrics,
    Logs,
    Pprof,
}

const ALL: [CaptureTarget; 6] = [
    CaptureTarget::Agent,
    CaptureTarget::Host,
    CaptureTarget::Members,
    CaptureTarget::Metrics,
    CaptureTarget::Logs,
    CaptureTarget::Pprof,
];
/// Default interval.
const INTERVAL: Duration = Duration::from_secs(30);
/// Minimum duration and minimum interval of a recording.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Additional time to wait for a response, because the agent may have problems.
const GRACE: Duration = Duration::from_secs(10);

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let interval = args.interval.unwrap_or(args.duration.min(INTERVAL));
    if interval < MIN_INTERVAL || args.duration < interval {
        return Err(CommandError::Usage(
            "-interval must be at least 1s, and -duration at least as long as -interval".into(),
        ));
    }
    let agent = client.agent_self().await.context("Error querying agent")?;
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let directory = args.output.clone().unwrap_or_else(|| PathBuf::from(format!("usher-debug-{seconds}")));
    // Removes a slash at the end.
    let directory: PathBuf = directory.components().collect();
    let archive = archive_path(&directory);
    if args.archive && archive.exists() {
        return Err(cannot_write(&archive)(io::ErrorKind::AlreadyExists.into()));
    }
    // Only the owner may read the addresses and names in it.
    create_owner_only_directory(&directory).map_err(cannot_write(&directory))?;
    let recording = Recording { client, directory: &directory, interval, parts: &args.capture };
    recording.write_index(args, &agent)?;
    out.step(format!(
        "Recording agent '{}' for {}s, or until Ctrl-C",
        agent.config.node_name,
        args.duration.as_secs()
    ))?;
    let until = Instant::now() + args.duration;
    for problem in recording.capture_once().await {
        out.problem(problem.to_string());
    }
    let samples_and_log = async { tokio::join!(recording.samples(until), recording.log(until)) };
    tokio::select! {
        (samples, log) = waiting_for("the end of the recording", samples_and_log) => {
            samples.into_iter().chain(log.err()).for_each(|problem| out.problem(problem.to_string()));
        }
        _ = tokio::signal::ctrl_c() => {}
    }
    let saved = if args.archive { pack(&directory, &archive)? } else { directory };
    out.line(format!("Saved {}", saved.display()))?;
    Ok(ExitCode::SUCCESS)
}

fn archive_path(directory: &Path) -> PathBuf {
    let mut name = directory.as_os_str().to_owned();
    name.push(".tar.gz");
    name.into()
}

fn cannot_write(path: &Path) -> impl Fn(io::Error) -> CommandError {
    move |error| CommandError::Other(format!("cannot write {}: {error}", path.display()))
}

/// Adds advice if the agent refuses to return profiles.
fn with_hint(error: CommandError) -> CommandError {
    match error {
        CommandError::Request { source: ClientError::Status { code: ..500, .. }, .. } => {
            CommandError::Other(format!("{error}: without ACLs, profiles need enable_debug = true"))
        }
        other => other,
    }
}

/// Packs a directory into an archive, and removes the directory.
fn pack(directory: &Path, archive: &Path) -> Result<PathBuf, CommandError> {
    let packed = || {
        let file = create(archive, IfExists::Fail, PRIVATE)?;
        let mut builder = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        builder.append_dir_all(directory.file_name().unwrap_or_default(), directory)?;
        sync_all(&builder.into_inner()?.finish()?)?;
        fs::remove_dir_all(directory)
    };
    packed().map_err(cannot_write(archive))?;
    Ok(archive.to_owned())
}

struct Recording<'a> {
    client: &'a ApiClient,
    directory: &'a Path,
    interval: Duration,
    parts: &'a [CaptureTarget],
}

impl Recording<'_> {
    fn wants(&self, part: CaptureTarget) -> bool {
        self.parts.is_empty() || self.parts.contains(&part)
    }

    /// Writes a description of the recording.
    fn write_index(&self, args: &Args, agent: &AgentSelf) -> Result<(), CommandError> {
        let parts = ALL.into_iter().filter(|part| self.wants(*part));
        let text = pretty_json(
            &json!({
                "Version": 1,
                "AgentVersion": agent.config.version,
                "Interval": format!("{}s", self.interval.as_secs()),
                "Duration": format!("{}s", args.duration.as_secs()),
                "Targets": parts.map(|part| format!("{part:?}").to_lowercase()).collect::<Vec<_>>(),
            }),
            "\t",
        )?;
        let path = self.directory.join("index.json");
        fs::write(&path, text).map_err(cannot_write(&path))
    }

    /// Appends a response to a file. `expected_time` is the time that the agent needs for it.
    async fn save_response(
        &self,
        request: RequestTarget,
        name: &str,
        expected_time: Duration,
    ) -> Result<(), CommandError> {
        let description = || format!("Error recording {name}");
        let result = async {
            let mut response = self.client.stream(request).await.context(description())?;
            let mut file = self.file(name)?;
            while let Some(bytes) = response.next().await.context(description())? {
                file.write_all(&bytes).map_err(cannot_write(self.directory))?;
            }
            file.write_all(b"\n").map_err(cannot_write(self.directory))
        };
        let timed_out = |_| CommandError::Other(format!("{}: the agent does not respond", description()));
        timeout(expected_time + GRACE, result).await.map_err(timed_out)?
    }

    fn file(&self, name: &str) -> Result<File, CommandError> {
        let path = self.directory.join(name);
        let directory = path.parent().unwrap_or(self.directory);
        let file = fs::create_dir_all(directory).and_then(|()| File::options().create(true).append(true).open(&path));
        file.map_err(cannot_write(&path))
    }

    /// Records data that does not change during the recording.
    async fn capture_once(&self) -> Vec<CommandError> {
        let mut problems = Vec::new();
        for (part, path, name) in [
            (CaptureTarget::Agent, "/v1/agent/self", "agent.json"),
            (CaptureTarget::Host, "/v1/agent/host", "host.json"),
            (CaptureTarget::Members, "/v1/agent/members", "members.json"),
        ] {
            if self.wants(part) {
                problems.extend(
                    self.save_response(self.client.agent_request(path).with_flag("pretty"), name, Duration::ZERO)
                        .await
                        .err(),
                );
            }
        }
        problems
    }

    /// Records metrics, an object for each interval, and profiles, a directory for each. After an error they are not
    /// tried again.
    async fn samples(&self, until: Instant) -> Vec<CommandError> {
        let mut metrics = self.wants(CaptureTarget::Metrics);
        let mut profiles = self.wants(CaptureTarget::Pprof);
        let mut problems = Vec::new();
        let mut next = Instant::now();
        for number in 1.. {
            next += self.interval;
            if metrics {
                let result = self
                    .save_response(self.client.agent_request("/v1/agent/metrics"), "metrics.json", Duration::ZERO)
                    .await;
                metrics = result.is_ok();
                problems.extend(result.err());
            }
            if profiles {
                let result = self.profiles(number, next.min(until)).await;
                profiles = result.is_ok();
                problems.extend(result.err().map(with_hint));
            }
            if next >= until || !(metrics || profiles) {
                break;
            }
            sleep_until(next).await;
        }
        problems
    }

    async fn profiles(&self, number: u32, until: Instant) -> Result<(), CommandError> {
        for profile in ["heap", "goroutine"] {
            let request = self.client.agent_request(format!("/debug/pprof/{profile}"));
            self.save_response(request, &format!("{number}/{profile}.prof"), Duration::ZERO).await?;
        }
        // The CPU profile covers the rest of the interval.
        let time = until.saturating_duration_since(Instant::now()).max(MIN_INTERVAL);
        let request = self.client.agent_request("/debug/pprof/profile").with("seconds", &time.as_secs().to_string());
        self.save_response(request, &format!("{number}/profile.prof"), time).await
    }

    async fn log(&self, until: Instant) -> Result<(), CommandError> {
        if !self.wants(CaptureTarget::Logs) {
            return Ok(());
        }
        let mut file = self.file("agent.log")?;
        let request = self.client.agent_request("/v1/agent/monitor").with("loglevel", "debug");
        let Ok(log) = timeout_at(until, self.client.stream(request)).await else { return Ok(()) };
        let mut log = log.context("Error recording the log")?;
        while let Ok(piece) = timeout_at(until, log.next()).await {
            let Some(bytes) = piece.context("Error recording the log")? else { break };
            file.write_all(&bytes).map_err(cannot_write(self.directory))?;
        }
        Ok(())
    }
}
