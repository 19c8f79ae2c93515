//! Accuracy: A. Das, I. Gupta and A. Motivala, "SWIM" (2002), as far as required here: no member is declared failed
//! without a cause. Loss of a tenth of all datagrams, small delays and slow disks are no cause.

use std::{collections::BTreeSet, time::Duration};

use usher_gossip::membership::MemberStatus;

use crate::{board::SimulationBoard, faults::Host, operators::STRANGER};

/// Time after the end of a cause in which it still counts, because rumours of it are still spreading.
const AFTERMATH: Duration = Duration::from_secs(30);

/// Members declared failed or left, by the host that did so.
#[derive(Debug, Default)]
pub(crate) struct FalseDeath {
    last_cause: Option<Duration>,
    accused: BTreeSet<(Host, String)>,
}

impl FalseDeath {
    /// Checks the members that each running agent knows; `cause` says whether an active fault may look like a death.
    pub(crate) fn look(&mut self, shared: &SimulationBoard, now: Duration, cause: bool) -> Vec<String> {
        if cause {
            self.last_cause = Some(now);
        }
        let excused = self.last_cause.is_some_and(|last| now < last + AFTERMATH);
        let accused: BTreeSet<_> = shared
            .members()
            .into_iter()
            .flat_map(|(host, members)| members.into_iter().map(move |member| (host, member)))
            .filter(|(_, member)| matches!(member.status, MemberStatus::Failed | MemberStatus::Left))
            .filter(|(_, member)| member.name != STRANGER)
            .map(|(host, member)| (host, member.name.clone()))
            .collect();
        let new = accused.difference(&self.accused);
        let violation =
            |(host, name): &(Host, String)| format!("false death: host {host} takes {name} for dead without a cause");
        let violations = if excused { Vec::new() } else { new.map(violation).collect() };
        self.accused = accused;
        violations
    }
}
