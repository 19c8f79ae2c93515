//! The agent's log: to standard output, a file, syslog, and clients of `usher monitor`.
//!
//! ```text
//!   tracing event ─► Layer: level enabled? ─► line ─┬─► queue ─► writer thread ─► stdout, log_file, syslog
//!                                                   └─► queues of the monitors
//! ```
//!
//! No event waits for a slow reader. Every queue has a limit; lines beyond it are dropped, and the log itself reports
//! their number. Standard output is buffered until the start banner is printed.

mod record;
mod syslog;

use std::{
    cell::LazyCell,
    io::{self, BufWriter, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
        mpsc as std_mpsc,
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

use self::record::LogRecord;
pub use self::syslog::SyslogTarget;
pub use crate::rotating_file::LogRotation;
use crate::{audit::AuditLog, flush::flush_queue, rotating_file::RotatingFile};

/// Limit of lines waiting for the writer, and of lines buffered before the banner.
const WRITER_QUEUE: usize = 4_096;
/// Limit of lines waiting for a monitor.
const MONITOR_QUEUE: usize = 512;
/// Limit of concurrent monitors; further ones are refused.
const MAX_MONITORS: usize = 64;
/// The starts of lines from which the journal takes their priority, by [`verbosity`].
const JOURNAL_PREFIXES: [&str; 5] = [JOURNAL_ERROR, "<4>", "<6>", "<7>", "<7>"];
pub const JOURNAL_ERROR: &str = "<3>";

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
    writer: std_mpsc::SyncSender<WriterCommand>,
    /// Lines dropped because the writer's queue was full.
    dropped: AtomicU64,
    audit: ArcSwapOption<AuditLog>,
}

struct MonitorQueue {
    level: usize,
    json: bool,
    lines: mpsc::Sender<String>,
    dropped: Arc<AtomicU64>,
}

enum WriterCommand {
    /// A log line, with the [`verbosity`] of its level.
    Line(usize, String),
    /// Output of the command itself, for standard output alone. Never buffered.
    Print(String),
    /// Prints the buffered lines, and stops buffering.
    ReleaseStdout,
    /// Signals the sender once everything before this is written.
    Flush(std_mpsc::SyncSender<()>),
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
        let mut sinks = Vec::new();
        if let Some(rotation) = options.file {
            let mut file = RotatingFile::open(rotation, SystemTime::now())?;
            sinks.push(LogSink::new("the log file", move |_, line| file.write_line(line, SystemTime::now())));
        }
        if let Some(syslog) = options.syslog {
            let mut connection = syslog::SyslogConnection::new(syslog);
            sinks.push(LogSink::new("to syslog", move |rank, line| connection.write_line(rank, line)));
        }
        let (writer, commands) = std_mpsc::sync_channel(WRITER_QUEUE);
        usher_platform::supervisor::spawn_thread("log", move || write_all(&commands, sinks))?;
        let rank = verbosity(options.level);
        Ok(Self {
            inner: Arc::new(Inner {
                json: options.json,
                level: AtomicUsize::new(rank),
                max_level: AtomicUsize::new(rank),
                monitors: Mutex::new(Vec::new()),
                writer,
                dropped: AtomicU64::new(0),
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
        self.send_to_writer(WriterCommand::ReleaseStdout);
    }

    /// Prints a line of the command itself (`==> …`), in order with the log.
    pub fn print(&self, line: impl Into<String>) {
        self.send_to_writer(WriterCommand::Print(line.into()));
    }

    /// Waits until everything logged so far is written, or until the output has been blocked for two seconds.
    pub fn flush(&self) {
        // A blocked log has no other place to report that.
        let _blocked = flush_queue(&self.inner.writer, WriterCommand::Flush);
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

    fn send_to_writer(&self, command: WriterCommand) {
        if self.inner.writer.try_send(command).is_err() {
            self.inner.dropped.fetch_add(1, Ordering::Relaxed);
        }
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
        let dropped = self.inner.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            let note = LogRecord::message_only(format!("{dropped} log lines were dropped, the output is too slow"));
            self.send_to_writer(WriterCommand::Line(
                verbosity(Level::WARN),
                note.line(self.inner.json, now, Level::WARN, "agent"),
            ));
        }
        self.send_to_writer(WriterCommand::Line(verbosity(level), line));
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

/// Writes a line with the [`verbosity`] of its level.
type WriteLine = Box<dyn FnMut(usize, &str) -> io::Result<()> + Send>;

/// An additional destination. It may fail for a while (a full disk, a restarted daemon): each line is tried, and the
/// first failure is reported.
struct LogSink {
    name: &'static str,
    write: WriteLine,
    fails: bool,
}

impl LogSink {
    fn new(name: &'static str, write: impl FnMut(usize, &str) -> io::Result<()> + Send + 'static) -> Self {
        Self { name, write: Box::new(write), fails: false }
    }

    /// Writes a line. Returns a report if it fails and the one before did not.
    fn write_line(&mut self, rank: usize, line: &str) -> Option<String> {
        let failure = (self.write)(rank, line).err();
        let failed = std::mem::replace(&mut self.fails, failure.is_some());
        let error = failure.filter(|_| !failed)?;
        let Self { name, .. } = self;
        Some(format!(
            "    [ERROR] agent: cannot write {name}, lines are dropped until it works again: error=\"{error}\""
        ))
    }
}

/// The writer thread. Ends when the hub is dropped.
fn write_all(commands: &std_mpsc::Receiver<WriterCommand>, mut sinks: Vec<LogSink>) {
    let mut buffered: Option<Vec<String>> = Some(Vec::new());
    // Lines that wait in the queue are written together.
    let mut out = BufWriter::new(io::stdout());
    // A failure of standard output cannot be reported anywhere, so it is ignored.
    let print = |out: &mut BufWriter<_>, line: &str| drop(out.write_all([line, "\n"].concat().as_bytes()));
    let is_journal = usher_platform::service::is_journal(io::stdout());
    let with_priority = |rank: usize, line: String| match JOURNAL_PREFIXES.get(rank).filter(|_| is_journal) {
        Some(prefix) => [*prefix, &line].concat(),
        None => line,
    };
    let next = |out: &mut BufWriter<_>| {
        commands.try_recv().or_else(|_| {
            let _closed = out.flush();
            commands.recv()
        })
    };
    while let Ok(command) = next(&mut out) {
        match command {
            WriterCommand::Print(line) => print(&mut out, &line),
            WriterCommand::ReleaseStdout => {
                buffered.take().into_iter().flatten().for_each(|line| print(&mut out, &line))
            }
            WriterCommand::Flush(done) => {
                let _closed = out.flush();
                let _ = done.send(());
            }
            WriterCommand::Line(rank, line) => {
                sinks
                    .iter_mut()
                    .filter_map(|sink| sink.write_line(rank, &line))
                    .for_each(|report| print(&mut out, &with_priority(verbosity(Level::ERROR), report)));
                let line = with_priority(rank, line);
                match &mut buffered {
                    Some(buffered) if buffered.len() < WRITER_QUEUE => buffered.push(line),
                    Some(_) => {}
                    None => print(&mut out, &line),
                }
            }
        }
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
