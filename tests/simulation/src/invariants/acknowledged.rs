//! Leader Completeness: D. Ongaro and J. Ousterhout, "In Search of an Understandable Consensus Algorithm" (extended
//! version, 2014), figure 3. Checked from the clients' side: no acknowledged write is lost, so an entry committed at an
//! index is in the log of every later leader.
//!
//! Every acknowledgement has its log index. At the end all servers have applied the same log, which must reach every
//! such index. [`super::state_machine`] checks that the index has the same command everywhere, [`super::linearizable`]
//! that no later read misses the write.

use crate::{board::SimulationBoard, observe};

pub(crate) fn check(shared: &SimulationBoard) -> Vec<String> {
    let (_, applied) = observe(|it| it.progress());
    let agents = shared.agents();
    let servers = agents.iter().filter(|(_, agent)| agent.is_server());
    let least = servers.map(|(_, agent)| agent.status().applied_index).min().unwrap_or(0);
    let lost = shared.acknowledged().into_iter().filter(|(index, _)| *index > least.min(applied));
    lost.map(|(index, write)| {
        format!("an acknowledged write is lost: {write:?} at {index}, but the log ends at {least}")
    })
    .collect()
}
