//! Measures the free space on the disk of the data directory, and logs a warning before it is full.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{runtime::Handle, task::AbortHandle};

use super::free_space;

/// Pause between measurements.
const INTERVAL: Duration = Duration::from_secs(10);
/// Free bytes below which a warning is logged.
const WARN_BELOW: u64 = 256 * MIB;
/// Free bytes from which the warning is cleared.
const CLEAR_ABOVE: u64 = 320 * MIB;
const MIB: u64 = 1024 * 1024;

/// Runs the measurements until it is dropped.
#[derive(Debug)]
pub(super) struct SpaceMonitor {
    task: AbortHandle,
    is_low: Arc<AtomicBool>,
}

impl SpaceMonitor {
    /// Starts the measurements; `None` outside of a Tokio runtime.
    pub(super) fn start(data_dir: &Path) -> Option<Self> {
        let is_low = Arc::<AtomicBool>::default();
        let state = (data_dir.to_owned(), is_low.clone());
        let monitoring = crate::supervisor::restarting("disk-space", state, |(path, is_low)| monitor(path, is_low));
        let task = Handle::try_current().ok()?.spawn(monitoring);
        Some(Self { task: task.abort_handle(), is_low })
    }

    pub(super) fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }
}

impl Drop for SpaceMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn monitor(data_dir: PathBuf, is_low: Arc<AtomicBool>) {
    loop {
        let warned = is_low.load(Ordering::Relaxed);
        let directory = data_dir.clone();
        // Errors are ignored: a failed write will show that the disk is full.
        if let Ok(Ok(Some(free))) = crate::blocking::run(move || free_space(&directory)).await {
            metrics::gauge!("data_dir.free_bytes").set(free as f64);
            let is_little = is_little(free, warned);
            if is_little && !warned {
                tracing::warn!(
                    target: "agent", path = %data_dir.display(),
                    "only {} MiB are free on the disk of the data directory. Once it is full, registrations and writes \
                     are refused. Free some space, or enlarge the disk",
                    free / MIB
                );
            }
            if warned && !is_little {
                tracing::info!(
                    target: "agent", path = %data_dir.display(),
                    "the disk of the data directory has free space again: {} MiB", free / MIB
                );
            }
            is_low.store(is_little, Ordering::Relaxed);
        }
        crate::ticks::sleep_to_tick(INTERVAL).await;
    }
}

/// Whether the free space is low. Once it is, it has to rise above a higher limit, so that a value near the limit is
/// not logged again and again.
fn is_little(free: u64, was_little: bool) -> bool {
    free < if was_little { CLEAR_ABOVE } else { WARN_BELOW }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_little_until_there_is_clearly_more() {
        let mut was_little = false;
        let results = [300, 255, 257, 300, 321, 257, 200].map(|mib| {
            was_little = is_little(mib * MIB, was_little);
            was_little
        });
        assert_eq!(results, [false, true, true, true, false, false, true]);
    }
}
