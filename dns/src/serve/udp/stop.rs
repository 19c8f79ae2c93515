//! The signal that ends the threads of UDP.

#[cfg(target_os = "linux")]
use std::io::{self, PipeReader, PipeWriter, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;

/// Busy batch threads read a flag, which takes no lock, idle ones poll a pipe, and hickory-server awaits a token.
pub(in crate::serve) struct WorkerStop {
    flag: AtomicBool,
    token: CancellationToken,
    #[cfg(target_os = "linux")]
    pipe: io::Result<(PipeReader, PipeWriter)>,
}

impl Default for WorkerStop {
    fn default() -> Self {
        Self {
            flag: AtomicBool::new(false),
            token: CancellationToken::new(),
            #[cfg(target_os = "linux")]
            pipe: io::pipe(),
        }
    }
}

impl WorkerStop {
    pub(in crate::serve) fn set(&self) {
        self.flag.store(true, Ordering::Relaxed);
        self.token.cancel();
        #[cfg(target_os = "linux")]
        if let Ok((_, writer)) = &self.pipe
            && let Err(error) = (&*writer).write_all(&[0])
        {
            tracing::error!(%error, "cannot wake the idle UDP threads");
        }
    }

    pub(super) async fn wait(&self) {
        self.token.cancelled().await;
    }

    #[cfg(target_os = "linux")]
    pub(super) fn is_set(&self) -> bool {
        self.flag.load(Ordering::Relaxed)
    }

    /// A pipe that is readable once the signal is set; `None` if the host refuses one.
    #[cfg(target_os = "linux")]
    pub(super) fn pipe(&self) -> Option<&PipeReader> {
        self.pipe.as_ref().ok().map(|(reader, _)| reader)
    }
}
