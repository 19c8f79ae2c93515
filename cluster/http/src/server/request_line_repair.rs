//! Escapes characters in the first request line of a connection that a URL cannot contain.
//!
//! `curl` sends URLs unchanged, and filters contain `"`: `?filter=Name=="web"`. Consul accepts that, but hyper's parser
//! refuses it without an explanation, so these characters are escaped before it. This works for the first request of a
//! connection alone, since only the parser knows where a later one begins; clients that reuse connections escape URLs.

use std::{
    borrow::Cow,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use percent_encoding::{AsciiSet, percent_encode};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use usher_net::tls::FIRST_BYTE;

/// Bytes to read at once while the line is incomplete.
const CHUNK: usize = 4096;
/// Limit of the line in bytes. A longer one is passed on unchanged, and refused by the parser.
const MAX_LINE_LENGTH: usize = 128 * 1024;

/// Wraps the stream of a connection.
pub(crate) struct RequestLineRepair<S> {
    stream: S,
    state: State,
}

enum State {
    /// The incomplete first line, after the empty ones that precede it.
    Reading { line: Vec<u8>, has_begun: bool },
    /// Bytes to return to the reader, from `next` on.
    Replaying { bytes: Vec<u8>, next: usize },
    /// Passes all data through.
    Done,
}

impl<S> RequestLineRepair<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, state: State::Reading { line: Vec::new(), has_begun: false } }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RequestLineRepair<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            match &mut this.state {
                State::Reading { line, has_begun } => {
                    let mut chunk = [0; CHUNK];
                    let mut read = ReadBuf::new(&mut chunk);
                    ready!(Pin::new(&mut this.stream).poll_read(context, &mut read))?;
                    line.extend_from_slice(read.filled());
                    // A client that speaks TLS to a plain port sends no line.
                    let is_text = line.first() != Some(&FIRST_BYTE);
                    // Only the new bytes are searched: a line may arrive byte by byte.
                    let has_ended = end_of_line(read.filled(), has_begun).is_some();
                    if !read.filled().is_empty() && is_text && line.len() < MAX_LINE_LENGTH && !has_ended {
                        continue;
                    }
                    this.state = State::Replaying { bytes: repair(std::mem::take(line)), next: 0 };
                }
                State::Replaying { bytes, next } => {
                    let rest = bytes.get(*next..).unwrap_or_default();
                    let part = rest.get(..buffer.remaining()).unwrap_or(rest);
                    buffer.put_slice(part);
                    *next += part.len();
                    if *next < bytes.len() {
                        return Poll::Ready(Ok(()));
                    }
                    let was_empty = bytes.is_empty();
                    this.state = State::Done;
                    if !was_empty {
                        return Poll::Ready(Ok(()));
                    }
                }
                State::Done => return Pin::new(&mut this.stream).poll_read(context, buffer),
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RequestLineRepair<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Index of the line feed after the first non-empty line, which may have begun before these bytes.
fn end_of_line(bytes: &[u8], has_begun: &mut bool) -> Option<usize> {
    bytes.iter().position(|byte| {
        *has_begun |= !matches!(byte, b'\r' | b'\n');
        *has_begun && *byte == b'\n'
    })
}

/// Escapes the target of the first line, which is between its first and last space.
fn repair(bytes: Vec<u8>) -> Vec<u8> {
    let target = end_of_line(&bytes, &mut false).and_then(|end| {
        let line = bytes.get(..end)?;
        let first = line.iter().position(|byte| *byte == b' ')? + 1;
        let last = line.iter().rposition(|byte| *byte == b' ')?;
        line.get(first..last).map(|target| (first, last, escape_target(target)))
    });
    match target {
        Some((first, last, Cow::Owned(target))) => {
            let (before, after) = (bytes.get(..first).unwrap_or_default(), bytes.get(last..).unwrap_or_default());
            [before, target.as_bytes(), after].concat()
        }
        _ => bytes,
    }
}

/// Escapes characters that Go's parser accepts and hyper's refuses.
fn escape_target(target: &[u8]) -> Cow<'_, str> {
    const ESCAPED: &AsciiSet = &AsciiSet::EMPTY.add(b'"').add(b'<').add(b'>').add(b'`');
    percent_encode(target, ESCAPED).into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn what_must_be_escaped_is() {
        for (given, expected) in [
            (
                "GET /a?filter=N==\"w\" HTTP/1.1\r\nX: \"y\"\r\n\r\n",
                "GET /a?filter=N==%22w%22 HTTP/1.1\r\nX: \"y\"\r\n\r\n",
            ),
            ("\r\nPUT /`<é> HTTP/1.1\nbody \"", "\r\nPUT /%60%3C%C3%A9%3E HTTP/1.1\nbody \""),
            ("GET /a%22?b HTTP/1.1\r\n", "GET /a%22?b HTTP/1.1\r\n"),
            ("\"no\" line", "\"no\" line"),
            ("GET \"\r\n", "GET \"\r\n"),
            ("GET a\" b\" HTTP/1.1\r\n", "GET a%22 b%22 HTTP/1.1\r\n"),
            ("", ""),
            ("\r\n\r\n", "\r\n\r\n"),
        ] {
            assert_eq!(String::from_utf8(repair(given.as_bytes().to_vec())).unwrap(), expected);
        }
    }

    /// With any size of the chunks written and read.
    #[tokio::test]
    async fn bytes_arrive_whole_and_in_order() {
        let request = "GET /\"?\" HTTP/1.1\r\nHost: x\r\n\r\n".to_owned() + &"body\n".repeat(3000);
        let expected = request.replacen("/\"?\"", "/%22?%22", 1);
        for (piece, taken) in [(1, 7), (5, 1), (4096, 4096), (100_000, 64), (17, 100_000)] {
            let (mut client, server) = tokio::io::duplex(piece);
            let sent = request.clone();
            let sending = tokio::spawn(async move {
                for piece in sent.as_bytes().chunks(piece) {
                    client.write_all(piece).await.unwrap();
                }
            });
            let mut server = RequestLineRepair::new(server);
            let (mut received, mut buffer) = (Vec::new(), vec![0; taken]);
            loop {
                match server.read(&mut buffer).await.unwrap() {
                    0 => break,
                    length => received.extend_from_slice(&buffer[..length]),
                }
            }
            sending.await.unwrap();
            assert_eq!(String::from_utf8(received).unwrap(), expected, "{piece} {taken}");
        }
    }

    #[tokio::test]
    async fn a_line_that_does_not_end_is_handed_on_in_the_end() {
        let (mut client, server) = tokio::io::duplex(1024 * 1024);
        let mut server = RequestLineRepair::new(server);
        client.write_all("a".repeat(MAX_LINE_LENGTH).as_bytes()).await.unwrap();
        let mut buffer = vec![0; MAX_LINE_LENGTH];
        let read = tokio::time::timeout(Duration::from_secs(30), server.read_exact(&mut buffer)).await;
        assert!(read.unwrap().is_ok());
        // An incomplete line is passed on when the stream ends.
        let (mut client, server) = tokio::io::duplex(1024);
        client.write_all(b"GET").await.unwrap();
        drop(client);
        let mut text = String::new();
        RequestLineRepair::new(server).read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "GET");
    }
}
