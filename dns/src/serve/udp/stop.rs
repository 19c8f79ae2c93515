//! The signal that ends the threads of UDP.

use std::{
    io::{self, PipeReader, PipeWriter, Write as _},
    sync::atomic::{AtomicBool, Ordering},
};

use tokio_util::sync::CancellationToken;

/// Each backend waits in its own way, so the signal has three forms.
pub(in crate::serve) struct WorkerStop {
    flag: AtomicBool,
    pipe: (PipeReader, PipeWriter),
    token: CancellationToken,
}

impl WorkerStop {
    pub(in crate::serve) fn new() -> io::Result<Self> {
        Ok(Self { flag: AtomicBool::new(false), pipe: io::pipe()?, token: CancellationToken::new() })
    }

    pub(in crate::serve) fn set(&self) {
        self.flag.store(true, Ordering::Relaxed);
        // Workers also check the flag regularly.
        let _ = (&self.pipe.1).write(&[0]);
        self.token.cancel();
    }

    pub(super) async fn wait(&self) {
        self.token.cancelled().await;
    }

    #[cfg(target_os = "linux")]
    pub(super) fn is_set(&self) -> bool {
        self.flag.load(Ordering::Relaxed)
    }

    /// Has data once the signal is set.
    #[cfg(target_os = "linux")]
    pub(super) fn pipe(&self) -> &PipeReader {
        &self.pipe.0
    }
}
