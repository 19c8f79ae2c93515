//! Log output of a simulation, with turmoil's trace of every packet: printed, or reduced to a checksum that two equal
//! runs must share.

use std::{
    cell::RefCell,
    io::{self, Write},
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use tracing_subscriber::{filter::Targets, fmt, layer::SubscriberExt as _};

/// Panics of tasks, which tokio would hide. A process runs one simulation.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

static PRINTS: AtomicBool = AtomicBool::new(false);

thread_local! {
    static SUM: RefCell<crc32fast::Hasher> = RefCell::new(crc32fast::Hasher::new());
}

/// Subscribes to this process's log with that filter. Must not be called on the simulation's thread, since creating a
/// subscriber draws randomness.
pub(super) fn listen(filter: &str, print: bool) {
    PRINTS.store(print, Ordering::Relaxed);
    let filter: Targets = filter.parse().expect("targets with levels, such as agent=info");
    let lines = fmt::layer().with_writer(|| Sink).with_ansi(false).without_time();
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(filter).with(lines)).unwrap();
}

/// Checksum of everything logged on this thread so far.
pub(super) fn checksum() -> u32 {
    SUM.with_borrow(|sum| sum.clone().finalize())
}

/// Records all later panics of this process.
pub(super) fn note_panics() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        usual(panic);
        PANICS.lock().unwrap().push(panic.to_string());
    }));
}

/// Takes the panics since the last call.
pub(super) fn take_panics() -> Vec<String> {
    std::mem::take(&mut PANICS.lock().unwrap())
}

struct Sink;

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        SUM.with_borrow_mut(|sum| sum.update(bytes));
        if PRINTS.load(Ordering::Relaxed) {
            io::stdout().write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
