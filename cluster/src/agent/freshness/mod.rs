//! Follows how current this agent's catalog is, and gives the catalog what the agent knows besides it while it is not.
//!
//! ```text
//!   client_contact | server_contact: the age of the copy ─┐
//!   local registrations and check results ────────────────┼─► CatalogStaleness ─► Catalog::known ─► DNS, forwards, page
//!   gossip ─► dead_hosts, silent_hosts, host_views ───────┤
//!   leader_copy, on a follower that catches up ───────────┘
//!
//!   local registrations × the copy ─► own_record ─► gossip, and the end of the phase `Starting`
//! ```

mod client_contact;
mod dead_hosts;
mod host_views;
mod leader_contact;
mod leader_copy;
mod outage_file;
mod own_record;
mod reported_node;
mod server_contact;
mod silent_hosts;
mod tracker;

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};
use usher_catalog::Catalog;
use usher_gossip::membership::MemberList;
use usher_platform::ticks::sleep_to_tick;
use usher_raft::Leadership;

use self::{
    client_contact::ClientContact,
    host_views::{HostObserver, OutageFindings},
    outage_file::OutageFile,
    server_contact::ServerContact,
    tracker::FreshnessTracker,
};
use super::Inner;
use crate::role::AgentRole;

/// Interval between looks while all is well, and otherwise or just after the start.
const INTERVAL: Duration = Duration::from_secs(1);
const OUTAGE_INTERVAL: Duration = Duration::from_millis(250);
/// Shortest pause between looks, however often members and checks change.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// Seconds since the copy of the catalog was last known to be current; 0 while it is.
const AGE_GAUGE: &str = "usher.catalog.stale_seconds";

/// The way in which an agent follows its leader.
enum ContactSource {
    Client(Box<ClientContact>),
    Server(Box<ServerContact>),
}

/// Runs until the agent stops. `members` are those of its cluster.
pub(super) async fn run(agent: Arc<Inner>, mut members: watch::Receiver<Arc<MemberList>>) {
    let stored = agent.local.state();
    let mut file = OutageFile::open(agent.node.options.data_dir.as_deref()).await;
    let mut source = match &agent.role {
        AgentRole::Client(client) => ContactSource::Client(Box::new(ClientContact::new(&agent, client.clone()).await)),
        AgentRole::Server(server) => {
            ContactSource::Server(Box::new(ServerContact::new(&agent, server.consensus.clone()).await))
        }
    };
    let (stale_sender, is_stale) = watch::channel(true);
    let (dead_sender, mut dead_nodes) = watch::channel(file.findings.dead.clone());
    let finding = dead_hosts::run(&agent, members.clone(), is_stale, dead_sender);
    let (failed_sender, failed_hosts) = watch::channel(file.findings.silent.clone());
    let (silent_sender, mut silent_hosts) = watch::channel(file.findings.silent.clone());
    let calling = silent_hosts::run(&agent, members.clone(), failed_hosts, silent_sender);
    let tracking = async {
        let started = Instant::now();
        let mut tracker = FreshnessTracker::new(&agent, file.findings.clone(), &stored, started);
        drop(stored);
        loop {
            let current = members.borrow_and_update().clone();
            let (contact, leader_copy) = match &mut source {
                ContactSource::Client(client) => (client.look(&agent), None),
                ContactSource::Server(server) => (server.look(&agent, started.elapsed()), server.leader_copy()),
            };
            agent.local.set_lasting_outage(contact.is_lasting_outage(started.elapsed()));
            let local = agent.local.state();
            let dead = dead_nodes.borrow_and_update().clone();
            let silent = silent_hosts.borrow_and_update().clone();
            tracker.hosts.set_silent(&silent);
            let mut staleness = tracker.staleness(contact, &current, &local, &dead);
            if let Some(copy) = leader_copy {
                let own = staleness.get_or_insert_default();
                own.leader_data = copy.data_for(own, &agent.node.catalog);
            }
            agent.node.catalog.set_staleness(staleness);
            let reported = match &mut source {
                ContactSource::Client(client) => {
                    client.fall_back();
                    client.reported_before_start()
                }
                ContactSource::Server(_) => &[],
            };
            tracker.announce_changes(contact, &current, &local, reported);
            tracker.come_up(contact, &current);
            metrics::gauge!(AGE_GAUGE).set(contact.freshness.age().unwrap_or_default().as_secs() as f64);
            let has_outage = tracker.has_outage();
            // After a start the outage counts as lasting until the agent has reached a leader.
            let may_be_stale = has_outage || !agent.local.has_synced();
            stale_sender.send_if_modified(|is_stale| std::mem::replace(is_stale, may_be_stale) != may_be_stale);
            if !may_be_stale && agent.node.catalog.staleness().is_none() {
                tracker.hosts = HostObserver::default();
            }
            failed_sender.send_replace(tracker.hosts.failed().cloned().collect());
            file.update(if may_be_stale { tracker.hosts.findings(dead, silent) } else { OutageFindings::default() })
                .await;
            match &mut source {
                ContactSource::Client(client) => client.save_if_due(&agent).await,
                ContactSource::Server(server) => server.save_if_due().await,
            }
            let looked = Instant::now();
            let pause = if has_outage || looked < started + 2 * INTERVAL { OUTAGE_INTERVAL } else { INTERVAL };
            let next_index = agent.node.catalog.load().applied_index() + 1;
            tokio::select! {
                () = sleep_to_tick(pause) => {}
                Ok(()) = members.changed() => {}
                Ok(()) = dead_nodes.changed() => {}
                Ok(()) = silent_hosts.changed() => {}
                () = agent.local.wait_for_first_sync(), if !tracker.is_up() => {}
                _ = agent.local.wait_for_change(&local), if has_outage => {}
                () = agent.node.catalog.wait_for_index(next_index), if !contact.freshness.is_current() => {}
            }
            tokio::time::sleep_until(looked + MIN_PAUSE).await;
        }
    };
    agent.node.stop.run_until_cancelled(async { tokio::join!(finding, calling, tracking) }).await;
    file.save().await;
    match &mut source {
        ContactSource::Client(client) => client.save(&agent).await,
        ContactSource::Server(server) => server.save().await,
    }
}

/// A server's leadership, with the age of its data as its last contact while it has no leader. Raft knows of no contact
/// before the start.
pub(super) fn with_true_age(leadership: Leadership, catalog: &Catalog) -> Leadership {
    if leadership.is_known {
        return leadership;
    }
    Leadership { last_contact: leadership.last_contact.max(catalog.freshness().age()), ..leadership }
}
