//! A disk for an agent's data that a test can let hang: writes do not return, as on a network disk without its server.
//!
//! It is an ext4 file system in a file, and needs root and a loop device.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::{environment::clean_command, programs::require_root};

/// Size of the disk in bytes.
const SIZE: u64 = 128 * 1024 * 1024;

/// A mounted file system. It works again and is unmounted on drop.
#[derive(Debug)]
pub struct HangingDisk(PathBuf);

impl HangingDisk {
    /// Mounts a new disk at `path`, from a file beside it.
    pub fn at(path: &Path) -> Self {
        require_root();
        let image = path.with_extension("ext4");
        fs::create_dir_all(path).expect("a directory can be made");
        File::create(&image).and_then(|file| file.set_len(SIZE)).expect("a file can be made");
        run(clean_command("mkfs.ext4").arg("-q").arg(&image)).expect("a file system can be made");
        run(clean_command("mount").args(["-o", "loop"]).arg(&image).arg(path)).expect("this test needs a loop device");
        Self(path.to_path_buf())
    }

    /// Lets every write from here on wait.
    pub fn freeze(&self) {
        run(clean_command("fsfreeze").arg("--freeze").arg(&self.0)).expect("the disk can be frozen");
    }

    /// Lets the writes that wait go on.
    pub fn thaw(&self) {
        run(clean_command("fsfreeze").arg("--unfreeze").arg(&self.0)).expect("the disk can be thawed");
    }
}

impl Drop for HangingDisk {
    fn drop(&mut self) {
        // Fails if it is not frozen.
        let _ = run(clean_command("fsfreeze").arg("--unfreeze").arg(&self.0));
        let _ = run(clean_command("umount").arg("--lazy").arg(&self.0));
    }
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}
