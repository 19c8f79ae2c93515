//! A directory for tests that shows what a loss of power can leave of it.
//!
//! ```text
//!   each step, each acknowledgement ─► a moment: what is synced, what is visible ─► images ─► the test opens each
//! ```
//!
//! The product writes real files. A step is each creation, rename, removal and sync through [`crate::fs`]. Only such a sync
//! makes anything durable: that of a file its content, that of a directory its names. So a write that bypasses this layer
//! counts as lost. Needs Linux, which reports the path of an open file.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "for tests only, which a panic fails")]

mod crash_point;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use tempfile::TempDir;

use self::crash_point::{CrashPoint, DiskImage, Inode, InodeTable};
use crate::fs::file_identity;

/// All disks of this process, by their paths.
static DISKS: Mutex<BTreeMap<PathBuf, Arc<Mutex<SyncRecorder>>>> = Mutex::new(BTreeMap::new());

/// A temporary directory that records the steps of its writes, from any thread.
pub struct VolatileDisk {
    path: PathBuf,
    recorder: Arc<Mutex<SyncRecorder>>,
    _parent: TempDir,
}

/// One outcome of a loss of power.
pub struct PowerLoss {
    /// The disk after the loss. It can lose power again.
    pub disk: VolatileDisk,
    /// Calls of [`VolatileDisk::acknowledge`] before the loss.
    pub acknowledged: usize,
    description: String,
}

impl VolatileDisk {
    pub fn empty() -> Self {
        Self::with_image(&DiskImage::new())
    }

    fn with_image(image: &DiskImage) -> Self {
        let parent = tempfile::tempdir().unwrap();
        let [path, links] = ["disk", "links"].map(|name| parent.path().canonicalize().unwrap().join(name));
        fs::create_dir(&path).unwrap();
        fs::create_dir(&links).unwrap();
        for (name, content) in image {
            match content {
                Some(bytes) => fs::write(path.join(name), bytes).unwrap(),
                None => fs::create_dir(path.join(name)).unwrap(),
            }
        }
        let recorder = Arc::new(Mutex::new(SyncRecorder { root: path.clone(), links, ..SyncRecorder::default() }));
        DISKS.lock().unwrap().insert(path.clone(), recorder.clone());
        let disk = Self { path, recorder, _parent: parent };
        disk.settle();
        disk
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Makes everything durable, and begins the recording again: after the set-up of a test.
    pub fn settle(&self) {
        let mut recorder = self.recorder.lock().unwrap();
        recorder.synced = recorder.observe().visible;
        recorder.moments.clear();
        recorder.acknowledged = 0;
    }

    /// Forgets the moments so far, at which the power has not failed. What is unsynced stays so.
    pub fn forget_history(&self) {
        self.recorder.lock().unwrap().moments.clear();
    }

    /// Notes that the product has reported one more operation as stored.
    pub fn acknowledge(&self) {
        let mut recorder = self.recorder.lock().unwrap();
        recorder.acknowledged += 1;
        recorder.record();
    }

    /// The changes that a loss of power could undo at this moment, such as `name log/1` and `content log/1`.
    pub fn unsynced(&self) -> Vec<String> {
        self.recorder.lock().unwrap().observe().unsynced()
    }

    /// The distinct outcomes of a loss of power at any moment so far.
    pub fn power_losses(&self) -> impl Iterator<Item = PowerLoss> + use<> {
        let mut recorder = self.recorder.lock().unwrap();
        recorder.record();
        let mut seen = BTreeSet::new();
        let outcomes = recorder.moments.clone().into_iter().flat_map(|(acknowledged, moment)| {
            moment.images().into_iter().map(move |(image, description)| (acknowledged, image, description))
        });
        outcomes.filter(move |(acknowledged, image, _)| seen.insert((*acknowledged, image.clone()))).map(
            |(acknowledged, image, description)| PowerLoss {
                disk: Self::with_image(&image),
                acknowledged,
                description,
            },
        )
    }
}

impl Drop for VolatileDisk {
    fn drop(&mut self) {
        DISKS.lock().unwrap().remove(&self.path);
        // A thread of the product may be in a step, which must not find the directory gone.
        if let Ok(mut recorder) = self.recorder.lock() {
            recorder.is_closed = true;
        }
    }
}

impl PowerLoss {
    pub fn into_disk(mut self) -> VolatileDisk {
        std::mem::replace(&mut self.disk, VolatileDisk::empty())
    }

    /// Asserts that `found` is the last acknowledged state, or the one that was being written. `states` has the initial
    /// state, and one for each acknowledgement.
    #[track_caller]
    pub fn assert_recovered<T: PartialEq + std::fmt::Debug>(&self, found: &T, states: &[T]) {
        let allowed: Vec<&T> = states.iter().skip(self.acknowledged).take(2).collect();
        assert!(allowed.contains(&found), "found {found:?}, which is none of {allowed:?}");
    }
}

impl Drop for PowerLoss {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("The power failed after {} acknowledgements. {}", self.acknowledged, self.description);
        }
    }
}

/// Syncs a file or directory on its volatile disk. Returns `false` if it is on none.
pub(super) fn sync(file: &File) -> bool {
    let Some(recorder) = find_recorder_of(file) else { return false };
    let mut recorder = recorder.lock().unwrap();
    if !recorder.is_closed {
        let number = file_identity(&file.metadata().unwrap());
        let inode = recorder.record().visible.get(&number).cloned();
        recorder.synced.extend(inode.map(|inode| (number, inode)));
    }
    true
}

/// Records a moment, if `path` is on a volatile disk.
pub(crate) fn mark_crash_point(path: &Path) {
    let Some(recorder) = find_recorder(path) else { return };
    let mut recorder = recorder.lock().unwrap();
    if !recorder.is_closed {
        recorder.record();
    }
}

fn find_recorder(path: &Path) -> Option<Arc<Mutex<SyncRecorder>>> {
    let disks = DISKS.lock().unwrap();
    path.ancestors().find_map(|directory| disks.get(directory).cloned())
}

#[cfg(target_os = "linux")]
fn find_recorder_of(file: &File) -> Option<Arc<Mutex<SyncRecorder>>> {
    if DISKS.lock().unwrap().is_empty() {
        return None;
    }
    find_recorder(&fs::read_link(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file))).unwrap())
}

#[cfg(not(target_os = "linux"))]
fn find_recorder_of(_: &File) -> Option<Arc<Mutex<SyncRecorder>>> {
    None
}

#[derive(Default)]
struct SyncRecorder {
    root: PathBuf,
    /// A directory with a hard link to each file that was seen, so that no other file gets its inode number.
    links: PathBuf,
    /// Each directory that was seen stays open, for the same reason.
    directories: BTreeMap<u64, File>,
    synced: InodeTable,
    acknowledged: usize,
    /// Each with the number of acknowledgements before it.
    moments: Vec<(usize, CrashPoint)>,
    is_closed: bool,
}

impl SyncRecorder {
    fn record(&mut self) -> &CrashPoint {
        let moment = self.observe();
        self.moments.push((self.acknowledged, moment));
        &self.moments.last().unwrap().1
    }

    /// Reads all files. Other threads may change them meanwhile, but only until their next step.
    fn observe(&mut self) -> CrashPoint {
        loop {
            let mut visible = InodeTable::new();
            match self.read_directory(&self.root.clone(), &mut visible) {
                Ok(root) => return CrashPoint { root, synced: self.synced.clone(), visible },
                Err(error) => assert!(error.kind() == io::ErrorKind::NotFound && self.root.exists(), "{error}"),
            }
        }
    }

    /// Adds a directory and all below it to `inodes`, and returns its number. `NotFound` if a name changes meanwhile.
    fn read_directory(&mut self, path: &Path, inodes: &mut InodeTable) -> io::Result<u64> {
        let directory = File::open(path)?;
        let number = file_identity(&directory.metadata()?);
        self.directories.insert(number, directory);
        let mut names = BTreeMap::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let child = match entry.file_type()?.is_dir() {
                true => self.read_directory(&entry.path(), inodes)?,
                false => self.read_file(&entry.path(), inodes)?,
            };
            names.insert(entry.file_name(), child);
        }
        for (name, child) in &names {
            if file_identity(&fs::metadata(path.join(name))?) != *child {
                return Err(io::ErrorKind::NotFound.into());
            }
        }
        inodes.insert(number, Inode::Directory(names));
        Ok(number)
    }

    fn read_file(&self, path: &Path, inodes: &mut InodeTable) -> io::Result<u64> {
        let number = file_identity(&fs::metadata(path)?);
        let link = self.links.join(number.to_string());
        if !link.exists() {
            // Another file may have the name by now, so the link is named after the one that it leads to.
            let new = self.links.join("new");
            fs::hard_link(path, &new)?;
            let linked = self.links.join(file_identity(&fs::metadata(&new)?).to_string());
            if linked.exists() { fs::remove_file(new)? } else { fs::rename(new, linked)? }
        }
        let read = Inode::File(fs::read(link)?.into());
        // Unchanged content is shared by all moments.
        inodes.insert(number, self.synced.get(&number).filter(|synced| **synced == read).cloned().unwrap_or(read));
        Ok(number)
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
