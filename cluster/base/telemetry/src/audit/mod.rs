//! The audit log: who did what through this agent, and what was refused.
//!
//! ```text
//!   HTTP API, logins, joins, DNS updates ─► AuditLog::record ─► queue ─► writer thread ─► rotated files, a JSON object per line
//! ```
//!
//! The format is that of Consul Enterprise, with an event for each completed operation. Nobody waits for a disk: events
//! beyond the queue's limit, and those that cannot be written, are counted, and the file names their number as soon as it
//! can be written again.

mod gaps;
mod views;

use std::{
    io::{self, Write as _},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use uuid::Uuid;

pub use self::gaps::AuditGaps;
use self::{
    gaps::AuditGap,
    views::{EventView, GapView, render},
};
use crate::{
    flush::{FlushTimeout, flush_queue},
    rotating_file::{LogRotation, RotatingFile},
};

/// Limit of events waiting for the writer.
const QUEUE: usize = 8_192;
/// Pause after which a sink that fails is tried again without an event, with the note about its gap.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Time that events are collected before they are written.
const BATCH_TIME: Duration = Duration::from_millis(20);

/// Options of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditOptions {
    /// The files that get every event.
    pub sinks: Vec<AuditSink>,
    /// Whether to record reads that were allowed, too.
    pub reads: bool,
}

/// A file of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditSink {
    pub name: String,
    pub rotation: LogRotation,
    /// Its permissions, such as `0o600`. A file that exists gets them, too.
    pub mode: u32,
}

/// A file of the audit log cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("audit.sink {name:?}: cannot write {path}: {source}")]
pub struct AuditError {
    name: String,
    path: String,
    source: io::Error,
}

/// An operation that a caller completed or was refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditEvent {
    pub interface: AuditInterface,
    /// The caller's token; `None` if nobody has it, or without access control.
    pub caller: Option<AuditCaller>,
    /// The HTTP method, or `UPDATE`.
    pub operation: String,
    /// The path and query without secrets, or the names that an update changes.
    pub endpoint: String,
    /// The client's address and port.
    pub remote_addr: String,
    /// The `User-Agent` header.
    pub user_agent: String,
    /// The `Host` header.
    pub host: String,
    /// The certificate that the client presented over TLS.
    pub certificate: Option<String>,
    /// The permissions that were checked, such as `'service:write' on "web"`.
    pub permissions: Vec<String>,
    /// The objects of a change, such as `key "a"`, and the subject of a login.
    pub objects: Vec<String>,
    /// The HTTP status, or the DNS response code.
    pub status: String,
    /// The reason if it failed or was refused.
    pub error: Option<String>,
}

/// The interfaces of an agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditInterface {
    /// The HTTP API and the UI.
    #[default]
    Http,
    DnsUpdate,
    /// A host asks a server for a token.
    Join,
}

/// The token of a caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditCaller {
    pub accessor: Uuid,
    pub description: String,
    /// Its creation, in milliseconds since 1970; 0 if that is not known.
    pub created: u64,
}

/// Writes events to the files of the audit log. Clones share it.
#[derive(Clone, Debug)]
pub struct AuditLog {
    records_reads: bool,
    queue: mpsc::SyncSender<WriterCommand>,
    /// Events dropped because the queue was full.
    dropped: Arc<AtomicU64>,
    sinks: Arc<[String]>,
    gaps: Arc<AuditGaps>,
}

/// Guard of a change in progress. If the agent exits before this is dropped, the next start reports a gap.
pub struct UnrecordedChange(Arc<AuditGaps>);

impl Drop for UnrecordedChange {
    fn drop(&mut self) {
        self.0.unrecorded.fetch_sub(1, Ordering::Relaxed);
    }
}

enum WriterCommand {
    Event(Timestamp, Box<AuditEvent>),
    /// Signals the sender once everything before this is written.
    Flush(mpsc::SyncSender<()>),
}

impl AuditLog {
    /// Opens the files, and starts the writer. It ends with the last clone.
    pub fn open(options: &AuditOptions, gaps: &Arc<AuditGaps>) -> Result<Self, AuditError> {
        let files = options.sinks.iter().map(|sink| AuditFile::open(sink, gaps)).collect::<Result<Vec<_>, _>>()?;
        let (queue, commands) = mpsc::sync_channel(QUEUE);
        let dropped = Arc::new(AtomicU64::new(0));
        let counter = dropped.clone();
        let failed = |source| AuditError { name: "writer".to_owned(), path: "a thread".to_owned(), source };
        usher_platform::supervisor::spawn_thread("audit", move || write_all(&commands, files, &counter))
            .map_err(failed)?;
        let sinks = options.sinks.iter().map(|sink| sink.name.clone()).collect();
        Ok(Self { records_reads: options.reads, queue, dropped, sinks, gaps: gaps.clone() })
    }

    /// Reports the gaps that the previous process left in `file`, and stores those of this process there. Blocks.
    pub fn keep_gaps_in(&self, file: &Path) -> io::Result<()> {
        let resumed = self.gaps.resume(file, self.sinks.iter().map(String::as_str));
        // A blocked sink gets the report of its gaps with its next events.
        let _blocked = self.flush();
        resumed
    }

    pub fn begin_change(&self) -> UnrecordedChange {
        self.gaps.unrecorded.fetch_add(1, Ordering::Relaxed);
        UnrecordedChange(self.gaps.clone())
    }

    /// Whether allowed reads are recorded.
    pub fn records_reads(&self) -> bool {
        self.records_reads
    }

    /// Records an event. Never waits.
    pub fn record(&self, event: AuditEvent) {
        if self.queue.try_send(WriterCommand::Event(Timestamp::now(), Box::new(event))).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until everything recorded so far is written, for two seconds at most.
    pub fn flush(&self) -> Result<(), FlushTimeout> {
        flush_queue(&self.queue, WriterCommand::Flush)
    }
}

/// The writer thread. Writes the events of a moment together: waking it for each would cost more than the event.
fn write_all(commands: &mpsc::Receiver<WriterCommand>, mut files: Vec<AuditFile>, dropped: &AtomicU64) {
    loop {
        let pause = if files.iter().any(|file| file.fails) { RETRY_PAUSE } else { Duration::MAX };
        let first = match commands.recv_timeout(pause) {
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
            received => received.ok(),
        };
        std::thread::sleep(BATCH_TIME);
        let mut lines = Vec::new();
        let mut flushes = Vec::new();
        for command in first.into_iter().chain(commands.try_iter().take(QUEUE)) {
            match command {
                WriterCommand::Event(time, event) => lines.push(render(&EventView::new(time, &event))),
                WriterCommand::Flush(done) => flushes.push(done),
            }
        }
        let dropped = dropped.swap(0, Ordering::Relaxed);
        for file in &mut files {
            file.gaps.add(&file.name, AuditGap { count: dropped, at_least: false });
            file.write(&lines, SystemTime::now());
        }
        for done in flushes {
            let _ = done.send(());
        }
    }
}

/// An open sink.
struct AuditFile {
    name: String,
    output: SinkOutput,
    gaps: Arc<AuditGaps>,
    fails: bool,
}

/// The standard streams may be sockets, as under systemd, which cannot be opened by name.
enum SinkOutput {
    File(RotatingFile),
    Stdout,
    Stderr,
}

impl AuditFile {
    fn open(AuditSink { name, rotation, mode }: &AuditSink, gaps: &Arc<AuditGaps>) -> Result<Self, AuditError> {
        let failed = |source| AuditError { name: name.clone(), path: rotation.path.clone(), source };
        let output = match rotation.path.as_str() {
            "/dev/stdout" => SinkOutput::Stdout,
            "/dev/stderr" => SinkOutput::Stderr,
            _ => SinkOutput::File(
                RotatingFile::open_private(rotation.clone(), *mode, SystemTime::now()).map_err(failed)?,
            ),
        };
        Ok(Self { name: name.clone(), output, gaps: gaps.clone(), fails: false })
    }

    /// Writes events, after a note about those that are missing before them.
    fn write(&mut self, lines: &[String], now: SystemTime) {
        let gap = self.gaps.take(&self.name);
        let note = gap.map(|gap| render(&GapView::new(Timestamp::now(), gap)));
        let text = note.iter().chain(lines).map(String::as_str).collect::<Vec<_>>().join("\n");
        let written = match &mut self.output {
            _ if text.is_empty() => return,
            SinkOutput::File(file) => file.write_line(&text, now),
            SinkOutput::Stdout => io::stdout().write_all((text + "\n").as_bytes()),
            SinkOutput::Stderr => io::stderr().write_all((text + "\n").as_bytes()),
        };
        let name = &self.name;
        let has_failed = std::mem::replace(&mut self.fails, written.is_err());
        match written {
            Ok(()) if has_failed => {
                self.gaps.errors.lock().remove(name);
                tracing::info!(target: "agent", name, "Writing the audit log works again");
            }
            Ok(()) => {}
            Err(error) => {
                self.gaps.errors.lock().insert(name.clone(), error.to_string());
                self.gaps.add(name, gap.unwrap_or_default());
                self.gaps.add(name, AuditGap { count: lines.len() as u64, at_least: false });
                if !has_failed {
                    tracing::error!(
                        target: "agent",
                        name,
                        %error,
                        "Cannot write the audit log: events are dropped until it works again"
                    );
                }
            }
        }
    }
}

impl Drop for AuditFile {
    fn drop(&mut self) {
        if self.fails {
            self.gaps.errors.lock().remove(&self.name);
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

    use serde_json::{Value, json};

    use super::*;

    fn options(path: &Path) -> AuditOptions {
        let path = path.display().to_string();
        let rotation = LogRotation { path, max_bytes: 0, max_age: Duration::MAX, max_files: 0 };
        AuditOptions { sinks: vec![AuditSink { name: "a".to_owned(), rotation, mode: 0o600 }], reads: false }
    }

    fn lines(path: &Path) -> Vec<Value> {
        fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn events_have_consuls_form_and_a_private_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit/audit.json");
        fs::create_dir(directory.path().join("audit")).unwrap();
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let log = AuditLog::open(&options(&path), &Arc::default()).unwrap();
        log.record(AuditEvent {
            caller: Some(AuditCaller { accessor: Uuid::from_u128(7), description: "ops".to_owned(), created: 1000 }),
            operation: "PUT".to_owned(),
            endpoint: "/v1/kv/a".to_owned(),
            remote_addr: "10.0.0.1:5".to_owned(),
            status: "403".to_owned(),
            error: Some("Permission denied".to_owned()),
            ..AuditEvent::default()
        });
        log.flush().unwrap();
        let mut event = lines(&path).remove(0);
        let time = event["created_at"].take();
        assert_eq!(event["payload"]["timestamp"].take(), time);
        assert!(event["payload"]["id"].take().is_string());
        let expected = json!({
            "created_at": null,
            "event_type": "audit",
            "payload": {
                "id": null, "version": "1", "type": "HTTPEvent", "timestamp": null,
                "auth": {"accessor_id": Uuid::from_u128(7), "description": "ops", "create_time": "1970-01-01T00:00:01Z"},
                "request": {
                    "operation": "PUT", "endpoint": "/v1/kv/a", "remote_addr": "10.0.0.1:5", "user_agent": "", "host": "",
                },
                "response": {"status": "403", "error": "Permission denied"},
                "stage": "OperationComplete",
            },
        });
        assert_eq!(event, expected);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn gaps_are_told_across_reloads_and_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let [path, stored] = ["audit.json", "gaps"].map(|name| directory.path().join(name));
        // The kernel says that this disk is full.
        let full = Path::new("/dev/full");
        let run = |sink: &Path, events, gaps: &Arc<AuditGaps>| {
            let log = AuditLog::open(&options(sink), gaps).unwrap();
            log.keep_gaps_in(&stored).unwrap();
            (0..events).for_each(|_| log.record(AuditEvent::default()));
            log.flush().unwrap();
            log
        };
        let [first, second, killed, busy, last] = [(); 5].map(|()| Arc::default());
        run(full, 3, &first);
        run(&path, 0, &first);
        run(full, 2, &first);
        first.close().unwrap();
        run(&path, 0, &second);
        second.close().unwrap();
        run(&path, 0, &killed);
        let _under_way = run(&path, 0, &busy).begin_change();
        busy.close().unwrap();
        run(&path, 0, &last);
        let told = |line: Value| (line["payload"]["count"].as_u64().unwrap(), line["payload"]["at_least"] == true);
        assert_eq!(
            lines(&path).into_iter().map(told).collect::<Vec<_>>(),
            [(3, false), (2, false), (0, true), (0, true)]
        );
    }

    #[test]
    fn a_file_that_cannot_be_opened_is_named() {
        let error = AuditLog::open(&options(Path::new("/dev/null/x")), &Arc::default()).unwrap_err().to_string();
        assert!(error.starts_with("audit.sink \"a\": cannot write /dev/null/x: "), "{error}");
    }
}
