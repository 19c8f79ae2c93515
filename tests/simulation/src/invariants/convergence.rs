//! Convergence without faults: a leader is elected (Raft, section 5.2), membership is complete (SWIM's strong
//! completeness and accuracy), all servers have the same catalog, and it has every agent's registrations.

use std::{collections::BTreeSet, net::IpAddr};

use usher_cluster::agent::Agent;
use usher_gossip::membership::MemberStatus;

use crate::{ClusterSetup, Software, board::SimulationBoard, faults::Host, layout, operators::STRANGER, workload};

/// `Ok` if the cluster has converged; otherwise the first difference.
pub(crate) fn check(shared: &SimulationBoard, setup: &ClusterSetup) -> Result<(), String> {
    members(shared, setup.servers + setup.clients)?;
    if setup.software == Software::Gossip {
        return Ok(());
    }
    let agents: Vec<(Host, Agent)> = shared.agents().into_iter().collect();
    let servers = &agents[..setup.servers];
    one_leader(servers)?;
    same_catalog(servers)?;
    registrations(&agents, &servers[0].1)?;
    clients_follow(shared, setup, 0)
}

pub(crate) fn one_leader(servers: &[(Host, Agent)]) -> Result<(), String> {
    let statuses: Vec<_> = servers.iter().map(|(_, agent)| agent.status()).collect();
    let leaders = statuses.iter().filter(|status| status.is_leader).count();
    if leaders != 1 {
        return Err(format!("{leaders} servers lead"));
    }
    let followed: BTreeSet<_> = statuses.iter().map(|status| status.leader.clone()).collect();
    if followed.len() != 1 {
        return Err(format!("they follow {followed:?}"));
    }
    let voters = |status: &usher_raft::RaftStatus| status.peers.iter().filter(|peer| peer.voter).count();
    match statuses.iter().find(|status| voters(status) != servers.len()) {
        Some(status) => Err(format!("a server knows {} voters", voters(status))),
        None => Ok(()),
    }
}

fn members(shared: &SimulationBoard, hosts: usize) -> Result<(), String> {
    let members = shared.members();
    if members.len() != hosts {
        return Err(format!("only hosts {:?} run", members.keys()));
    }
    let agents = shared.agents();
    let address = |host| agents.get(&host).map_or_else(|| layout::address(host), |agent| agent.options().advertise);
    let expected: BTreeSet<(String, IpAddr)> = (0..hosts).map(|host| (layout::name(host), address(host))).collect();
    for (host, members) in members {
        let alive = members.into_iter().filter(|member| member.status == MemberStatus::Alive);
        let alive = alive.filter(|member| member.name != STRANGER);
        let alive: BTreeSet<_> = alive.map(|member| (member.name.clone(), member.address)).collect();
        if alive != expected {
            return Err(format!("host {host} takes {alive:?} for alive"));
        }
    }
    Ok(())
}

fn same_catalog(servers: &[(Host, Agent)]) -> Result<(), String> {
    let first = servers[0].1.catalog().state();
    for (host, agent) in &servers[1..] {
        let (one, other) = (servers[0].1.status().applied_index, agent.status().applied_index);
        if one != other {
            return Err(format!("host {host} has applied {other}, host 0 {one}"));
        }
        if *first != *agent.catalog().state() {
            return Err(format!("the catalogs of hosts {host} and 0 differ at {one}"));
        }
    }
    Ok(())
}

fn registrations(agents: &[(Host, Agent)], server: &Agent) -> Result<(), String> {
    let state = server.catalog().state();
    for (host, agent) in agents {
        let (node, id) = (layout::name(*host), agent.options().node_id.as_deref());
        let is_registered = state
            .stored_node(&node)
            .filter(|it| Some(&*it.node.id) == id)
            .is_some_and(|it| it.service(&layout::own_service(&node)).is_some());
        if !is_registered {
            return Err(format!("the service of {node} is not in the catalog"));
        }
    }
    Ok(())
}

/// `Ok` if all client agents see the registers as this server has them.
pub(crate) fn clients_follow(shared: &SimulationBoard, setup: &ClusterSetup, server: Host) -> Result<(), String> {
    let state = shared.agents()[&server].catalog().state();
    for host in setup.servers..setup.servers + setup.clients {
        for key in 0..workload::SERVICES {
            let (seen, now) = (shared.seen_by_watcher(host, key), workload::value_of(&state, key));
            if seen != Some(now) {
                return Err(format!("host {host} sees {seen:?} in register {key}, which is {now:?}"));
            }
        }
    }
    Ok(())
}
