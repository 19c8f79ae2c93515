//! Clusters stay apart: unless an operator joins them, no agent has a host of another cluster as a live member, and no
//! catalog has one as a node. A host that is moved belongs to the cluster that its configuration names. The one that it
//! comes from may remember it.

use std::collections::BTreeMap;

use usher_gossip::membership::MemberStatus;

use crate::{board::SimulationBoard, faults::Host, splits::machine::Machine};

pub(crate) fn check(shared: &SimulationBoard, machines: &BTreeMap<Host, &Machine>) -> Result<(), String> {
    for (host, agent) in shared.agents() {
        let own = machines[&host];
        let mut foreign = machines.values().filter(|other| other.home != own.home && !other.is_transferred).peekable();
        if foreign.peek().is_none() {
            continue;
        }
        let (members, state) = (agent.pools().members_lan(), agent.catalog().state());
        for Machine { name, .. } in foreign {
            if members.iter().any(|member| member.name == *name && member.status == MemberStatus::Alive) {
                return Err(format!("apart: {} has {name} of the other cluster as a member", own.name));
            }
            if agent.is_server() && state.node_entry(name).is_found() {
                return Err(format!("apart: the catalog of {} has {name} of the other cluster", own.name));
            }
        }
    }
    Ok(())
}
