//! Compares each answer in the fleet with what really runs, and counts the seconds in which it is wrong. Pure.
//!
//! The judge knows nothing of Usher's rules, nor of what an agent could have known. No time is exempt, so no count is zero.
//! The tests compare the counts with `tests/simulation/budgets.txt`.

use std::{collections::BTreeMap, fmt};

use crate::{
    faults::Host,
    fleet::{
        lookup::{LookupAnswer, Target},
        program::{Program, ProgramPhase, ProgramRole},
        question::{ClientInterest, LookupChannel, Question},
        world::World,
    },
};

/// A way in which an answer is wrong. One answer can be wrong in several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MistakeKind {
    /// It has an instance that runs, but is unhealthy or in maintenance, or drains beside a working one.
    Unfit,
    /// It has a standby in place of the primary.
    Demoted,
    /// It has an address at which nothing listens.
    Dead,
    /// It has an address at which another service listens.
    Foreign,
    /// It has instances, but lacks one that works.
    Missing,
    /// It says that there is no instance, although one works.
    Denied,
    /// The lookup fails or hangs, although an instance works.
    Failed,
    /// The client's agent does not run, although an instance works.
    Refused,
}

/// The rank of a program for the client who asks. The best is the lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum InstanceWorth {
    /// The answer must have it.
    Needed,
    /// The answer may have it, and must not be empty.
    Sufficient,
    /// The answer may have it or lack it.
    Indifferent,
    /// It is sufficient while no program is needed, and otherwise unfit.
    LastResort,
    /// The answer must not have it.
    Harmful(MistakeKind),
}

/// The mistakes of an answer, each with a description of one case.
type Mistakes = BTreeMap<MistakeKind, String>;

/// A client with its question.
#[derive(Clone, Copy)]
struct AskingClient<'w> {
    world: &'w World,
    host: Host,
    question: Question,
}

impl AskingClient<'_> {
    fn mistakes(self, answer: &LookupAnswer) -> Mistakes {
        let programs = self.world.programs.iter().filter(|program| self.asks_for(program.role));
        let programs: Vec<_> = programs.map(|program| (program, self.worth(program))).collect();
        let mut needed =
            programs.iter().filter(|(_, worth)| *worth == InstanceWorth::Needed).map(|(program, _)| *program);
        let usable = programs.iter().find(|(_, worth)| {
            matches!(worth, InstanceWorth::Needed | InstanceWorth::Sufficient | InstanceWorth::LastResort)
        });
        let usable = usable.map(|(program, _)| *program);
        let (omission, omitted) = match answer {
            LookupAnswer::NoAgent => (MistakeKind::Refused, usable),
            LookupAnswer::Failure => (MistakeKind::Failed, usable),
            LookupAnswer::ServiceNames(names) => {
                let is_listed = |program: &Program| names.iter().any(|name| name == program.role.services()[0]);
                (MistakeKind::Denied, needed.find(|program| !is_listed(program)))
            }
            LookupAnswer::Targets(targets) if targets.is_empty() => (MistakeKind::Denied, usable),
            LookupAnswer::Targets(targets) => {
                let is_returned = |program: &Program| targets.iter().any(|target| leads_to(*target, program));
                (MistakeKind::Missing, needed.find(|program| !is_returned(program)))
            }
        };
        let mut mistakes = Mistakes::new();
        mistakes.extend(omitted.map(|program| (omission, format!("lacks {}", self.describe(program)))));
        if let LookupAnswer::Targets(targets) = answer {
            mistakes.extend(targets.iter().filter_map(|target| self.mistake_in(*target, &programs)));
        }
        mistakes
    }

    fn mistake_in(self, target: Target, programs: &[(&Program, InstanceWorth)]) -> Option<(MistakeKind, String)> {
        // An address without a port can stand for several programs of one host.
        let candidates = programs.iter().filter(|(program, _)| leads_to(target, program));
        let Some((program, worth)) = candidates.min_by_key(|(_, worth)| *worth) else {
            return Some((MistakeKind::Foreign, format!("has {target:?}, where this service never ran")));
        };
        let mistake = match worth {
            InstanceWorth::Harmful(mistake) => *mistake,
            InstanceWorth::LastResort if programs.iter().any(|(_, worth)| *worth == InstanceWorth::Needed) => {
                MistakeKind::Unfit
            }
            _ => return None,
        };
        Some((mistake, format!("has {}", self.describe(program))))
    }

    fn asks_for(self, role: ProgramRole) -> bool {
        match self.question.interest {
            ClientInterest::Usable(asked) | ClientInterest::Primary(asked) | ClientInterest::Members(asked) => {
                asked == role
            }
            ClientInterest::ServiceNames => true,
        }
    }

    fn worth(self, program: &Program) -> InstanceWorth {
        let worth =
            if self.world.is_up(program) { self.worth_while_up(program) } else { self.worth_while_down(program) };
        match worth {
            InstanceWorth::Harmful(_) => worth,
            _ if self.world.connects(self.host, program.host) => worth,
            _ => InstanceWorth::Indifferent,
        }
    }

    fn worth_while_down(self, program: &Program) -> InstanceWorth {
        let is_member =
            matches!(self.question.interest, ClientInterest::Members(_)) && program.phase != ProgramPhase::Stopped;
        match self.world.listener_at(program.endpoint) {
            Some(_) => InstanceWorth::Harmful(MistakeKind::Foreign),
            None if is_member => InstanceWorth::Indifferent,
            None => InstanceWorth::Harmful(MistakeKind::Dead),
        }
    }

    fn worth_while_up(self, program: &Program) -> InstanceWorth {
        match (self.question.interest, program.phase) {
            (_, ProgramPhase::Unannounced) => InstanceWorth::Indifferent,
            (ClientInterest::Members(_), _) => InstanceWorth::Needed,
            (ClientInterest::Primary(_), _) if !program.is_primary => InstanceWorth::Harmful(MistakeKind::Demoted),
            // Only the check of a shop fails. It still serves its clients.
            (_, ProgramPhase::Unhealthy) if program.role == ProgramRole::Shop => InstanceWorth::Sufficient,
            (_, ProgramPhase::Unhealthy | ProgramPhase::InMaintenance) => InstanceWorth::Harmful(MistakeKind::Unfit),
            // A client that says `?passing` wants no instance with a warning.
            _ if program.is_degraded && self.question.name.contains("?passing") => {
                InstanceWorth::Harmful(MistakeKind::Unfit)
            }
            (_, ProgramPhase::Draining) => InstanceWorth::LastResort,
            _ => InstanceWorth::Needed,
        }
    }

    fn describe(self, program: &Program) -> String {
        let Program { role, endpoint, phase, host, .. } = program;
        let power = if self.world.has_power(*host) { "" } else { ", which is off" };
        format!("{role:?} {endpoint}, {phase:?} on host {host}{power}")
    }
}

fn leads_to(target: Target, program: &Program) -> bool {
    target.address == program.endpoint.ip() && target.port.is_none_or(|port| port == program.endpoint.port())
}

/// Consecutive answers to one client that have the same mistake.
#[derive(Clone, Debug, Default)]
struct WrongEpisode {
    seconds: u64,
    /// Its first answer.
    description: String,
}

#[derive(Debug, Default)]
struct MistakeCount {
    seconds: u64,
    longest: WrongEpisode,
}

/// The wrong seconds of a run, summed over hosts and questions.
#[derive(Debug, Default)]
pub(crate) struct WrongSeconds {
    counts: BTreeMap<(LookupChannel, MistakeKind), MistakeCount>,
    episodes: BTreeMap<(Host, Question), BTreeMap<MistakeKind, WrongEpisode>>,
}

impl WrongSeconds {
    /// Counts an answer of a host's agent. Returns a line for each mistake that begins with it.
    pub(crate) fn judge(
        &mut self,
        world: &World,
        host: Host,
        question: Question,
        answer: &LookupAnswer,
    ) -> Vec<String> {
        let mistakes = AskingClient { world, host, question }.mistakes(answer);
        let episodes = self.episodes.entry((host, question)).or_default();
        episodes.retain(|mistake, _| mistakes.contains_key(mistake));
        let mut beginnings = Vec::new();
        for (mistake, case) in mistakes {
            let episode = episodes.entry(mistake).or_insert_with(|| {
                let description = format!("from second {} at host {host}, {question} {case}", world.now.as_secs());
                beginnings.push(format!("{mistake:?}: {description}"));
                WrongEpisode { seconds: 0, description }
            });
            episode.seconds += question.interval();
            let count = self.counts.entry((question.channel, mistake)).or_default();
            count.seconds += question.interval();
            if episode.seconds > count.longest.seconds {
                count.longest = episode.clone();
            }
        }
        beginnings
    }
}

/// A line for each count: `wrong CHANNEL KIND SECONDS EXAMPLE`.
impl fmt::Display for WrongSeconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((channel, mistake), MistakeCount { seconds, longest }) in &self.counts {
            let name = format!("{channel:?} {mistake:?}").to_lowercase();
            writeln!(f, "wrong {name} {seconds} (longest: {} s {})", longest.seconds, longest.description)?;
        }
        Ok(())
    }
}
