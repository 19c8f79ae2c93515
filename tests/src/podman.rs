//! Runs containers with Podman. Its whole store is in one directory, and its containers are removed on drop.
//!
//! Needs root, `podman`, `buildah` and `runc`.

use std::{path::Path, process::Command};

use crate::{
    command::{Finished, RunOptions, run},
    environment::clean_command,
    isolation::enter_own_network,
    programs::{find_program, require_root},
};

/// Limits on open files and processes of a container. Higher ones are refused if this process may not set them.
const LIMITS: [&str; 4] = ["--ulimit", "nofile=1024:1024", "--ulimit", "nproc=1000:1000"];

/// Flags of `podman` that let it run without systemd.
const RUNTIME: [&str; 4] = ["--runtime", "runc", "--cgroup-manager", "cgroupfs"];

/// Podman with its own store, in this directory.
pub struct Podman<'a>(&'a Path);

impl<'a> Podman<'a> {
    /// Uses this directory as the store. Moves the calling test into a network namespace, because Podman adds bridges and
    /// firewall rules, and turns on forwarding.
    pub fn new(directory: &'a Path) -> Self {
        require_root();
        enter_own_network().expect("a network namespace");
        Self(directory)
    }

    /// A `podman` or `buildah` command with the flags that select the store.
    pub fn command(&self, program: &str) -> Command {
        let mut command = clean_command(find_program(program));
        command.args(self.flags());
        if program == "podman" {
            command.args(RUNTIME);
        }
        command
    }

    /// The flags that select the store.
    pub fn flags(&self) -> [String; 6] {
        let below = |name: &str| self.0.join(name).display().to_string();
        let [root, runroot] = [below("root"), below("runroot")];
        ["--root", &root, "--runroot", &runroot, "--storage-driver", "vfs"].map(str::to_owned)
    }

    /// Runs `podman` with these arguments and returns its result.
    pub fn ask(&self, words: &[&str]) -> Finished {
        run(self.command("podman").args(words), &RunOptions::default()).expect("podman runs")
    }

    /// Runs `podman` with these arguments and returns its output. Panics if it fails.
    pub fn run(&self, words: &[&str]) -> String {
        let ended = self.ask(words);
        assert_eq!(ended.code, 0, "podman {words:?}: {}", ended.err());
        ended.out()
    }

    /// Starts a container with this name in the background.
    pub fn start(&self, name: &str, words: &[&str]) {
        self.run(&[&["run", "--detach", "--name", name], &LIMITS[..], words].concat());
    }
}

impl Drop for Podman<'_> {
    fn drop(&mut self) {
        // Twice, because the first run leaves a container whose network another one uses.
        for _ in 0..2 {
            let _gone = clean_command("podman")
                .args(self.flags())
                .args(RUNTIME)
                .args(["rm", "--all", "--force", "--time", "0"])
                .output();
        }
    }
}
