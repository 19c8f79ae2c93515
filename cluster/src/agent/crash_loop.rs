//! Finds out that this agent crashes again and again. An orderly stop removes the file of its starts; a crash leaves it.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use usher_platform::{
    blocking, clock,
    conditions::ConditionKind,
    datadir::{StagedFile, read_optional},
};
use usher_syntax::duration;

use crate::{context::NodeContext, liveness::times::SETTLING_TIME};

/// File with the times of the starts since the last orderly stop, in seconds since 1970.
const FILE: &str = "recent-starts";
/// Crashes in a row that are a loop.
const LOOP_CRASHES: usize = 3;
/// A process that has run for longer was in no loop.
const MAX_PERIOD: Duration = Duration::from_secs(5 * 60);
/// The loop has ended when a process has run for this many of its periods, and at least for [`SETTLING_TIME`].
const RECOVERY_PERIODS: u32 = 3;

/// Records this start. If it is part of a loop, raises the condition until this process has outlasted that.
pub(super) async fn record_start(node: &NodeContext) {
    let Some(path) = node.options.data_dir.as_ref().map(|data_dir| data_dir.join(FILE)) else { return };
    let recorded = blocking::run(move || append_start(&path, clock::unix_time().as_secs())).await.and_then(|it| it);
    let period = match recorded {
        Ok(starts) => loop_period(&starts),
        Err(error) => {
            return tracing::warn!(target: "agent", %error, "Cannot record the start: crash loops go unreported");
        }
    };
    let Some(period) = period else { return };
    let time = duration::format(period);
    let detail = format!("its last {LOOP_CRASHES} processes each crashed within {time}");
    tracing::warn!(target: "agent", "This agent is in a crash loop: {detail}");
    node.conditions.raise(ConditionKind::CrashLoop, "", detail);
    let conditions = node.conditions.clone();
    node.spawn(async move {
        tokio::time::sleep((period * RECOVERY_PERIODS).max(SETTLING_TIME)).await;
        conditions.clear(ConditionKind::CrashLoop, "");
    });
}

/// Records that this process ends in order.
pub(super) async fn record_stop(data_dir: Option<PathBuf>) {
    let Some(path) = data_dir.map(|data_dir| data_dir.join(FILE)) else { return };
    let removed = blocking::run(move || fs::remove_file(path)).await.and_then(|removed| removed);
    if let Some(error) = removed.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(target: "agent", %error, "Cannot record the stop: the next start counts it as a crash");
    }
}

/// Returns the latest starts, with this one as the last.
fn append_start(path: &Path, now: u64) -> io::Result<Vec<u64>> {
    let stored: String = read_optional(path).unwrap_or_default();
    let mut starts: Vec<u64> = stored.split_whitespace().filter_map(|time| time.parse().ok()).chain([now]).collect();
    starts.drain(..starts.len().saturating_sub(LOOP_CRASHES + 1));
    let text: Vec<String> = starts.iter().map(u64::to_string).collect();
    StagedFile::write_unsynced(path, text.join(" ").as_bytes())?.publish()?;
    Ok(starts)
}

/// The longest time between these starts, if they are a loop.
fn loop_period(starts: &[u64]) -> Option<Duration> {
    let gaps = starts.iter().zip(starts.iter().skip(1)).map(|(earlier, later)| later.abs_diff(*earlier));
    let period = Duration::from_secs(gaps.max()?.saturating_add(1));
    (starts.len() > LOOP_CRASHES && period <= MAX_PERIOD).then_some(period)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_crashes_in_quick_succession_are_a_loop() {
        let directory = tempfile::tempdir().unwrap();
        let period =
            |now| loop_period(&append_start(&directory.path().join(FILE), now).unwrap()).map(|it| it.as_secs());
        let periods = [0, 8, 10, 12, 14, 1000, 1001, 1002, 1003].map(period);
        assert_eq!(periods, [None, None, None, Some(9), Some(3), None, None, None, Some(2)]);
    }
}
