//! One direction of a connection.

use std::{
    cell::RefCell,
    io,
    task::{Context, Poll, ready},
};

use usher_invariant::DebugUnwrap as _;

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
    /// Whether the host refuses to splice these sockets.
    only_copies: bool,
    /// Whether a write has found that the receiver broke off. The system reports that once: reads then find a clean end.
    has_lost_receiver: bool,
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
    /// If the `opposite` direction has ended, closing the sockets passes the end of this one on.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut RelaySocket,
        to: &mut RelaySocket,
        opposite: &Self,
    ) -> Poll<io::Result<()>> {
        while matches!(self.progress, Progress::Open | Progress::SenderEnded) {
            if let Err(error) = ready!(self.poll_deliver(cx, to)) {
                self.stop_delivering(&error);
            } else if self.progress == Progress::SenderEnded {
                if opposite.has_lost_receiver {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                if !opposite.has_ended() {
                    // An error means that the receiver has closed the connection, too.
                    let _closed = ready!(to.poll_shutdown(cx));
                }
                self.progress = Progress::Ended;
            } else if self.is_bulk {
                ready!(self.poll_splice(cx, from, to))?;
            } else {
                ready!(self.poll_copy(cx, from, to))?;
            }
        }
        if self.progress == Progress::Discarding && poll_discard(cx, from).is_ready() {
            self.progress = Progress::Broken;
        }
        Poll::Ready(Ok(()))
    }

    fn stop_delivering(&mut self, error: &io::Error) {
        (self.held, self.progress) = (HeldBytes::None, Progress::Discarding);
        // `EPIPE` means that the peer sent FIN before RST, so everything it sent has arrived.
        self.has_lost_receiver = error.kind() != io::ErrorKind::BrokenPipe;
    }

    /// Writes the held bytes.
    fn poll_deliver(&mut self, cx: &mut Context<'_>, to: &mut RelaySocket) -> Poll<io::Result<()>> {
        loop {
            match &mut self.held {
                HeldBytes::None => return Poll::Ready(Ok(())),
                HeldBytes::Copied(bytes, at) => {
                    *at += ready!(to.poll_write(cx, bytes.get(*at as usize..).debug_unwrap()))? as u32;
                    if *at as usize >= bytes.len() {
                        self.held = HeldBytes::None;
                    }
                }
                HeldBytes::Piped(pipe) => {
                    ready!(to.poll_write_ready(cx))?;
                    match to.try_write_io(|socket| pipe.empty_into(socket)) {
                        Ok(None) => {
                            self.held = HeldBytes::Copied(pipe.take_bytes()?, 0);
                            self.only_copies = true;
                            self.is_bulk = false;
                        }
                        Ok(Some(_)) if pipe.is_empty() => {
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
            let length = ready!(from.poll_read(cx, buffer))?;
            let bytes = buffer.get(..length).debug_unwrap();
            if bytes.is_empty() {
                self.progress = Progress::SenderEnded;
                return Poll::Ready(Ok(()));
            }
            self.bytes += bytes.len() as u32;
            self.is_bulk = bytes.len() == BUFFER_SIZE && !self.only_copies;
            match to.poll_write(cx, bytes) {
                Poll::Ready(Ok(written)) if written == bytes.len() => {}
                Poll::Ready(Ok(written)) => self.held = HeldBytes::Copied(bytes.into(), written as u32),
                Poll::Ready(Err(error)) => self.stop_delivering(&error),
                Poll::Pending => self.held = HeldBytes::Copied(bytes.into(), 0),
            }
            Poll::Ready(Ok(()))
        })
    }

    /// Reads into a pipe.
    fn poll_splice(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut RelaySocket,
        to: &mut RelaySocket,
    ) -> Poll<io::Result<()>> {
        ready!(from.poll_read_ready(cx))?;
        let Some(mut pipe) = Pipe::take() else { return self.poll_copy(cx, from, to) };
        match pipe.fill_from(&from.as_socket()) {
            Ok(Some(length @ 1..)) => {
                self.bytes += length as u32;
                self.is_bulk = length >= BUFFER_SIZE;
                self.held = HeldBytes::Piped(pipe);
                return Poll::Ready(Ok(()));
            }
            Ok(None) => self.only_copies = true,
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Poll::Ready(Err(error)),
            // Splicing stops at TCP's urgent mark, too. Only a read passes it, and tells it from a pause or the end.
            Ok(Some(0)) | Err(_) => {}
        }
        pipe.keep();
        self.poll_copy(cx, from, to)
    }
}

/// Drops the bytes of a sender until it ends. If it had to wait, it might never read the other direction.
fn poll_discard(cx: &mut Context<'_>, from: &mut RelaySocket) -> Poll<()> {
    BUFFER.with_borrow_mut(|buffer| {
        while ready!(from.poll_read(cx, buffer)).is_ok_and(|length| length > 0) {}
        Poll::Ready(())
    })
}
