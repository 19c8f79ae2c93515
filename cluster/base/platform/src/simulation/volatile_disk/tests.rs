//! The disk forgets exactly what was not synced.

use super::*;
use crate::fs::sync_all;

fn sync_path(path: &Path) {
    sync_all(&File::open(path).unwrap()).unwrap();
}

/// The contents that the file `x` can have after the acknowledgement.
fn contents(disk: &VolatileDisk) -> Vec<String> {
    let acknowledged = disk.power_losses().filter(|loss| loss.acknowledged == 1);
    let read = acknowledged.map(|loss| fs::read_to_string(loss.disk.path().join("x")).unwrap());
    read.collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn a_replacement_needs_the_syncs_of_file_and_directory() {
    for (syncs_file, syncs_directory, expected) in [
        (true, true, vec!["new"]),
        (true, false, vec!["new", "old"]),
        (false, true, vec!["", "\0\0\0", "new"]),
        (false, false, vec!["", "\0\0\0", "new", "old"]),
    ] {
        let disk = VolatileDisk::empty();
        let [path, temporary] = ["x", "x.tmp"].map(|name| disk.path().join(name));
        fs::write(&path, "old").unwrap();
        disk.settle();
        fs::write(&temporary, "new").unwrap();
        if syncs_file {
            sync_path(&temporary);
        }
        fs::rename(temporary, path).unwrap();
        if syncs_directory {
            sync_path(disk.path());
        }
        disk.acknowledge();
        assert_eq!(contents(&disk), expected);
    }
}

#[test]
fn sectors_are_written_in_any_order() {
    let sectors = |letters: &str| letters.chars().map(|letter| letter.to_string().repeat(512)).collect::<String>();
    let disk = VolatileDisk::empty();
    fs::write(disk.path().join("x"), sectors("aaa")).unwrap();
    disk.settle();
    fs::write(disk.path().join("x"), sectors("abb")).unwrap();
    disk.acknowledge();
    assert_eq!(contents(&disk), ["aaa", "aab", "aba", "abb"].map(sectors));
}

#[test]
fn a_rename_is_one_change_and_a_new_directory_needs_the_sync_of_its_parent() {
    let disk = VolatileDisk::empty();
    let path = |name| disk.path().join(name);
    fs::write(path("a"), "").unwrap();
    fs::write(path("b"), "").unwrap();
    disk.settle();
    fs::rename(path("a"), path("c")).unwrap();
    fs::remove_file(path("b")).unwrap();
    fs::create_dir(path("d")).unwrap();
    fs::write(path("d/e"), "text").unwrap();
    sync_path(&path("d"));
    assert_eq!(disk.unsynced(), ["name b", "name a c", "name d", "content d/e"]);
}

#[test]
fn the_power_can_fail_between_two_steps_without_a_sync() {
    let disk = VolatileDisk::empty();
    let [path, temporary] = ["x", "x.tmp"].map(|name| disk.path().join(name));
    fs::write(&path, "old").unwrap();
    fs::write(&temporary, "new").unwrap();
    disk.settle();
    crate::fs::remove_file(&path).unwrap();
    crate::fs::rename(temporary, path).unwrap();
    assert!(disk.power_losses().any(|loss| !loss.disk.path().join("x").exists()));
}
