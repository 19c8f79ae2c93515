//! The one case in which the manual asks for an operator: all servers get new names while a copy of one runs. Then two
//! servers may claim a Raft id of which the configuration names neither, or a copy may keep the name that it was
//! accepted with.

use std::time::Duration;

use super::{SplitSimulation, machine::Home, plan::Episode};
use crate::{board::HostCommand, cluster::Violated};

/// Time without a leader after which the operator acts, and acts again.
const LEADERLESS_TIME: Duration = Duration::from_secs(30);
/// Attempts of the operator. The cluster has the usual deadline after them.
const ATTEMPTS: usize = 3;

impl SplitSimulation {
    /// Switches off the surplus claimants, and accepts the renamed servers, if no leader is elected without that.
    pub(super) fn settle_contested_names(&mut self) -> Result<(), Violated> {
        if ![Episode::Copy, Episode::Rename].iter().all(|episode| self.plan.episodes.contains(episode)) {
            return Ok(());
        }
        for _ in 0..ATTEMPTS {
            let until = self.sim.elapsed() + LEADERLESS_TIME;
            while self.leader().is_none() && self.sim.elapsed() < until {
                self.advance()?;
            }
            if self.leader().is_some() {
                break;
            }
            self.switch_off_surplus_claimants();
            let mut agents = self.shared.agents().into_iter();
            let server = agents.find(|(host, agent)| agent.is_server() && self.machines[*host].home == Home::First);
            server.into_iter().for_each(|(host, _)| self.shared.send_command(host, HostCommand::AcceptRenamed));
        }
        Ok(())
    }

    /// Of a running copy and its running original, keeps the one with the longer log.
    fn switch_off_surplus_claimants(&mut self) {
        for copy in self.plan.copies() {
            let (agents, original) = (self.shared.agents(), self.machines[copy].original);
            if original == copy || !agents.contains_key(&copy) || !agents.contains_key(&original) {
                continue;
            }
            let log = |host| Some(agents[&host].status()).map(|it| (it.last_log_term, it.last_log_index));
            let surplus = if log(copy) > log(original) { original } else { copy };
            self.shared.note(format_args!("the operator switches off host {surplus}"));
            self.stop(surplus, Duration::MAX);
        }
    }
}
