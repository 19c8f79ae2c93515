//! One direction of a connection.

use std::{
    cell::RefCell,
    io,
    task::{Context, Poll, ready},
};

use tokio::io::ReadBuf;

use super::{pipe::Pipe, socket::RelaySocket};

/// Size of the buffer that each thread copies through. Who fills it at once has more to send, which goes through a pipe.
const BUFFER_SIZE: usize = 16 * 1024;

thread_local! {
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER_SIZE].into_boxed_slice());
}

/// Bytes that were read and are not written yet.
#[derive(Default)]
enum HeldBytes {
    #[default]
    None,
    /// In a buffer, from this position.
    Copied(Vec<u8>, usize),
    /// In a pipe.
    Piped(Pipe),
}

/// How far a direction is.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Open,
    /// The sender has ended. The receiver does not know yet.
    SenderEnded,
    Ended,
    /// The receiver takes no more bytes. Those of the sender are dropped.
    Discarding,
    /// The receiver took no more bytes, and the sender has ended.
    Broken,
}

/// One direction of a connection.
#[derive(Default)]
pub(super) struct Direction {
    held: HeldBytes,
    progress: Progress,
    /// Whether the sender sends much at a time.
    is_bulk: bool,
    /// Whether the kernel cannot splice these sockets.
    only_copies: bool,
    bytes: u64,
}

impl Direction {
    /// A direction that delivers `header` before the bytes of the sender.
    pub(super) fn starting_with(header: Vec<u8>) -> Self {
        let held = if header.is_empty() { HeldBytes::None } else { HeldBytes::Copied(header, 0) };
        Self { held, ..Self::default() }
    }

    /// Bytes read so far.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the receiver stopped taking bytes before the sender ended.
    pub(super) fn is_broken(&self) -> bool {
        matches!(self.progress, Progress::Discarding | Progress::Broken)
    }

    /// Moves bytes until one side has to wait. Ready at the end of the direction; an error of the sender ends the whole
    /// connection.
    ///
    /// An error of the receiver does not: it may have sent a response before it closed the connection, which the other
    /// direction still delivers.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut RelaySocket,
        to: &mut RelaySocket,
    ) -> Poll<io::Result<()>> {
        while matches!(self.progress, Progress::Open | Progress::SenderEnded) {
            if ready!(self.poll_deliver(cx, to)).is_err() {
                (self.held, self.progress) = (HeldBytes::None, Progress::Discarding);
            } else if self.progress == Progress::SenderEnded {
                // An error means that the receiver has closed the connection, too.
                let _closed = ready!(to.poll_shutdown(cx));
                self.progress = Progress::Ended;
            } else if self.is_bulk {
                ready!(self.poll_splice(cx, from))?;
            } else {
                ready!(self.poll_copy(cx, from, to))?;
            }
        }
        if self.progress == Progress::Discarding && poll_discard(cx, from).is_ready() {
            self.progress = Progress::Broken;
        }
        Poll::Ready(Ok(()))
    }

    /// Writes the held bytes.
    fn poll_deliver(&mut self, cx: &mut Context<'_>, to: &mut RelaySocket) -> Poll<io::Result<()>> {
        loop {
            match &mut self.held {
                HeldBytes::None => return Poll::Ready(Ok(())),
                HeldBytes::Copied(bytes, at) => {
                    *at += ready!(to.poll_write(cx, bytes.get(*at..).unwrap_or_default()))?;
                    if *at >= bytes.len() {
                        self.held = HeldBytes::None;
                    }
                }
                HeldBytes::Piped(pipe) => {
                    ready!(to.poll_write_ready(cx))?;
                    match to.try_write_io(|socket| pipe.empty_into(socket)) {
                        Ok(()) if pipe.is_empty() => {
                            if let HeldBytes::Piped(pipe) = std::mem::take(&mut self.held) {
                                pipe.keep();
                            }
                        }
                        Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Poll::Ready(Err(error)),
                        _ => {}
                    }
                }
            }
        }
    }

    /// Reads into the thread's buffer and writes from it.
    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut RelaySocket,
        to: &mut RelaySocket,
    ) -> Poll<io::Result<()>> {
        BUFFER.with_borrow_mut(|buffer| {
            let mut read = ReadBuf::new(buffer);
            ready!(from.poll_read(cx, &mut read))?;
            let bytes = read.filled();
            if bytes.is_empty() {
                self.progress = Progress::SenderEnded;
                return Poll::Ready(Ok(()));
            }
            self.bytes += bytes.len() as u64;
            self.is_bulk = bytes.len() == BUFFER_SIZE && !self.only_copies;
            match to.poll_write(cx, bytes) {
                Poll::Ready(Ok(written)) if written == bytes.len() => {}
                Poll::Ready(Ok(written)) => self.held = HeldBytes::Copied(bytes.to_vec(), written),
                Poll::Ready(Err(_)) => self.progress = Progress::Discarding,
                Poll::Pending => self.held = HeldBytes::Copied(bytes.to_vec(), 0),
            }
            Poll::Ready(Ok(()))
        })
    }

    /// Reads into a pipe.
    fn poll_splice(&mut self, cx: &mut Context<'_>, from: &mut RelaySocket) -> Poll<io::Result<()>> {
        loop {
            ready!(from.poll_read_ready(cx))?;
            let Some(mut pipe) = Pipe::take() else {
                self.is_bulk = false;
                return Poll::Ready(Ok(()));
            };
            match from.try_read_io(|socket| pipe.fill_from(socket)) {
                Ok(0) => {
                    pipe.keep();
                    self.progress = Progress::SenderEnded;
                }
                Ok(length) => {
                    self.bytes += length as u64;
                    self.is_bulk = length >= BUFFER_SIZE;
                    self.held = HeldBytes::Piped(pipe);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    pipe.keep();
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    (self.is_bulk, self.only_copies) = (false, true);
                }
                Err(error) => return Poll::Ready(Err(error)),
            }
            return Poll::Ready(Ok(()));
        }
    }
}

/// Drops the bytes of a sender until it ends. If it had to wait, it might never read the other direction.
fn poll_discard(cx: &mut Context<'_>, from: &mut RelaySocket) -> Poll<()> {
    BUFFER.with_borrow_mut(|buffer| {
        loop {
            let mut read = ReadBuf::new(buffer);
            if ready!(from.poll_read(cx, &mut read)).is_err() || read.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    })
}
