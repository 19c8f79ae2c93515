//! One address of the agent: its settings, its tracker, and the words for the operator.

use std::{net::IpAddr, time::Duration};

use usher_config::{AddressRole, AddressSettings};
use usher_platform::net::{
    HostInterface,
    own_address::{ADDRESS_WAIT, AddressChoice, AddressDecision, AddressTracker, RememberedAddress, WaitReason},
};

use super::{AddressProblem, address_files};

const NO_ADDRESS: &str = "Waiting for an address at which other hosts can reach this one. Loopback, link-local and \
    container bridge addresses are used only if bind_addr or advertise_addr names them. For IPv6, set bind_addr to \"::\"";

/// The address of one role.
#[derive(Clone)]
pub(super) struct FollowedAddress {
    pub(super) role: AddressRole,
    /// Whether the agent can take another one. Without a data directory a restart would lose all state.
    may_move: bool,
    /// `None` if the settings select no address of this host.
    tracker: Option<AddressTracker>,
    /// The latest choice of the settings, or the text of their error, which is only displayed.
    choice: Result<Option<AddressChoice>, String>,
    decision: AddressDecision,
}

impl FollowedAddress {
    pub(super) fn recall(role: AddressRole, settings: &AddressSettings) -> Self {
        let data_dir = settings.data_dir.as_deref().filter(|_| settings.is_selected(role));
        let remembered = data_dir.and_then(|data_dir| address_files::read(data_dir, role));
        let tracker = remembered.and_then(|remembered| AddressTracker::resume(remembered, &settings.fingerprint()));
        Self { role, may_move: data_dir.is_some(), tracker, choice: Ok(None), decision: AddressDecision::Keep }
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        self.tracker.as_ref().map(AddressTracker::address)
    }

    pub(super) fn remembered(&self) -> Option<&RememberedAddress> {
        self.tracker.as_ref().filter(|_| self.may_move)?.remembered()
    }

    /// Whether the host can lose it, or the agent leave it.
    pub(super) fn may_change(&self) -> bool {
        self.address().is_some_and(|address| self.may_move || !address.is_loopback())
    }

    /// Takes the choice of the settings, if there is no address yet.
    pub(super) fn begin(&mut self, settings: &AddressSettings, host: &[HostInterface]) {
        if self.tracker.is_none()
            && let Ok(Some(choice)) = settings.choose(self.role, host)
        {
            self.tracker = AddressTracker::begin(choice, &settings.fingerprint(), host);
        }
    }

    pub(super) fn observe(
        &mut self,
        settings: &AddressSettings,
        host: &[HostInterface],
        now: Duration,
    ) -> AddressDecision {
        self.choice = settings.choose(self.role, host).map_err(|error| error.to_string());
        let candidate = self.choice.as_ref().ok().copied().flatten().filter(|_| self.may_move);
        if let Some(tracker) = &mut self.tracker {
            self.decision = tracker.observe(host, candidate, now);
        }
        self.decision
    }

    /// The reason why the agent cannot start yet. It can advertise an address that is away, but not bind it.
    pub(super) fn obstacle(&self) -> Option<String> {
        match self.problem() {
            Some(AddressProblem::Lost(detail)) if self.role == AddressRole::Bind && self.may_move => Some(detail),
            _ => (self.tracker.is_none() && self.choice == Ok(None)).then(|| NO_ADDRESS.to_owned()),
        }
    }

    pub(super) fn problem(&self) -> Option<AddressProblem> {
        let address = self.address()?;
        let file = address_files::file_name(self.role);
        let move_to =
            |other| format!("To use {other}, stop the agent, remove {file} from its data directory, and start it");
        let AddressDecision::Wait(reason) = self.decision else {
            let detail = match &self.choice {
                Ok(Some(choice)) if choice.address != address && self.remembered().is_some() => {
                    format!("Keeping the address {address}. {}", move_to(choice.address))
                }
                Err(error) if self.may_move => format!("Keeping the address {address}: {error}"),
                _ => return None,
            };
            return Some(AddressProblem::NotSelected(detail));
        };
        let advice = match (reason, &self.choice) {
            (WaitReason::OtherNetwork(other), _) => format!(". {other} is in another network. {}", move_to(other)),
            (WaitReason::TooEarly(other), _) => {
                format!(". After {} s the agent moves to {other}", ADDRESS_WAIT.as_secs())
            }
            (WaitReason::NoCandidate, Err(error)) => format!(". {error}"),
            (WaitReason::NoCandidate, Ok(_)) => String::new(),
        };
        Some(AddressProblem::Lost(format!("Waiting for the address {address}, which no working interface has{advice}")))
    }
}
