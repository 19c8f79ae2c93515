//! A session and a leased instance that are renewed in time: neither may end. Nor may an instance that registers again
//! just as its lease ends.

use std::time::Duration;

use usher_catalog::{
    command::{Command, Registration},
    lease,
    proposal::AppliedCommand,
    session::{Session, SessionChange},
};
use usher_cluster::agent::{Agent, Destination};
use usher_model::Service;
use usher_rpc::message::ApiRequest;
use uuid::Uuid;

use super::board::SimulationBoard;
use crate::closed_cluster::AsManagement as _;

/// TTL of the session, which lasts twice as long without a renewal.
const TTL: Duration = Duration::from_secs(5);
/// Length of the lease.
const LEASE: Duration = Duration::from_secs(10);
/// Pause between renewals.
const PAUSE: Duration = Duration::from_secs(1);
/// Path of a renewal, before the session's id.
pub(super) const RENEW: &str = "renew/";
/// Result of a renewal that found both.
const BOTH: &str = "both";
/// Result of one that did not find the session.
pub(super) const SESSION: &str = "a session";
/// Name of the leased instance, its service and its node.
const LEASED: &str = "leased";
/// Name of the instance that registers again late, and the length of its first lease.
const LATE: &str = "late";
pub(super) const SHORT_LEASE: Duration = Duration::from_secs(1);

/// Creates both and renews them until the board ends that.
pub(super) async fn run(shared: SimulationBoard, agent: Agent) {
    let id = Uuid::from_u128(shared.fresh_value().into());
    let session = Session { id, node: LEASED.into(), ttl: "5s".to_owned(), ttl_time: TTL, ..Session::default() };
    for command in [Command::Register(instance(LEASED, LEASE)), Command::Session(SessionChange::Create(session))] {
        loop {
            match agent.local_datacenter().write(command.clone()).await {
                Ok(AppliedCommand { outcome: Ok(_), .. }) => break,
                other => shared.note(format_args!("nothing to renew yet: {other:?}")),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    while !shared.renewals_ended() {
        tokio::time::sleep(PAUSE).await;
        // Without an answer nothing is known: there may be no leader for a moment.
        match renew(&agent, id).await.as_deref() {
            Some(BOTH) => shared.count_renewal(),
            Some(ended) => {
                return shared.violate(format_args!("expiry: {ended} has ended although it was renewed in time"));
            }
            None => shared.note("nothing was renewed"),
        }
    }
}

/// Renews both at the leader, through a server if need be, as the HTTP API does. Returns [`BOTH`], or what has ended.
pub(super) async fn renew(agent: &Agent, session: Uuid) -> Option<String> {
    if !agent.status().is_leader {
        let request =
            ApiRequest { method: "PUT".to_owned(), uri: format!("{RENEW}{session}"), ..ApiRequest::default() };
        let to = if agent.is_server() { Destination::Leader } else { Destination::Any };
        let response = agent.role().forward(request, to).await.ok().filter(|response| response.status == 200)?;
        return String::from_utf8(response.body).ok();
    }
    let datacenter = agent.local_datacenter();
    let session = datacenter.renew_session(&session).await.ok()?;
    let lease = datacenter.renew_lease(LEASED, LEASED).await.ok()?;
    let ended = if session.is_none() { SESSION } else { "a leased instance" };
    Some(if session.is_some() && lease.is_some() { BOTH } else { ended }.to_owned())
}

/// Registers an instance with a short lease, and with a long one at the last moment. That is in the log, but not applied
/// yet, when the leader decides that the first has ended.
pub(super) async fn register_late(shared: SimulationBoard, agent: Agent) {
    let register = async |lease| {
        let written = agent.local_datacenter().write(Command::Register(instance(LATE, lease))).await;
        written.is_ok_and(|applied| applied.outcome.is_ok())
    };
    register(SHORT_LEASE).await;
    tokio::time::sleep(SHORT_LEASE - Duration::from_millis(50)).await;
    let is_acknowledged = register(Duration::from_secs(3600)).await;
    tokio::time::sleep(PAUSE).await;
    if is_acknowledged && agent.catalog().load().lease_of(LATE, LATE).is_none() {
        shared.violate("expiry: an instance is gone that has registered again");
    }
}

fn instance(name: &str, lease: Duration) -> Registration {
    let service = Service { id: name.into(), name: name.into(), ..Service::default() };
    Registration {
        node: name.into(),
        address: "10.9.9.7".to_owned(),
        datacenter: "dc1".to_owned(),
        service: Some(service),
        checks: vec![lease::new_check(name, lease)],
        ..Registration::default()
    }
}
