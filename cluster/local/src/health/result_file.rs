//! Saves the last results of all checks, so that an agent has them after a restart. Only a probation is synced: written
//! data survives the process, and a power failure costs no more than the first run of a check.
//!
//! ```text
//!   changed results ─► soon: one line each, and the time ─► <data dir>/check-results ─► read at the next start
//!                         └─► at once, if a check fails or a caller waits
//! ```
//!
//! A line has the CRC-32 of the rest, and JSON: a result, the boot of the host, or a time at which this process ran its
//! checks. Output that changes alone is written when the file is rewritten, and at shutdown.

use std::{
    collections::{BTreeSet, HashMap},
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};
use usher_model::{CheckId, FoldedName, HealthStatus, ServiceId, check::CheckSpec, definition::check_to_json};
use usher_platform::{
    blocking, clock,
    datadir::{StagedFile, sync_directory},
    fs::sync_data,
};

use super::{HealthShared, ResultStorage};

/// File name.
const FILE: &str = "check-results";
/// Interval at which the time is written while a check has a deadline.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same while there are checks without one.
const LONG_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which a changed result waits for others, to be written with them.
const GATHERING: Duration = Duration::from_millis(100);
/// Reports may have been accepted for this long after the time in the file.
pub(super) const MAX_HEARD_ERROR: Duration = INTERVAL.saturating_add(GATHERING);
/// The file is rewritten when it has grown by this much, and has doubled.
const REWRITE_BYTES: u64 = 1024 * 1024;
/// A longer file is not one of Usher's.
const MAX_FILE_BYTES: u64 = 256 * 1024 * 1024;
/// Pause after the file could not be written.
const PAUSE: Duration = Duration::from_secs(60);
/// Longest time that a report waits until its result is on disk. A hung disk must not block the application that
/// reports.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// One line of the file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ResultLine {
    /// Result of a check, by its id; `None` if the check was removed.
    Result { check: FoldedName, result: Option<SavedResult> },
    /// Time until which reports were accepted, in milliseconds since 1970.
    Heard(u64),
    /// Id of the boot in which the file was begun.
    Boot(String),
}

/// Last result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedResult {
    pub(super) status: HealthStatus,
    #[serde(default)]
    pub(super) output: String,
    /// Whether the status is still that of the definition, so that the first run counts at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_initial: bool,
    /// The deadline of a result from an earlier process, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) until: Option<u64>,
    /// While its service is on probation, the index of the catalog at the last pass before its removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) probation_index: Option<u64>,
    /// 0.7.0 writes none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) origin: Option<ResultOrigin>,
}

/// The check that a result is of. Its id does not tell, since files may change while the agent is stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ResultOrigin {
    /// Empty for the node.
    pub(super) service: ServiceId,
    /// The CRC-32 of its settings, apart from id and token.
    definition: u32,
}

impl ResultOrigin {
    pub(super) fn of(spec: &CheckSpec) -> Self {
        let settings = CheckSpec { id: CheckId::default(), token: String::new(), ..spec.clone() };
        let text = serde_json::Value::Object(check_to_json(&settings)).to_string();
        Self { service: spec.service_id.clone(), definition: crc32fast::hash(text.as_bytes()) }
    }
}

impl SavedResult {
    pub(super) fn deadline(&self) -> Option<SystemTime> {
        UNIX_EPOCH.checked_add(Duration::from_millis(self.until?))
    }
}

/// Contents of the file.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SavedResults {
    /// Results by check id.
    pub(super) results: HashMap<CheckId, SavedResult>,
    /// Time until which reports were accepted, if it is known.
    pub(super) heard: Option<SystemTime>,
    /// Empty if it is unknown.
    pub(super) boot_id: String,
}

/// Reads the file. Incomplete and damaged lines are skipped.
pub(super) fn read(data_dir: &Path) -> SavedResults {
    let path = data_dir.join(FILE);
    let bytes = match fs::metadata(&path) {
        Ok(metadata) if metadata.len() > MAX_FILE_BYTES => Err(io::Error::other("it is too long")),
        Ok(_) => fs::read(&path),
        Err(error) => Err(error),
    };
    match bytes {
        Ok(bytes) => decode(&bytes),
        Err(error) => {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(
                    target: "agent", path = %path.display(), %error,
                    "Ignoring the stored check results: they cannot be read"
                );
            }
            SavedResults::default()
        }
    }
}

fn decode(bytes: &[u8]) -> SavedResults {
    let mut restored = SavedResults::default();
    for line in bytes.split(|byte| *byte == b'\n').filter_map(decode_line) {
        match line {
            ResultLine::Heard(at) => restored.heard = UNIX_EPOCH.checked_add(Duration::from_millis(at)),
            ResultLine::Boot(id) => restored.boot_id = id,
            ResultLine::Result { check, result: Some(saved) } => {
                drop(restored.results.insert(check.as_str().into(), saved))
            }
            ResultLine::Result { check, result: None } => drop(restored.results.remove(&check.as_str().into())),
        }
    }
    restored
}

fn decode_line(line: &[u8]) -> Option<ResultLine> {
    let (checksum, body) = line.split_at_checked(8)?;
    let body = body.strip_prefix(b" ")?;
    let checksum = u32::from_str_radix(std::str::from_utf8(checksum).ok()?, 16).ok()?;
    if checksum != crc32fast::hash(body) {
        return None;
    }
    serde_json::from_slice(body).ok()
}

fn encode_line(line: &ResultLine, buffer: &mut Vec<u8>) {
    // Texts and numbers always become JSON. If they did not, the line would be left out.
    let Ok(body) = serde_json::to_vec(line) else { return };
    buffer.extend_from_slice(format!("{:08x} ", crc32fast::hash(&body)).as_bytes());
    buffer.extend_from_slice(&body);
    buffer.push(b'\n');
}

/// Collects the checks whose results have to be written.
#[derive(Default)]
pub(super) struct ResultSaver {
    unsaved: Mutex<UnsavedChecks>,
    arrived: Notify,
    /// Signals that the next write must not wait.
    urgent: Notify,
    /// Number of the last change that was written or could not be; [`u64::MAX`] if nothing is saved any more.
    done: watch::Sender<u64>,
}

#[derive(Default)]
struct UnsavedChecks {
    /// Ids of the changed checks.
    checks: BTreeSet<CheckId>,
    /// Number of changes so far.
    last: u64,
}

impl ResultSaver {
    /// Marks the result of a check as changed, by its id. Returns the number of the change.
    pub(super) fn mark_changed(&self, key: &CheckId) -> u64 {
        let mut unsaved = self.unsaved.lock();
        unsaved.last += 1;
        if unsaved.checks.is_empty() {
            self.arrived.notify_one();
        }
        unsaved.checks.insert(key.clone());
        unsaved.last
    }

    /// Has the changes written without waiting for further ones.
    pub(super) fn hurry(&self) {
        self.urgent.notify_one();
    }

    /// Waits until the change with this number was written or could not be, for [`MAX_WAIT`] at most.
    pub(super) async fn wait_saved(&self, number: u64) {
        self.hurry();
        let mut done = self.done.subscribe();
        if timeout(MAX_WAIT, done.wait_for(|done| *done >= number)).await.is_err() {
            tracing::debug!(target: "agent", "A check result is in effect, but not on disk yet");
        }
    }

    fn take(&self) -> (BTreeSet<CheckId>, u64) {
        let mut unsaved = self.unsaved.lock();
        (std::mem::take(&mut unsaved.checks), unsaved.last)
    }

    /// Waits for changes, or for `interval`.
    async fn wait_for_changes(&self, interval: Duration) {
        if timeout(interval, self.arrived.notified()).await.is_ok() {
            // A change that no caller waits for is written together with the next ones.
            let _gathered = timeout(GATHERING, self.urgent.notified()).await;
        }
    }
}

/// Saves results until the agent stops, and then all of them. A process that never opens its ports changes nothing.
pub(super) async fn run(shared: Arc<HealthShared>, storage: Option<ResultStorage>) {
    let HealthShared { result_saver: saver, stop, ports_open, .. } = &*shared;
    if let Some(storage) = storage
        && (ports_open.is_cancelled() || stop.run_until_cancelled(ports_open.cancelled()).await.is_some())
    {
        let mut file = ResultFile { shared: &shared, storage, open: None, paused_until: None };
        loop {
            let (changed, number) = saver.take();
            file.save(changed).await;
            // Callers do not wait for a disk that fails. The file is rewritten as soon as that works.
            saver.done.send_replace(number);
            if stop.run_until_cancelled(saver.wait_for_changes(file.time_interval())).await.is_none() {
                break;
            }
        }
        let (mut changed, _) = saver.take();
        changed.extend(shared.local.check_keys());
        file.paused_until = None;
        file.save(changed).await;
    }
    saver.done.send_replace(u64::MAX);
}

struct ResultFile<'a> {
    shared: &'a HealthShared,
    storage: ResultStorage,
    /// `None` if the file has to be rewritten.
    open: Option<OpenResultFile>,
    /// Set from a failure until a write succeeds.
    paused_until: Option<Instant>,
}

struct OpenResultFile {
    file: File,
    /// The bytes that may be appended until the next rewrite.
    room: u64,
}

impl ResultFile<'_> {
    /// Interval at which the time is written, even if no result changes.
    fn time_interval(&self) -> Duration {
        match self.shared.checks.lock().next_due() {
            Some(_) => INTERVAL,
            None if self.shared.local.registrations().specs().is_empty() => Duration::MAX,
            None => LONG_INTERVAL,
        }
    }

    async fn save(&mut self, changed: BTreeSet<CheckId>) {
        if self.paused_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        let open = self.open.take().filter(|open| open.room > 0);
        let keys = if open.is_some() { Vec::from_iter(changed) } else { self.shared.local.check_keys() };
        let mut bytes = Vec::new();
        let mut has_probation = false;
        for key in keys {
            let result = self.current(&key);
            has_probation |= result.as_ref().is_some_and(|result| result.probation_index.is_some());
            encode_line(&ResultLine::Result { check: key.folded(), result }, &mut bytes);
        }
        if open.is_none() {
            encode_line(&ResultLine::Boot(self.storage.boot_id.clone()), &mut bytes);
        }
        encode_line(&heard_now(), &mut bytes);
        let data_dir = self.storage.data_dir.clone();
        match blocking::run(move || write(&data_dir, open, &bytes, has_probation)).await.flatten() {
            Ok(open) => (self.open, self.paused_until) = (Some(open), None),
            Err(_) if self.paused_until.replace(Instant::now() + PAUSE).is_some() => {}
            Err(error) => tracing::warn!(
                target: "agent", path = %self.storage.data_dir.join(FILE).display(), %error,
                "Cannot store the check results, retrying. Checks continue"
            ),
        }
    }

    fn current(&self, key: &CheckId) -> Option<SavedResult> {
        let mut checks = self.shared.checks.lock();
        checks.follow_definition(self.shared, key);
        let (state, registrations) = (checks.state(key)?, self.shared.local.registrations());
        let spec = registrations.specs().get(key)?;
        Some(SavedResult {
            status: state.status(),
            is_initial: spec.interval.is_some() && !state.has_run(),
            output: registrations.check(key).map_or_default(|check| check.output.clone()),
            until: state.inherited_until().map(milliseconds),
            probation_index: state.probation_index(),
            origin: Some(ResultOrigin::of(spec)),
        })
    }
}

/// Appends the bytes to the `open` file, or replaces the file with them.
fn write(data_dir: &Path, open: Option<OpenResultFile>, bytes: &[u8], is_synced: bool) -> io::Result<OpenResultFile> {
    let length = bytes.len() as u64;
    let open = match open {
        Some(OpenResultFile { mut file, room }) => {
            file.write_all(bytes)?;
            OpenResultFile { file, room: room.saturating_sub(length) }
        }
        None => {
            let path = data_dir.join(FILE);
            StagedFile::write_unsynced(&path, bytes)?.publish()?;
            OpenResultFile { file: File::options().append(true).open(&path)?, room: length.max(REWRITE_BYTES) }
        }
    };
    if is_synced {
        sync_data(&open.file)?;
        sync_directory(data_dir)?;
    }
    Ok(open)
}

fn heard_now() -> ResultLine {
    ResultLine::Heard(milliseconds(clock::now()))
}

fn milliseconds(time: SystemTime) -> u64 {
    u64::try_from(clock::since_1970(time).as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Appends a time of last reports that is this many seconds ago.
    pub(in crate::health) fn age(data_dir: &Path, seconds: i64) {
        let ResultLine::Heard(now) = heard_now() else { panic!("it says when") };
        let mut bytes = fs::read(data_dir.join(FILE)).unwrap();
        encode_line(&ResultLine::Heard(now.checked_add_signed(-seconds * 1000).unwrap()), &mut bytes);
        fs::write(data_dir.join(FILE), bytes).unwrap();
    }

    fn line(check: &str, status: Option<&str>) -> ResultLine {
        let saved = |status: &str| SavedResult {
            status: HealthStatus::from(status),
            output: format!("{check}\n is {status}"),
            ..SavedResult::default()
        };
        ResultLine::Result { check: check.into(), result: status.map(saved) }
    }

    fn lines(all: &[ResultLine]) -> Vec<u8> {
        let mut bytes = Vec::new();
        all.iter().for_each(|line| encode_line(line, &mut bytes));
        bytes
    }

    #[test]
    fn the_last_line_of_a_check_counts() {
        let bytes = lines(&[
            line("a", Some("passing")),
            line("b", Some("passing")),
            ResultLine::Heard(1000),
            line("a", Some("warning")),
            line("b", None),
            ResultLine::Heard(2000),
        ]);
        let restored = decode(&bytes);
        assert_eq!(restored.heard, Some(UNIX_EPOCH + Duration::from_secs(2)));
        let saved = SavedResult {
            status: HealthStatus::Warning,
            output: "a\n is warning".to_owned(),
            ..SavedResult::default()
        };
        assert_eq!(restored.results, HashMap::from([("a".into(), saved)]));
    }

    #[test]
    fn only_damaged_lines_are_skipped() {
        let whole = lines(&[line("a", Some("passing")), line("b", Some("warning"))]);
        let first = lines(&[line("a", Some("passing"))]).len();
        for length in 0..whole.len() {
            let restored = decode(whole.get(..length).unwrap());
            // A line is also complete without its line feed.
            let expected = usize::from(length + 1 >= first) + usize::from(length + 1 >= whole.len());
            assert_eq!(restored.results.len(), expected, "{length}");
        }
        for position in 0..first - 1 {
            let mut damaged = whole.clone();
            *damaged.get_mut(position).unwrap() ^= 0x01;
            let restored = decode(&damaged);
            assert!(
                !restored.results.contains_key(&"a".into()) && restored.results.contains_key(&"b".into()),
                "{position}"
            );
        }
        assert_eq!(decode(b"\n\n00000000 {}\nnonsense\n"), SavedResults::default());
    }

    #[test]
    fn a_directory_without_the_file_restores_nothing() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read(directory.path()), SavedResults::default());
        fs::write(directory.path().join(FILE), lines(&[line("a", Some("passing"))])).unwrap();
        assert_eq!(read(directory.path()).results.len(), 1);
    }
}
