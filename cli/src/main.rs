//! `usher`: the agent, the server and the command line in one binary.
//!
//! This is the top layer: it depends on every other crate, and none depends on it.

#![forbid(unsafe_code)]

pub mod commands;
pub mod output;

use std::process::ExitCode;

fn main() -> ExitCode {
    // Only this crate knows how the program is linked.
    if cfg!(target_feature = "crt-static") {
        usher_platform::host::use_builtin_name_sources();
    }
    usher_platform::host::limit_free_memory();
    // TLS libraries use the process's default crypto provider. Only the first installation succeeds.
    let _already_installed = rustls::crypto::aws_lc_rs::default_provider().install_default();
    usher_platform::process::with_main_stack(|| commands::run(std::env::args_os()))
}
