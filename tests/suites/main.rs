//! Black-box tests of the built binary: its flags, files, signals, ports and responses.
//!
//! All suites are one test program, so that cargo builds the binary once and tests that wait run in parallel. `cargo
//! test --test binary cluster::clones` runs one suite.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a test that panics fails")]

mod acl;
mod agent;
mod api;
mod cli;
mod cluster;
mod conformance;
mod dns;
mod docs;
mod forward;
mod health;
mod interop;
mod packages;
mod security;
mod upgrade;
