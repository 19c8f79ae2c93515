//! The invariants of the fleet, in a user's terms. Pure.
//!
//! 1. An agent returns no dead, demoted or foreign instance for longer than [`BOUND`].
//! 2. It does not omit a working instance for longer than that.
//! 3. A corrected answer does not relapse.
//! 4. Agents that know the same do not differ for longer than that.
//!
//! The time counts only while the agent can know the truth.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::Ipv4Addr,
    time::Duration,
};

use super::{MistakeCourses, Tolerance, ToleranceBreach};
use crate::{
    faults::Host,
    fleet::{
        program::{FAIL_OPEN_PERCENT, Program, ProgramId, ProgramPhase, ProgramRole},
        world::{KnowableChanges, SERVERS, World},
    },
};

/// Time in which a check or gossip finds a change, and all agents know of it.
const BOUND: Duration = Duration::from_secs(15);
/// Time after a change in which results from before it may still arrive.
const SPREADING: Duration = Duration::from_secs(8);

/// Time after which every agent has had a leader again.
const LONGEST_OUTAGE: Duration = Duration::from_secs(120);

pub(crate) const QUESTIONS: [Question; 12] = [
    Question::new("web.service.consul", ProgramRole::Web, QuestionKind::Service),
    Question::new("metrics.service.consul", ProgramRole::Web, QuestionKind::Service),
    Question::new("api.service.consul", ProgramRole::Api, QuestionKind::Service),
    Question::new("db.service.consul", ProgramRole::Db, QuestionKind::Service),
    Question::new("primary.db.service.consul", ProgramRole::Db, QuestionKind::Primary),
    Question::new("db.instance.consul", ProgramRole::Db, QuestionKind::Instances),
    Question::new("pool.service.consul", ProgramRole::Db, QuestionKind::Service),
    Question::new("pg.service.consul", ProgramRole::Pg, QuestionKind::Service),
    Question::new("shop.service.consul", ProgramRole::Shop, QuestionKind::Service),
    Question::new("job.service.consul", ProgramRole::Job, QuestionKind::Service),
    Question::new("/v1/health/service/api?passing&stale", ProgramRole::Api, QuestionKind::Passing),
    Question::new("/v1/health/service/pg?passing&stale", ProgramRole::Pg, QuestionKind::Passing),
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Question {
    /// A DNS name, or the path of an HTTP request.
    pub(crate) name: &'static str,
    pub(crate) role: ProgramRole,
    pub(crate) kind: QuestionKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuestionKind {
    /// The instances that clients should use.
    Service,
    /// Those of them with the tag of the primary.
    Primary,
    /// All instances, whatever their health.
    Instances,
    /// Those whose checks pass.
    Passing,
}

/// The addresses in a response; `None` for a failure.
pub(crate) type Answer = Option<BTreeSet<Ipv4Addr>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AnswerMistake {
    /// The answer has an instance that does not run, is in maintenance or has deregistered.
    Dead,
    /// It has a database that is not the primary.
    Demoted,
    /// It has an address at which another service runs.
    Foreign,
    /// It has an instance that is unhealthy, draining or degraded, although that should not be used.
    Unfit,
    /// It lacks an instance that works.
    Missing,
    /// It lacks an unhealthy or draining instance, although there is no better one.
    MissingLastResort,
    /// It differs from that of another agent.
    Disagreement,
}

/// A mistake that has exceeded its limits.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) asked: Host,
    pub(crate) question: Question,
    pub(crate) program: Program,
    pub(crate) mistake: AnswerMistake,
    pub(crate) breach: ToleranceBreach,
    pub(crate) answer: Answer,
}

type MistakeKey = (Host, &'static str, ProgramId, AnswerMistake);

pub(crate) struct FleetJudge {
    courses: MistakeCourses<MistakeKey>,
    /// The mistake that an agent can make about a program, and since when.
    possible: BTreeMap<(Host, &'static str, ProgramId), (AnswerMistake, Duration)>,
    last_answers: BTreeMap<(&'static str, Host), Answer>,
    answer_count: usize,
}

impl Question {
    const fn new(name: &'static str, role: ProgramRole, kind: QuestionKind) -> Self {
        Self { name, role, kind }
    }
}

impl FleetJudge {
    pub(crate) fn new() -> Self {
        Self {
            courses: MistakeCourses::new(),
            possible: BTreeMap::new(),
            last_answers: BTreeMap::new(),
            answer_count: 0,
        }
    }

    pub(crate) fn answer_count(&self) -> usize {
        self.answer_count
    }

    /// Judges an answer of the agent of the `asked` host.
    pub(crate) fn look(&mut self, world: &World, asked: Host, question: Question, answer: Answer) -> Vec<Finding> {
        self.answer_count += 1;
        let view = AgentView { world, asked, question };
        let mut findings = Vec::new();
        for address in answer.iter().flatten() {
            assert!(
                view.programs().any(|program| program.address == *address),
                "{} has the address {address}",
                question.name
            );
        }
        for (id, program) in world.programs_of(question.role) {
            let mistake = view.possible_mistake(program).unwrap_or(AnswerMistake::Disagreement);
            let since = self.possible_since((asked, question.name, id), mistake, program, world.now);
            let key = (asked, question.name, id, mistake);
            let is_returned = has(&answer, program);
            let is_made = match mistake {
                AnswerMistake::Missing | AnswerMistake::MissingLastResort => !is_returned,
                AnswerMistake::Disagreement => self.returned_by_peers(view, program).any(|other| other != is_returned),
                _ => is_returned,
            };
            let tolerance = view.tolerance(program, mistake);
            // A failure corrects nothing. Nor does an answer that is right by chance, or older than the last change.
            let is_informed = answer.is_some() && tolerance.bound.is_some() && world.now >= since + SPREADING;
            if !is_made && !is_informed {
                self.courses.interrupt(&key);
                continue;
            }
            if let Some(breach) = self.courses.record(key, is_made, tolerance, world.now) {
                findings.push(Finding {
                    asked,
                    question,
                    program: program.clone(),
                    mistake,
                    breach,
                    answer: answer.clone(),
                });
            }
        }
        self.last_answers.insert((question.name, asked), answer);
        findings
    }

    /// The time since which the truth about a program is the same. A change ends the course of its former mistake.
    fn possible_since(
        &mut self,
        key: (Host, &'static str, ProgramId),
        mistake: AnswerMistake,
        program: &Program,
        now: Duration,
    ) -> Duration {
        let (former, since) = *self.possible.entry(key).or_insert((mistake, now));
        if former == mistake && since >= program.changed {
            return since;
        }
        self.courses.forget(&(key.0, key.1, key.2, former));
        self.possible.insert(key, (mistake, now));
        now
    }

    /// Whether each of the other agents that know the same returns the program.
    fn returned_by_peers(&self, view: AgentView<'_>, program: &Program) -> impl Iterator<Item = bool> {
        let name = view.question.name;
        let answers = self.last_answers.range((name, 0)..=(name, Host::MAX));
        let peers = answers.filter(move |((_, host), _)| *host != view.asked && view.knows_the_same_as(*host));
        peers.map(|(_, answer)| has(answer, program))
    }
}

fn has(answer: &Answer, program: &Program) -> bool {
    answer.as_ref().is_some_and(|addresses| addresses.contains(&program.address))
}

/// The world as it concerns one question to one agent.
#[derive(Clone, Copy)]
struct AgentView<'w> {
    world: &'w World,
    asked: Host,
    question: Question,
}

impl AgentView<'_> {
    /// The mistake that the answer can make about a program; `None` if it may have the program or lack it.
    fn possible_mistake(&self, program: &Program) -> Option<AnswerMistake> {
        let world = self.world;
        let holder = world.holder_of(program.address);
        if holder.role != program.role {
            // Nobody can tell the two apart before the stranger has registered.
            return (holder.phase != ProgramPhase::Unannounced).then_some(AnswerMistake::Foreign);
        }
        if program.phase == ProgramPhase::Stopped {
            // A member keeps its name on a dead host, until the agent can know of another one with its ID.
            let keeps_name = self.question.kind == QuestionKind::Instances && !world.has_power(program.host);
            return (!keeps_name || self.can_know_of_move(program)).then_some(AnswerMistake::Dead);
        }
        if world.is_isolated_from(self.asked, program.host) || program.phase == ProgramPhase::Unannounced {
            return None;
        }
        match self.question.kind {
            // A deploy to a host without power registers nothing.
            QuestionKind::Instances if !world.has_power(program.host) && !program.is_admitted => return None,
            QuestionKind::Instances => return Some(AnswerMistake::Missing),
            QuestionKind::Primary if !program.is_primary => return Some(AnswerMistake::Demoted),
            QuestionKind::Passing if program.is_degraded => return Some(AnswerMistake::Unfit),
            _ => {}
        }
        match program.phase {
            _ if !world.has_power(program.host) => self.unless_failing_open(AnswerMistake::Dead),
            ProgramPhase::InMaintenance => Some(AnswerMistake::Dead),
            ProgramPhase::Starting | ProgramPhase::Crashed => self.unless_failing_open(AnswerMistake::Dead),
            _ if program.fails_its_check() => self.mistake_about_failing(program),
            ProgramPhase::Draining => self.mistake_about_draining(program),
            _ if program.role == ProgramRole::Api && world.is_in_outage(program.host) => {
                self.mistake_about_excused(program)
            }
            _ => Some(AnswerMistake::Missing),
        }
    }

    fn can_know_of_move(&self, former: &Program) -> bool {
        let world = self.world;
        let is_gossiped = |it: &Program| {
            world.is_in_outage(self.asked)
                && world.is_in_outage(it.host)
                && self.knowledge(it) >= KnowableChanges::Losses
        };
        let mut successors =
            self.programs().filter(|it| it.number == former.number && it.phase != ProgramPhase::Stopped);
        successors.any(|it| world.has_power(it.host) && (self.is_known(it) || is_gossiped(it)))
    }

    fn mistake_about_failing(&self, program: &Program) -> Option<AnswerMistake> {
        if self.fails_open()? {
            return Some(AnswerMistake::MissingLastResort);
        }
        // The outage may be taken for the cause, as long as there is no better instance.
        if self.world.is_in_outage(program.host) && !self.has_healthy_instance() {
            return None;
        }
        Some(if program.role == ProgramRole::Pg { AnswerMistake::Demoted } else { AnswerMistake::Unfit })
    }

    fn mistake_about_draining(&self, program: &Program) -> Option<AnswerMistake> {
        if self.world.felt_outage().is_some() || self.fails_open()? {
            return None;
        }
        if self.has_healthy_instance() {
            return Some(AnswerMistake::Unfit);
        }
        let is_out =
            |other: &Program| other.phase != ProgramPhase::Running && other.is_reported && self.is_known(other);
        self.programs()
            .all(|other| other.address == program.address || is_out(other))
            .then_some(AnswerMistake::MissingLastResort)
    }

    /// A program whose endpoint fails only because its agent has no leader.
    fn mistake_about_excused(&self, program: &Program) -> Option<AnswerMistake> {
        // A host that alone is cut off excuses nothing, since its instance may be a demoted primary.
        let outage = self.world.felt_outage().filter(|outage| !outage.hits_only_one_host())?;
        let may_be_preferred = |other: &Program| {
            let is_draining = other.phase == ProgramPhase::Draining;
            other.phase != ProgramPhase::Stopped && (is_draining || !outage.hits(other.host))
        };
        let has_better = self.programs().any(|it| may_be_preferred(it) || self.world.has_old_copy(self.asked, it));
        // A check that has never passed has no excuse.
        (!has_better && program.is_reported).then_some(AnswerMistake::MissingLastResort)
    }

    fn unless_failing_open(&self, mistake: AnswerMistake) -> Option<AnswerMistake> {
        (!self.fails_open()?).then_some(mistake)
    }

    /// Whether too few instances are healthy; `None` if the agent cannot tell.
    fn fails_open(&self) -> Option<bool> {
        if self.question.role != ProgramRole::Shop {
            return Some(false);
        }
        let is_known = |program: &Program| self.is_known(program) && self.world.now >= program.changed + SPREADING;
        if !self.programs().all(is_known) || self.programs().any(|program| program.phase == ProgramPhase::Draining) {
            return None;
        }
        let is_counted =
            |program: &&Program| !matches!(program.phase, ProgramPhase::Stopped | ProgramPhase::InMaintenance);
        let total = self.programs().filter(is_counted).count();
        let healthy = self.programs().filter(|program| self.is_healthy(program)).count();
        Some(healthy * 100 < usize::from(FAIL_OPEN_PERCENT) * total)
    }

    /// Whether the agent can know of an instance that passes its check.
    fn has_healthy_instance(&self) -> bool {
        let has_settled = |program: &Program| self.world.now >= program.changed + SPREADING;
        self.programs().any(|program| self.is_healthy(program) && self.is_known(program) && has_settled(program))
    }

    fn is_healthy(&self, program: &Program) -> bool {
        let lacks_its_agent = program.role == ProgramRole::Api && self.world.is_in_outage(program.host);
        let is_running = program.phase == ProgramPhase::Running && self.world.has_power(program.host);
        let is_filtered = self.question.kind == QuestionKind::Passing && program.is_degraded;
        is_running && !program.fails_its_check() && !lacks_its_agent && !is_filtered
    }

    fn knowledge(&self, program: &Program) -> KnowableChanges {
        let is_readable =
            self.question.kind != QuestionKind::Primary || self.world.can_read_primary_tag(self.asked, program);
        let limit = if is_readable { KnowableChanges::All } else { KnowableChanges::Losses };
        self.world.knowledge(self.asked, program).min(limit)
    }

    fn is_known(&self, program: &Program) -> bool {
        let is_long_gone = program.phase == ProgramPhase::Stopped
            && program.is_reported
            && self.world.now >= program.changed + LONGEST_OUTAGE;
        is_long_gone || self.knowledge(program) == KnowableChanges::All
    }

    fn knows_the_same_as(&self, other: Host) -> bool {
        let peer = Self { asked: other, ..*self };
        let has_same_leader = self.world.is_in_outage(self.asked) == self.world.is_in_outage(other);
        let is_known = |program: &Program| self.is_known(program) && peer.is_known(program);
        let has_settled = |program: &Program| self.world.now >= program.changed + SPREADING;
        has_same_leader && self.programs().all(|program| is_known(program) && has_settled(program))
    }

    fn tolerance(&self, program: &Program, mistake: AnswerMistake) -> Tolerance {
        let knowledge = self.knowledge(program);
        let (needed, allows_relapse) = match mistake {
            AnswerMistake::Missing => (KnowableChanges::All, !self.is_undisturbed(program)),
            AnswerMistake::MissingLastResort | AnswerMistake::Disagreement => (KnowableChanges::All, true),
            _ => (KnowableChanges::Losses, false),
        };
        // A member has its name back while its agent is away: checks decide between claimants, and none runs.
        let may_regain_name = self.question.kind == QuestionKind::Instances && !self.world.is_steady(program.host);
        let allows_relapse = allows_relapse
            || may_regain_name
            || self.world.has_old_copy(self.asked, program)
            || self.world.has_missed_start(self.asked, program);
        Tolerance { bound: (knowledge >= needed).then_some(BOUND), allows_relapse }
    }

    /// Whether nothing may take a working program out for a moment, as a killed agent or an election does.
    fn is_undisturbed(&self, program: &Program) -> bool {
        let is_calm =
            self.world.felt_outage().is_none() && SERVERS.into_iter().all(|server| self.world.is_steady(server));
        is_calm && program.is_reported && self.world.knowledge(self.asked, program) == KnowableChanges::All
    }

    fn programs(&self) -> impl Iterator<Item = &Program> {
        self.world.programs_of(self.question.role).map(|(_, program)| program)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { asked, question, program, mistake, breach, answer } = self;
        let Program { address, phase, changed, .. } = program;
        write!(f, "{mistake:?} in {} at host {asked} {breach}: ", question.name)?;
        write!(f, "{address} is {phase:?} since {changed:?}, and the answer is {answer:?}")
    }
}
