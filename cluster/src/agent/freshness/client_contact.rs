//! A client agent's contact with the servers: the age of its copy, when that is saved and fallen back on, and what the agent
//! says in gossip if only the server port fails.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use usher_catalog::Freshness;
use usher_model::{Service, TagKey};
use usher_platform::backoff::Backoff;
use usher_rpc::subscription::{CopyFile, server_selector::ServerSelector as _};

use super::{
    leader_contact::{LeaderContact, without_leader},
    reported_node::ReportedNode,
};
use crate::{
    agent::Inner,
    liveness::times::{ELECTION_TIME, RECONNECT_TIME, SETTLING_TIME, SPREADING_TIME},
    role::ClientRole,
};

/// A copy on disk that is older at the start proves no absence.
const OLD_FILE_AGE: Duration = Duration::from_secs(600);
/// Time without a live server's response after which other hosts with the same fault have said so.
const LEFT_OUT_TIME: Duration = SPREADING_TIME.saturating_add(SETTLING_TIME);
/// Interval at which the log says so again.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Pauses between writes of a copy that has changed. A new agent learns most of its names at first. With the time for a look
/// and a write, a change is on disk within 30 s.
const SAVE_PAUSES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(25));

/// Follows a client agent's contact with the servers.
pub(super) struct ClientContact {
    client: Arc<ClientRole>,
    /// `None` without a data directory.
    file: Option<CopyFile>,
    started: Instant,
    /// Whether the time for finding a server after the start is over.
    has_started: bool,
    is_stale: bool,
    save_pauses: Backoff,
    next_save: Instant,
    /// Whether the copy is from the file, and has not been current since.
    is_from_file: bool,
    /// Whether that file was old at the start.
    is_old_file: bool,
    /// Since when a server is alive and none is reached, and when that was last logged.
    half_dead: Option<(Instant, Option<Instant>)>,
    /// The servers' last sign of life, from when the connections fall silent until a server responds.
    silent_since: Option<Instant>,
}

impl ClientContact {
    pub(super) async fn new(agent: &Inner, client: Arc<ClientRole>) -> Self {
        let started = Instant::now();
        let file = match &agent.node.options.data_dir {
            Some(path) => {
                let cache = client.cache.clone();
                let resolver = agent.node.acl_resolver.clone();
                Some(CopyFile::open(path, &agent.node.options.datacenter, cache, resolver).await)
            }
            None => None,
        };
        Self {
            client,
            file,
            started,
            has_started: false,
            is_stale: false,
            save_pauses: SAVE_PAUSES,
            next_save: started + RECONNECT_TIME,
            is_from_file: false,
            is_old_file: false,
            half_dead: None,
            silent_since: None,
        }
    }

    pub(super) fn look(&mut self, agent: &Inner) -> LeaderContact {
        // Until then queries wait for a server, before the copy on disk answers them.
        self.has_started = self.started.elapsed() >= RECONNECT_TIME;
        let reserve_age = if self.has_started { self.file.as_ref().and_then(CopyFile::reserve_age) } else { None };
        let has_server = self.client.node.servers.has_alive();
        let outage = agent.node.connections.outage();
        let is_failing = outage.as_ref().is_some_and(|outage| outage.since.elapsed() >= ELECTION_TIME);
        let is_moving = self.client.cache.is_moving();
        let copy_age = self.client.cache.copy_age();
        let lacks_updates = copy_age.is_none_or(|age| !age.is_zero()) && !is_moving;
        if self.silent_since.is_none() || outage.is_none() || copy_age == Some(Duration::ZERO) {
            self.silent_since = agent.node.connections.silence().map(|silence| silence.since);
        }
        let silence = self.silent_since.map(|since| since.elapsed());
        let copy_age = copy_age.map(|age| age.max(silence.unwrap_or_default()));
        let is_cut_off = self.has_started && (!has_server || silence.is_some() || is_failing && lacks_updates);
        let was_stale = self.is_stale || self.client.cache.keeps_former_data();
        let age = copy_age.or(is_cut_off.then(|| self.started.elapsed()));
        let age = age.filter(|age| is_cut_off || is_stale_at(*age, was_stale)).max(reserve_age);
        if copy_age == Some(Duration::ZERO)
            && let Some(file) = &mut self.file
        {
            file.mark_current();
            self.is_from_file = false;
            self.is_old_file = false;
        }
        if let Some(age) = reserve_age {
            self.is_from_file = true;
            self.is_old_file = age >= OLD_FILE_AGE;
        }
        match (std::mem::replace(&mut self.is_stale, age.is_some()), self.is_stale) {
            // The host may go down next.
            (false, true) => self.next_save = Instant::now(),
            (true, false) if agent.local.unsent_reason().is_some() => agent.local.request_full_sync(),
            _ => {}
        }
        self.announce(agent, is_cut_off && has_server);
        let has_stalled_writes = self.client.pending_writes.are_stalled() || agent.local.unsent_reason().is_some();
        LeaderContact {
            freshness: match age {
                None => Freshness::Current,
                Some(age) if is_cut_off => Freshness::CutOff { age },
                Some(age) => without_leader(age, self.started.elapsed()),
            },
            is_left_out: self
                .half_dead
                .zip(age)
                .is_some_and(|((since, _), age)| is_left_out(since - self.started, since.elapsed(), age)),
            has_stalled_writes,
            has_stale_part: !self.client.cache.max_age().is_zero(),
            is_from_file: self.is_from_file,
            is_old_file: self.is_old_file && age.is_some_and(|age| age >= OLD_FILE_AGE),
        }
    }

    /// Publishes the copy on disk, if the last look has found that no server sends one. The corrections have to be in place.
    pub(super) fn fall_back(&mut self) {
        if self.has_started
            && let Some(file) = &mut self.file
        {
            file.fall_back();
        }
    }

    /// Says in gossip and in the log that this agent reaches no live server, once that has lasted.
    fn announce(&mut self, agent: &Inner, is_half_dead: bool) {
        let now = Instant::now();
        if !is_half_dead {
            if let Some((_, Some(_))) = self.half_dead.take() {
                agent.pools.lan.set_tag(TagKey::CutOff, None);
                agent.local.request_full_sync();
            }
            return;
        }
        let (since, logged) = self.half_dead.get_or_insert((now, None));
        // Servers that are dead have failed in gossip by then.
        if now - *since < SPREADING_TIME {
            return;
        }
        if logged.is_none_or(|logged| now - logged >= WARNING_INTERVAL) {
            *logged = Some(now);
            self.warn_of_half_dead();
        }
        agent.pools.lan.set_tag(TagKey::CutOff, Some("1".to_owned()));
    }

    fn warn_of_half_dead(&self) {
        // A new cluster may refuse this agent, which `acceptance` reports.
        if !self.client.cache.keeps_former_data() {
            tracing::warn!(
                target: "agent", error = self.client.describe_outage(),
                "This agent reaches no server, although gossip does: check firewalls and TLS for the server port. DNS \
                 answers from the last known state, and changes on this host are sent later"
            );
        }
    }

    /// This agent's services as the catalog had them when the file was written.
    pub(super) fn reported_before_start(&self) -> &[Arc<Service>] {
        self.file.as_ref().map_or(&[], CopyFile::own_services)
    }

    pub(super) async fn save_if_due(&mut self, agent: &Inner) {
        let now = Instant::now();
        if now >= self.next_save && self.file.as_ref().is_some_and(CopyFile::has_news) {
            self.next_save = now + self.save_pauses.next_pause();
            self.save(agent).await;
        }
    }

    pub(super) async fn save(&mut self, agent: &Inner) {
        if let Some(file) = &mut self.file {
            let silence = self.silent_since.map_or_default(|since| since.elapsed());
            file.save(ReportedNode::of(agent, []).services(), silence).await;
        }
    }
}

/// A copy gets time to move to another server. Once it is stale, it stays so until all its parts are current: a cluster that has
/// not accepted this agent renews some, and hides the agent's own node.
fn is_stale_at(age: Duration, was_stale: bool) -> bool {
    age >= RECONNECT_TIME || was_stale && !age.is_zero()
}

/// Whether other hosts report changes that this one misses. It has failed to reach live servers from this `uptime` on, which
/// has `lasted`. After a restart the age of the copy counts in place of that time.
fn is_left_out(uptime: Duration, lasted: Duration, copy_age: Duration) -> bool {
    lasted >= ELECTION_TIME && (if uptime < LEFT_OUT_TIME { copy_age } else { lasted }) >= LEFT_OUT_TIME
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_keeps_changing_is_saved_within_30_seconds() {
        let mut pauses = SAVE_PAUSES;
        assert!((0..100).all(|_| pauses.next_pause() < Duration::from_secs(28)));
    }

    #[test]
    fn a_restart_gives_a_former_primary_no_further_time() {
        let hour = Duration::from_hours(1);
        assert!(is_left_out(SPREADING_TIME, ELECTION_TIME, hour));
        assert!(!is_left_out(SPREADING_TIME, ELECTION_TIME, SETTLING_TIME));
        assert!(!is_left_out(SPREADING_TIME, Duration::ZERO, hour), "a server has just appeared");
        assert!(!is_left_out(hour, SETTLING_TIME, hour) && is_left_out(hour, LEFT_OUT_TIME, hour));
    }

    #[test]
    fn a_stale_copy_stays_so_until_it_is_current() {
        let ages = [Duration::ZERO, RECONNECT_TIME / 2, RECONNECT_TIME];
        assert_eq!(ages.map(|age| is_stale_at(age, false)), [false, false, true]);
        assert_eq!(ages.map(|age| is_stale_at(age, true)), [false, true, true]);
    }
}
