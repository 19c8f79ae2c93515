//! `usher`: the agent, the server and the command line in one binary.
//!
//! This is the top layer: it depends on every other crate, and none depends on it.

pub mod commands;
pub mod host_names;
pub mod output;

use std::process::ExitCode;

fn main() -> ExitCode {
    host_names::use_builtin_sources();
    // TLS libraries use the process's default crypto provider. Only the first installation succeeds.
    let _already_installed = rustls::crypto::aws_lc_rs::default_provider().install_default();
    commands::run(std::env::args_os())
}
