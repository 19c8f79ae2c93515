//! The driver of every scenario: it runs the hosts tick by tick, and sets the links between them.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    ops::{Deref, DerefMut},
    time::Duration,
};

use usher_platform::simulation::packet_loss;

use crate::{log, time};

/// The usual step of a simulation: the network delivers at this granularity.
pub(crate) const TICK: Duration = Duration::from_millis(5);
/// The usual maximum of the network's delay without faults.
pub(crate) const MAX_DELAY: Duration = Duration::from_millis(12);
/// Time between the end of a process and the silence of its host, in which its connections are closed.
pub(crate) const CLOSING: Duration = Duration::from_millis(100);
/// Segments and datagrams buffered for one socket.
const SOCKET_CAPACITY: usize = 4096;

/// The state of the link between two hosts, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkState {
    Open,
    /// Datagrams are lost, and connections continue after the cut.
    Cut,
    /// Everything is lost.
    Dead,
}

/// The hosts of one simulation, with their network, clock and files.
pub(crate) struct SimulationDriver {
    sim: turmoil::Sim<'static>,
    /// Current directory of the process.
    _directory: tempfile::TempDir,
}

impl SimulationDriver {
    pub(crate) fn new(seed: u64, tick: Duration, max_delay: Duration) -> Self {
        let sim = turmoil::Builder::new()
            .rng_seed(seed)
            .enable_random_order()
            .tick_duration(tick)
            .min_message_latency(Duration::from_micros(100))
            .max_message_latency(max_delay)
            .simulation_duration(Duration::from_secs(3600))
            .tcp_capacity(SOCKET_CAPACITY)
            .udp_capacity(SOCKET_CAPACITY)
            .build();
        // Log messages contain file names, which must not depend on the run.
        let directory = tempfile::tempdir().unwrap();
        std::env::set_current_dir(directory.path()).unwrap();
        Self { sim, _directory: directory }
    }

    /// Runs one tick. The error is a violation: a host has ended, or a task has panicked.
    pub(crate) fn tick(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| format!("a host ended: {error}"))?;
        time::set(self.sim.elapsed());
        let panics = log::take_panics();
        panics.is_empty().ok_or_else(|| format!("a panic: {}", panics.join("\n")))
    }

    /// Kills the process of a host, unless it has ended by itself.
    pub(crate) fn kill(&mut self, address: IpAddr) {
        if self.sim.is_host_running(address) {
            self.sim.crash(address);
        }
    }

    /// Sets all links that faults can affect.
    pub(crate) fn set_links(&self, links: impl IntoIterator<Item = (IpAddr, IpAddr, LinkState)>) {
        let mut cut = BTreeSet::new();
        for (one, other, state) in links {
            match state {
                LinkState::Open => self.sim.release(one, other),
                LinkState::Dead => self.sim.partition(one, other),
                LinkState::Cut => {
                    self.sim.hold(one, other);
                    cut.extend([(one, other), (other, one)]);
                }
            }
        }
        packet_loss::set_cut(cut);
    }
}

impl Deref for SimulationDriver {
    type Target = turmoil::Sim<'static>;

    fn deref(&self) -> &Self::Target {
        &self.sim
    }
}

impl DerefMut for SimulationDriver {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.sim
    }
}

/// Each pair of that many hosts, once.
pub(crate) fn host_pairs(hosts: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..hosts).flat_map(move |one| (one + 1..hosts).map(move |other| (one, other)))
}
