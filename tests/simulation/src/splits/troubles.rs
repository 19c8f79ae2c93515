//! Applies the troubles of the plan to hosts and network.

use std::{collections::BTreeSet, time::Duration};

use usher_platform::simulation::packet_loss::{self, DropRule};

use super::{
    SplitSimulation,
    machine::{self, Home, Process},
    plan::{Departure, PlannedTrouble, Trouble},
};
use crate::{board::HostCommand, faults::Host};

/// The troubles that have begun and not ended, as far as no machine has them.
#[derive(Default)]
pub(super) struct ActiveTroubles {
    cuts: Vec<BTreeSet<Host>>,
    /// The client agent that is to get the second cluster in its configuration when it has ended.
    leaving: Option<Host>,
    /// The client agent that the second cluster's firewall does not admit yet.
    unadmitted: Option<Host>,
    longest_sync: Option<Duration>,
}

impl ActiveTroubles {
    pub(super) fn is_leaving(&self, host: Host) -> bool {
        self.leaving == Some(host)
    }
}

impl SplitSimulation {
    pub(super) fn begin(&mut self, planned: &PlannedTrouble) {
        let now = self.sim.elapsed();
        let end = now + (planned.time.end - planned.time.start);
        match planned.trouble {
            Trouble::Copy(host, original) => self.make_copy(host, original),
            Trouble::Cut(ref side) => self.active.cuts.push(side.clone()),
            Trouble::Kill(host) => self.stop(host, end),
            Trouble::KillLeader => self.leader().into_iter().for_each(|host| self.stop(host, end)),
            Trouble::Rename(host) => {
                self.stop(host, end);
                self.machines[host].name = format!("renamed-{host}");
                self.machines[host].change_subnet();
            }
            Trouble::LoseAddress(host) => self.machines[host].lacks_address = true,
            Trouble::NewLease(host) => self.machines[host].change_subnet(),
            Trouble::Transfer(host, departure) => {
                (self.active.leaving, self.active.unadmitted) = (Some(host), Some(host));
                match (departure, self.machines[host].process) {
                    (Departure::Terminated, Process::Running(_)) => self.shared.send_command(host, HostCommand::Leave),
                    _ => {
                        self.stop(host, now);
                        self.finish_transfer(host);
                    }
                }
            }
            Trouble::SlowDisks(longest) => {
                self.active.longest_sync = Some(longest);
                self.apply_sync_time();
            }
        }
    }

    pub(super) fn end(&mut self, trouble: &Trouble) {
        match trouble {
            Trouble::Cut(side) => {
                let position = self.active.cuts.iter().position(|cut| cut == side);
                self.active.cuts.remove(position.unwrap());
            }
            Trouble::LoseAddress(host) => self.machines[*host].lacks_address = false,
            Trouble::Transfer(..) => self.active.unadmitted = None,
            _ => {}
        }
    }

    /// Changes the configuration of a client agent that has ended, if it is the one to be transferred.
    pub(super) fn finish_transfer(&mut self, host: Host) {
        if self.active.leaving.take_if(|leaving| *leaving == host).is_some() {
            (self.machines[host].home, self.machines[host].is_transferred) = (Home::Second, true);
        }
    }

    pub(super) fn make_copy(&mut self, host: Host, original: Host) {
        let [copy, original] = self.machines.get_disjoint_mut([host, original]).unwrap();
        copy.copy(original);
        copy.process = Process::Due(self.sim.elapsed());
        self.apply_sync_time();
    }

    pub(super) fn end_slow_disks(&mut self) {
        self.active.longest_sync = None;
        self.apply_sync_time();
    }

    fn apply_sync_time(&self) {
        for machine in self.machines.iter().filter(|machine| machine.home == Home::First) {
            match self.active.longest_sync {
                Some(longest) => machine.disk.set_sync_time(longest * 2 / 3, longest),
                None => machine.disk.set_usual_sync_time(),
            }
        }
    }

    /// The running leader of the first cluster with the latest term.
    pub(super) fn leader(&self) -> Option<Host> {
        let agents = self.shared.agents().into_iter().filter(|(host, _)| self.machines[*host].home == Home::First);
        let statuses = agents.map(|(host, agent)| (host, agent.status()));
        statuses.filter(|(_, status)| status.is_leader).max_by_key(|(_, status)| status.term).map(|(host, _)| host)
    }

    /// Drops the packets of each running agent to all addresses that it does not reach.
    pub(super) fn apply_network(&self) {
        let is_online = |host: Host, address| {
            let machine = &self.machines[host];
            machine.process == Process::Running(address)
                && address == machine.private_address()
                && !machine.lacks_address
        };
        let is_blocked = |one: Host, other: Host| {
            let is_unadmitted =
                |client, server| self.active.unadmitted == Some(client) && server == self.plan.second_server();
            self.active.cuts.iter().any(|side| side.contains(&one) != side.contains(&other))
                || is_unadmitted(one, other)
                || is_unadmitted(other, one)
        };
        let mut rules = Vec::new();
        for (sender, machine) in self.machines.iter().enumerate() {
            let Process::Running(from) = machine.process else { continue };
            for receiver in self.present().into_keys() {
                let passes = |to| is_online(sender, from) && is_online(receiver, to) && !is_blocked(sender, receiver);
                let dropped = machine::addresses(receiver).into_iter().filter(|to| *to != from && !passes(*to));
                rules.extend(dropped.map(|to| DropRule { from, to, port: None, rejects: false }));
            }
        }
        packet_loss::set_rules(rules);
    }
}
