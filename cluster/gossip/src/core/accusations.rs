//! Checks the verdicts of members that were away. Whoever is cut off takes everybody else for dead, and says so when it
//! is back.
//!
//! ```text
//!   "X is down" ─► after a suspicion, from a member that was here all the time ─► believed
//!               └► unexpected, from one that returns, or long ago ─► an accusation ─► X replies: dropped
//!                                                                                  └► X is silent: believed
//! ```
//!
//! The accused hears of the verdict and takes a new identity, with which it is alive for its accuser, too.
//!
//! Each receiver checks, because members of earlier releases, and those that did not notice their absence, keep their
//! verdicts.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use foca::{Member, Message, State};
use tokio::time::Instant;

use super::GossipCore;
use crate::{datagram::Datagram, identity::MemberIdentity, record::LeaveIntent, timers::TimerTask};

/// Probe intervals for which a member counts as returning. Older verdicts are ignored as well.
const RETURN_PROBES: u32 = 20;
/// Unanswered requests after which an accusation is believed. They take as long as a suspicion in a small pool.
const MAX_ATTEMPTS: u32 = 10;
/// The request that also goes over TCP.
const TCP_ATTEMPT: u32 = 2;
/// Accused members contacted in one round.
const MAX_REQUESTS: usize = 32;
/// Rounds in which a server can contact all members, if that is more in each. The catalog waits for its verdicts.
const SERVER_ROUNDS: usize = 32;

/// Verdicts that are being checked, and the members whose verdicts have to be.
#[derive(Debug, Default)]
pub(super) struct PendingAccusations {
    /// The accused, with the number of requests sent to each.
    accused: BTreeMap<SocketAddr, (MemberIdentity, u32)>,
    /// Members that were taken for dead or suspected, with the time of their return.
    returned: BTreeMap<SocketAddr, Instant>,
    /// Whether [`TimerTask::CheckAccusations`] is scheduled.
    is_scheduled: bool,
}

impl GossipCore {
    /// Begins to check the verdicts of a datagram that need it, and returns their members.
    pub(super) fn screen_datagram(&mut self, now: Instant, datagram: &Datagram<'_>) -> Vec<MemberIdentity> {
        let Datagram { header, updates, .. } = datagram;
        self.acquit(header.src);
        let is_returning = self.is_returning(now, &Member::new(header.src, header.src_incarnation, State::Alive));
        let mut dead: Vec<_> = updates.iter().filter(|it| it.state() == State::Down).map(|it| *it.id()).collect();
        dead.retain(|member| (is_returning || self.is_unexpected(*member)) && self.accuse(now, *member));
        dead
    }

    /// Takes the verdicts that need a check out of the members of another one's state, which have their age in seconds.
    pub(super) fn screen_state(
        &mut self,
        now: Instant,
        from: SocketAddr,
        members: &mut Vec<(Member<MemberIdentity>, u32)>,
    ) {
        let sender = members.iter().find(|(member, _)| member.id().address() == from);
        let is_returning = match sender {
            Some((sender, _)) => self.is_returning(now, sender),
            // A reply has only what this member does not know.
            None => self.has_returned(now, from),
        };
        let is_old = |core: &Self, seconds: u32| Duration::from_secs(seconds.into()) >= core.return_time();
        members.retain(|(member, seconds)| {
            let is_doubtful = member.state() == State::Down && (is_returning || is_old(self, *seconds));
            !(is_doubtful && self.accuse(now, *member.id()))
        });
    }

    /// Records that a member is back, which others had taken for dead.
    pub(super) fn record_return(&mut self, now: Instant, address: SocketAddr) {
        self.accusations.returned.insert(address, now);
    }

    /// Forgets the returns that are over.
    pub(super) fn prune_returns(&mut self, now: Instant) {
        let time = self.return_time();
        self.accusations.returned.retain(|_, at| now < *at + time);
    }

    /// Ends the accusation of a process that has shown that it lives.
    pub(super) fn acquit(&mut self, living: MemberIdentity) {
        let accused = &mut self.accusations.accused;
        if accused.get(&living.address()).is_some_and(|(identity, _)| identity.started <= living.started) {
            accused.remove(&living.address());
        }
    }

    /// Believes the accusation of the member at `address`, if there is one.
    pub(super) fn convict(&mut self, address: SocketAddr) {
        let Some((identity, _)) = self.accusations.accused.remove(&address) else { return };
        let result = self.foca.apply_many(std::iter::once(Member::down(identity)), true, &mut self.effects);
        self.log_foca_error(result);
    }

    /// Sends a round of requests, and believes the accusations of members that had enough of them.
    pub(super) fn check_accusations(&mut self, now: Instant) {
        self.accusations.is_scheduled = false;
        if self.has_left() {
            return self.accusations.accused.clear();
        }
        let mut due: Vec<_> = self.accusations.accused.values().copied().collect();
        due.sort_by_key(|(_, attempts)| *attempts);
        let share = if self.is_server() { self.foca.num_members() / SERVER_ROUNDS } else { 0 };
        for (identity, attempts) in due.into_iter().take(MAX_REQUESTS.max(share)) {
            let address = identity.address();
            if !self.is_alive_as(identity) {
                self.accusations.accused.remove(&address);
            } else if attempts >= MAX_ATTEMPTS {
                self.convict(address);
            } else {
                self.accusations.accused.insert(address, (identity, attempts + 1));
                self.question(identity, attempts + 1);
            }
        }
        self.schedule_accusations(now + self.probe_time(now, self.foca_config().probe_rtt));
    }

    /// Tells the accused of the verdict, and asks it for a sign of life.
    fn question(&mut self, accused: MemberIdentity, attempt: u32) {
        self.send_directly(accused, Message::TurnUndead, &[]);
        // The only message that foca answers whatever identity it has by now.
        let result = self.foca.announce(accused, &mut self.effects);
        self.log_foca_error(result);
        if attempt == TCP_ATTEMPT {
            self.tcp_ping(accused.address(), Vec::new());
        }
    }

    /// Begins the check of a verdict. Returns `false` if it needs none: it changes nothing here, or the member leaves.
    fn accuse(&mut self, now: Instant, identity: MemberIdentity) -> bool {
        let address = identity.address();
        let stays = self.table.lock().entry(address).is_some_and(|it| it.record.leave_intent == LeaveIntent::Staying);
        let known = self.foca_member(address).filter(|it| it.state() != State::Down).map(|it| *it.id());
        let Some(known) = known.filter(|known| stays && known.generation() <= identity.generation()) else {
            return false;
        };
        self.accusations.accused.entry(address).or_insert((known, 0));
        self.schedule_accusations(now);
        true
    }

    fn schedule_accusations(&mut self, due: Instant) {
        if !self.accusations.accused.is_empty() && !std::mem::replace(&mut self.accusations.is_scheduled, true) {
            self.timers.schedule(due, TimerTask::CheckAccusations);
        }
    }

    fn is_alive_as(&self, identity: MemberIdentity) -> bool {
        self.foca_member(identity.address()).is_some_and(|it| *it.id() == identity && it.state() != State::Down)
    }

    /// Whether the sender of a message is not known as it describes itself, or was not a short time ago.
    fn is_returning(&mut self, now: Instant, sender: &Member<MemberIdentity>) -> bool {
        let address = sender.id().address();
        match self.foca_member(address) {
            None => return true,
            Some(known) if known != sender && known.id().started == sender.id().started => {
                self.record_return(now, address);
            }
            Some(_) => {}
        }
        self.has_returned(now, address)
    }

    /// Whether no suspicion has come before a verdict: its author may have been away without anybody noticing. In a large
    /// pool such a suspicion lasts too long for that, and its update may arrive late.
    fn is_unexpected(&self, accused: MemberIdentity) -> bool {
        !self.is_large() && self.foca_member(accused.address()).is_some_and(|it| it.state() == State::Alive)
    }

    fn has_returned(&self, now: Instant, address: SocketAddr) -> bool {
        self.accusations.returned.get(&address).is_some_and(|at| now < *at + self.return_time())
    }

    fn return_time(&self) -> Duration {
        RETURN_PROBES * self.foca_config().probe_period
    }
}
