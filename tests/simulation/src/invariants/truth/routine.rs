//! Compares the instance of each host with its application, during one routine operation.
//!
//! Neither an outage nor a hold-back is an excuse. The time stands still only while no packet passes between the two hosts.

use std::{net::IpAddr, time::Duration};

use usher_cluster::agent::Agent;

use super::{MistakeCourses, Tolerance, ToleranceBreach};
use crate::{
    application::{Application, PRIMARY},
    board::SimulationBoard,
    faults::Host,
    invariants::availability::{InstanceAnswer, answer},
    layout::{self, name, own_service},
};

/// The ways in which an answer can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AnswerMistake {
    DeadInstance,
    FormerAddress,
    FormerTag,
    DeniedInstance,
}

/// The time for which each kind of mistake may last.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MistakeBounds {
    pub(crate) dead: Duration,
    pub(crate) former_address: Duration,
    pub(crate) former_tag: Duration,
    pub(crate) denied: Duration,
    /// Whether an operator brings back former data.
    pub(crate) allows_relapse: bool,
}

pub(crate) struct TruthCheck {
    bounds: MistakeBounds,
    /// By the host that is asked, and the one that it is asked for.
    courses: MistakeCourses<(Host, Host, AnswerMistake)>,
}

impl TruthCheck {
    pub(crate) fn new(bounds: MistakeBounds) -> Self {
        Self { bounds, courses: MistakeCourses::new() }
    }

    /// Asks all running agents for the instances of all hosts, which are at these `addresses`.
    pub(crate) fn look(
        &mut self,
        shared: &SimulationBoard,
        addresses: &[IpAddr],
        are_connected: impl Fn(Host, Host) -> bool,
    ) -> Vec<String> {
        let mut violations = Vec::new();
        for (asked, agent) in shared.agents() {
            for (host, address) in addresses.iter().enumerate().filter(|(host, _)| are_connected(asked, *host)) {
                for (mistake, is_made) in mistakes(&agent, host, *address, shared.application(host).unwrap()) {
                    let fault = self.record((asked, host, mistake), is_made, shared.now());
                    violations
                        .extend(fault.map(|it| format!("truth: {mistake:?} of host {host} at host {asked} {it}")));
                }
            }
        }
        violations
    }

    fn record(
        &mut self,
        key: (Host, Host, AnswerMistake),
        is_made: Option<bool>,
        now: Duration,
    ) -> Option<ToleranceBreach> {
        let MistakeBounds { dead, former_address, former_tag, denied, allows_relapse } = self.bounds;
        let (bound, may_relapse) = match key.2 {
            AnswerMistake::DeadInstance => (dead, allows_relapse),
            AnswerMistake::FormerAddress => (former_address, allows_relapse),
            AnswerMistake::FormerTag => (former_tag, allows_relapse),
            AnswerMistake::DeniedInstance => (denied, true),
        };
        let Some(is_made) = is_made else {
            self.courses.forget(&key);
            return None;
        };
        self.courses.record(key, is_made, Tolerance { bound: Some(bound), allows_relapse: may_relapse }, now)
    }
}

/// Whether the agent makes each mistake; `None` for those that are not possible. An agent that has no data makes none.
fn mistakes(
    agent: &Agent,
    host: Host,
    address: IpAddr,
    application: Application,
) -> Vec<(AnswerMistake, Option<bool>)> {
    let state = agent.catalog().known(Duration::MAX);
    let entry = state.service_entry(&own_service(&name(host)));
    if !entry.is_loaded() {
        return Vec::new();
    }
    let returned = entry.loaded().ok().flatten().and_then(|entry| entry.non_critical().iter().next());
    let has_moved = address != layout::address(host);
    let has_former_address = returned.is_some_and(|instance| instance.address.ip() != Some(address));
    let has_former_tag = returned.is_some_and(|instance| instance.service.tags == [PRIMARY]);
    vec![
        (AnswerMistake::DeadInstance, (!application.works).then_some(returned.is_some())),
        (AnswerMistake::FormerAddress, has_moved.then_some(has_former_address)),
        (AnswerMistake::FormerTag, application.is_demoted.then_some(has_former_tag)),
        (AnswerMistake::DeniedInstance, application.works.then(|| answer(agent, host) == InstanceAnswer::Denied)),
    ]
}
