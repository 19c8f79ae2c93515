//! The target for the framing of DNS messages in a stream.

use usher_net::dns::frames::{next, push};

/// The first byte is the size of the chunks in which the rest arrives. The messages must not depend on it,
/// and must be the same after writing and reading them again.
pub(crate) fn frames(bytes: &[u8]) {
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
