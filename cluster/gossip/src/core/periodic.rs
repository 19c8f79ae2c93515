//! Periodic tasks: reconnecting to failed members, and reaping.

use std::net::SocketAddr;

use foca::State;
use rand::seq::{IndexedRandom, IteratorRandom};
use tokio::time::Instant;

use super::GossipCore;
use crate::{identity::MemberIdentity, membership::MemberStatus};

/// Failed members contacted at a time.
const RECONNECTS_AT_ONCE: usize = 2;
/// One in this many attempts also goes over TCP.
const TCP_RECONNECT_EVERY: u64 = 6;

impl GossipCore {
    pub(super) fn reconnect_failed(&mut self, now: Instant) {
        self.reconnect_attempts = self.reconnect_attempts.wrapping_add(1);
        let failed: Vec<SocketAddr> = {
            let table = self.table.lock();
            table.entries().filter(|it| it.status == MemberStatus::Failed).map(|it| it.record.address).collect()
        };
        let contacted: Vec<SocketAddr> = failed.sample(&mut self.rng, RECONNECTS_AT_ONCE).copied().collect();
        for address in &contacted {
            if let Some(identity) = self.foca_member(*address).map(|it| *it.id()) {
                let result = self.foca.announce(identity, &mut self.effects);
                self.log_foca_error(result);
            }
        }
        if self.reconnect_attempts.is_multiple_of(TCP_RECONNECT_EVERY)
            && let Some(address) = contacted.first()
        {
            self.push_pull(now, *address);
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
