//! Frames messages in a stream by a length of two bytes (RFC 1035 4.2.2). Pure.

/// The first message in `bytes`, and the bytes after it. `None` if it is incomplete.
pub(super) fn next(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))
}

/// Appends a message with its length. An empty or oversized message is left out.
pub(super) fn push(stream: &mut Vec<u8>, message: &[u8]) {
    let Ok(length @ 1..) = u16::try_from(message.len()) else { return };
    stream.extend_from_slice(&length.to_be_bytes());
    stream.extend_from_slice(message);
}

/// Fuzz target: the first byte is the size of the chunks in which the rest arrives. The messages must not depend on it,
/// and must be the same after writing and reading them again.
#[cfg(feature = "fuzzing")]
#[allow(unreachable_pub, reason = "for `tests/fuzz`")]
pub fn fuzzed(bytes: &[u8]) {
    let Some((chunk_size, stream)) = bytes.split_first() else { return };
    let mut buffered = Vec::new();
    let mut messages = Vec::new();
    let mut rewritten = Vec::new();
    for chunk in stream.chunks(usize::from(*chunk_size).max(1)) {
        buffered.extend_from_slice(chunk);
        while let Some((message, rest)) = next(&buffered) {
            messages.push(message.to_vec());
            push(&mut rewritten, message);
            let rest = rest.len();
            buffered.drain(..buffered.len() - rest);
        }
        assert!(buffered.len() < 2 + usize::from(u16::MAX), "what is held is less than one message");
    }
    let read_all =
        |stream| std::iter::successors(next(stream), |(_, rest)| next(rest)).map(|(message, _)| message.to_vec());
    assert!(read_all(stream).eq(messages.iter().cloned()), "as if it came at once");
    let non_empty = messages.into_iter().filter(|message| !message.is_empty());
    assert!(read_all(&rewritten).eq(non_empty), "read again");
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
