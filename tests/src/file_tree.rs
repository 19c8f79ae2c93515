//! Reads a directory into memory, so that tests can compare its state before and after an action.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// Every path under a directory with its content; `None` for directories.
pub type FileTree = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// Reads the directory or single file at `root`.
pub fn read_tree(root: &Path) -> FileTree {
    let mut found = FileTree::new();
    walk(root, &mut found);
    found
}

/// The paths of all files under a directory.
pub fn list_files(root: &Path) -> Vec<PathBuf> {
    read_tree(root).into_iter().filter(|(_, content)| content.is_some()).map(|(path, _)| path).collect()
}

/// Copies a directory with all that is in it, and the permissions of its files.
pub fn copy_tree(from: &Path, to: &Path) {
    for (path, content) in read_tree(from) {
        let copy = to.join(path.strip_prefix(from).expect("it is below the root"));
        match content {
            Some(content) => fs::write(&copy, content),
            None => fs::create_dir_all(&copy),
        }
        .and_then(|()| fs::set_permissions(&copy, path.metadata()?.permissions()))
        .unwrap_or_else(|error| panic!("{}: {error}", copy.display()));
    }
}

fn walk(path: &Path, found: &mut FileTree) {
    if !path.is_dir() {
        let content = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        found.insert(path.to_path_buf(), Some(content));
        return;
    }
    found.insert(path.to_path_buf(), None);
    let entries = fs::read_dir(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    for entry in entries {
        walk(&entry.expect("a directory can be read").path(), found);
    }
}
