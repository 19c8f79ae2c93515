//! Finds the binary under test.
//!
//! `USHER_BIN` selects one, such as a release build or another implementation. The default is the workspace's own: the
//! suites are tests of its package, so cargo builds it with them and passes its path.

use std::{
    path::{Path, PathBuf},
    sync::OnceLock,
};

use crate::{environment::clean_command, workspace};

/// Environment variable with the path of another binary.
pub const USHER_BIN: &str = "USHER_BIN";
/// Variable in which cargo passes the path to tests of the binary's package.
const BUILT: &str = "CARGO_BIN_EXE_usher";

static BINARY: OnceLock<PathBuf> = OnceLock::new();

/// The path of the binary under test.
pub fn usher() -> &'static Path {
    BINARY.get_or_init(|| if std::env::var_os(USHER_BIN).is_some() { other_build(USHER_BIN) } else { built() })
}

/// Whether the binary is Usher and not another implementation. Tests of behaviour that only Usher promises depend on
/// it.
pub fn is_ours() -> bool {
    static OURS: OnceLock<bool> = OnceLock::new();
    *OURS.get_or_init(|| {
        let output = clean_command(usher()).arg("version").output().expect("the binary tells its version");
        String::from_utf8_lossy(&output.stdout).starts_with("Usher")
    })
}

/// The path of a further build of Usher, which this variable names.
///
/// # Panics
/// If there is none.
pub fn other_build(variable: &str) -> PathBuf {
    let name = std::env::var_os(variable).unwrap_or_else(|| panic!("this test needs a build in {variable}"));
    // Tests run in the directory of their package, but the path is most likely relative to the workspace.
    let path = workspace().join(name);
    assert!(path.is_file(), "{variable}: no such file: {}", path.display());
    path
}

/// The workspace's own binary, whatever `USHER_BIN` says.
pub fn built() -> PathBuf {
    let told = std::env::var_os(BUILT).map(PathBuf::from);
    told.or_else(beside).expect("`cargo test` runs this, or USHER_BIN names a binary")
}

/// The binary next to the directory of a running example, such as `measure`, to which Cargo does not pass the path.
fn beside() -> Option<PathBuf> {
    let example = std::env::current_exe().ok()?;
    let path = example.parent()?.parent()?.join("usher").with_extension(std::env::consts::EXE_EXTENSION);
    path.is_file().then_some(path)
}
