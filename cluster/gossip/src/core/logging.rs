//! Log messages of the core, in serf's words where operators search for them.

use std::net::SocketAddr;

use super::GossipCore;
use crate::{
    membership::{Member, MemberStatus},
    table::MemberConflict,
};

impl GossipCore {
    pub(super) fn log_foca_error(&mut self, result: Result<(), foca::Error>) {
        match result {
            Ok(()) => {}
            Err(foca::Error::DataFromOurselves) if !std::mem::replace(&mut self.logged_duplicate_address, true) => {
                pool_log!(
                    self.settings.pool,
                    warn,
                    "gossip arrives from this member's own address, {}: does another agent advertise it?",
                    self.settings.advertise
                )
            }
            Err(error @ (foca::Error::NotConnected | foca::Error::IncompleteProbeCycle | foca::Error::Encode(_))) => {
                pool_log!(self.settings.pool, error, "gossip: {error}");
            }
            Err(error) => pool_log!(self.settings.pool, debug, "gossip: {error}"),
        }
    }

    /// Name of the member at `address`, or the address if the member is unknown.
    pub(super) fn name_at(&self, address: SocketAddr) -> String {
        self.table.lock().entry(address).map_or_else(|| address.to_string(), |entry| entry.record.name().to_owned())
    }

    pub(super) fn log_conflict(&self, conflict: &MemberConflict) {
        let MemberConflict { claim, holder, claimant } = conflict;
        let pool = self.settings.pool;
        pool_log!(pool, error, "{claim} is claimed by two live members, {holder} and {claimant}: {holder} keeps it");
    }

    /// Logs how a member differs from the published one, in serf's words, which operators search for.
    pub(super) fn log_change(&self, member: &Member) {
        let event = match (self.members.named(&member.name).map(|it| it.status), member.status) {
            (before, now) if before == Some(now) => "Update",
            (Some(MemberStatus::Leaving), MemberStatus::Alive) | (_, MemberStatus::None | MemberStatus::Leaving) => {
                return;
            }
            (_, MemberStatus::Alive) => "Join",
            (_, MemberStatus::Left) => "Leave",
            (_, MemberStatus::Failed) => "Failed",
        };
        pool_log!(self.settings.pool, info, "serf: EventMember{event}: {} {}", member.name, member.address);
    }
}
