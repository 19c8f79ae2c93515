//! Support library of the black-box test suites, which drive the built binary.
//!
//! It uses only the binary's external interfaces: flags, ports, files, the HTTP API and DNS. It links none of the
//! product's crates, so no test can pass on behaviour that a user cannot see.
//!
//! A typical test: [`binary::usher`] finds the binary, [`agent::AgentBuilder`] starts it on free ports in a temporary
//! directory, [`http::HttpClient`] and [`dns`] send requests, [`poll::eventually`] waits for a condition, and dropping
//! the [`agent::TestAgent`] ends the process. [`conformance`] replays the recorded cases. [`cluster`] starts several
//! agents, each on its own address. [`linearizability`] checks the responses that concurrent clients received.
//!
//! Every process starts from [`environment::clean_command`], and so inherits nothing from the developer's shell.
//!
//! Helpers panic if the environment fails them (no free port, a missing program): a panic is a failed test.

pub mod agent;
pub mod agent_launcher;
pub mod allocations;
pub mod backends;
pub mod binary;
pub mod browser;
// Its hosts need all of 127.0.0.0/8, or network namespaces.
#[cfg(target_os = "linux")]
pub mod cluster;
pub mod code_blocks;
pub mod command;
pub mod conditions;
pub mod conformance;
pub mod dns;
pub mod dns_frontend;
pub mod doc_examples;
pub mod environment;
pub mod fake_date;
pub mod file_tree;
#[cfg(target_os = "linux")]
pub mod hanging_disk;
pub mod http;
#[cfg(unix)]
mod inherited_state;
#[cfg(target_os = "linux")]
pub mod isolation;
pub mod linearizability;
pub mod nginx;
pub mod open_files;
#[cfg(target_os = "linux")]
pub mod podman;
pub mod poll;
pub mod ports;
pub mod process;
pub mod programs;
pub mod recorded_messages;
pub mod released;
#[cfg(target_os = "linux")]
pub mod seccomp;
mod secrets;
pub mod seed;
pub mod size;
#[cfg(target_os = "linux")]
pub mod small_disk;

use std::path::{Path, PathBuf};

/// The root directory of the workspace, with `Cargo.toml`, `testdata` and the documents.
pub fn workspace() -> PathBuf {
    // The variable at run time comes first: a shared or moved build directory holds tests that were built elsewhere.
    let here = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let root = Path::new(&here).ancestors().find(|directory| directory.join("Cargo.lock").exists());
    root.expect("the package lies in the workspace").to_path_buf()
}
