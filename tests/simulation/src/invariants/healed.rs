//! When the faults end, each cluster heals without an operator: it has one leader, all its servers as voters, all its hosts
//! as members at addresses that reach each other, and the service of each of them, and of no other, as a healthy instance.
//!
//! Of a server and its copies exactly one takes part. It may be a copy, if that has replaced an original that was away. The
//! others have stopped, or are alone and report that they are refused.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use usher_cluster::agent::Agent;
use usher_gossip::membership::MemberStatus;
use usher_model::HealthStatus;
use usher_platform::conditions::ConditionKind;

use super::convergence;
use crate::{
    board::SimulationBoard,
    faults::Host,
    splits::machine::{Home, Machine, SERVICE},
};

/// `Ok` if both clusters are well; otherwise the first difference.
pub(crate) fn check(shared: &SimulationBoard, machines: &BTreeMap<Host, &Machine>) -> Result<(), String> {
    let agents = shared.agents();
    for home in [Home::First, Home::Second] {
        let originals: BTreeSet<Host> = machines.values().filter(|it| it.home == home).map(|it| it.original).collect();
        let mut running = Vec::new();
        for original in originals {
            let with_id =
                agents.iter().filter(|(host, agent)| machines[host].original == original && !is_refused(agent));
            let hosts: Vec<Host> = with_id.map(|(host, _)| *host).collect();
            let [host] = hosts[..] else {
                return Err(format!("the hosts {hosts:?} run with the id of host {original}"));
            };
            running.push((host, agents[&host].clone()));
        }
        let expected = running.iter().map(|(host, _)| (machines[host].name.clone(), machines[host].private_address()));
        if !running.is_empty() {
            check_cluster(&running, &expected.collect())?;
        }
    }
    Ok(())
}

fn is_refused(agent: &Agent) -> bool {
    agent.pools().members_lan().len() == 1
        && agent.conditions().active().iter().any(|it| it.kind == ConditionKind::JoinRefused)
}

fn check_cluster(agents: &[(Host, Agent)], expected: &BTreeSet<(String, IpAddr)>) -> Result<(), String> {
    let servers: Vec<(Host, Agent)> = agents.iter().filter(|(_, agent)| agent.is_server()).cloned().collect();
    convergence::one_leader(&servers)?;
    for (host, agent) in agents {
        let alive = agent.pools().members_lan().into_iter().filter(|member| member.status == MemberStatus::Alive);
        let alive: BTreeSet<_> = alive.map(|member| (member.name.clone(), member.address)).collect();
        if alive != *expected {
            return Err(format!("host {host} takes {alive:?} for alive"));
        }
    }
    for (host, agent) in &servers {
        let peers = agent.status().peers;
        let is_expected =
            |name: &str, address: &str| expected.iter().any(|it| it.0 == name && address == format!("{}:8300", it.1));
        if let Some(peer) = peers.iter().find(|peer| !is_expected(&peer.node_name, &peer.address)) {
            return Err(format!("host {host} has the server {} at {}", peer.node_name, peer.address));
        }
        let nodes = agent.catalog().state().node_dump().value;
        let healthy = nodes.iter().filter(|node| {
            node.service(SERVICE).is_some() && node.host_check().is_none_or(|it| it.status == HealthStatus::Passing)
        });
        let healthy: BTreeSet<_> = healthy.map(|it| (it.node.name.to_string(), it.address.ip().unwrap())).collect();
        if healthy != *expected {
            return Err(format!("the catalog of host {host} has the healthy instances {healthy:?}"));
        }
    }
    Ok(())
}
