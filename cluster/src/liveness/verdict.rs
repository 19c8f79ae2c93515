//! The one function from the evidence about a host to the verdict on it. Pure.
//!
//! | Gossip's view | Phase | Verdict |
//! |---|---|---|
//! | alive | up | in; with a warning if it has reached no server for 5 s |
//! | alive | starting | unknown |
//! | alive or failed | restarting | unknown |
//! | alive or failed | stopped, looping | out, unless the host denies it in a probe |
//! | failed | starting, up | out, unless it answers a probe or the observer doubts itself |
//! | no member | by the catalog | unknown for 30 s or its grace, then like a failed one |
//! | at another address, with ACLs | any | unknown for the grace, then out until its agent registers the address |
//! | left | any | out |

use std::time::Duration;

use serde::{Deserialize, Serialize};
use usher_gossip::{
    ProbeResult,
    membership::{Member, MemberPhase, MemberStatus},
};
use usher_model::{SESSION_GRACE, TagKey};

use super::{
    record::{self},
    times::SPREADING_TIME,
};

/// Where gossip has the agent of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sighting {
    Alive,
    /// Alive, and it says that it reaches no server.
    CutOff,
    Leaving,
    Left,
    Failed,
    /// It is no member.
    Absent,
    /// It is alive at an address that it has to register itself.
    Moved,
    /// Another agent has the name, and has to register the node itself.
    Replaced,
}

/// All that an observer knows about a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostEvidence {
    pub sighting: Sighting,
    /// Time for which the observer has had this sighting.
    pub lasted: Duration,
    /// Time for which an absent or moved agent is awaited.
    pub awaited: Duration,
    /// The agent's own word.
    pub phase: MemberPhase,
    /// Result of the observer's own probe.
    pub probe: Option<ProbeResult>,
    /// Whether nearly all hosts have the same fault, which is then more likely the observer's.
    pub is_doubted: bool,
}

/// Whether the instances of a host may be in answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    In,
    /// In, but its agent cannot report changes.
    CutOff,
    Out(OutReason),
    /// The host stays as it is, in or out.
    Unknown(UnknownReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutReason {
    Failed,
    Left,
    Stopped,
    Looping,
    /// The node is not registered with the id and the address of the member that has its name.
    Unregistered,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownReason {
    /// Its agent has announced a stop, or is starting.
    Restarting,
    /// It is leaving, or is awaited.
    InTransit,
    /// It seems to be out, and a probe has to confirm that.
    Unprobed,
    /// It seems to be out, but responds, or the observer doubts its own view.
    Unconfirmed,
}

impl HostEvidence {
    /// The evidence in a member's record and status.
    pub fn of(member: &Member) -> Self {
        let sighting = match member.status {
            MemberStatus::Alive if record::has_tag(member, TagKey::CutOff) => Sighting::CutOff,
            MemberStatus::Alive => Sighting::Alive,
            MemberStatus::Leaving | MemberStatus::None => Sighting::Leaving,
            MemberStatus::Left => Sighting::Left,
            MemberStatus::Failed => Sighting::Failed,
        };
        Self::new(sighting, member.phase())
    }

    pub(crate) fn new(sighting: Sighting, phase: MemberPhase) -> Self {
        Self { sighting, lasted: Duration::ZERO, awaited: Duration::ZERO, phase, probe: None, is_doubted: false }
    }

    /// The same for an observer that takes gossip's word in place of a probe.
    #[must_use]
    pub fn trusting_gossip(self) -> Self {
        Self { probe: self.probe.or(Some(ProbeResult::Silent)), ..self }
    }

    /// The verdict on the host.
    pub fn judge(&self) -> Verdict {
        use MemberPhase::{Looping, Restarting, Starting, Stopped, Up};
        use Sighting::{Absent, Alive, CutOff, Failed, Leaving, Left, Moved, Replaced};
        match (self.sighting, self.phase) {
            (Left, _) => Verdict::Out(OutReason::Left),
            (Leaving, _) => Verdict::Unknown(UnknownReason::InTransit),
            (Absent | Moved, _) if self.lasted < self.awaited => Verdict::Unknown(UnknownReason::InTransit),
            (Moved | Replaced, _) => Verdict::Out(OutReason::Unregistered),
            (_, Looping) => self.weigh_probe(OutReason::Looping),
            (_, Stopped) | (Absent, Restarting(_)) => self.weigh_probe(OutReason::Stopped),
            (_, Restarting(_)) | (Alive | CutOff, Starting) => Verdict::Unknown(UnknownReason::Restarting),
            (Absent | Failed, Starting | Up) => self.weigh_probe(OutReason::Failed),
            // Others with the same fault have said so by then.
            (CutOff, Up) if self.lasted >= SPREADING_TIME && !self.is_doubted => Verdict::CutOff,
            (Alive | CutOff, Up) => Verdict::In,
        }
    }

    /// Silence and refusal weigh the same, since a firewall causes either. A stop explains both.
    fn weigh_probe(&self, reason: OutReason) -> Verdict {
        match self.probe {
            None => Verdict::Unknown(UnknownReason::Unprobed),
            Some(ProbeResult::Answered) => Verdict::Unknown(UnknownReason::Unconfirmed),
            Some(ProbeResult::Refused | ProbeResult::Silent) if self.is_doubted && reason != OutReason::Stopped => {
                Verdict::Unknown(UnknownReason::Unconfirmed)
            }
            Some(_) => Verdict::Out(reason),
        }
    }

    /// Whether the sessions that depend on the host end.
    pub(crate) fn ends_sessions(&self) -> bool {
        match self.judge() {
            Verdict::Out(OutReason::Failed | OutReason::Unregistered) => self.lasted >= SESSION_GRACE,
            Verdict::Out(_) => true,
            Verdict::In | Verdict::CutOff | Verdict::Unknown(_) => false,
        }
    }

    /// Whether the verdict may change without any news from gossip, within seconds.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.judge(), Verdict::Unknown(UnknownReason::Unprobed | UnknownReason::Unconfirmed))
            || matches!(self.sighting, Sighting::Moved | Sighting::Replaced)
            || self.sighting == Sighting::CutOff && self.lasted < SPREADING_TIME
    }

    /// Whether its silence would say something about the network. That of a host that has announced its stop does not.
    pub(crate) fn is_witness(&self) -> bool {
        !matches!(self.phase, MemberPhase::Restarting(_) | MemberPhase::Stopped)
            && !matches!(self.sighting, Sighting::Leaving | Sighting::Left)
    }
}

impl OutReason {
    /// The cause for operators; `None` if the agent just does not respond.
    pub fn cause(self) -> Option<&'static str> {
        match self {
            Self::Failed | Self::Left | Self::Unregistered => None,
            Self::Stopped => Some("the host was shut down, or the agent has not returned within its restart grace"),
            Self::Looping => Some("the agent is in a crash loop: it starts again and again, and never comes up"),
        }
    }

    /// The output of `serfHealth`, which begins with `text`.
    pub(crate) fn output(self, text: &str) -> String {
        self.cause().map_or_else(|| text.to_owned(), |cause| format!("{text}: {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use MemberPhase::{Looping, Restarting, Starting, Stopped, Up};
    use ProbeResult::{Answered, Confirmed, Refused, Silent};
    use Sighting::{Absent, Alive, Failed, Left, Moved};
    use Verdict::{In, Out, Unknown};

    use super::*;

    const GRACE: Duration = Duration::from_secs(20);
    const UNCONFIRMED: Verdict = Unknown(UnknownReason::Unconfirmed);

    #[test]
    fn all_evidence_about_a_host_is_weighed() {
        let restarting = Unknown(UnknownReason::Restarting);
        // The verdicts are those of an observer without and with doubts.
        for (sighting, phase, probe, expected) in [
            (Alive, Up, None, [In; 2]),
            (Alive, Starting, None, [restarting; 2]),
            (Alive, Restarting(GRACE), None, [restarting; 2]),
            (Failed, Restarting(GRACE), Some(Refused), [restarting; 2]),
            (Failed, Up, None, [Unknown(UnknownReason::Unprobed); 2]),
            (Failed, Up, Some(Answered), [UNCONFIRMED; 2]),
            (Failed, Up, Some(ProbeResult::Replaced), [Out(OutReason::Failed); 2]),
            (Failed, Up, Some(Refused), [Out(OutReason::Failed), UNCONFIRMED]),
            (Failed, Starting, Some(Silent), [Out(OutReason::Failed), UNCONFIRMED]),
            (Failed, Stopped, Some(Silent), [Out(OutReason::Stopped); 2]),
            (Alive, Stopped, Some(Confirmed), [Out(OutReason::Stopped); 2]),
            (Alive, Stopped, Some(Answered), [UNCONFIRMED; 2]),
            (Alive, Looping, Some(Confirmed), [Out(OutReason::Looping); 2]),
            (Absent, Up, Some(Silent), [Out(OutReason::Failed), UNCONFIRMED]),
            (Absent, Restarting(GRACE), Some(Silent), [Out(OutReason::Stopped); 2]),
            (Left, Restarting(GRACE), None, [Out(OutReason::Left); 2]),
        ] {
            let evidence = HostEvidence { probe, ..HostEvidence::new(sighting, phase) };
            let verdicts = [false, true].map(|is_doubted| HostEvidence { is_doubted, ..evidence }.judge());
            assert_eq!(verdicts, expected, "{evidence:?}");
        }
    }

    #[test]
    fn verdicts_and_the_end_of_sessions_follow_the_time() {
        let awaited = Unknown(UnknownReason::InTransit);
        for (sighting, phase, seconds, expected) in [
            (Sighting::CutOff, Up, 4, (In, false)),
            (Sighting::CutOff, Up, 5, (Verdict::CutOff, false)),
            (Failed, Up, 4, (Out(OutReason::Failed), false)),
            (Failed, Up, 5, (Out(OutReason::Failed), true)),
            (Alive, Stopped, 0, (Out(OutReason::Stopped), true)),
            (Absent, Up, 19, (awaited, false)),
            (Absent, Up, 20, (Out(OutReason::Failed), true)),
            (Moved, Starting, 19, (awaited, false)),
            (Moved, Up, 20, (Out(OutReason::Unregistered), true)),
        ] {
            let lasted = Duration::from_secs(seconds);
            let evidence = HostEvidence { lasted, awaited: GRACE, ..HostEvidence::new(sighting, phase) };
            let evidence = evidence.trusting_gossip();
            assert_eq!((evidence.judge(), evidence.ends_sessions()), expected, "{evidence:?}");
        }
    }

    #[test]
    fn a_host_is_a_witness_unless_it_has_announced_its_absence() {
        for (sighting, phase, expected) in [
            (Sighting::Alive, MemberPhase::Up, true),
            (Sighting::Failed, MemberPhase::Up, true),
            (Sighting::Failed, MemberPhase::Restarting(Duration::from_secs(20)), false),
            (Sighting::Failed, MemberPhase::Stopped, false),
            (Sighting::Left, MemberPhase::Up, false),
        ] {
            assert_eq!(HostEvidence::new(sighting, phase).is_witness(), expected, "{sighting:?} {phase:?}");
        }
    }
}
