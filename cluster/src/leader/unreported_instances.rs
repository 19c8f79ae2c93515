//! The critical checks for instances that an agent lists in gossip as failed, changed or gone. Pure.
//!
//! The leader writes them for an agent that cannot report, and for one whose host returns before it has reported. Any other
//! agent is about to report by itself. It removes these checks when it has written the real ones.

use usher_catalog::{
    command::{Command, Deregistration, Registration, split_into_batches},
    unreported::{InstanceHealth, InstanceLoss, loss_check},
};
use usher_gossip::membership::MemberPhase;
use usher_model::UNREPORTED_PREFIX;

use super::{
    host_survey::{SurveyedHost, is_registered_as},
    reconcile::{LocalServer, node_as_it_is},
};
use crate::liveness::{Sighting, record};

/// The commands that bring these checks in line with a host's record. They go before the verdict on the host.
pub(super) fn plan(own: &LocalServer, host: &SurveyedHost) -> Vec<Command> {
    let Some((member, entry)) = host.member.as_ref().zip(host.entry.as_deref()) else { return Vec::new() };
    let cannot_report =
        host.evidence.sighting == Sighting::CutOff || matches!(member.phase(), MemberPhase::Restarting(_));
    if !(cannot_report || host.is_returning) || !is_registered_as(member, entry) {
        return Vec::new();
    }
    let node = &entry.node;
    let mut checks = Vec::new();
    let mut commands = Vec::new();
    let record = record::of(member);
    for service in &entry.services {
        let is_news =
            |loss: &InstanceLoss| *loss != InstanceLoss::Failed || !InstanceHealth::on(entry, service).has_failed();
        let check_id = format!("{UNREPORTED_PREFIX}{}", service.id);
        match (record.loss(service).filter(is_news), entry.check(&check_id)) {
            (Some(loss), known) => {
                let check = loss_check(&node.name, &service.id, loss);
                if known.is_none_or(|known| known.kind != check.kind) {
                    checks.push(check);
                }
            }
            (None, Some(_)) if member.phase() == MemberPhase::Up => {
                let removal =
                    Deregistration { node: node.name.clone(), check_id: check_id.into(), ..Deregistration::default() };
                commands.push(Command::Deregister(removal));
            }
            _ => {}
        }
    }
    let batches = split_into_batches(checks, usize::MAX).into_iter();
    commands.extend(batches.map(|checks| Command::Register(Registration { checks, ..node_as_it_is(own, entry) })));
    commands
}
