//! The one place where tests create commands, so that no process inherits the developer's environment.
//!
//! A variable such as `USHER_HTTP_ADDR`, `HTTP_PROXY` or `DOCKER_HOST` would otherwise send a test to the developer's own
//! cluster, proxy or engine.

use std::{env, ffi::OsStr, path::Path, process::Command};

use crate::programs::search_path;

/// Variables that tell a process where the system and its temporary files are.
const SYSTEM_VARIABLES: &[&str] =
    if cfg!(windows) { &["SystemRoot", "COMSPEC", "PATHEXT", "TEMP", "TMP"] } else { &["TMPDIR"] };
/// Variables by which `cargo` and `rustc` find their toolchain and the downloaded crates.
const TOOLCHAIN_VARIABLES: [&str; 4] = ["HOME", "CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"];

/// A command with only `PATH`, a fixed locale and time zone, and the location of temporary files in its environment.
pub fn clean_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", search_path()).env("LANG", "C.UTF-8").env("TZ", "UTC");
    inherit(&mut command, SYSTEM_VARIABLES);
    command
}

/// Makes `directory` the working directory and the home directory of a command.
pub fn run_in<'c>(command: &'c mut Command, directory: &Path) -> &'c mut Command {
    command.current_dir(directory).env("HOME", directory)
}

/// Lets a command run the developer's `cargo` and `rustc`.
pub fn inherit_toolchain(command: &mut Command) -> &mut Command {
    inherit(command, &TOOLCHAIN_VARIABLES)
}

fn inherit<'c>(command: &'c mut Command, names: &[&str]) -> &'c mut Command {
    command.envs(names.iter().filter_map(|name| Some((name, env::var_os(name)?))))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_process_inherits_no_variable() {
        let output = clean_command("env").output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let mut names: Vec<&str> = text.lines().filter_map(|line| line.split('=').next()).collect();
        // macOS adds the last one to every process.
        names.retain(|name| !["TMPDIR", "__CF_USER_TEXT_ENCODING"].contains(name));
        assert_eq!(names, ["LANG", "PATH", "TZ"]);
    }
}
