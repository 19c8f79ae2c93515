//! The documents: their examples work as typed, and the sources keep the rules that the documents state.

mod hygiene;
mod module_cycles;
mod tutorial;

/// The folders of the workspace's crates, without that of the fuzz targets.
fn default_members() -> Vec<String> {
    let manifest = std::fs::read_to_string(usher_tests::workspace().join("Cargo.toml")).unwrap();
    let (list, _) = manifest.split_once("default-members = [").unwrap().1.split_once(']').unwrap();
    let members: Vec<String> = list.split('"').skip(1).step_by(2).map(str::to_owned).collect();
    assert!(members.len() > 10, "{members:?}");
    members
}
