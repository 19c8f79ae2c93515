//! The critical checks for instances that an agent lists in gossip as failed, changed or gone. Pure.
//!
//! The leader writes them for an agent that cannot report, and for one whose host returns before it has reported. Any other
//! agent is about to report by itself. It removes these checks when it has written the real ones.

use usher_catalog::{
    command::Command,
    unreported::{InstanceHealth, InstanceLoss, loss_check},
};
use usher_gossip::membership::MemberPhase;
use usher_model::CheckRole;

use super::{
    host_survey::{SurveyedHost, is_registered_as},
    reconcile::{LocalServer, replace_checks},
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
    let record = record::of(member);
    let wanted = entry.services.iter().filter_map(|service| {
        let is_news =
            |loss: &InstanceLoss| *loss != InstanceLoss::Failed || !InstanceHealth::on(entry, service).has_failed();
        Some(loss_check(&entry.node.name, &service.id, record.loss(service).filter(is_news)?))
    });
    let mut commands = replace_checks(own, entry, CheckRole::Unreported, wanted.collect());
    // A process that has not come up may not have listed its losses yet.
    commands.retain(|command| member.phase() == MemberPhase::Up || !matches!(command, Command::Deregister(_)));
    commands
}
