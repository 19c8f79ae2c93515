//! Black-box tests of the built binary: its flags, files, signals, ports and responses.
//!
//! All suites are one test program, so that cargo builds the binary once and tests that wait run in parallel. `cargo
//! test --test binary cluster::clones` runs one suite.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a test that panics fails")]
#![cfg_attr(
    any(not(target_os = "linux"), feature = "portable"),
    allow(dead_code, unused_imports, reason = "helpers of the tests that need Linux")
)]

mod acl;
mod agent;
mod api;
mod cli;
#[cfg(target_os = "linux")]
mod cluster;
mod conformance;
#[cfg(target_os = "linux")]
mod containers;
mod dns;
mod docs;
#[cfg(unix)]
mod forward;
mod health;
#[cfg(target_os = "linux")]
mod hosts;
#[cfg(target_os = "linux")]
mod interop;
#[cfg(target_os = "linux")]
mod packages;
mod security;
mod systems;
mod upgrade;
