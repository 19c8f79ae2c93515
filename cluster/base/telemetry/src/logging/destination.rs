//! The destinations of the log. Each has its own queue and thread, so that one that stalls holds up no other.

use std::{
    io::{self, BufWriter, Write as _},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
};

use crate::flush::{FlushTimeout, flush_queue};

/// Limit of lines waiting for a destination, and of lines buffered before the banner.
pub(super) const WRITER_QUEUE: usize = 4_096;
/// The starts of lines from which the journal takes their priority, by their verbosity.
const JOURNAL_PREFIXES: [&str; 5] = [JOURNAL_ERROR, "<4>", "<6>", "<7>", "<7>"];
pub const JOURNAL_ERROR: &str = "<3>";

pub(super) enum WriterCommand {
    /// A log line, with the verbosity of its level.
    Line(usize, String),
    /// Output of the command itself, for standard output alone. Never buffered.
    Print(String),
    /// The failure of another destination, for standard output alone. Never buffered.
    Failure(String),
    /// Prints the buffered lines, and stops buffering.
    ReleaseStdout,
    /// Signals the sender once everything before this is written.
    Flush(SyncSender<()>),
}

/// The queue of a destination. Clones share it, and its thread ends with the last one.
#[derive(Clone)]
pub(super) struct LogDestination {
    queue: SyncSender<WriterCommand>,
    /// Lines dropped because the queue was full, and not reported yet.
    dropped: Arc<AtomicU64>,
}

impl LogDestination {
    pub(super) fn stdout() -> io::Result<Self> {
        Self::spawn(write_stdout)
    }

    /// An additional destination. It may fail for a while (a full disk, a restarted daemon): each line is tried, and the
    /// first failure is reported to `stdout`.
    pub(super) fn additional(
        name: &'static str,
        stdout: Self,
        mut write: impl FnMut(usize, &str) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let mut is_failing = false;
        let handle = move |command| match command {
            WriterCommand::Line(rank, line) => {
                let written = write(rank, &line);
                if let (false, Err(error)) = (is_failing, &written) {
                    stdout.send(WriterCommand::Failure(format!(
                        "    [ERROR] agent: cannot write {name}, lines are dropped until it works again: error=\"{error}\""
                    )));
                }
                is_failing = written.is_err();
            }
            WriterCommand::Flush(done) => signal(&done),
            WriterCommand::Print(_) | WriterCommand::Failure(_) | WriterCommand::ReleaseStdout => {}
        };
        Self::spawn(|commands| commands.iter().for_each(handle))
    }

    fn spawn(write_all: impl FnOnce(&Receiver<WriterCommand>) + Send + 'static) -> io::Result<Self> {
        let (queue, commands) = sync_channel(WRITER_QUEUE);
        usher_platform::supervisor::spawn_thread("log", move || write_all(&commands))?;
        Ok(Self { queue, dropped: Arc::default() })
    }

    pub(super) fn send(&self, command: WriterCommand) {
        if self.queue.try_send(command).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sends a `report` of the number of dropped lines, if there are any and the queue has room for it.
    pub(super) fn report_dropped(&self, report: impl FnOnce(u64) -> WriterCommand) {
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 && self.queue.try_send(report(dropped)).is_err() {
            self.dropped.fetch_add(dropped, Ordering::Relaxed);
        }
    }

    pub(super) fn flush(&self) -> Result<(), FlushTimeout> {
        flush_queue(&self.queue, WriterCommand::Flush)
    }
}

fn signal(done: &SyncSender<()>) {
    // The flush may have timed out.
    let _unheard = done.send(());
}

fn write_stdout(commands: &Receiver<WriterCommand>) {
    let mut buffered: Option<Vec<String>> = Some(Vec::new());
    // Lines that wait in the queue are written together.
    let mut out = BufWriter::new(io::stdout());
    // A failure of standard output cannot be reported anywhere, so it is ignored.
    let print = |out: &mut BufWriter<_>, line: &str| drop(out.write_all([line, "\n"].concat().as_bytes()));
    let is_journal = usher_platform::service::is_journal(io::stdout());
    let with_priority = |rank: usize, line: String| match JOURNAL_PREFIXES.get(rank) {
        Some(prefix) if is_journal => [*prefix, &line].concat(),
        _ => line,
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
            WriterCommand::Failure(line) => print(&mut out, &with_priority(0, line)),
            WriterCommand::ReleaseStdout => {
                buffered.take().into_iter().flatten().for_each(|line| print(&mut out, &line))
            }
            WriterCommand::Flush(done) => {
                let _closed = out.flush();
                signal(&done);
            }
            WriterCommand::Line(rank, line) => {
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
