//! The possible disk images after a loss of power at one moment. Pure.
//!
//! Unsynced changes reach the disk independently of each other, as POSIX allows. A rename within a directory is atomic, and
//! so is the write of a sector.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    path::{Path, PathBuf},
    sync::Arc,
};

const SECTOR_BYTES: usize = 512;

/// Files with their content, and directories with `None`, by relative path.
pub(super) type DiskImage = BTreeMap<PathBuf, Option<Arc<[u8]>>>;
pub(super) type InodeTable = BTreeMap<u64, Inode>;
type DirectoryEntries = BTreeMap<OsString, u64>;

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Inode {
    File(Arc<[u8]>),
    Directory(DirectoryEntries),
}

#[derive(Clone)]
pub(super) struct CrashPoint {
    pub(super) root: u64,
    /// Each inode as of its last sync.
    pub(super) synced: InodeTable,
    pub(super) visible: InodeTable,
}

/// A difference between the synced and the visible state of one inode.
struct UnsyncedChange {
    inode: u64,
    /// The names of a directory that change together; none for the content of a file.
    names: BTreeSet<OsString>,
    description: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeFate {
    Lost,
    Kept,
    /// The file has its new length, and every other changed sector.
    Torn {
        keeps_first: bool,
    },
}

impl CrashPoint {
    pub(super) fn unsynced(&self) -> Vec<String> {
        self.changes().into_iter().map(|change| change.description).collect()
    }

    /// The images in which all changes are lost or kept, except for at most one. Each comes with a description.
    pub(super) fn images(&self) -> Vec<(DiskImage, String)> {
        let changes = self.changes();
        let mut images = Vec::new();
        for (rule, opposite) in [(ChangeFate::Lost, ChangeFate::Kept), (ChangeFate::Kept, ChangeFate::Lost)] {
            let mut fates = vec![rule; changes.len()];
            images.push(self.image(&changes, &fates));
            for (position, change) in changes.iter().enumerate() {
                let mut exceptions = vec![opposite];
                if change.names.is_empty() {
                    exceptions.extend([true, false].map(|keeps_first| ChangeFate::Torn { keeps_first }));
                }
                for exception in exceptions {
                    fates[position] = exception;
                    images.push(self.image(&changes, &fates));
                }
                fates[position] = rule;
            }
        }
        images
    }

    fn changes(&self) -> Vec<UnsyncedChange> {
        let mut changes = Vec::new();
        self.collect_changes(self.root, Path::new(""), &mut changes);
        changes
    }

    fn collect_changes(&self, inode: u64, path: &Path, changes: &mut Vec<UnsyncedChange>) {
        match (&self.synced_or_empty(inode), &self.visible[&inode]) {
            (Inode::Directory(old), Inode::Directory(new)) => {
                for names in changed_names(old, new) {
                    let paths: Vec<String> = names.iter().map(|name| path.join(name).display().to_string()).collect();
                    changes.push(UnsyncedChange { inode, names, description: format!("name {}", paths.join(" ")) });
                }
                new.iter().for_each(|(name, child)| self.collect_changes(*child, &path.join(name), changes));
            }
            (old, new) if old != new => {
                let description = format!("content {}", path.display());
                changes.push(UnsyncedChange { inode, names: BTreeSet::new(), description });
            }
            _ => {}
        }
    }

    fn synced_or_empty(&self, inode: u64) -> Inode {
        match (self.synced.get(&inode), self.visible.get(&inode)) {
            (Some(synced), _) => synced.clone(),
            (None, Some(Inode::Directory(_))) => Inode::Directory(DirectoryEntries::new()),
            (None, _) => Inode::File(Arc::default()),
        }
    }

    fn image(&self, changes: &[UnsyncedChange], fates: &[ChangeFate]) -> (DiskImage, String) {
        let mut image = DiskImage::new();
        let mut pending = vec![(PathBuf::new(), self.root)];
        while let Some((path, number)) = pending.pop() {
            let mut inode = self.synced_or_empty(number);
            for (change, fate) in changes.iter().zip(fates).filter(|(change, _)| change.inode == number) {
                apply(&mut inode, &self.visible[&number], &change.names, *fate);
            }
            match inode {
                Inode::File(bytes) => image.insert(path, Some(bytes)),
                Inode::Directory(names) => {
                    pending.extend(names.into_iter().map(|(name, child)| (path.join(name), child)));
                    image.insert(path, None)
                }
            };
        }
        image.remove(Path::new(""));
        let described = changes.iter().zip(fates).map(|(change, fate)| format!("{fate:?}: {}. ", change.description));
        (image, described.collect())
    }
}

/// The names that differ. Those between which a file has moved are in one set.
fn changed_names(old: &DirectoryEntries, new: &DirectoryEntries) -> Vec<BTreeSet<OsString>> {
    let has_moved = |from: &OsString, to: &OsString| old.contains_key(from) && old.get(from) == new.get(to);
    let changed: BTreeSet<&OsString> = old.keys().chain(new.keys()).filter(|it| old.get(*it) != new.get(*it)).collect();
    let mut sets: Vec<BTreeSet<OsString>> = Vec::new();
    for name in changed {
        let linked =
            sets.extract_if(.., |set| set.iter().any(|other| has_moved(name, other) || has_moved(other, name)));
        let merged = linked.flatten().chain([name.clone()]).collect();
        sets.push(merged);
    }
    sets
}

fn apply(stored: &mut Inode, visible: &Inode, names: &BTreeSet<OsString>, fate: ChangeFate) {
    match (stored, visible, fate) {
        (_, _, ChangeFate::Lost) => {}
        (Inode::Directory(stored), Inode::Directory(visible), _) => {
            stored.retain(|name, _| !names.contains(name));
            stored.extend(names.iter().filter_map(|name| Some((name.clone(), *visible.get(name)?))));
        }
        (Inode::File(stored), Inode::File(visible), ChangeFate::Torn { keeps_first }) => {
            *stored = tear(stored, visible, keeps_first).into();
        }
        (stored, visible, _) => *stored = visible.clone(),
    }
}

fn tear(old: &[u8], new: &[u8], keeps_first: bool) -> Vec<u8> {
    let mut torn = vec![0; new.len()];
    let shared = old.len().min(new.len());
    torn[..shared].copy_from_slice(&old[..shared]);
    let changed = torn.chunks_mut(SECTOR_BYTES).zip(new.chunks(SECTOR_BYTES)).filter(|(old, new)| old != new);
    changed.skip(usize::from(!keeps_first)).step_by(2).for_each(|(old, new)| old.copy_from_slice(new));
    torn
}
