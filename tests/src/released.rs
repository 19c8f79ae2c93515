//! Finds the recordings of released versions, in `testdata/released`.

use std::{fs, path::PathBuf};

use crate::workspace;

/// The directories of all released versions.
pub fn all() -> Vec<PathBuf> {
    let entries = fs::read_dir(workspace().join("testdata/released")).expect("the directory is there");
    let paths = entries.map(|entry| entry.expect("a directory can be read").path());
    paths.filter(|path| path.is_dir()).collect()
}

/// The directory of the release before this build: the one whose agents work in a cluster with ours.
pub fn before() -> PathBuf {
    let directory = workspace().join("testdata/released");
    directory.join(fs::read_to_string(directory.join("before")).expect("the file names a commit").trim())
}
