//! How current an agent's copy of the catalog is. Pure.

use std::time::Duration;

/// The state of a copy. Each `age` is the time since the copy was last known to be current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Freshness {
    #[default]
    Current,
    /// This server lacks older changes of a leader that runs. Unless it `is_stuck`, it is receiving them.
    Behind { age: Duration, is_stuck: bool },
    /// No leader is heard, but the copy is no substitute for one: an election may be all that is needed, or this server knows
    /// that it lacks changes.
    Interrupted { age: Duration },
    /// No leader is heard, and the copy is the best that this agent can get.
    Leaderless { age: Duration },
    /// This client agent reaches no server for what its copy lacks.
    CutOff { age: Duration },
}

/// The changes that a server lacks, although a running leader has committed them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Backlog {
    /// None, or only those of the last seconds.
    #[default]
    Short,
    /// It lacks older changes, and is receiving them.
    CatchingUp,
    /// It lacks older changes, and makes no progress. Clients are better served by another server.
    Stuck,
}

impl Freshness {
    /// `None` if the copy is current.
    pub fn age(self) -> Option<Duration> {
        match self {
            Self::Current => None,
            Self::Behind { age, .. } | Self::Interrupted { age } | Self::Leaderless { age } | Self::CutOff { age } => {
                Some(age)
            }
        }
    }

    pub fn is_current(self) -> bool {
        self == Self::Current
    }

    /// Whether a new change reaches this server late, or not at all.
    pub fn is_behind(self) -> bool {
        matches!(self, Self::Behind { .. })
    }

    /// Whether reads for discovery take the copy as it is, and wait for no leader.
    pub fn is_leaderless(self) -> bool {
        matches!(self, Self::Leaderless { .. } | Self::CutOff { .. })
    }

    pub fn is_cut_off(self) -> bool {
        matches!(self, Self::CutOff { .. })
    }
}
