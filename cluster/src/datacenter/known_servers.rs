//! The servers of a datacenter as gossip knows them, and the choice of the one to call.
//!
//! Each agent calls one server as long as that responds, and switches now and then, so that agents spread over all
//! servers, including new ones. A failed server is avoided for a while. `subscription::server_monitor` makes these
//! switches, and only to a server that works.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use rand::seq::IteratorRandom as _;
use tokio::{sync::watch, time::Instant};
use usher_gossip::membership::{Member, MemberList, MemberStatus};
use usher_model::{NodeId, NodeName};
use usher_rpc::subscription::server_selector::ServerSelector;

use crate::{deposed_leader::is_deposed, server_member::ServerMember};

/// How long an agent stays with one server, at least.
const KEEP: Duration = Duration::from_secs(120);
/// The same for each member, if that is longer: five agents a second choose again, whatever the size of the cluster.
const KEEP_FOR_EACH: Duration = Duration::from_millis(200);
/// How long a failed server is called only if there is no other.
const AVOID: Duration = Duration::from_secs(10);

/// The servers of one datacenter. Clones share the current choice.
#[derive(Clone)]
pub(crate) struct KnownServers {
    members: watch::Receiver<Arc<MemberList>>,
    datacenter: Arc<str>,
    /// Whether failed members are called if no server is alive: gossip may notice much later that they are back.
    tries_failed: bool,
    choice: Arc<Mutex<ServerChoice>>,
}

#[derive(Debug, Default)]
struct ServerChoice {
    /// The current server, and when it was chosen.
    current: Option<(SocketAddr, Instant)>,
    failed: HashMap<SocketAddr, Instant>,
    member_count: u32,
}

impl KnownServers {
    /// The servers of `datacenter` among `members`.
    pub(crate) fn new(members: watch::Receiver<Arc<MemberList>>, datacenter: &str) -> Self {
        Self { members, datacenter: Arc::from(datacenter), tries_failed: false, choice: Arc::default() }
    }

    /// The same, but failed members are called if no server is alive.
    pub(crate) fn including_failed(self) -> Self {
        Self { tries_failed: true, ..self }
    }

    /// The same servers with an independent choice.
    pub(crate) fn with_own_choice(&self) -> Self {
        Self { choice: Arc::default(), ..self.clone() }
    }

    /// Every server of the datacenter, in any status.
    pub(crate) fn all(&self) -> Vec<ServerMember> {
        let members = self.members.borrow();
        let servers = members.servers().iter().filter_map(ServerMember::of);
        servers.filter(|server| *server.datacenter == *self.datacenter).collect()
    }

    /// Whether the agent with that node id is alive under that name.
    pub(crate) fn has_member(&self, name: &NodeName, node_id: &NodeId) -> bool {
        let is_it =
            |member: &Member| member.status == MemberStatus::Alive && *name == member.name && *node_id == member.id();
        let members = self.members.borrow();
        // Only a name in another case takes a search of all members.
        members.named(name).is_some_and(is_it) || members.iter().any(is_it)
    }

    /// A random live server other than `server`.
    pub(crate) fn any_other(&self, server: SocketAddr) -> Option<SocketAddr> {
        self.alive().into_iter().filter(|other| *other != server).choose(&mut rand::rng())
    }

    /// A former leader that is silent is left out, even before gossip lists it as failed.
    fn alive(&self) -> Vec<SocketAddr> {
        let alive = self.all().into_iter().filter(ServerMember::is_alive).map(|server| server.address);
        let members = self.members.borrow();
        alive.filter(|server| !is_deposed(&members, *server)).collect()
    }
}

impl ServerSelector for KnownServers {
    fn pick(&self) -> Option<SocketAddr> {
        let mut choices = self.alive();
        if choices.is_empty() && self.tries_failed {
            let failed = self.all().into_iter().filter(|server| server.status == MemberStatus::Failed);
            choices = failed.map(|server| server.address).collect();
        }
        let member_count = u32::try_from(self.agent_count()).unwrap_or(u32::MAX);
        let mut choice = self.choice.lock();
        choice.member_count = member_count;
        choice.pick(&choices, Instant::now(), rand::random())
    }

    fn has_alive(&self) -> bool {
        !self.alive().is_empty()
    }

    fn agent_count(&self) -> usize {
        self.members.borrow().alive_count()
    }

    fn notify_failed(&self, server: SocketAddr) {
        self.choice.lock().fail(server, Instant::now());
    }

    fn draw_next(&self) -> Option<SocketAddr> {
        let is_due = self.choice.lock().renew_if_due(Instant::now());
        is_due.then(|| self.alive().into_iter().choose(&mut rand::rng()))?
    }

    fn prefer(&self, server: SocketAddr) {
        self.choice.lock().prefer(server, Instant::now());
    }

    fn watch_alive(&self) -> BoxStream<'static, Vec<SocketAddr>> {
        let servers = self.clone();
        let members = self.members.clone();
        stream::unfold((servers, members, true), async |(servers, mut members, first)| {
            if !first {
                members.changed().await.ok()?;
            }
            // Marked before the members are read, so that a change meanwhile causes another item.
            members.mark_unchanged();
            let alive = Self::alive(&servers);
            Some((alive, (servers, members, false)))
        })
        .boxed()
    }
}

impl ServerChoice {
    /// The server to call. `random` decides among several.
    fn pick(&mut self, alive: &[SocketAddr], now: Instant, random: u64) -> Option<SocketAddr> {
        self.failed.retain(|server, at| alive.contains(server) && now.duration_since(*at) < AVOID);
        // A choice gets this old only without a monitor.
        if let Some((server, since)) = self.current
            && now.duration_since(since) < 2 * self.keep_time()
            && alive.contains(&server)
            && !self.failed.contains_key(&server)
        {
            return Some(server);
        }
        let good: Vec<_> = alive.iter().filter(|server| !self.failed.contains_key(server)).copied().collect();
        let from = if good.is_empty() { alive } else { &good };
        let index = usize::try_from(random % (from.len().max(1) as u64)).unwrap_or(0);
        let server = *from.get(index)?;
        self.prefer(server, now);
        Some(server)
    }

    fn keep_time(&self) -> Duration {
        KEEP.max(KEEP_FOR_EACH * self.member_count)
    }

    /// Whether the time with the current server is over. It then begins again.
    fn renew_if_due(&mut self, now: Instant) -> bool {
        let due = self.current.filter(|(_, since)| now.duration_since(*since) >= self.keep_time());
        due.inspect(|(server, _)| self.current = Some((*server, now))).is_some()
    }

    fn fail(&mut self, server: SocketAddr, now: Instant) {
        self.failed.insert(server, now);
    }

    fn prefer(&mut self, server: SocketAddr, now: Instant) {
        self.failed.remove(&server);
        self.current = Some((server, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(number: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, number], 8300))
    }

    #[test]
    fn a_server_is_kept_to_until_it_fails_or_its_time_is_over() {
        let (mut choice, start) = (ServerChoice::default(), Instant::now());
        let alive = [server(1), server(2), server(3)];
        assert_eq!(choice.pick(&alive, start, 1), Some(server(2)));
        assert_eq!(choice.pick(&alive, start, 2), Some(server(2)), "kept to");
        choice.fail(server(2), start);
        assert_eq!(choice.pick(&alive, start, 1), Some(server(3)), "of the two others");
        assert!(choice.renew_if_due(start + KEEP) && !choice.renew_if_due(start + KEEP));
        assert_eq!(choice.pick(&alive, start + 2 * KEEP, 0), Some(server(3)), "the monitor has kept it");
        assert_eq!(choice.pick(&alive, start + 3 * KEEP, 0), Some(server(1)), "time to go on");
        assert_eq!(choice.pick(&alive[1..], start + 3 * KEEP, 0), Some(server(2)), "the one asked is gone");
        choice.prefer(server(3), start + 3 * KEEP);
        assert_eq!(choice.pick(&alive, start + 3 * KEEP, 0), Some(server(3)), "known to be better");
    }

    #[test]
    fn failed_servers_are_called_if_there_is_no_other() {
        let (mut choice, start) = (ServerChoice::default(), Instant::now());
        choice.fail(server(1), start);
        assert_eq!(choice.pick(&[server(1)], start, 7), Some(server(1)));
        assert_eq!(choice.pick(&[], start, 7), None);
    }

    #[test]
    fn one_server_is_kept_to_after_all_have_failed() {
        let (mut choice, start) = (ServerChoice::default(), Instant::now());
        let alive = [server(1), server(2), server(3)];
        alive.iter().for_each(|server| choice.fail(*server, start));
        assert_eq!([1, 2, 0].map(|random| choice.pick(&alive, start, random)), [Some(server(2)); 3]);
        choice.fail(server(2), start);
        assert_eq!(choice.pick(&alive, start, 2), Some(server(3)));
    }
}
