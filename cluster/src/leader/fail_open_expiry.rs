//! Removes fail-open rules whose time is over. Agents ignore them by their own clocks; the removal changes the zones of
//! secondaries, too.

use std::time::Duration;

use super::LeaderContext;
use usher_catalog::{Topic, command::Command, fail_open::FailOpenChange};
use usher_platform::clock;

/// Longest sleep while a rule has an end, since the clock may jump. Also the pause after a failed removal.
const MAX_SLEEP: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(super) async fn remove_ended_rules(context: &LeaderContext) {
    let mut rules = context.node.catalog.watch(Topic::FailOpen);
    loop {
        let Some(end) = context.node.catalog.state().fail_open_rules().filter_map(|rule| rule.until).min() else {
            rules.changed().await;
            continue;
        };
        let now = clock::unix_time();
        let left = Duration::from_secs(end).saturating_sub(now);
        if left.is_zero()
            && let Err(error) = context.proposer.propose(Command::FailOpen(FailOpenChange::Expire(now.as_secs()))).await
        {
            tracing::warn!(target: "agent.server", %error, "cannot remove ended fail-open rules yet, retrying");
        }
        let pause = if left.is_zero() { MAX_SLEEP } else { left.min(MAX_SLEEP) };
        let _unchanged = tokio::time::timeout(pause, rules.changed()).await;
    }
}
