//! Inputs that have several parts.

use std::iter;

/// Stands between parts. Unlike a length it stays right when a fuzzer inserts or removes bytes.
const SEPARATOR: &[u8] = b"\n--\n";

/// The parts of an input: at least one.
pub(crate) fn parts(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(input);
    iter::from_fn(move || {
        let bytes = rest?;
        let end = bytes.windows(SEPARATOR.len()).position(|window| window == SEPARATOR);
        rest = end.map(|end| &bytes[end + SEPARATOR.len()..]);
        Some(&bytes[..end.unwrap_or(bytes.len())])
    })
}

/// The first `N` parts of an input. Missing ones are empty.
pub(crate) fn first_parts<const N: usize>(input: &[u8]) -> [&[u8]; N] {
    let mut parts = parts(input);
    [(); N].map(|()| parts.next().unwrap_or_default())
}
