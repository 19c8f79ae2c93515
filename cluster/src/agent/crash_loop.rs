//! Finds out that this agent crashes again and again. An orderly stop removes the file of its starts; a crash leaves it.

use std::{io, time::Duration};

use usher_platform::{clock, conditions::ConditionKind, datadir::StateFile};
use usher_syntax::duration;

use crate::{context::NodeContext, liveness::times::SETTLING_TIME};

/// File with the times of the starts since the last orderly stop, in seconds since 1970.
const FILE: &str = "recent-starts";
/// Crashes in a row that are a loop.
const LOOP_CRASHES: usize = 3;
/// A process that has run for longer was in no loop.
const MAX_PERIOD: Duration = Duration::from_mins(5);
/// The loop has ended when a process has run for this many of its periods, and at least for [`SETTLING_TIME`].
const RECOVERY_PERIODS: u32 = 3;

/// Records this start. If it is part of a loop, raises the condition until this process has outlasted that.
pub(super) async fn record_start(node: &NodeContext) {
    let period = match append_start(&file_of(node), clock::unix_time().as_secs()).await {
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
pub(super) async fn record_stop(node: &NodeContext) {
    if let Err(error) = file_of(node).set(None).await {
        tracing::warn!(target: "agent", %error, "Cannot record the stop: the next start counts it as a crash");
    }
}

fn file_of(node: &NodeContext) -> StateFile {
    StateFile::unsynced(node.options.data_dir.as_deref(), FILE)
}

/// Returns the latest starts, with this one as the last.
async fn append_start(file: &StateFile, now: u64) -> io::Result<Vec<u64>> {
    let stored: String = file.read().await.unwrap_or_default();
    let mut starts: Vec<u64> = stored.split_whitespace().filter_map(|time| time.parse().ok()).chain([now]).collect();
    starts.drain(..starts.len().saturating_sub(LOOP_CRASHES + 1));
    let text: Vec<String> = starts.iter().map(u64::to_string).collect();
    file.set(Some(text.join(" "))).await?;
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
        let file = StateFile::unsynced(Some(directory.path()), FILE);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let period = |now| loop_period(&runtime.block_on(append_start(&file, now)).unwrap()).map(|it| it.as_secs());
        let periods = [0, 8, 10, 12, 14, 1000, 1001, 1002, 1003].map(period);
        assert_eq!(periods, [None, None, None, Some(9), Some(3), None, None, None, Some(2)]);
    }
}
