//! The audit log: who did what through this agent, and what was refused.
//!
//! ```text
//!   HTTP API, logins, DNS updates ─► AuditLog::record ─► queue ─► writer thread ─► rotated files, a JSON object per line
//! ```
//!
//! The format is that of Consul Enterprise, with an event for each completed operation. Nobody waits for a disk: events
//! beyond the queue's limit, and those that cannot be written, are counted, and the file names their number as soon as it
//! can be written again.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use serde::Serialize;
use uuid::Uuid;

use crate::rotating_file::{LogRotation, RotatingFile};

/// Limit of events waiting for the writer.
const QUEUE: usize = 8_192;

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
    /// The HTTP status, or the DNS response code.
    pub status: String,
    /// The reason if it failed or was refused.
    pub error: Option<String>,
}

/// The interfaces of an agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditInterface {
    /// The HTTP API and the web page.
    #[default]
    Http,
    DnsUpdate,
}

/// The token of a caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditCaller {
    pub accessor: Uuid,
    pub description: String,
}

/// Writes events to the files of the audit log. Clones share it.
#[derive(Clone, Debug)]
pub struct AuditLog {
    records_reads: bool,
    queue: mpsc::SyncSender<WriterCommand>,
    /// Events dropped because the queue was full.
    dropped: Arc<AtomicU64>,
}

enum WriterCommand {
    Event(Timestamp, Box<AuditEvent>),
    /// Signals the sender once everything before this is written.
    Flush(mpsc::SyncSender<()>),
}

impl AuditLog {
    /// Opens the files, and starts the writer. It ends with the last clone.
    pub fn open(options: &AuditOptions) -> Result<Self, AuditError> {
        let files = options.sinks.iter().map(AuditFile::open).collect::<Result<Vec<_>, _>>()?;
        let (queue, commands) = mpsc::sync_channel(QUEUE);
        let dropped = Arc::new(AtomicU64::new(0));
        let counter = dropped.clone();
        let writer = std::thread::Builder::new().name("audit".into());
        let failed = |source| AuditError { name: "writer".to_owned(), path: "a thread".to_owned(), source };
        writer.spawn(move || write_all(&commands, files, &counter)).map_err(failed)?;
        Ok(Self { records_reads: options.reads, queue, dropped })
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

    /// Waits until everything recorded so far is written.
    pub fn flush(&self) {
        let (done, wait) = mpsc::sync_channel(1);
        if self.queue.send(WriterCommand::Flush(done)).is_ok() {
            // An error means that the writer has ended; that ends the wait, too.
            let _gone = wait.recv();
        }
    }
}

/// The writer thread. Writes the events of a moment together: waking it for each would cost more than the event.
fn write_all(commands: &mpsc::Receiver<WriterCommand>, mut files: Vec<AuditFile>, dropped: &AtomicU64) {
    while let Ok(first) = commands.recv() {
        std::thread::sleep(BATCH_TIME);
        let (mut lines, mut flushes) = (Vec::new(), Vec::new());
        for command in std::iter::once(first).chain(commands.try_iter().take(QUEUE)) {
            match command {
                WriterCommand::Event(time, event) => lines.push(render(&EventView::new(time, &event))),
                WriterCommand::Flush(done) => flushes.push(done),
            }
        }
        let dropped = dropped.swap(0, Ordering::Relaxed);
        for file in &mut files {
            file.missing += dropped;
            file.write(&lines, SystemTime::now());
        }
        for done in flushes {
            let _ = done.send(());
        }
    }
}

/// An open file, with the number of events that it lacks.
struct AuditFile {
    name: String,
    file: RotatingFile,
    missing: u64,
    fails: bool,
}

impl AuditFile {
    fn open(sink: &AuditSink) -> Result<Self, AuditError> {
        let AuditSink { name, rotation, mode } = sink;
        let failed = |source| AuditError { name: name.clone(), path: rotation.path.clone(), source };
        let file = RotatingFile::open_private(rotation.clone(), *mode, SystemTime::now()).map_err(failed)?;
        Ok(Self { name: name.clone(), file, missing: 0, fails: false })
    }

    /// Writes events, after a note about those that are missing before them.
    fn write(&mut self, lines: &[String], now: SystemTime) {
        if lines.is_empty() {
            return;
        }
        let written = match self.missing {
            0 => Ok(()),
            missing => self.file.write_line(&render(&GapView::new(Timestamp::now(), missing)), now),
        };
        let written = written.and_then(|()| {
            self.missing = 0;
            self.file.write_line(&lines.join("\n"), now)
        });
        let name = &self.name;
        match written {
            Ok(()) if self.fails => tracing::info!(target: "agent", name, "Writing the audit log works again"),
            Ok(()) => {}
            Err(error) => {
                self.missing += lines.len() as u64;
                if !self.fails {
                    tracing::error!(
                        target: "agent",
                        name,
                        %error,
                        "Cannot write the audit log: events are dropped until it works again"
                    );
                }
                self.fails = true;
                return;
            }
        }
        self.fails = false;
    }
}

fn render(view: &impl Serialize) -> String {
    // Strings and numbers alone always serialise.
    serde_json::to_string(view).unwrap_or_default()
}

#[derive(Serialize)]
struct EventView<'a> {
    created_at: String,
    event_type: &'static str,
    payload: PayloadView<'a>,
}

#[derive(Serialize)]
struct PayloadView<'a> {
    id: Uuid,
    version: &'static str,
    r#type: &'static str,
    timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    auth: Option<AuthView<'a>>,
    request: RequestView<'a>,
    response: ResponseView<'a>,
    stage: &'static str,
}

#[derive(Serialize)]
struct AuthView<'a> {
    accessor_id: Uuid,
    description: &'a str,
}

#[derive(Serialize)]
struct RequestView<'a> {
    operation: &'a str,
    endpoint: &'a str,
    remote_addr: &'a str,
    user_agent: &'a str,
    host: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<&'a str>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    permissions: &'a [String],
}

#[derive(Serialize)]
struct ResponseView<'a> {
    status: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

impl<'a> EventView<'a> {
    fn new(time: Timestamp, event: &'a AuditEvent) -> Self {
        let auth = event
            .caller
            .as_ref()
            .map(|caller| AuthView { accessor_id: caller.accessor, description: &caller.description });
        let r#type = match event.interface {
            AuditInterface::Http => "HTTPEvent",
            AuditInterface::DnsUpdate => "DNSUpdateEvent",
        };
        let request = RequestView {
            operation: &event.operation,
            endpoint: &event.endpoint,
            remote_addr: &event.remote_addr,
            user_agent: &event.user_agent,
            host: &event.host,
            certificate: event.certificate.as_deref(),
            permissions: &event.permissions,
        };
        let response = ResponseView { status: &event.status, error: event.error.as_deref() };
        // The operating system's randomness, which `new_v4` takes, costs a call for each event.
        let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
        let (version, stage) = ("1", "OperationComplete");
        let payload = PayloadView { id, version, r#type, timestamp: time.to_string(), auth, request, response, stage };
        Self { created_at: time.to_string(), event_type: "audit", payload }
    }
}

/// Stands where events are missing.
#[derive(Serialize)]
struct GapView {
    created_at: String,
    event_type: &'static str,
    payload: MissingEventsView,
}

#[derive(Serialize)]
struct MissingEventsView {
    r#type: &'static str,
    count: u64,
}

impl GapView {
    fn new(time: Timestamp, count: u64) -> Self {
        let payload = MissingEventsView { r#type: "MissingEvents", count };
        Self { created_at: time.to_string(), event_type: "audit", payload }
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
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit/audit.json");
        fs::create_dir(folder.path().join("audit")).unwrap();
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let log = AuditLog::open(&options(&path)).unwrap();
        log.record(AuditEvent {
            caller: Some(AuditCaller { accessor: Uuid::from_u128(7), description: "ops".to_owned() }),
            operation: "PUT".to_owned(),
            endpoint: "/v1/kv/a".to_owned(),
            remote_addr: "10.0.0.1:5".to_owned(),
            status: "403".to_owned(),
            error: Some("Permission denied".to_owned()),
            ..AuditEvent::default()
        });
        log.flush();
        let mut event = lines(&path).remove(0);
        let time = event["created_at"].take();
        assert_eq!(event["payload"]["timestamp"].take(), time);
        assert!(event["payload"]["id"].take().is_string());
        let expected = json!({
            "created_at": null,
            "event_type": "audit",
            "payload": {
                "id": null, "version": "1", "type": "HTTPEvent", "timestamp": null,
                "auth": {"accessor_id": Uuid::from_u128(7), "description": "ops"},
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
    fn events_that_could_not_be_written_are_counted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.json");
        let mut file = AuditFile::open(&options(&path).sinks[0]).unwrap();
        file.missing = 3;
        file.write(&["{}".to_owned()], SystemTime::now());
        assert_eq!((lines(&path)[0]["payload"]["count"].as_u64(), file.missing), (Some(3), 0));
        // The kernel says that this disk is full.
        let mut full = AuditFile::open(&options(Path::new("/dev/full")).sinks[0]).unwrap();
        full.write(&["{}".to_owned()], SystemTime::now());
        full.write(&["{}".to_owned(), "{}".to_owned()], SystemTime::now());
        assert_eq!((full.missing, full.fails), (3, true));
    }

    #[test]
    fn a_file_that_cannot_be_opened_is_named() {
        let error = AuditLog::open(&options(Path::new("/dev/null/x"))).unwrap_err().to_string();
        assert!(error.starts_with("audit.sink \"a\": cannot write /dev/null/x: "), "{error}");
    }
}
