//! Finds the headers of a request. Most requests have a few, and lack most of the twenty that are looked for, so that comparing
//! their names is faster than hashing. Their number is limited.

use http::{HeaderMap, HeaderName, HeaderValue};

/// The first value of a header.
pub(crate) fn value<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h HeaderValue> {
    headers.iter().find(|(other, _)| *other == name).map(|(_, value)| value)
}

pub(crate) fn has(headers: &HeaderMap, name: &HeaderName) -> bool {
    value(headers, name).is_some()
}

/// The first value of a header as text; empty if there is none, or if it is not ASCII.
pub(crate) fn text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> &'h str {
    value(headers, name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
