//! Runs the scripts of `packages/`, and prepares the programs that they pack.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use tempfile::TempDir;
use usher_tests::{
    binary::{other_build, usher},
    command::{RunOptions, run},
    environment::{clean_command, inherit_toolchain},
    podman::Podman,
    poll::MAX_WAIT,
    programs::find_program,
    workspace,
};

/// The Debian package of the binary under test. Packing takes seconds, so the tests share one.
pub(crate) static PACKAGE: LazyLock<Vec<u8>> = LazyLock::new(|| build_package(usher()));

pub(super) fn build_package(program: &Path) -> Vec<u8> {
    let directory = TempDir::new().unwrap();
    let packages = directory.path().join("packages");
    package("deb", &[&stripped(program, directory.path()), &packages], &[]);
    fs::read(packages.read_dir().unwrap().next().unwrap().unwrap().path()).unwrap()
}

/// Runs a script of `packages/` with these arguments, and returns its output. Panics if it fails.
pub(super) fn package(script: &str, arguments: &[&Path], environment: &[(&str, OsString)]) -> String {
    let mut command = clean_command(workspace().join("packages").join(script));
    output_of(inherit_toolchain(&mut command).args(arguments).envs(environment.iter().cloned()))
}

/// The variable that has the scripts put images into the store of this Podman.
pub(super) fn buildah(podman: &Podman<'_>) -> (&'static str, OsString) {
    ("BUILDAH", format!("buildah {}", podman.flags().join(" ")).into())
}

/// A copy of a program without its symbols, which make it large.
pub(crate) fn stripped(program: &Path, directory: &Path) -> PathBuf {
    let copy = directory.join("usher");
    let status = clean_command(find_program("strip")).arg("-o").arg(&copy).arg(program).status().unwrap();
    assert!(status.success(), "{status}");
    copy
}

/// A build that is linked as those of a release are: without any library of the host.
pub(super) fn static_build() -> PathBuf {
    let program = other_build("USHER_STATIC");
    let libraries = clean_command(find_program("ldd")).arg(&program).output().unwrap();
    assert!(!String::from_utf8_lossy(&libraries.stdout).contains("=>"), "{} is linked dynamically", program.display());
    program
}

/// A longer time limit: a release compresses an unoptimised program several times, while other tests share the CPUs.
pub(super) fn long_timeout() -> RunOptions {
    RunOptions { timeout: Some(2 * MAX_WAIT), ..RunOptions::default() }
}

/// Runs a command and returns its output. Panics if it fails.
pub(crate) fn output_of(command: &mut Command) -> String {
    let ended = run(command, &long_timeout()).unwrap();
    assert_eq!(ended.code, 0, "{}{}", ended.out(), ended.err());
    ended.out()
}
