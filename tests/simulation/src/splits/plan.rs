//! The hosts and the troubles of one run, drawn from the seed before it begins. Pure.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use rand::{
    Rng, RngExt, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom, SliceRandom},
};

use crate::{Bug, faults::Host};

/// Client agents of the first cluster.
const CLIENTS: usize = 2;
/// Machines that can become copies of servers.
const COPIES: usize = 2;
/// `reconnect_timeout` of the runs with a long cut.
const SHORT_RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Something that happens to hosts from one time until another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The first host gets the disk and the node id of a server, and starts under another name. It stays until the end.
    Copy(Host, Host),
    /// No packet passes between these hosts and the others.
    Cut(BTreeSet<Host>),
    /// The host's agent is killed, and starts at the end.
    Kill(Host),
    KillLeader,
    /// The server is killed, and starts at the end under another name and address.
    Rename(Host),
    /// The host's private address is away.
    LoseAddress(Host),
    /// The host's private address is replaced by one in another subnet.
    NewLease(Host),
    /// The client agent is restarted with the second cluster in its `retry_join`, which admits it at the end.
    Transfer(Host, Departure),
    /// Longest time of a sync on all servers, until the cluster has shown that it works with such disks.
    SlowDisks(Duration),
}

/// How an agent ends before its host is moved to another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// It leaves, as on SIGTERM.
    Terminated,
    Killed,
}

/// A trouble, with times from the start of the storm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PlannedTrouble {
    pub(super) time: Range<Duration>,
    pub(super) trouble: Trouble,
}

/// A story of a few troubles. A run has up to three, which overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Episode {
    /// A copy of a server under another name, and a cut that leaves it with another server or copy.
    Copy,
    /// The same with a copy under the same name, which has been refused before the storm.
    Twin,
    Rename,
    AddressLoss,
    Transfer,
    SlowDisks,
    /// A cut that outlasts every timeout.
    LongCut,
    /// Kills, short cuts and a new lease.
    Noise,
}

const EPISODES: [Episode; 8] = {
    use Episode::*;
    [Copy, Transfer, AddressLoss, SlowDisks, Rename, LongCut, Twin, Noise]
};

/// Hosts are numbered: the servers and the client agents of the first cluster, the server of the second, the copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SplitPlan {
    pub(super) servers: usize,
    pub(super) multiplier: u32,
    pub(super) snapshot_threshold: u64,
    pub(super) retry_interval: Duration,
    /// `None` for the default.
    pub(super) reconnect_timeout: Option<Duration>,
    pub(super) episodes: Vec<Episode>,
    /// The server of which the first copy is made under the same name, before the storm.
    pub(super) twin_of: Option<Host>,
    pub(super) troubles: Vec<PlannedTrouble>,
}

impl SplitPlan {
    /// Consecutive seeds begin with all episodes in turn. With a bug there is only the episode that makes it show.
    pub(super) fn draw(seed: u64, bug: Option<Bug>) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut episodes = vec![bug.map_or(EPISODES[seed as usize % EPISODES.len()], episode_for)];
        for _ in 0..if bug.is_some() { 0 } else { random.random_range(0..=2) } {
            let further = EPISODES.iter().filter(|it| episodes.iter().all(|other| it.goes_with(*other))).choose(random);
            episodes.extend(further);
        }
        let mut plan = Self {
            servers: if bug.is_none() && random.random_bool(0.1) { 5 } else { 3 },
            multiplier: if random.random_bool(0.7) { 5 } else { 1 },
            snapshot_threshold: if random.random_bool(0.5) { 400 } else { 40 },
            retry_interval: Duration::from_secs(if random.random_bool(0.5) { 30 } else { 2 }),
            reconnect_timeout: episodes.contains(&Episode::LongCut).then_some(SHORT_RECONNECT_TIMEOUT),
            episodes: episodes.clone(),
            twin_of: None,
            troubles: Vec::new(),
        };
        for episode in episodes {
            let start = seconds(random, 1..15);
            plan.add_episode(episode, start, random);
        }
        plan
    }

    pub(super) fn clients(&self) -> Range<Host> {
        self.servers..self.servers + CLIENTS
    }

    pub(super) fn second_server(&self) -> Host {
        self.clients().end
    }

    pub(super) fn copies(&self) -> Range<Host> {
        self.second_server() + 1..self.second_server() + 1 + COPIES
    }

    fn add(&mut self, from: Duration, length: Duration, trouble: Trouble) {
        self.troubles.push(PlannedTrouble { time: from..from + length, trouble });
    }

    fn add_episode(&mut self, episode: Episode, start: Duration, random: &mut impl Rng) {
        match episode {
            Episode::Copy | Episode::Twin => self.add_copies(episode, start, random),
            Episode::Rename => {
                (0..self.servers).for_each(|host| self.add(start, seconds(random, 1..9), Trouble::Rename(host)));
            }
            Episode::AddressLoss => {
                let hosts = if random.random_bool(0.5) { (0..self.servers).collect() } else { self.some_hosts(random) };
                let length = seconds(random, 5..40);
                for host in hosts {
                    self.add(start + seconds(random, 0..2), length, Trouble::LoseAddress(host));
                    if random.random_bool(0.3) {
                        self.add(start + length / 2, seconds(random, 1..3), Trouble::Kill(host));
                    }
                }
            }
            Episode::Transfer => {
                let departure = if random.random_bool(0.7) { Departure::Terminated } else { Departure::Killed };
                let host = random.random_range(self.clients());
                self.add(start, seconds(random, 3..20), Trouble::Transfer(host, departure));
            }
            Episode::SlowDisks => {
                let longest = Duration::from_millis(*[300, 700, 2_000].choose(random).unwrap());
                self.add(start, Duration::ZERO, Trouble::SlowDisks(longest));
                self.add(start + seconds(random, 1..5), seconds(random, 2..15), Trouble::KillLeader);
            }
            Episode::LongCut => self.add(start, seconds(random, 50..70), Trouble::Cut(self.some_hosts(random))),
            Episode::Noise => {
                for _ in 0..random.random_range(2..6) {
                    let host = random.random_range(0..self.clients().end);
                    let trouble = match random.random_range(0..6) {
                        0 => Trouble::Kill(host),
                        1 => Trouble::KillLeader,
                        2 => Trouble::NewLease(host),
                        _ => Trouble::Cut(self.some_hosts(random)),
                    };
                    self.add(start + seconds(random, 0..15), seconds(random, 1..10), trouble);
                }
            }
        }
    }

    /// Adds copies, and a cut behind which they would complete a quorum, while the originals have one before it.
    fn add_copies(&mut self, episode: Episode, start: Duration, random: &mut impl Rng) {
        let mut servers: Vec<Host> = (0..self.servers).collect();
        servers.shuffle(random);
        // A majority of copies, beside servers that are all renamed, cannot be told from a cluster that has moved.
        let may_be_many =
            episode == Episode::Copy && (COPIES <= self.servers / 2 || !self.episodes.contains(&Episode::Rename));
        let count = if random.random_bool(0.25) && may_be_many { COPIES } else { 1 };
        let (originals, others) = servers.split_at(count);
        let mut side: BTreeSet<Host> = self.copies().take(count).collect();
        let needed = self.servers / 2 + 1 - count;
        side.extend(&others[..random.random_range(needed..=self.servers / 2)]);
        side.extend(self.clients().filter(|_| random.random_bool(0.5)));
        let meets_original = episode == Episode::Copy && random.random_bool(0.5);
        let cut_start = if meets_original { start + seconds(random, 1..10) } else { start };
        self.add(cut_start, seconds(random, 15..35), Trouble::Cut(side));
        if episode == Episode::Twin {
            self.twin_of = Some(originals[0]);
            return;
        }
        for (copy, original) in self.copies().zip(originals) {
            self.add(start, Duration::ZERO, Trouble::Copy(copy, *original));
        }
    }

    /// Up to half of the hosts of the first cluster, rounded up.
    fn some_hosts(&self, random: &mut impl Rng) -> BTreeSet<Host> {
        let hosts = self.clients().end;
        let count = random.random_range(1..=hosts.div_ceil(2));
        (0..hosts).sample(random, count).into_iter().collect()
    }
}

impl Episode {
    /// Whether one run can have both. Those with copies need the same machines.
    fn goes_with(self, other: Self) -> bool {
        self != other && ![self, other].iter().all(|it| matches!(it, Self::Copy | Self::Twin))
    }
}

fn episode_for(bug: Bug) -> Episode {
    match bug {
        Bug::CopiesCount => Episode::Copy,
        Bug::FormerPeersAreJoined => Episode::Transfer,
        Bug::SlowVotesAreLost => Episode::SlowDisks,
        Bug::AnyAddressIsTaken => Episode::AddressLoss,
        _ => Episode::Noise,
    }
}

/// A time in a range of seconds, in whole milliseconds.
fn seconds(random: &mut impl Rng, range: Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range.start * 1000..range.end * 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_follow_from_the_seed_and_mix_all_episodes() {
        let plans: Vec<SplitPlan> = (0..500).map(|seed| SplitPlan::draw(seed, None)).collect();
        assert_eq!(plans[7], SplitPlan::draw(7, None));
        for (one, other) in EPISODES.iter().flat_map(|one| EPISODES.iter().map(move |other| (one, other))) {
            let is_mixed = plans.iter().any(|plan| plan.episodes.starts_with(&[*one, *other]));
            assert_eq!(is_mixed, one.goes_with(*other), "{one:?} {other:?}");
        }
    }
}
