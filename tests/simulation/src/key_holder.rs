//! A stranger in the gossip pool of a closed cluster: it knows the gossip key, but has neither a token nor a certificate.
//!
//! It claims names and ids of hosts, says of hosts that they have left, fires events, and changes keys. Gossip carries all
//! of that, and nobody may act on it. The stranger exists in simulations only.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use tokio_util::sync::CancellationToken;
use usher_cluster::agent::Agent;
use usher_gossip::{Gossip, Keyring, KeyringOperation, event::NewEvent};
use usher_model::{MemberRole, TagKey};
use usher_platform::{
    net::{TcpListener, UdpSocket},
    tasks::TaskSet,
};

use super::{
    board::SimulationBoard,
    closed_cluster::GOSSIP_KEY,
    faults::Host,
    hosts,
    layout::{address, name},
    operators::STRANGER,
};
use crate::closed_cluster::AsManagement as _;

/// Gossip key that no other member has.
const OWN_KEY: &str = "/////////////////////w==";
/// Name of the events that members with permission fire.
const PERMITTED_EVENT: &str = "permitted";

/// Visits the pool under changing names, mostly those of its targets.
pub(super) async fn run(shared: SimulationBoard, own: IpAddr, hosts: usize) -> turmoil::Result {
    while shared.is_quiet() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (mut ids, mut chosen) = (BTreeMap::new(), None);
    loop {
        // A visit under the target's name hides the target's record, so the first one for a chosen target has another name.
        let is_first = std::mem::replace(&mut chosen, shared.target()) != chosen;
        let target = chosen.unwrap_or_else(|| rand::random_range(0..hosts));
        let claimed = if is_first || rand::random_range(0..4) == 0 { STRANGER.to_owned() } else { name(target) };
        visit(&shared, (own, claimed), (hosts, target), &mut ids).await;
        tokio::time::sleep(Duration::from_millis(rand::random_range(100..2_000))).await;
    }
}

/// Is a member for some seconds with the claimed name, at times also with its owner's id. `ids` are those that the members
/// have told, by name.
async fn visit(
    shared: &SimulationBoard,
    (own, claimed): (IpAddr, String),
    (hosts, target): (usize, Host),
    ids: &mut BTreeMap<String, String>,
) {
    let at = SocketAddr::new(own, 8301);
    let (Ok(udp), Ok(tcp)) = (UdpSocket::bind(at).await, TcpListener::bind(at).await) else { return };
    let id = ids.get(&claimed).cloned().filter(|_| rand::random()).unwrap_or_else(|| hosts::node_id(hosts));
    let tags = [
        (TagKey::Role, MemberRole::Client.as_str()),
        (TagKey::Datacenter, "dc1"),
        (TagKey::Id, &id),
        (TagKey::ReconnectTimeout, "1s"),
    ];
    let options = usher_gossip::Options {
        tags: tags.into_iter().collect(),
        keyring: Arc::new(Keyring::load(Some(GOSSIP_KEY), None).unwrap()),
        ..hosts::gossip_options(&claimed, &id, at)
    };
    let (tasks, stop) = (TaskSet::default(), CancellationToken::new());
    let gossip = Gossip::start(options, udp, tcp, &tasks, stop.clone());
    let mut joined = false;
    for server in 0..hosts {
        joined = joined || gossip.join(SocketAddr::new(address(server), 8301)).await.is_ok();
    }
    shared.note(format_args!("a stranger is {claimed} with id {id}, joined: {joined}"));
    let members = gossip.members();
    let others = members.iter().filter(|member| member.address != own);
    ids.extend(others.map(|member| (member.name.clone(), member.id().to_owned())));
    for _ in 0..rand::random_range(1..8) {
        act(&gossip, target).await;
        tokio::time::sleep(Duration::from_millis(rand::random_range(100..1_000))).await;
    }
    if rand::random() {
        gossip.leave(None).await;
    }
    stop.cancel();
    tasks.close();
    tasks.wait().await;
}

/// Does one thing that only members with permission may do.
async fn act(gossip: &Gossip, target: Host) {
    let change = |operation| async { drop(gossip.apply_keyring_operation(operation, None).await) };
    match rand::random_range(0..6) {
        0 => change(KeyringOperation::Install(OWN_KEY.to_owned())).await,
        1 => change(KeyringOperation::Remove(GOSSIP_KEY.to_owned())).await,
        2 => {
            let event = NewEvent { name: STRANGER.to_owned(), ..NewEvent::default() };
            // Only a member that has left cannot fire it.
            let _ = gossip.fire(event, None).await;
        }
        // Members that it does not know yet cannot be marked.
        prune => drop(gossip.force_leave(&name(target), prune == 3, None).await),
    }
}

/// Records the events that an agent delivers.
pub(super) async fn listen(shared: SimulationBoard, host: Host, agent: Agent) {
    let mut events = agent.pools().events();
    loop {
        match events.recv().await {
            Ok(event) if event.event.name == STRANGER => {
                shared.violate(format_args!("closed: host {host} delivers an event of a stranger"));
            }
            Ok(_) => shared.event_delivered(host),
            Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => {}
            Err(tokio::sync::broadcast::error::RecvError::Closed) => return,
        }
    }
}

/// Fires events with permission until the agent delivers one.
pub(super) async fn fire_until_delivered(shared: &SimulationBoard, host: Host, agent: &Agent) {
    while !shared.has_delivered(host) {
        let event = NewEvent { name: PERMITTED_EVENT.to_owned(), ..NewEvent::default() };
        if let Err(error) = agent.local_datacenter().fire(event).await {
            shared.note(format_args!("host {host} cannot fire an event: {error}"));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
