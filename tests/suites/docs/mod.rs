//! The documents: their examples work as typed, and the sources keep the rules that the documents state.

#[cfg(target_os = "linux")]
mod drill;
mod hygiene;
mod module_cycles;
#[cfg(target_os = "linux")]
mod script_lints;
mod terminal;
mod tutorial;

use std::{fs, path::PathBuf};

use usher_tests::workspace;

/// The directories of the workspace's crates.
fn workspace_members() -> Vec<String> {
    let manifest = fs::read_to_string(workspace().join("Cargo.toml")).unwrap();
    let (list, _) = manifest.split_once("members = [").unwrap().1.split_once(']').unwrap();
    let members: Vec<String> = list.split('"').skip(1).step_by(2).map(str::to_owned).collect();
    assert!(members.len() > 10, "{members:?}");
    members
}

/// The Markdown documents at the top level and in `docs`, without the site's table of contents.
fn documents() -> Vec<(PathBuf, String)> {
    let directories = [workspace(), workspace().join("docs"), workspace().join("docs/contributing")];
    let files =
        directories.iter().flat_map(|directory| fs::read_dir(directory).unwrap()).map(|entry| entry.unwrap().path());
    let documents = files.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let documents = documents.filter(|path| !path.ends_with("SUMMARY.md"));
    documents.map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}
