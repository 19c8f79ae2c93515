//! Faults of the product that the fleet finds, and that do not fail a run. Pure.
//!
//! Each is described as narrowly as possible, so that it hides no other. A test requires that some seed finds each, so a
//! cure has to delete its entry.

use std::time::Duration;

use clap::ValueEnum;

use super::{
    program::{Program, ProgramPhase, ProgramRole},
    world::{NOTICING, World},
};
use crate::invariants::truth::{
    ToleranceBreach,
    fleet::{AnswerMistake, Finding, QuestionKind},
};

/// Time after its start in which an agent has reached a leader or joined gossip.
const JOINING: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum KnownFault {
    /// An instance that recovers or is promoted in an outage is returned only by its own agent.
    RecoveryInOutageIsDenied,
    /// An instance that starts as `passing`, or that runs again, ends the excuses of its service for the whole outage.
    NewInstanceEndsExcuses,
    /// In an outage, fail-open counts excused instances as healthy, and cannot tell failed ones from those that are gone.
    OutageDefeatsFailOpen,
    /// In an outage, a stable name keeps the address of an instance that has moved or gone.
    StableNameKeepsFormerAddress,
    /// When the servers return, agents drop what gossip has told them before the catalog has it.
    EndOfOutageRevives,
    /// An agent that starts in an outage has a copy that lacks changes from before it.
    OldCopyRevives,
    /// In an outage, a removed service returns late even at its own agent, whose attempts to reach the catalog go first.
    ReturnWaitsForServers,
    /// An agent that has just started answers before it has heard of any change.
    StartAnswersFromOldData,
}

impl KnownFault {
    pub(super) fn of(finding: &Finding, world: &World) -> Option<Self> {
        let Finding { asked, question, program, mistake, breach, .. } = finding;
        let is_omission =
            matches!(mistake, AnswerMistake::Missing | AnswerMistake::MissingLastResort | AnswerMistake::Disagreement);
        let started = world.agent_started(*asked)?;
        if *breach == ToleranceBreach::Relapses && world.now < started + JOINING {
            return Some(Self::StartAnswersFromOldData);
        }
        let outage = world.felt_outage()?;
        let is_hidden = !program.is_reported;
        if *breach == ToleranceBreach::Relapses
            && is_hidden
            && (outage.until..outage.until + NOTICING).contains(&world.now)
        {
            return Some(Self::EndOfOutageRevives);
        }
        if !outage.hits(*asked) && !outage.hits(program.host) {
            return None;
        }
        let is_new = |(_, other): (_, &Program)| !other.is_reported && other.phase != ProgramPhase::Crashed;
        // Hosts gossip what differs from the catalog, and neither one has the catalog's last state after such a start.
        let has_old_copy = |host| world.agent_started(host).is_some_and(|started| started > outage.from);
        let is_unheard =
            program.changed > Duration::ZERO && (*breach != ToleranceBreach::Relapses || program.is_reported);
        match (question.role, question.kind, mistake) {
            (_, QuestionKind::Instances, AnswerMistake::Dead) => Some(Self::StableNameKeepsFormerAddress),
            (_, _, AnswerMistake::Missing) if is_hidden && *asked != program.host => {
                Some(Self::RecoveryInOutageIsDenied)
            }
            (ProgramRole::Web, _, AnswerMistake::Missing) if is_hidden => Some(Self::ReturnWaitsForServers),
            (ProgramRole::Shop, _, AnswerMistake::Dead)
                if *asked == program.host && program.phase == ProgramPhase::Stopped =>
            {
                None
            }
            (ProgramRole::Shop, ..) => Some(Self::OutageDefeatsFailOpen),
            (ProgramRole::Api, ..) if is_omission && world.programs_of(ProgramRole::Api).any(is_new) => {
                Some(Self::NewInstanceEndsExcuses)
            }
            _ if *asked == program.host => None,
            _ if is_unheard && (has_old_copy(*asked) || has_old_copy(program.host)) => Some(Self::OldCopyRevives),
            _ => None,
        }
    }
}
