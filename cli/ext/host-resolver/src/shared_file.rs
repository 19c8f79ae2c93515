//! Changes a file in place that other programs write, too, without losing a write of theirs.
//!
//! | the other program | its write is safe because |
//! |---|---|
//! | renames a new file over the path | the content is read and written through one descriptor, which keeps the former file |
//! | has the file open for writing | the change waits until it is closed |
//! | opens it meanwhile | a lease makes that wait until the change is complete |
//!
//! While a reader keeps the file open there is no lease, and the time between the read and the write is unprotected. It lasts
//! microseconds, since nothing is synced in it. The file keeps its owner and labels, and may be a mount point, as in a container.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use usher_platform::fs::{FileExt as _, FileLease};

/// Time after which a program that keeps the file open for writing is taken to have forgotten it.
const MAX_WRITER_WAIT: Duration = Duration::from_secs(3);
/// The same for a reader. A lookup closes the file within this time.
const MAX_READER_WAIT: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// Replaces the content by what `change` makes of it. Returns the file if it has been written, for a caller that syncs it.
pub(crate) fn edit(path: &Path, change: impl FnMut(&[u8]) -> Vec<u8>) -> io::Result<Option<File>> {
    edit_within(path, MAX_WRITER_WAIT, MAX_READER_WAIT, change)
}

fn edit_within(
    path: &Path,
    writer_wait: Duration,
    reader_wait: Duration,
    mut change: impl FnMut(&[u8]) -> Vec<u8>,
) -> io::Result<Option<File>> {
    let began = Instant::now();
    let mut reader_seen: Option<Instant> = None;
    loop {
        // Opening the file for writing is an event for those who watch it, so that is done only for a change.
        let found = fs::read(path)?;
        if change(&found) == found {
            return Ok(None);
        }
        if began.elapsed() < writer_wait && FileLease::has_writer(&File::open(path)?) {
            reader_seen = None;
            thread::sleep(RETRY_PAUSE);
            continue;
        }
        let file = File::options().read(true).write(true).open(path)?;
        let lease = FileLease::try_acquire(&file);
        if lease.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            && reader_seen.get_or_insert_with(Instant::now).elapsed() < reader_wait
        {
            drop(lease);
            drop(file);
            thread::sleep(RETRY_PAUSE);
            continue;
        }
        rewrite(&file, change)?;
        drop(lease);
        return Ok(Some(file));
    }
}

/// One write has the whole change, so that a reader without a lease sees no half of it.
fn rewrite(mut file: &File, mut change: impl FnMut(&[u8]) -> Vec<u8>) -> io::Result<()> {
    let mut old = Vec::new();
    file.read_to_end(&mut old)?;
    let mut new = change(&old);
    let length = new.len();
    new.resize(length.max(old.len()), b'\n');
    file.write_all_at(&new, 0)?;
    if length < old.len() { file.set_len(length as u64) } else { Ok(()) }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::{collections::VecDeque, io::Write as _, os::unix::fs::OpenOptionsExt as _};

    use rustix::fs::OFlags;
    use usher_tests::poll::MAX_WAIT;

    use super::*;

    /// One system call of the other program.
    #[derive(Clone, Copy, Debug)]
    enum WriterStep {
        Replace(&'static str),
        Truncate,
        OpenToAppend,
        Write(&'static str),
        Close,
    }
    use WriterStep::*;

    struct OtherWriter<'p> {
        path: &'p Path,
        steps: VecDeque<WriterStep>,
        file: Option<File>,
    }

    impl OtherWriter<'_> {
        /// Takes this many steps, or fewer if it has to wait for a lease.
        fn advance(&mut self, count: usize) {
            for _ in 0..count {
                let Some(step) = self.steps.pop_front() else { return };
                match self.take(step) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => return self.steps.push_front(step),
                    result => result.unwrap(),
                }
            }
        }

        fn take(&mut self, step: WriterStep) -> io::Result<()> {
            let mut options = File::options();
            options.write(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed());
            match step {
                Replace(content) => {
                    fs::write(self.path.with_extension("new"), content)?;
                    fs::rename(self.path.with_extension("new"), self.path)?;
                }
                Truncate => self.file = Some(options.truncate(true).open(self.path)?),
                OpenToAppend => self.file = Some(options.append(true).open(self.path)?),
                Write(text) => self.file.as_ref().unwrap().write_all(text.as_bytes())?,
                Close => self.file = None,
            }
            Ok(())
        }
    }

    /// It changes, adds and removes bytes, as the keeper does. It leaves an empty file alone, and its own result.
    fn change(content: &[u8]) -> Vec<u8> {
        let text = String::from_utf8_lossy(content).replace(['[', '-'], "").to_uppercase();
        if text.is_empty() { Vec::new() } else { format!("[{text}").into_bytes() }
    }

    /// The other program runs before the edit, after each of its reads, and after it: with every division of its steps.
    fn assert_no_order_loses_a_write(steps: &[WriterStep], expected: &str) {
        const PLACES: u32 = 4;
        let choices = steps.len() + 1;
        for order in 0..choices.pow(PLACES) {
            let counts: Vec<_> = (0..PLACES).map(|place| order / choices.pow(place) % choices).collect();
            if counts.iter().sum::<usize>() > steps.len() {
                continue;
            }
            let directory = tempfile::tempdir().unwrap();
            let path = &directory.path().join("file");
            fs::write(path, "former--content ").unwrap();
            let mut writer = OtherWriter { path, steps: steps.iter().copied().collect(), file: None };
            let mut schedule = counts.iter().copied();
            let mut interrupt = || writer.advance(schedule.next().unwrap_or(1));
            interrupt();
            let interrupted = |content: &[u8]| {
                interrupt();
                change(content)
            };
            edit_within(path, MAX_WAIT, MAX_WAIT, interrupted).unwrap();
            writer.advance(steps.len());
            edit(path, change).unwrap();
            assert_eq!(fs::read_to_string(path).unwrap(), expected, "{steps:?} {counts:?}");
        }
    }

    #[test]
    fn no_order_loses_a_file_that_replaces_the_former() {
        assert_no_order_loses_a_write(&[Replace("without servers"), Replace("new")], "[NEW");
    }

    #[test]
    #[ignore = "needs leases on files, which gVisor lacks"]
    fn no_order_loses_a_write_in_place() {
        assert_no_order_loses_a_write(&[Truncate, Write("a "), Write("b"), Close], "[A B");
        assert_no_order_loses_a_write(&[Truncate, Write("a "), Close, OpenToAppend, Write("b"), Close], "[A B");
        assert_no_order_loses_a_write(&[OpenToAppend, Write("a"), Close], "[FORMERCONTENT A");
    }

    #[test]
    fn a_program_that_keeps_the_file_open_only_delays_a_change() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "a").unwrap();
        let edit = || edit_within(file.path(), RETRY_PAUSE, RETRY_PAUSE, change).unwrap();
        assert!(edit().is_some() && edit().is_none());
        assert_eq!(fs::read_to_string(&file).unwrap(), "[A");
    }

    #[test]
    #[ignore = "needs leases on files, which gVisor lacks"]
    fn a_reader_is_not_taken_for_a_writer() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let reader = File::open(&path).unwrap();
        let has_writer = || FileLease::has_writer(&File::open(&path).unwrap());
        assert!(!has_writer());
        let writer = File::options().write(true).open(&path).unwrap();
        assert!(has_writer());
        drop((reader, writer));
    }
}
