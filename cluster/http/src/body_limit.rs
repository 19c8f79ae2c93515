//! The limits that apply to request bodies, by route.

use super::{limits::MAX_FILE, options::Options};

/// The limit that applies to a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyLimit {
    /// `limits.http_max_request_body_size`.
    Plain,
    /// `limits.kv_max_value_size`.
    Value,
    /// `limits.txn_max_req_len`.
    Transaction,
    /// [`MAX_FILE`]. The body is written to a file while it arrives.
    File,
}

impl BodyLimit {
    /// The limit in bytes.
    pub(crate) fn max_bytes(self, options: &Options) -> usize {
        match self {
            Self::Plain => options.http_max_request_body_size,
            Self::Value => options.kv_max_value_size,
            Self::Transaction => options.txn_max_req_len,
            Self::File => MAX_FILE,
        }
    }

    /// Error text for a larger body; `length` is its size in bytes, if known.
    pub(crate) fn too_large_text(self, max_bytes: usize, length: Option<u64>) -> String {
        let length = length.map_or_default(|length| format!("({length} bytes)"));
        let setting = match self {
            Self::File => "",
            Self::Plain => ". See limits.http_max_request_body_size",
            Self::Value => ". See limits.kv_max_value_size",
            Self::Transaction => ". See limits.txn_max_req_len",
        };
        format!("Request body{length} too large, max size: {max_bytes} bytes{setting}")
    }
}
