//! Finds the programs that tests run, and fails the test if one is missing.
//!
//! Every test may use [`BASE_PROGRAMS`], which each Unix has. A test that needs another program, or root, is marked
//! `#[ignore = "needs …"]`.

use std::{
    env,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

/// Programs that scripts of tests find whatever `PATH` is.
pub const BASE_PROGRAMS: [&str; 12] =
    ["cat", "dirname", "env", "false", "head", "mv", "rm", "sh", "sleep", "touch", "true", "yes"];
#[cfg(unix)]
const BASE_DIRECTORIES: [&str; 2] = ["/bin", "/usr/bin"];
/// Directories with server programs that may not be in `PATH`.
const SERVER_DIRECTORIES: [&str; 4] = ["/sbin", "/usr/sbin", "/usr/local/sbin", "/usr/lib/systemd"];
/// Has a directory for each version of PostgreSQL.
const POSTGRESQL_DIRECTORY: &str = "/usr/lib/postgresql";

/// A temporary directory with links to [`BASE_PROGRAMS`], and to nothing else of their directories.
#[cfg(unix)]
static BASE_LINKS: std::sync::LazyLock<PathBuf> = std::sync::LazyLock::new(|| {
    extern "C" fn remove_links() {
        let _ = fs::remove_dir_all(&*BASE_LINKS);
    }
    let directory = tempfile::Builder::new().prefix("usher-base-").tempdir().expect("a directory can be made").keep();
    for name in BASE_PROGRAMS {
        // Systems with other directories have them in `PATH`.
        if let Some(program) = find_in(BASE_DIRECTORIES.map(PathBuf::from), name) {
            std::os::unix::fs::symlink(program, directory.join(name)).expect("a link can be made");
        }
    }
    // SAFETY: the function takes no arguments and does not unwind. Statics are never dropped.
    unsafe { libc::atexit(remove_links) };
    directory
});

/// The `PATH` for processes of a test: [`BASE_PROGRAMS`], then the test's own for those that need more.
pub fn search_path() -> OsString {
    let directories = own_path().into_iter();
    #[cfg(unix)]
    let directories = std::iter::once(BASE_LINKS.clone()).chain(directories);
    env::join_paths(directories).expect("no directory has a colon")
}

/// The path of a program.
///
/// # Panics
/// If it is not installed.
pub fn find_program(name: &str) -> PathBuf {
    let mut directories = own_path();
    // An empty `PATH` hides all programs.
    if !directories.is_empty() {
        let versions = fs::read_dir(POSTGRESQL_DIRECTORY).into_iter().flatten().flatten();
        directories.extend(SERVER_DIRECTORIES.map(PathBuf::from));
        directories.extend(versions.map(|version| version.path().join("bin")));
    }
    find_in(directories, name).unwrap_or_else(|| panic!("this test needs {name}, which is not installed"))
}

/// The directory for `PYTHONPATH` into which `.ci/install-programs` has put a package.
pub fn python_package(name: &str) -> PathBuf {
    Path::new(&env::var_os("USHER_PYTHON").expect("this test needs USHER_PYTHON of .ci/environment")).join(name)
}

/// Whether root runs the test.
pub fn is_root() -> bool {
    #[cfg(unix)]
    return rustix::process::geteuid().is_root();
    #[cfg(not(unix))]
    false
}

/// Fails the test unless root runs it.
pub fn require_root() {
    assert!(is_root(), "this test needs root");
}

fn own_path() -> Vec<PathBuf> {
    env::split_paths(&env::var_os("PATH").unwrap_or_default()).filter(|directory| directory != Path::new("")).collect()
}

fn find_in(directories: impl IntoIterator<Item = PathBuf>, name: &str) -> Option<PathBuf> {
    directories.into_iter().map(|directory| directory.join(name)).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "this test needs no-such-program, which is not installed"]
    fn a_missing_program_fails_the_test() {
        find_program("no-such-program");
    }
}
