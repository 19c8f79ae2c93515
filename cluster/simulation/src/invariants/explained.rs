//! If DNS is wrong for 30 s, the cluster reports a problem that explains it.
//!
//! A failed host explains nothing: its instances should have left DNS.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use usher_catalog::authz::Authorizer;
use usher_cluster::agent::{Agent, is_only_restored};

use super::availability::{InstanceAnswer, answer};
use crate::{
    board::SimulationBoard,
    faults::Host,
    layout::{name, own_service},
};

const MAX_UNEXPLAINED: Duration = Duration::from_secs(30);

/// The time since which the agent of the first host has answered wrongly for the second.
#[derive(Default)]
pub(crate) struct ExplanationCheck(BTreeMap<(Host, Host), Duration>);

impl ExplanationCheck {
    /// Compares all answers with the truth: the `addresses` of all hosts, and the hosts that are `gone`.
    pub(crate) fn look(
        &mut self,
        shared: &SimulationBoard,
        addresses: &[IpAddr],
        gone: &BTreeSet<Host>,
    ) -> Vec<String> {
        let before = std::mem::take(&mut self.0);
        let mut violations = Vec::new();
        for (asked, agent) in shared.agents() {
            for (host, address) in addresses.iter().enumerate() {
                if !is_wrong(&agent, host, Some(*address).filter(|_| !gone.contains(&host))) {
                    continue;
                }
                let since = before.get(&(asked, host)).copied().unwrap_or(shared.now());
                self.0.insert((asked, host), since);
                if shared.now() >= since + MAX_UNEXPLAINED && !reports_a_problem(&agent, host) {
                    violations
                        .push(format!("unexplained: host {asked} is wrong about host {host}, and reports nothing"));
                }
            }
        }
        violations
    }
}

/// Whether the agent's answer differs from the `address` at which the instance runs, if it does.
fn is_wrong(agent: &Agent, host: Host, address: Option<IpAddr>) -> bool {
    if answer(agent, host) != InstanceAnswer::Returned {
        return address.is_some();
    }
    let state = agent.catalog().known(Duration::MAX);
    let instances = &state.service_entry(&own_service(&name(host))).found().unwrap().instances;
    instances.iter().any(|instance| instance.node.address.parse().ok() != address)
}

/// Whether `usher status` at this agent has a condition, an outage, or this host as restored.
fn reports_a_problem(agent: &Agent, host: Host) -> bool {
    let datacenter = agent.datacenter("", &Authorizer::allow_all()).unwrap();
    let state = agent.catalog().state();
    let is_restored = state.service_entry(&own_service(&name(host))).found().is_some_and(|entry| {
        let mut instances = entry.instances.iter();
        instances
            .any(|it| is_only_restored(&usher_catalog::NodeEntry::new(it.node.clone(), [], it.checks.iter().cloned())))
    });
    is_restored
        || !agent.conditions().active().is_empty()
        || agent.catalog().staleness().is_some_and(|staleness| staleness.age.is_some())
        || datacenter.is_held_back()
        || !datacenter.cut_off_agents().is_empty()
}
