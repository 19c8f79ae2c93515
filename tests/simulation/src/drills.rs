//! Faults in a cluster that is otherwise healthy, each with what has to follow from it in time.

use std::time::Duration;

use usher_raft::simulated::DiskHealth;

use super::{
    Bug, Software,
    board::HostCommand,
    closed_cluster::NEXT_GOSSIP_KEY,
    cluster::{ClusterSimulation, RECOVERY, Violated},
    faults::{Fault, Host, PlannedFault, RestartFlags},
    invariants::{closed, completeness, convergence},
    layout::name,
    observer, operators, renewals, replacement,
};

/// Deadline for all hosts to notice a dead one.
const NOTICING: Duration = Duration::from_secs(20);
/// How long the suspended leader stands still: longer than any session and lease lasts.
const SUSPENSION: Duration = Duration::from_secs(40);
/// How long a stranger acts on a host that is down: longer than it takes until a failed member is forgotten that wants so.
const ABSENCE: Duration = Duration::from_secs(45);
/// Deadline for client agents to leave a server whose disk hangs.
const SWITCHING: Duration = Duration::from_secs(10);
/// Writes while a disk hangs: more than a leader sends without a response. A follower applies those from memory.
const WRITES_DURING_HANG: usize = 30;
/// Deadline for a new cluster to form, and for client agents to register there.
const STARTING_ANEW: Duration = Duration::from_secs(30);

/// A drill, and the bugs that it brings out.
type Drill = (fn(&mut ClusterSimulation) -> Result<(), Violated>, &'static [Bug]);

/// Gossip alone can do the first one.
const DRILLS: [Drill; 6] = [
    (ClusterSimulation::check_death_is_noticed, &[Bug::NamesAreKept, Bug::UnsignedLeaves, Bug::VirtualNodesAreHosts]),
    (ClusterSimulation::check_suspension_ends_nothing, &[Bug::SuspendedTimers]),
    (ClusterSimulation::check_lag_is_silence, &[Bug::HiddenLag]),
    (ClusterSimulation::check_expiry_spares_registrations, &[Bug::UnconditionalExpiry]),
    (ClusterSimulation::check_replacement_is_atomic, &[Bug::TornReplacement]),
    (ClusterSimulation::check_configured_key_counts, &[Bug::ConfiguredKeyIsIgnored]),
];

impl ClusterSimulation {
    /// Runs all drills, or those that bring out the sought bug.
    pub(super) fn run_drills(&mut self) -> Result<(), Violated> {
        let possible = if self.setup.software == Software::Gossip { &DRILLS[..1] } else { &DRILLS[..] };
        let mut wanted = possible.iter().filter(|(_, bugs)| Bug::sought().is_none_or(|bug| bugs.contains(&bug)));
        wanted.try_for_each(|(drill, _)| drill(self))
    }

    /// Reinstalls a host, crashes it while all else is healthy, waits until all others notice, and restarts it.
    fn check_death_is_noticed(&mut self) -> Result<(), Violated> {
        // The last host is a client, if there is one. In a cluster of one host no other could notice.
        let host = self.hosts() - 1;
        if host == 0 {
            return Ok(());
        }
        if self.setup.clients > 0 && self.setup.software == Software::Agents {
            self.wipe(host, RestartFlags::Same);
            self.restart(host);
            self.until_well(RECOVERY, "after a host was made anew")?;
        }
        self.crash(host);
        let until = self.sim.elapsed() + NOTICING;
        while let Err(reason) = completeness::check(&self.shared, &name(host), self.address(host)) {
            if self.sim.elapsed() >= until {
                self.shared.violate(format_args!("completeness: {NOTICING:?} after the death of host {host} {reason}"));
                return Err(Violated);
            }
            self.step()?;
        }
        self.shared.note(format_args!("the death of host {host} is noticed"));
        self.check_absence_changes_nothing(host)?;
        self.restart(host);
        self.until_well(RECOVERY, "after a death")
    }

    /// Has the stranger in a closed cluster act on a host that is down. Its node has to stay as it is.
    fn check_absence_changes_nothing(&mut self, host: Host) -> Result<(), Violated> {
        if !self.setup.is_closed {
            return Ok(());
        }
        self.shared.set_target(Some(host));
        let until = self.sim.elapsed() + ABSENCE;
        while self.sim.elapsed() < until {
            self.step()?;
            if let Err(reason) = closed::check_absent(&self.shared, &name(host), self.address(host)) {
                self.shared.violate(format_args!("closed: {reason}"));
            }
        }
        self.shared.set_target(None);
        Ok(())
    }

    /// Suspends the leader's machine for longer than sessions and leases last. Those that are renewed must not end.
    fn check_suspension_ends_nothing(&mut self) -> Result<(), Violated> {
        self.shared.send_command(self.hosts() - 1, HostCommand::Renew);
        self.until_renewed()?;
        let Some(leader) = self.leader() else { return Ok(()) };
        let (from, until) = (self.sim.elapsed(), self.sim.elapsed() + NOTICING);
        let fault = Fault::ClockJump(leader, SUSPENSION);
        self.active.push(PlannedFault { from, until, fault, at_leader: false });
        self.shared.send_command(leader, HostCommand::Jump(SUSPENSION));
        while self.sim.elapsed() < until {
            self.step()?;
        }
        self.until_renewed()?;
        self.shared.end_renewals();
        self.until_well(RECOVERY, "after a suspension")
    }

    /// Has an instance register again as its lease ends, while all disks are slow.
    fn check_expiry_spares_registrations(&mut self) -> Result<(), Violated> {
        let Some(leader) = self.leader() else { return Ok(()) };
        self.disks.iter().for_each(|disk| disk.set_sync_time(Duration::from_millis(100), Duration::from_millis(150)));
        self.shared.send_command(leader, HostCommand::RegisterLate);
        self.run_for(3 * renewals::SHORT_LEASE)?;
        self.disks.iter().for_each(|disk| disk.set_usual_sync_time());
        Ok(())
    }

    /// Lets the disk of each follower hang in turn. It has to say so, and client agents have to get all writes.
    fn check_lag_is_silence(&mut self) -> Result<(), Violated> {
        for follower in 0..self.setup.servers {
            let Some(leader) = self.leader().filter(|leader| *leader != follower) else { continue };
            self.disks[follower].set_health(DiskHealth::Hanging);
            for _ in 0..WRITES_DURING_HANG {
                self.shared.send_command(leader, HostCommand::Write);
                self.run_for(Duration::from_millis(50))?;
            }
            self.run_for(usher_model::STALL_TIME + Duration::from_millis(500))?;
            if self.shared.agents()[&follower].leadership().is_known {
                self.shared.violate(format_args!("lag: the disk of host {follower} hangs, and it passes for current"));
            }
            let until = self.sim.elapsed() + SWITCHING;
            while let Err(reason) = convergence::clients_follow(&self.shared, &self.setup, leader) {
                if self.sim.elapsed() >= until {
                    self.shared.violate(format_args!("lag: the disk of host {follower} hangs, and {reason}"));
                }
                self.step()?;
            }
            self.disks[follower].set_health(DiskHealth::Good);
            self.until_well(RECOVERY, "after a disk that hung")?;
        }
        Ok(())
    }

    /// Has an agent replace a registration, and restarts it with each state of its files that a crash could have left.
    fn check_replacement_is_atomic(&mut self) -> Result<(), Violated> {
        let host = self.hosts() - 1;
        self.shared.send_command(host, HostCommand::Replace);
        let images = self.wait_for("a registration is replaced", |_| replacement::take_crash_images())?;
        for image in images {
            self.crash(host);
            std::fs::remove_dir_all(self.directory(host)).unwrap();
            operators::copy_directory(image.path(), &self.directory(host)).unwrap();
            self.restart(host);
            let agent = self.wait_for("an agent starts", |simulation| simulation.shared.agents().remove(&host))?;
            if let Err(reason) = replacement::check(&agent) {
                self.shared.violate(format_args!("replacement: after a crash {reason}"));
            }
        }
        self.until_well(RECOVERY, "after crashes within a registration")
    }

    /// Replaces the gossip key while a host is down. The host has to get in with the new key in its settings.
    fn check_configured_key_counts(&mut self) -> Result<(), Violated> {
        let host = self.hosts() - 1;
        if !self.setup.is_closed {
            return Ok(());
        }
        self.crash(host);
        self.shared.set_rotating(true);
        self.shared.send_command(0, HostCommand::RotateKey);
        self.wait_for("the gossip key is replaced", |simulation| (!simulation.shared.is_rotating()).then_some(()))?;
        self.options[host].borrow_mut().encrypt = Some(NEXT_GOSSIP_KEY.to_owned());
        self.restart(host);
        self.until_well(STARTING_ANEW, "returning with a new gossip key")
    }

    /// Erases the disks of all servers. Once the operator starts over, client agents have to register at the new cluster, whose
    /// log is shorter. This ends the history that the other invariants speak of.
    pub(super) fn check_new_cluster_is_followed(&mut self) -> Result<(), Violated> {
        let is_wanted = Bug::sought().is_none_or(|bug| bug == Bug::FormerIndexes);
        // New servers join the cluster of a stranger, and a closed cluster would have other keys.
        if self.setup.software == Software::Gossip || self.setup.stranger || self.setup.is_closed || !is_wanted {
            return Ok(());
        }
        let servers = self.setup.servers;
        for host in 0..servers {
            self.erase(host);
            self.options[host].borrow_mut().bootstrap_expect = u32::try_from(servers).unwrap();
        }
        observer::begin();
        (0..servers).for_each(|host| self.restart(host));
        let leader = self.wait_for("the new cluster has a leader", Self::leader)?;
        self.shared.send_command(leader, HostCommand::StartOver);
        self.until_well(STARTING_ANEW, "following servers that return empty")
    }

    pub(super) fn run_for(&mut self, time: Duration) -> Result<(), Violated> {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.step()?;
        }
        Ok(())
    }

    /// Waits for the next renewal that succeeds.
    fn until_renewed(&mut self) -> Result<(), Violated> {
        let before = self.shared.renewals();
        self.wait_for("something is renewed", |simulation| (simulation.shared.renewals() != before).then_some(()))
    }

    /// Runs until `look` finds what it waits for.
    fn wait_for<T>(&mut self, event: &str, look: impl Fn(&Self) -> Option<T>) -> Result<T, Violated> {
        let until = self.sim.elapsed() + RECOVERY;
        loop {
            if let Some(found) = look(self) {
                return Ok(found);
            }
            if self.sim.elapsed() >= until {
                self.shared.violate(format_args!("liveness: never in a cluster that is well: {event}"));
            }
            self.step()?;
        }
    }
}
