//! `/debug/pprof/…`: memory and CPU time of the running agent, under the names of Go's profiles.
//!
//! Rust has no runtime profiler: memory and threads are text from the kernel's counters, and the trace is the agent's
//! log over the requested time. Where ACLs are disabled, the endpoints need `enable_debug`.

use std::{collections::BTreeMap, fmt::Write as _, fs, io, time::Duration};

use http::StatusCode;
use tokio::time::Instant;
use tracing::Level;
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_platform::host::kernel_report;

const TEXT: &str = "text/plain; charset=utf-8";
/// The longest duration of a profile or trace; below it, the defaults of each.
const MAX_DURATION: Duration = Duration::from_secs(60);
const DEFAULT_PROFILE_DURATION: Duration = Duration::from_secs(30);
const DEFAULT_TRACE_DURATION: Duration = Duration::from_secs(1);
/// Bytes of log in a trace; the rest is left out.
const MAX_TRACE_BYTES: usize = 16 << 20;

const INDEX: &str = "/debug/pprof/

cmdline       command line of this agent
heap, allocs  memory of the process, as reported by the kernel
goroutine     tasks of the runtime, and threads with their state
threadcreate  the same
profile       CPU time of each thread during a period: ?seconds=30
trace         log within a period at the level trace: ?seconds=1

For a profile by function: perf record -g -p PID
";

/// `GET /debug/pprof/:profile`.
pub(crate) async fn profile(cx: AgentContext) -> Result<Reply, ApiError> {
    // With ACLs enabled, the permission that the route requires is enough.
    if !cx.options.enable_debug && !cx.authorizer.settings().enabled {
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, "ACL support disabled"));
    }
    let text = match cx.path_param.as_str() {
        "" => INDEX.to_owned(),
        "cmdline" => return Ok(Reply::bytes(TEXT, command_line())),
        "heap" | "allocs" => run_blocking(memory).await?,
        "goroutine" | "threadcreate" => {
            let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
            format!("{tasks} tasks of the runtime\n\n{}", table(&run_blocking(threads).await?))
        }
        "profile" => cpu_profile(&cx, seconds(&cx, DEFAULT_PROFILE_DURATION)?).await?,
        "trace" => trace(&cx, seconds(&cx, DEFAULT_TRACE_DURATION)?).await?,
        other => return Err(ApiError::new(StatusCode::NOT_FOUND, format!("Unknown profile {other:?}\n\n{INDEX}"))),
    };
    Ok(Reply::text(TEXT, text))
}

/// Parses `?seconds=`. Without it, and for 0, the default applies.
fn seconds(cx: &AgentContext, default: Duration) -> Result<Duration, ApiError> {
    match cx.params.value("seconds") {
        "" => Ok(default),
        text => match text.parse() {
            Ok(0) => Ok(default),
            Ok(seconds) => Ok(Duration::from_secs(seconds).min(MAX_DURATION)),
            Err(_) => Err(ApiError::plain_bad_request(format!("seconds={text} is not a number of seconds"))),
        },
    }
}

/// Runs blocking reads of the kernel's files off the runtime's threads.
async fn run_blocking<T: Send + 'static>(read: fn() -> io::Result<T>) -> Result<T, ApiError> {
    usher_platform::blocking::run(read).await.flatten().map_err(|error| {
        let is_lacking = error.kind() == io::ErrorKind::Unsupported;
        let status = if is_lacking { StatusCode::NOT_IMPLEMENTED } else { StatusCode::INTERNAL_SERVER_ERROR };
        ApiError::new(status, format!("cannot read the process information: {error}"))
    })
}

/// The command line, with NUL between the arguments as in Go's profile.
fn command_line() -> Vec<u8> {
    let words: Vec<_> = std::env::args_os().map(|word| word.into_encoded_bytes()).collect();
    words.join(&0)
}

fn memory() -> io::Result<String> {
    let own = kernel_report("self")?;
    let read = |name: &str| fs::read_to_string(own.join(name)).unwrap_or_else(|error| format!("{name}: {error}\n"));
    let status = read("status");
    let sizes = status.lines().filter(|line| line.starts_with("Vm") || line.starts_with("Rss"));
    let sizes: String = sizes.map(|line| format!("{line}\n")).collect();
    Ok(format!("{sizes}\n{}", read("smaps_rollup")))
}

/// A thread of this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Thread {
    name: String,
    state: char,
    /// CPU time in user mode, in ticks of 10 ms; `kernel` is that in kernel mode.
    own: u64,
    kernel: u64,
}

/// The threads by thread ID.
fn threads() -> io::Result<BTreeMap<u32, Thread>> {
    let listed = fs::read_dir(kernel_report("self/task")?).into_iter().flatten().flatten();
    let read = |entry: fs::DirEntry| {
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        Some((entry.file_name().to_str()?.parse().ok()?, Thread::parse(&stat)?))
    };
    Ok(listed.filter_map(read).collect())
}

impl Thread {
    /// Parses `/proc/PID/task/TID/stat` (proc(5)). The name may contain spaces and parentheses.
    fn parse(stat: &str) -> Option<Self> {
        let (before, after) = stat.rsplit_once(") ")?;
        let fields: Vec<&str> = after.split(' ').collect();
        Some(Self {
            name: before.split_once('(')?.1.to_owned(),
            state: fields.first()?.chars().next()?,
            own: fields.get(11)?.parse().ok()?,
            kernel: fields.get(12)?.parse().ok()?,
        })
    }
}

/// One line per thread, the busiest first.
fn table(threads: &BTreeMap<u32, Thread>) -> String {
    let mut sorted: Vec<_> = threads.iter().collect();
    sorted.sort_by_key(|(_, thread)| std::cmp::Reverse(thread.own + thread.kernel));
    let mut text = "   thread  state  own ms  kernel ms  name\n".to_owned();
    for (id, thread) in sorted {
        let own = thread.own * 10;
        let kernel = thread.kernel * 10;
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "{id:>9}  {:<5}  {own:>6}  {kernel:>9}  {}", thread.state, thread.name);
    }
    text
}

/// Measures the CPU time of each thread over the given duration.
async fn cpu_profile(cx: &AgentContext, duration: Duration) -> Result<String, ApiError> {
    let before = run_blocking(threads).await?;
    cx.wait(Instant::now() + duration, std::future::pending::<()>()).await?;
    let mut after = run_blocking(threads).await?;
    for (id, thread) in &mut after {
        let Some(before) = before.get(id) else { continue };
        thread.own = thread.own.saturating_sub(before.own);
        thread.kernel = thread.kernel.saturating_sub(before.kernel);
    }
    Ok(format!("CPU time within {} s\n\n{}", duration.as_secs(), table(&after)))
}

/// Collects the log over the given duration, at level trace.
async fn trace(cx: &AgentContext, duration: Duration) -> Result<String, ApiError> {
    let too_many = || ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many clients stream the log");
    let mut log = cx.api.log.try_subscribe(Level::TRACE, false).ok_or_else(too_many)?;
    let mut text = format!("The log within {} s\n\n", duration.as_secs());
    let collecting = async {
        while let Some(line) = log.next().await {
            if text.len() + line.len() > MAX_TRACE_BYTES {
                text.push_str("(truncated)\n");
                break;
            }
            text.push_str(&line);
            text.push('\n');
        }
    };
    cx.wait(Instant::now() + duration, collecting).await?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_from_proc() {
        let stat = "7 (a) (b) c) S 1 7 7 0 -1 4194368 21 0 0 0 150 25 0 0 20 0 9 0 5 1 2";
        let thread = Thread::parse(stat).unwrap();
        assert_eq!(thread, Thread { name: "a) (b) c".to_owned(), state: 'S', own: 150, kernel: 25 });
        assert_eq!(Thread::parse("7 (a) S"), None);
        let idle = Thread { own: 0, kernel: 1, ..thread.clone() };
        let text = table(&BTreeMap::from([(7, idle), (8, thread)]));
        let order: Vec<&str> = text.lines().skip(1).filter_map(|line| line.split_whitespace().next()).collect();
        assert_eq!(order, ["8", "7"]);
        assert_eq!(threads().is_ok_and(|all| !all.is_empty()), usher_platform::system::IS_LINUX);
    }
}
