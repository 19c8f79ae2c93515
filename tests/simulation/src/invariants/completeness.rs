//! Strong Completeness: A. Das, I. Gupta and A. Motivala, "SWIM" (2002): "crash-failure of any group member is detected
//! by all non-faulty members". Also checks the leader's resulting duty: the catalog of every server shows the node's
//! health as critical.

use std::net::IpAddr;

use usher_gossip::membership::MemberStatus;
use usher_model::HealthStatus;

use crate::board::SimulationBoard;

/// `Ok` if every host knows that the node of that name and address is dead; otherwise the first that does not.
pub(crate) fn check(shared: &SimulationBoard, name: &str, address: IpAddr) -> Result<(), String> {
    let agents = shared.agents();
    for (host, members) in shared.members() {
        // Client agents believe a stranger with the gossip key that it has left. They do not act on it.
        let may_be_deceived = agents.get(&host).is_some_and(|it| !it.is_server() && it.options().encrypt.is_some());
        let is_known = |status| status == MemberStatus::Failed || status == MemberStatus::Left && may_be_deceived;
        let member = members.iter().find(|member| member.name == name && member.address == address);
        if let Some(status) = member.map(|member| member.status).filter(|status| !is_known(*status)) {
            return Err(format!("host {host} still takes it for {status:?}"));
        }
    }
    for (host, agent) in agents.into_iter().filter(|(_, agent)| agent.is_server()) {
        let state = agent.catalog().load();
        let check = state.stored_node(name).and_then(|entry| entry.host_check());
        if check.is_none_or(|check| check.status != HealthStatus::Critical) {
            return Err(format!("the catalog of host {host} has {:?}", check.map(|check| &check.status)));
        }
    }
    Ok(())
}
