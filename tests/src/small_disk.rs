//! A small tmpfs for an agent's data, which a test can fill to cause "no space left" errors.
//!
//! Needs root. Mounts left by killed tests are removed by the next test.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
    process::Stdio,
};

use crate::{environment::clean_command, programs::require_root};

/// Prefix of the mounts' source names; the process id of the test follows.
const PREFIX: &str = "usher-test-disk-";
/// The file that fills the disk.
const FILLER: &str = "filler";

/// A mounted tmpfs, unmounted on drop.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Creates `path` and mounts a disk of this size there.
    pub fn at(path: &Path, mebibytes: u32) -> Self {
        require_root();
        unmount_leftovers();
        fs::create_dir_all(path).expect("a directory can be made");
        let (name, size) = (format!("{PREFIX}{}", std::process::id()), format!("size={mebibytes}m"));
        let mut command = clean_command("mount");
        command.args(["-t", "tmpfs", "-o", &size, &name]).arg(path).stdin(Stdio::null());
        let output = command.output().expect("mount runs");
        assert!(output.status.success(), "no disk to fill: {}", String::from_utf8_lossy(&output.stderr));
        Self(path.to_path_buf())
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Fills the disk completely.
    pub fn fill(&self) {
        let mut file = File::options().create(true).append(true).open(self.0.join(FILLER)).expect("a file can be made");
        let zeros = vec![0; 1024 * 1024];
        for piece in [&zeros[..], &zeros[..4096]] {
            loop {
                match file.write_all(piece) {
                    Ok(()) => {}
                    Err(error) if error.kind() == ErrorKind::StorageFull => break,
                    Err(error) => panic!("the disk cannot be filled: {error}"),
                }
            }
        }
    }

    /// Changes the size of the disk. Only its files take memory.
    pub fn resize(&self, mebibytes: u32) {
        let mut command = clean_command("mount");
        command.args(["-o", &format!("remount,size={mebibytes}m")]).arg(&self.0).stdin(Stdio::null());
        let output = command.output().expect("mount runs");
        assert!(output.status.success(), "the disk keeps its size: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Frees the space taken by [`SmallDisk::fill`].
    pub fn free(&self) {
        fs::remove_file(self.0.join(FILLER)).expect("the filler is there");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount(&self.0);
    }
}

/// Unmounts lazily: processes with open files there keep them.
fn unmount(path: &Path) {
    let _ = clean_command("umount").arg("-l").arg(path).stdin(Stdio::null()).output();
}

/// Unmounts the disks of tests whose process has ended.
fn unmount_leftovers() {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    for line in mounts.lines() {
        let mut words = line.split(' ');
        let owner = words.next().and_then(|name| name.strip_prefix(PREFIX)?.parse::<u32>().ok());
        if let (Some(owner), Some(path)) = (owner, words.next())
            && !Path::new(&format!("/proc/{owner}")).exists()
        {
            unmount(Path::new(path));
        }
    }
}
