//! Entry points that fuzz private modules, for `tests/fuzz`.

use serde_json::Value;
use tokio::io::AsyncRead;

use crate::{body, body_encoding, params, params::QueryParams, server::request_line_repair::RequestLineRepair};

/// The value of a body, and its text as `?pretty` writes it.
pub fn json_body(bytes: &[u8]) -> Option<(Value, Vec<u8>)> {
    let value = body::parse(bytes).ok()?;
    let pretty = body_encoding::pretty_print(value.to_string().as_bytes());
    Some((value, pretty))
}

/// A connection's stream as the HTTP parser gets it.
pub fn repair_request_line(stream: impl AsyncRead + Unpin) -> impl AsyncRead + Unpin {
    RequestLineRepair::new(stream)
}

/// The decoded path and parameters of a request's target.
pub fn decode_target(target: &str) -> Option<(String, Vec<(String, String)>)> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    Some((params::decode_path(path)?.into_owned(), QueryParams::parse(query).ok()?.pairs().cloned().collect()))
}
