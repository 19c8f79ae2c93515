//! Pipes through which the kernel moves bytes from one socket to another.

use std::{
    cell::RefCell,
    io,
    sync::atomic::{AtomicUsize, Ordering},
};

use socket2::Socket;
use usher_platform::net::KernelPipe;

/// Bytes that a pipe holds, if the system allows it. The default is 64 KiB.
const PIPE_SIZE: usize = 256 * 1024;
/// Maximum number of unused pipes that a thread keeps.
const MAX_KEPT: usize = 4;

/// Pipes of this process, and their limit.
static OPEN: AtomicUsize = AtomicUsize::new(0);
static OPEN_MAX: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static KEPT: RefCell<Vec<Pipe>> = const { RefCell::new(Vec::new()) };
}

/// Limits the pipes of this process. Connections that get none copy their bytes.
pub(crate) fn set_max_pipes(max: usize) {
    OPEN_MAX.store(max, Ordering::Relaxed);
}

/// Counts a pipe until it is dropped.
struct PipeSlot;

impl PipeSlot {
    fn take() -> Option<Self> {
        let open = OPEN.fetch_add(1, Ordering::Relaxed);
        let slot = Self;
        (open < OPEN_MAX.load(Ordering::Relaxed)).then_some(slot)
    }
}

impl Drop for PipeSlot {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A pipe, and the number of bytes in it.
pub(super) struct Pipe {
    pipe: KernelPipe,
    length: usize,
    _slot: PipeSlot,
}

impl Pipe {
    /// An empty pipe; `None` if the process may not open another one, or the system has none.
    pub(super) fn take() -> Option<Self> {
        if let Some(kept) = KEPT.with_borrow_mut(Vec::pop) {
            return Some(kept);
        }
        let slot = PipeSlot::take()?;
        Some(Self { pipe: KernelPipe::open(PIPE_SIZE)?, length: 0, _slot: slot })
    }

    /// Keeps the empty pipe for later.
    pub(super) fn keep(self) {
        debug_assert!(self.is_empty(), "the next connection would get these bytes");
        KEPT.with_borrow_mut(|kept| {
            if kept.len() < MAX_KEPT {
                kept.push(self);
            }
        });
    }

    /// Whether it has no bytes.
    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Moves bytes from the socket into the empty pipe, and returns their number; 0 at the end of the stream or at its
    /// urgent mark, `None` if the host refuses to splice.
    pub(super) fn fill_from(&mut self, socket: &Socket) -> io::Result<Option<usize>> {
        let moved = self.pipe.fill_from(socket, PIPE_SIZE)?;
        self.length = moved.unwrap_or(0);
        Ok(moved)
    }

    /// Moves bytes from the pipe into the socket, and returns their number; `None` if the host refuses to splice.
    pub(super) fn empty_into(&mut self, socket: &Socket) -> io::Result<Option<usize>> {
        let moved = self.pipe.empty_into(socket, self.length)?;
        self.length = self.length.saturating_sub(moved.unwrap_or(0));
        Ok(moved)
    }

    /// Copies all bytes out of the pipe.
    pub(super) fn take_bytes(&mut self) -> io::Result<Box<[u8]>> {
        let mut bytes = vec![0; std::mem::take(&mut self.length)];
        self.pipe.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}
