//! Reads what users write: text in common encodings, HCL, durations, values as in Go, filter expressions, and objects with
//! tables of known keys. Pure.

#![forbid(unsafe_code)]

pub mod duration;
pub mod filter;
pub mod hcl;
pub mod key_path;
pub mod schema;
mod text;
pub mod values;

pub use self::text::{
    TextDecodeError, counted, decode_text, decode_text_lossy, has_byte_order_mark, hex, one_line, program_name,
    shortened, without_line_ends,
};
