//! The agent's log: to standard output, a file, syslog, and clients of `usher monitor`.
//!
//! ```text
//!   tracing event ─► Layer: level enabled? ─► line ─┬─► a queue and a thread each ─► stdout, log_file, syslog
//!                                                   └─► queues of the monitors
//! ```
//!
//! No event waits for a slow reader. Every queue has a limit; lines beyond it are dropped, and the log itself reports
//! their number. Standard output is buffered until the start banner is printed.

mod destination;
mod record;
mod syslog;

use std::{
    cell::LazyCell,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::SystemTime,
};

use arc_swap::ArcSwapOption;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tracing::{Event, Level, Metadata, Subscriber, level_filters::LevelFilter, subscriber::Interest};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt as _},
};

pub use self::{destination::JOURNAL_ERROR, syslog::SyslogTarget};
use self::{
    destination::{LogDestination, WriterCommand},
    record::LogRecord,
};
pub use crate::rotating_file::LogRotation;
use crate::{audit::AuditLog, rotating_file::RotatingFile};

/// Limit of lines waiting for a monitor.
const MONITOR_QUEUE: usize = 512;
/// Limit of concurrent monitors; further ones are refused.
const MAX_MONITORS: usize = 64;

/// Options of the log.
#[derive(Clone, Debug)]
pub struct Options {
    /// The least severe level that is written.
    pub level: Level,
    /// Write JSON lines instead of text.
    pub json: bool,
    pub file: Option<LogRotation>,
    pub syslog: Option<SyslogTarget>,
}

/// Parses the name of a level, as in `log_level`. Case is ignored.
pub fn level_by_name(name: &str) -> Option<Level> {
    Some(match name.to_ascii_uppercase().as_str() {
        "TRACE" => Level::TRACE,
        "DEBUG" => Level::DEBUG,
        "INFO" => Level::INFO,
        "WARN" => Level::WARN,
        "ERR" | "ERROR" => Level::ERROR,
        _ => return None,
    })
}

/// Distributes log lines to their destinations. Clones share it.
#[derive(Clone)]
pub struct LogHub {
    inner: Arc<Inner>,
}

struct Inner {
    json: bool,
    /// Level of standard output and file, as [`verbosity`].
    level: AtomicUsize,
    /// The most verbose level of any destination, as [`verbosity`].
    max_level: AtomicUsize,
    monitors: Mutex<Vec<MonitorQueue>>,
    stdout: LogDestination,
    /// The file and syslog, if they are configured.
    additional: Vec<LogDestination>,
    audit: ArcSwapOption<AuditLog>,
}

struct MonitorQueue {
    level: usize,
    json: bool,
    lines: mpsc::Sender<String>,
    dropped: Arc<AtomicU64>,
}

/// The log lines of one monitor.
pub struct LogStream {
    json: bool,
    lines: mpsc::Receiver<String>,
    dropped: Arc<AtomicU64>,
}

impl LogStream {
    /// The next line without its line feed; `None` when the log has ended.
    pub async fn next(&mut self) -> Option<String> {
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            let record =
                LogRecord::message_only(format!("{dropped} log lines were dropped, this client reads too slowly"));
            return Some(record.line(self.json, Timestamp::now(), Level::WARN, "agent").trim_start().to_owned());
        }
        self.lines.recv().await
    }
}

impl LogHub {
    /// Opens the log. It receives no events before [`LogHub::install`], and prints nothing before
    /// [`LogHub::release_stdout`].
    pub fn open(options: Options) -> io::Result<Self> {
        Self::with_stdout(options, LogDestination::stdout()?)
    }

    fn with_stdout(options: Options, stdout: LogDestination) -> io::Result<Self> {
        let mut additional = Vec::new();
        if let Some(rotation) = options.file {
            let mut file = RotatingFile::open(rotation, SystemTime::now())?;
            let write = move |_, line: &str| file.write_line(line, SystemTime::now());
            additional.push(LogDestination::additional("the log file", stdout.clone(), write)?);
        }
        if let Some(syslog) = options.syslog {
            let mut connection = syslog::SyslogConnection::new(syslog);
            let write = move |rank, line: &str| connection.write_line(rank, line);
            additional.push(LogDestination::additional("to syslog", stdout.clone(), write)?);
        }
        let rank = verbosity(options.level);
        Ok(Self {
            inner: Arc::new(Inner {
                json: options.json,
                level: AtomicUsize::new(rank),
                max_level: AtomicUsize::new(rank),
                monitors: Mutex::new(Vec::new()),
                stdout,
                additional,
                audit: ArcSwapOption::empty(),
            }),
        })
    }

    /// Sets the audit log that goes with this log; `None` ends it.
    pub fn set_audit_log(&self, audit: Option<AuditLog>) {
        self.inner.audit.store(audit.map(Arc::new));
    }

    /// The audit log, if there is one.
    pub fn audit_log(&self) -> Option<Arc<AuditLog>> {
        self.inner.audit.load_full()
    }

    /// Makes this the log of the whole process. Works once.
    pub fn install(&self) {
        let registry = tracing_subscriber::registry().with(HubLayer(self.clone()));
        // A second call has no effect; it happens in tests alone.
        let _already_set = tracing::subscriber::set_global_default(registry);
    }

    /// Prints the lines buffered so far, and stops buffering standard output.
    pub fn release_stdout(&self) {
        self.inner.stdout.send(WriterCommand::ReleaseStdout);
    }

    /// Prints a line of the command itself (`==> …`), in order with the log.
    pub fn print(&self, line: impl Into<String>) {
        self.inner.stdout.send(WriterCommand::Print(line.into()));
    }

    /// Waits until everything logged so far is written, but at most two seconds for each destination.
    pub fn flush(&self) {
        for destination in self.destinations() {
            // A blocked log has no other place to report that.
            let _blocked = destination.flush();
        }
    }

    /// Changes the level of standard output and file.
    pub fn set_level(&self, level: Level) {
        self.inner.level.store(verbosity(level), Ordering::Relaxed);
        self.update_max_level(&mut self.inner.monitors.lock());
    }

    /// Subscribes a monitor with its own level and format. `None` if there are too many monitors already.
    pub fn try_subscribe(&self, level: Level, json: bool) -> Option<LogStream> {
        let (lines, receiver) = mpsc::channel(MONITOR_QUEUE);
        let dropped = Arc::new(AtomicU64::new(0));
        let mut monitors = self.inner.monitors.lock();
        monitors.retain(|monitor| !monitor.lines.is_closed());
        if monitors.len() >= MAX_MONITORS {
            return None;
        }
        monitors.push(MonitorQueue { level: verbosity(level), json, lines, dropped: dropped.clone() });
        self.update_max_level(&mut monitors);
        Some(LogStream { json, lines: receiver, dropped })
    }

    /// Updates the level at which `tracing` creates events.
    fn update_max_level(&self, monitors: &mut Vec<MonitorQueue>) {
        monitors.retain(|monitor| !monitor.lines.is_closed());
        let own = self.inner.level.load(Ordering::Relaxed);
        let max_level = monitors.iter().map(|monitor| monitor.level).fold(own, usize::max);
        self.inner.max_level.store(max_level, Ordering::Relaxed);
        tracing::callsite::rebuild_interest_cache();
    }

    /// Standard output is the last, since the others report to it.
    fn destinations(&self) -> impl Iterator<Item = &LogDestination> {
        self.inner.additional.iter().chain([&self.inner.stdout])
    }

    fn max_level_for(&self, metadata: &Metadata<'_>) -> usize {
        let max_level = self.inner.max_level.load(Ordering::Relaxed);
        if record::is_own_target(metadata.target()) || max_level >= verbosity(Level::TRACE) {
            return max_level;
        }
        // The Raft library warns of each heartbeat that a dead server misses, which would fill the log at the usual
        // level.
        let quiet = if max_level >= verbosity(Level::DEBUG) { Level::WARN } else { Level::ERROR };
        max_level.min(verbosity(quiet))
    }

    fn is_enabled(&self, metadata: &Metadata<'_>) -> bool {
        verbosity(*metadata.level()) <= self.max_level_for(metadata)
    }

    fn write(&self, event: &Event<'_>) {
        let level = *event.metadata().level();
        let module = record::module(event.metadata().target());
        let record = LogRecord::of(event);
        let now = Timestamp::now();
        let line = record.line(self.inner.json, now, level, module);
        self.send_to_monitors(verbosity(level), &line, || record.line(!self.inner.json, now, level, module));
        if verbosity(level) > self.inner.level.load(Ordering::Relaxed) {
            return;
        }
        for destination in self.destinations() {
            destination.report_dropped(|dropped| {
                let note = LogRecord::message_only(format!("{dropped} log lines were dropped, the output is too slow"));
                WriterCommand::Line(verbosity(Level::WARN), note.line(self.inner.json, now, Level::WARN, "agent"))
            });
            destination.send(WriterCommand::Line(verbosity(level), line.clone()));
        }
    }

    /// Sends a line to the monitors. `other` renders it in the format that the agent's own log does not have.
    fn send_to_monitors(&self, rank: usize, line: &str, other: impl FnOnce() -> String) {
        let mut monitors = self.inner.monitors.lock();
        let mut gone = false;
        let other = LazyCell::new(other);
        for monitor in monitors.iter().filter(|monitor| rank <= monitor.level) {
            let line = if monitor.json == self.inner.json { line } else { other.as_str() };
            match monitor.lines.try_send(line.trim_start().to_owned()) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Full(_)) => {
                    monitor.dropped.fetch_add(1, Ordering::Relaxed);
                }
                Err(mpsc::error::TrySendError::Closed(_)) => gone = true,
            }
        }
        if gone {
            self.update_max_level(&mut monitors);
        }
    }
}

/// A level as a number; more verbose levels are higher.
fn verbosity(level: Level) -> usize {
    match level {
        Level::ERROR => 0,
        Level::WARN => 1,
        Level::INFO => 2,
        Level::DEBUG => 3,
        Level::TRACE => 4,
    }
}

struct HubLayer(LogHub);

impl<S: Subscriber> Layer<S> for HubLayer {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if metadata.is_event() && self.0.is_enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _context: Context<'_, S>) -> bool {
        metadata.is_event() && self.0.is_enabled(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(match self.0.inner.max_level.load(Ordering::Relaxed) {
            0 => LevelFilter::ERROR,
            1 => LevelFilter::WARN,
            2 => LevelFilter::INFO,
            3 => LevelFilter::DEBUG,
            _ => LevelFilter::TRACE,
        })
    }

    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        self.0.write(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hub(level: Level, file: Option<LogRotation>) -> LogHub {
        LogHub::open(Options { level, json: false, file, syslog: None }).unwrap()
    }

    fn listen(hub: &LogHub, level: Level) -> LogStream {
        hub.try_subscribe(level, false).unwrap()
    }

    /// The level in `tracing` is global to the process, so tests that depend on it run one at a time.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    fn with_hub<T>(hub: &LogHub, run: impl FnOnce() -> T) -> T {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(HubLayer(hub.clone())), || {
            tracing::callsite::rebuild_interest_cache();
            run()
        })
    }

    #[tokio::test]
    async fn a_monitor_hears_its_own_level_in_its_own_form() {
        let _turn = TURN.lock().await;
        let hub = hub(Level::WARN, None);
        let mut debug = listen(&hub, Level::DEBUG);
        let mut error = listen(&hub, Level::ERROR);
        let mut json = hub.try_subscribe(Level::DEBUG, true).unwrap();
        with_hub(&hub, || {
            tracing::debug!(target: "agent.http", code = 200, "Request finished");
            tracing::trace!(target: "agent", "unheard");
            tracing::error!(target: "agent", "bad");
        });
        let line = debug.next().await.unwrap();
        assert!(line.ends_with("[DEBUG] agent.http: Request finished: code=200"), "{line}");
        let line = json.next().await.unwrap();
        assert!(line.starts_with('{') && line.ends_with(",\"code\":200}"), "{line}");
        assert!(debug.next().await.unwrap().ends_with("[ERROR] agent: bad"));
        assert!(error.next().await.unwrap().ends_with("[ERROR] agent: bad"));
    }

    #[tokio::test]
    async fn a_slow_monitor_is_told_what_it_missed() {
        let _turn = TURN.lock().await;
        let hub = hub(Level::INFO, None);
        let mut slow = listen(&hub, Level::INFO);
        with_hub(&hub, || {
            for number in 0..MONITOR_QUEUE + 5 {
                tracing::info!(target: "agent", number, "line");
            }
        });
        assert!(slow.next().await.unwrap().contains("5 log lines were dropped"));
        assert!(slow.next().await.unwrap().ends_with("number=0"));
    }

    #[tokio::test]
    async fn one_monitor_too_many_is_refused() {
        let _turn = TURN.lock().await;
        let hub = hub(Level::INFO, None);
        let streams: Vec<LogStream> = (0..MAX_MONITORS).map(|_| listen(&hub, Level::INFO)).collect();
        assert!(hub.try_subscribe(Level::INFO, false).is_none());
        drop(streams);
        listen(&hub, Level::INFO);
    }

    #[test]
    fn libraries_are_heard_when_something_is_wrong() {
        let _turn = TURN.blocking_lock();
        let hub = hub(Level::DEBUG, None);
        let is_logged = |target: &str, level: Level| {
            let max_level = if record::is_own_target(target) { 3 } else { 1 };
            verbosity(level) <= max_level.min(hub.inner.max_level.load(Ordering::Relaxed))
        };
        assert!(
            is_logged("agent", Level::DEBUG)
                && is_logged("openraft", Level::WARN)
                && !is_logged("openraft", Level::INFO)
        );
        let mut monitor = listen(&hub, Level::DEBUG);
        let log_events = || {
            tracing::info!(target: "openraft::core", "chatter");
            tracing::warn!(target: "openraft::core", "worry");
            tracing::error!(target: "openraft::core", "trouble");
        };
        with_hub(&hub, log_events);
        assert!(monitor.lines.try_recv().unwrap().ends_with("[WARN]  agent.server.raft: worry"));
        drop(monitor);
        hub.set_level(Level::INFO);
        let mut monitor = listen(&hub, Level::INFO);
        with_hub(&hub, log_events);
        assert!(monitor.lines.try_recv().unwrap().ends_with("[ERROR] agent.server.raft: trouble"));
    }

    #[test]
    fn the_file_gets_every_line_of_the_level_and_the_level_can_change() {
        let _turn = TURN.blocking_lock();
        let directory = tempfile::tempdir().unwrap();
        let path = format!("{}/", directory.path().display());
        let max_age = std::time::Duration::from_secs(3600);
        let hub = hub(Level::INFO, Some(LogRotation { path, max_bytes: 0, max_age, max_files: 0 }));
        with_hub(&hub, || {
            tracing::debug!(target: "agent", "one");
            tracing::info!(target: "agent", "two");
            hub.set_level(Level::DEBUG);
            tracing::debug!(target: "agent", "three");
        });
        hub.flush();
        let file = std::fs::read_dir(directory.path()).unwrap().next().unwrap().unwrap().path();
        let text = std::fs::read_to_string(file).unwrap();
        let messages: Vec<&str> = text.lines().filter_map(|line| line.rsplit(": ").next()).collect();
        assert_eq!(messages, ["two", "three"]);
    }

    #[test]
    fn a_stalled_destination_holds_up_no_other_and_is_told_what_it_missed() {
        let _turn = TURN.blocking_lock();
        let (sender, printed) = std::sync::mpsc::sync_channel(0);
        let print = move |_, line: &str| sender.send(line.to_owned()).map_err(io::Error::other);
        let stdout = LogDestination::additional("the test", LogDestination::stdout().unwrap(), print).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let path = format!("{}/", directory.path().display());
        let file =
            Some(LogRotation { path, max_bytes: 0, max_age: std::time::Duration::from_secs(3600), max_files: 0 });
        let hub = LogHub::with_stdout(Options { level: Level::INFO, json: false, file, syslog: None }, stdout).unwrap();
        let log = |count| with_hub(&hub, || (0..count).for_each(|_| tracing::info!(target: "agent", "line")));
        for count in [destination::WRITER_QUEUE, 10] {
            log(count);
            assert!((0..30).any(|_| hub.inner.additional[0].flush().is_ok()));
        }
        let file = std::fs::read_dir(directory.path()).unwrap().next().unwrap().unwrap().path();
        assert_eq!(std::fs::read_to_string(file).unwrap().lines().count(), destination::WRITER_QUEUE + 10);

        printed.iter().take(destination::WRITER_QUEUE).for_each(drop);
        log(1);
        drop(hub);
        let lines_in = |line: String| line.split(' ').find_map(|word| word.parse().ok()).unwrap_or(1);
        assert_eq!(printed.iter().map(lines_in).sum::<u64>(), 11, "each line is printed or counted");
    }

    #[test]
    #[cfg(unix)]
    fn the_system_s_log_gets_lines_by_their_importance_whenever_it_is_there() {
        let _turn = TURN.blocking_lock();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let syslog = SyslogTarget::for_facility("local1").unwrap().at(path.clone());
        let options = Options { level: Level::INFO, json: false, file: None, syslog: Some(syslog) };
        let hub = LogHub::open(options).unwrap();
        let say = |say: &dyn Fn()| {
            with_hub(&hub, say);
            hub.flush();
        };
        say(&|| tracing::info!(target: "agent", "nobody listens"));
        // The daemon restarts in between.
        for _ in 0..2 {
            let daemon = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
            daemon.set_read_timeout(Some(std::time::Duration::from_secs(20))).unwrap();
            say(&|| {
                tracing::info!(target: "agent", "usual");
                tracing::debug!(target: "agent", "not said");
                tracing::error!(target: "agent.dns", "bad\nworse");
            });
            for (priority, end) in
                [(17 * 8 + 5, "[INFO]  agent: usual\n"), (17 * 8 + 3, "[ERROR] agent.dns: bad\\nworse\n")]
            {
                let mut packet = [0; 1024];
                let length = daemon.recv(&mut packet).unwrap();
                let packet = std::str::from_utf8(&packet[..length]).unwrap();
                assert!(packet.starts_with(&format!("<{priority}>usher[{}]: 2", std::process::id())), "{packet}");
                assert!(packet.ends_with(end), "{packet}");
            }
            std::fs::remove_file(&path).unwrap();
        }
    }

    #[test]
    fn facilities_by_name() {
        assert!(SyslogTarget::for_facility("LOCAL7").is_some() && SyslogTarget::for_facility("daemon").is_some());
        assert!(SyslogTarget::for_facility("LOCAL8").is_none() && SyslogTarget::for_facility("").is_none());
    }

    #[test]
    fn levels_by_name() {
        for (name, level) in
            [("trace", Level::TRACE), ("WARN", Level::WARN), ("err", Level::ERROR), ("Error", Level::ERROR)]
        {
            assert_eq!(level_by_name(name), Some(level));
        }
        assert_eq!(level_by_name("bogus"), None);
    }
}
