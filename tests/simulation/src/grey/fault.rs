//! The fault of a run.

use std::{collections::BTreeMap, time::Duration};

use rand::seq::IteratorRandom as _;
use usher_platform::simulation::{
    packet_loss::{self, DropRule},
    path_faults::{self, PathFault},
};

use crate::{ClusterSetup, faults::Host, layout::address};

const SERVER_PORT: u16 = 8300;
/// Bytes a second on a narrow path. It is a tenth of 2 Mbit/s, so that a small backlog takes long.
pub(super) const NARROW_RATE: u32 = 25_000;
/// The part of each second in which a starved process stands still.
const STARVED_TIME: Duration = Duration::from_millis(900);

/// Senders and receivers.
type Paths = Vec<(Host, Host)>;

#[derive(Clone, Debug)]
pub(super) enum GreyFault {
    Path(PathFault, Paths),
    /// Nothing passes in these directions.
    Cut(Paths),
    HungDisks(Vec<Host>),
    /// The process stands still for the first time, once in each period of the second.
    Pauses(Host, Duration, Duration),
    /// In each second all servers but one are starved.
    Starvation,
    /// All paths between servers have the fault, so the cluster cannot work.
    Everywhere(PathFault),
}

impl GreyFault {
    /// Each of ten seeds in a row has another kind.
    pub(super) fn draw(setup: &ClusterSetup, leader: Host) -> Self {
        let server = if rand::random() { leader } else { (leader + 1) % setup.servers };
        let paths = draw_paths(setup, server);
        let closed = PathFault::ClosedPort(SERVER_PORT);
        let narrow = PathFault::Narrow(NARROW_RATE);
        match setup.seed % 10 {
            0 => Self::Path(PathFault::WrongMtu, paths),
            1 => Self::Path(closed, paths),
            2 => Self::Path(narrow, paths),
            3 => Self::Path(PathFault::LostState, paths),
            4 => Self::Cut(paths),
            5 if setup.seed % 20 == 5 => Self::HungDisks((0..setup.servers).collect()),
            5 => Self::HungDisks(vec![server]),
            6 => Self::Pauses(server, Duration::from_secs(rand::random_range(1..20)), Duration::from_secs(3600)),
            7 => Self::Pauses(server, STARVED_TIME, Duration::from_secs(1)),
            8 => Self::Starvation,
            _ => Self::Everywhere([PathFault::WrongMtu, closed, narrow][rand::random_range(0..3)]),
        }
    }

    /// Whether it affects one server or link.
    pub(super) fn is_single(&self) -> bool {
        match self {
            Self::HungDisks(hosts) => hosts.len() == 1,
            Self::Starvation | Self::Everywhere(_) => false,
            _ => true,
        }
    }

    pub(super) fn is_narrow(&self) -> bool {
        matches!(self, Self::Path(PathFault::Narrow(_), _) | Self::Everywhere(PathFault::Narrow(_)))
    }

    /// The number of new leaders that it may cause.
    pub(super) fn max_new_leaders(&self) -> usize {
        match self {
            Self::Starvation | Self::HungDisks(_) | Self::Everywhere(PathFault::WrongMtu) => 0,
            _ => 2,
        }
    }

    /// Begins its part in the network.
    pub(super) fn break_network(&self, servers: usize) {
        let set = |fault: PathFault, paths: &Paths| {
            path_faults::set_faults(paths.iter().map(|(from, to)| ((address(*from), address(*to)), fault)).collect());
        };
        let cut =
            |(from, to): &(Host, Host)| DropRule { from: address(*from), to: address(*to), port: None, rejects: false };
        match self {
            Self::Path(fault, paths) => set(*fault, paths),
            Self::Everywhere(fault) => {
                set(*fault, &(0..servers).flat_map(|from| (0..servers).map(move |to| (from, to))).collect());
            }
            Self::Cut(paths) => packet_loss::set_rules(paths.iter().map(cut).collect()),
            Self::HungDisks(_) | Self::Pauses(..) | Self::Starvation => {}
        }
    }

    /// The pauses that begin in this second of the fault.
    pub(super) fn pauses(&self, second: u64, servers: usize) -> Vec<(Host, Duration)> {
        match self {
            Self::Pauses(host, time, period) if second.is_multiple_of(period.as_secs()) => vec![(*host, *time)],
            Self::Starvation => {
                let spared = rand::random_range(0..servers);
                (0..servers).filter(|host| *host != spared).map(|host| (host, STARVED_TIME)).collect()
            }
            _ => Vec::new(),
        }
    }
}

pub(super) fn heal_network() {
    path_faults::set_faults(BTreeMap::new());
    packet_loss::set_rules(Vec::new());
}

/// One or both directions between a server and all hosts, the servers, the client agents, or one server.
fn draw_paths(setup: &ClusterSetup, server: Host) -> Paths {
    let hosts = setup.servers + setup.clients;
    let others = |range: std::ops::Range<Host>| range.filter(|host| *host != server);
    let peers: Vec<Host> = match rand::random_range(0..4) {
        0 => others(0..hosts).collect(),
        1 => others(0..setup.servers).collect(),
        2 => others(setup.servers..hosts).collect(),
        _ => others(0..setup.servers).choose(&mut rand::rng()).into_iter().collect(),
    };
    let incoming = peers.iter().map(|peer| (*peer, server));
    let outgoing = peers.iter().map(|peer| (server, *peer));
    match rand::random_range(0..3) {
        0 => incoming.collect(),
        1 => outgoing.collect(),
        _ => incoming.chain(outgoing).collect(),
    }
}
