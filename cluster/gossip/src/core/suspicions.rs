//! This member's own suspicions, from a failed probe to the verdict.
//!
//! ```text
//!   a probe fails ─► the suspect is called again and again ─► it replies, which refutes the suspicion
//!                                                          └► the verdict, of which the servers are told
//! ```
//!
//! A suspicion lasts longer in a larger pool, so that a fault of the network can pass. A client agent that alone is silent
//! shows no such fault, and has only the time of a small pool.

use std::{net::SocketAddr, time::Duration};

use foca::{Member, Message, State, Timer};
use tokio::time::Instant;

use super::GossipCore;
use crate::{
    datagram,
    identity::MemberIdentity,
    timers::TimerTask,
    timing::{foca_config, is_common_fault},
};

/// Limit of `suspects`, where a further entry replaces the oldest, and of `suspicion_timers`.
const MAX_SUSPECTS: usize = 16;

impl GossipCore {
    /// Records a new suspicion of foca, and informs the suspect directly over TCP, since datagrams may be what fails.
    pub(super) fn suspect(&mut self, failed_probe: MemberIdentity) {
        let Some(incarnation) = self.foca_member(failed_probe.address()).map(foca::Member::incarnation) else { return };
        pool_log!(
            self.settings.pool,
            info,
            "Suspect {} has failed, no acks received",
            self.name_at(failed_probe.address())
        );
        if self.suspects.len() >= MAX_SUSPECTS {
            self.suspects.remove(0);
        }
        self.suspects.push((failed_probe, incarnation));
        self.tcp_ping(failed_probe.address(), Vec::new());
    }

    pub(super) fn review_suspicions(&mut self) {
        let suspects = std::mem::take(&mut self.suspects);
        for (identity, incarnation) in suspects {
            match self.foca_member(identity.address()) {
                Some(it) if it.id().started != identity.started || it.state() == State::Down => {}
                Some(it) if it.id().renewals > identity.renewals || it.incarnation() > incarnation => {
                    self.awareness.suspicion_refuted();
                }
                Some(_) => self.suspects.push((identity, incarnation)),
                None => {}
            }
        }
    }

    /// Begins to call the suspect of foca's timer `verdict`, which is due after `limit`.
    pub(super) fn await_verdict(&mut self, now: Instant, verdict: Timer<MemberIdentity>, limit: Duration) {
        let Some(suspect) = self.suspect_of(&verdict) else { return };
        if self.suspicion_timers.len() >= MAX_SUSPECTS {
            self.suspicion_timers.pop_first();
        }
        self.suspicion_timers.insert(suspect.id().address(), verdict.clone());
        self.call_suspect(now, verdict, Duration::ZERO, limit);
    }

    /// Sends the suspect a ping with the suspicion, which its ack refutes. The last call goes over TCP, too.
    pub(super) fn call_suspect(
        &mut self,
        now: Instant,
        verdict: Timer<MemberIdentity>,
        waited: Duration,
        limit: Duration,
    ) {
        let Some(suspect) = self.suspect_of(&verdict) else { return };
        let identity = *suspect.id();
        self.send_directly(identity, Message::Ping(0), &datagram::encode_news(&[suspect], &[]));
        let small_pool = foca_config(self.settings.pool, self.settings.tuning, 1, self.settings.overhead);
        let reply_time = small_pool.probe_rtt;
        let waited = waited + reply_time;
        if waited + reply_time > limit {
            self.tcp_ping(identity.address(), Vec::new());
        } else if waited >= self.probe_time(now, small_pool.suspect_to_down_after) && self.is_lone_client(now, identity)
        {
            self.tcp_ping(identity.address(), Vec::new());
            self.timers.schedule(now + reply_time, TimerTask::Foca(verdict));
        } else {
            self.timers.schedule(now + reply_time, TimerTask::CallSuspect { verdict, waited, limit });
        }
    }

    /// The member that this timer of foca would declare dead, unless its suspicion has ended.
    pub(super) fn suspect_of(&self, timer: &Timer<MemberIdentity>) -> Option<Member<MemberIdentity>> {
        let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = timer else { return None };
        let suspect = Member::new(*member_id, *incarnation, State::Suspect);
        (self.foca_member(member_id.address()) == Some(&suspect) && !self.has_left()).then_some(suspect)
    }

    /// Whether the suspect is a client agent, this member's other probes succeed, and few members are suspected or change.
    fn is_lone_client(&self, now: Instant, suspect: MemberIdentity) -> bool {
        let is_client = self.table.lock().entry(suspect.address()).is_some_and(|it| !it.record.alive.is_server());
        let suspects = self.foca.iter_membership_state().filter(|it| it.state() == State::Suspect).count();
        is_client
            && !is_common_fault(suspects, self.foca.num_members())
            && self.suspects.iter().all(|(other, _)| *other == suspect)
            && !self.is_burst(now)
    }

    /// Handles a refused connection: the host is up and the process is not. That confirms an accusation. A suspect at
    /// this address has only two probe intervals to refute, from the refusal of the probe that made it one.
    pub(crate) fn on_connection_refused(&mut self, now: Instant, address: SocketAddr) {
        self.table.lock().set_now(now);
        self.convict(address);
        self.flush_effects(now);
        let Some(timer) = self.suspicion_timers.remove(&address) else {
            self.last_refusal = Some((address, now));
            return;
        };
        let interval = self.awareness.scale_timeout(self.foca_config().probe_period);
        let first = self.last_refusal.take().filter(|(of, at)| *of == address && now < *at + interval);
        self.timers.schedule(first.map_or(now, |(_, at)| at) + 2 * interval, TimerTask::Foca(timer));
    }
}
