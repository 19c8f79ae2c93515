//! Periodic tasks: probing failed members, and reaping.

use std::net::SocketAddr;

use foca::State;
use rand::seq::IteratorRandom;

use super::GossipCore;
use crate::{
    identity::MemberIdentity,
    membership::{Member, MemberStatus},
};

/// Failed members that are probed at a time.
const PROBES_AT_ONCE: usize = 2;

impl GossipCore {
    /// Probes failed members, which may only have been cut off. One of them is a server. However many
    /// hosts were terminated, a partition with a server in it ends soon after the network heals.
    pub(super) fn probe_failed_members(&mut self) {
        let is_failed = |member: &&Member| member.status == MemberStatus::Failed;
        let server =
            self.members.servers().iter().filter(is_failed).choose(&mut self.rng).map(|it| it.gossip_address());
        let others =
            self.members.iter().filter(is_failed).map(|it| it.gossip_address()).filter(|it| Some(*it) != server);
        let others = others.sample(&mut self.rng, PROBES_AT_ONCE - usize::from(server.is_some()));
        for address in server.into_iter().chain(others) {
            if let Some(identity) = self.foca_member(address).map(|it| *it.id()) {
                let result = self.foca.announce(identity, &mut self.effects);
                self.log_foca_error(result);
            }
        }
    }

    pub(super) fn reap(&mut self) {
        let expired = self.table.lock().expired(self.settings.reap_timeouts);
        self.remove_reaped(expired);
        let excess = self.early_reaping.select(&self.table.lock(), self.settings.departed_limits);
        self.remove_reaped(excess);
        self.prune_coordinates();
        // foca keeps only members with a record. Those without one were never confirmed, or are former identities of
        // this member.
        let forgotten: Vec<MemberIdentity> = {
            let table = self.table.lock();
            let down = self.foca.iter_membership_state().filter(|it| it.state() == State::Down).map(|it| *it.id());
            down.filter(|it| table.entry(it.address()).is_none()).collect()
        };
        forgotten.into_iter().for_each(|identity| self.forget(identity));
    }

    fn remove_reaped(&mut self, addresses: Vec<SocketAddr>) {
        for address in addresses {
            if let Some(name) = self.table.lock().entry(address).map(|entry| entry.record.name().to_owned()) {
                pool_log!(self.settings.pool, info, "serf: EventMemberReap: {name} {}", address.ip());
            }
            self.table.lock().remove(address);
        }
    }

    /// Forgets a member that is down and has no record.
    pub(super) fn forget(&mut self, identity: MemberIdentity) {
        let result = self.foca.handle_timer(foca::Timer::RemoveDown(identity), &mut self.effects);
        self.log_foca_error(result);
        self.table.lock().remove(identity.address());
    }

    pub(super) fn random_member(
        &mut self,
        filter: impl Fn(&foca::Member<MemberIdentity>) -> bool,
    ) -> Option<MemberIdentity> {
        let own = self.settings.advertise;
        let candidates = self.foca.iter_membership_state().filter(|it| it.id().address() != own && filter(it));
        candidates.choose(&mut self.rng).map(|it| *it.id())
    }
}
