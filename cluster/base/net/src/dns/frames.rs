//! Frames messages in a stream by a length of two bytes (RFC 1035 4.2.2).

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The first message in `bytes`, and the bytes after it. `None` if it is incomplete.
#[inline]
pub fn next(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))
}

/// Appends a message with its length. An empty or oversized message is left out.
#[inline]
pub fn push(stream: &mut Vec<u8>, message: &[u8]) {
    let Ok(length @ 1..) = u16::try_from(message.len()) else { return };
    stream.extend_from_slice(&length.to_be_bytes());
    stream.extend_from_slice(message);
}

/// Reads one message, and nothing after it.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes a message together with its length, since some servers expect both in one segment (RFC 7766 8).
pub async fn write(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let mut frame = Vec::new();
    push(&mut frame, message);
    if frame.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "a DNS message must have 1 to 65,535 bytes"));
    }
    stream.write_all(&frame).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_survive_framing() {
        let long = vec![7; 65_535];
        let mut stream = Vec::new();
        for message in [&b"one"[..], b"", &long, b"x"] {
            push(&mut stream, message);
        }
        push(&mut stream, &vec![0; 65_536]);
        let wanted = [&b"one"[..], &long, b"x"];
        let whole: Vec<&[u8]> = std::iter::successors(next(&stream), |(_, rest)| next(rest)).map(|it| it.0).collect();
        assert_eq!(whole, wanted);
        for (cut, count) in [(0, 0), (1, 0), (4, 0), (5, 1), (6, 1), (65_541, 1), (65_542, 2), (65_544, 2), (65_545, 3)]
        {
            let part = &stream[..cut];
            assert_eq!(std::iter::successors(next(part), |(_, rest)| next(rest)).count(), count, "{cut}");
        }
        assert_eq!(next(b"\0\0x"), Some((&b""[..], &b"x"[..])), "an empty one is passed over");
    }
}
