//! One direction of a connection.

use std::{
    cell::RefCell,
    io,
    task::{Context, Poll, ready},
};

use tokio::io::ReadBuf;

use super::{pipe::Pipe, socket::RelaySocket};

/// Size of the buffer that each thread copies through. A sender that fills it has more, which goes through a pipe.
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
    Copied(Box<[u8]>, u32),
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

/// One direction of a connection. It is small, because each idle connection has two.
#[derive(Default)]
pub(super) struct Direction {
    held: HeldBytes,
    progress: Progress,
    /// Whether the sender sends much at a time.
    is_bulk: bool,
    /// Whether the kernel cannot splice these sockets.
    only_copies: bool,
    /// Bytes read and not counted yet: those of one poll, which the runtime ends after 128 reads.
    bytes: u32,
}

impl Direction {
    /// A direction that delivers `header` before the bytes of the sender.
    pub(super) fn starting_with(header: Vec<u8>) -> Self {
        let held = if header.is_empty() { HeldBytes::None } else { HeldBytes::Copied(header.into(), 0) };
        Self { held, ..Self::default() }
    }

    /// Bytes read since the last call.
    pub(super) fn take_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.bytes).into()
    }

    /// Whether the receiver has got all bytes of the sender.
    pub(super) fn has_ended(&self) -> bool {
        self.progress == Progress::Ended
    }

    /// Moves bytes until one side has to wait. Ready at the end of the direction; an error of the sender ends the whole
    /// connection.
    ///
    /// An error of the receiver does not: it may have sent a response before it closed the connection, which the other
    /// direction still delivers.
    ///
    /// If the direction `is_last`, closing the sockets passes its end on.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut RelaySocket,
        to: &mut RelaySocket,
        is_last: bool,
    ) -> Poll<io::Result<()>> {
        while matches!(self.progress, Progress::Open | Progress::SenderEnded) {
            if ready!(self.poll_deliver(cx, to)).is_err() {
                (self.held, self.progress) = (HeldBytes::None, Progress::Discarding);
            } else if self.progress == Progress::SenderEnded {
                if !is_last {
                    // An error means that the receiver has closed the connection, too.
                    let _closed = ready!(to.poll_shutdown(cx));
                }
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
                    *at += ready!(to.poll_write(cx, bytes.get(*at as usize..).unwrap_or_default()))? as u32;
                    if *at as usize >= bytes.len() {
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
            self.bytes += bytes.len() as u32;
            self.is_bulk = bytes.len() == BUFFER_SIZE && !self.only_copies;
            match to.poll_write(cx, bytes) {
                Poll::Ready(Ok(written)) if written == bytes.len() => {}
                Poll::Ready(Ok(written)) => self.held = HeldBytes::Copied(bytes.into(), written as u32),
                Poll::Ready(Err(_)) => self.progress = Progress::Discarding,
                Poll::Pending => self.held = HeldBytes::Copied(bytes.into(), 0),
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
                    self.bytes += length as u32;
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
