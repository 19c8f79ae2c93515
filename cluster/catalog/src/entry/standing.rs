//! The standing of an instance, apart from the results of its own checks. Pure.

use std::sync::Arc;

use usher_model::{Check, CheckRole};

/// The standing of an instance. It follows from the checks that Usher writes, and in an outage also from gossip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    pub host: HostStanding,
    /// Whether an agent runs on its host. Otherwise nothing shows that the host responds.
    pub has_agent: bool,
    /// Whether it or its node is in maintenance mode.
    pub is_in_maintenance: bool,
    /// Whether it is not at this address: its host says so in gossip, or a stranger has taken it.
    pub is_withdrawn: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HostStanding {
    /// Nothing speaks against the host, or the node has no agent.
    #[default]
    Trusted,
    /// Its changes go to servers that this agent cannot reach, and the instance has a role alone, which it may have lost.
    Unheard,
    /// Its agent does not respond, which proves no death: it is a server in an outage, or most hosts are silent.
    Silent,
    /// Its agent is gone, or has given up the instance for a reason other than a check.
    Dead,
}

/// The way in which an instance is worse than the catalog may have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceLoss {
    /// It is gone or has moved.
    Withdrawn,
    InMaintenance,
    /// A host gives no reason.
    Unusable,
    Failed,
    Retagged,
}

impl InstanceLoss {
    /// The kind of the leader's check for this loss.
    pub(crate) fn check_kind(self) -> &'static str {
        match self {
            Self::Withdrawn => "withdrawn",
            Self::InMaintenance => "maintenance",
            Self::Failed => "failed",
            Self::Unusable | Self::Retagged => "",
        }
    }
}

impl Standing {
    pub(super) fn with(self, checks: &[Arc<Check>]) -> Self {
        let mut standing = self;
        for check in checks {
            standing.has_agent |= check.role() == CheckRole::Host;
            match check.role() {
                CheckRole::Host if check.is_critical() => standing.host = HostStanding::Dead,
                CheckRole::Host | CheckRole::Defined => {}
                CheckRole::Maintenance => standing.is_in_maintenance = true,
                CheckRole::Displaced => standing.is_withdrawn = true,
                CheckRole::Unreported if check.kind == InstanceLoss::Failed.check_kind() => {}
                CheckRole::Unreported if check.kind == InstanceLoss::InMaintenance.check_kind() => {
                    standing.is_in_maintenance = true
                }
                CheckRole::Unreported => {
                    standing.host = HostStanding::Dead;
                    standing.is_withdrawn |= check.kind == InstanceLoss::Withdrawn.check_kind();
                }
            }
        }
        standing
    }

    pub fn is_on_dead_host(self) -> bool {
        self.host == HostStanding::Dead
    }

    /// Whether not even fail-open may return the instance.
    pub(crate) fn is_out_of_service(self) -> bool {
        self.is_in_maintenance || self.is_withdrawn
    }
}
