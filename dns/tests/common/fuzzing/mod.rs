//! Fuzz targets, run by libFuzzer (`tests/fuzz`), and by every `cargo test` with the inputs kept in `testdata/fuzz`.
//!
//! A target accepts any bytes, and panics if an invariant is violated. Nothing here depends on libFuzzer.

#![allow(
    dead_code,
    unreachable_pub,
    unsafe_code,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "for tests alone; an allocator that counts"
)]

pub mod catalog;
pub mod limited;
pub mod memory;
pub mod question;
pub mod reply;
