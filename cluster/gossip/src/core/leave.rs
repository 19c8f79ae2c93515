//! Graceful leave: announces that this member is leaving, then that it has left, so that nobody takes it for failed.

use tokio::time::Instant;

use super::{CoreOutput, GossipCore};
use crate::{event::ServerSignature, membership::MemberStatus, record::LeaveIntent, timers::TimerTask};

/// Progress of a graceful leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaveProgress {
    /// Announcing status `leaving`, for this many more rounds.
    AnnouncingLeaving(u32),
    /// Announcing status `left`, for this many more rounds.
    AnnouncingLeft(u32),
    Done,
}

impl GossipCore {
    /// Starts a graceful leave. [`CoreOutput::Left`] follows. In a cluster with access control `signature` is a server's.
    pub(crate) fn leave(&mut self, now: Instant, signature: Option<ServerSignature>) {
        match self.leave {
            Some(LeaveProgress::Done) => return self.outputs.push(CoreOutput::Left),
            Some(_) => return,
            None => {}
        }
        self.leave = Some(LeaveProgress::AnnouncingLeaving(self.announcement_rounds()));
        {
            let mut table = self.table.lock();
            table.set_now(now);
            table.change_own(|own| {
                own.leave_intent = LeaveIntent::Leaving;
                if let Some(signature) = signature {
                    own.confirm_leave(signature);
                }
            });
            table.set_own_status(MemberStatus::Leaving);
        }
        self.broadcast_own_record();
        self.leave_step(now);
        self.flush_effects(now);
    }

    pub(super) fn has_left(&self) -> bool {
        matches!(self.leave, Some(LeaveProgress::AnnouncingLeft(_) | LeaveProgress::Done))
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leave.is_some()
    }

    pub(super) fn leave_step(&mut self, now: Instant) {
        let next = match self.leave {
            None | Some(LeaveProgress::Done) => return,
            Some(LeaveProgress::AnnouncingLeaving(0)) => {
                pool_log!(self.settings.pool, debug, "announced that this member leaves");
                let result = self.foca.leave_cluster(&mut self.effects);
                self.log_foca_error(result);
                let record = self.table.lock().own().encode();
                self.tell_servers(&[foca::Member::down(*self.foca.identity())], &[record]);
                self.table.lock().set_own_status(MemberStatus::Left);
                LeaveProgress::AnnouncingLeft(self.announcement_rounds())
            }
            Some(LeaveProgress::AnnouncingLeaving(steps)) => {
                self.gossip();
                LeaveProgress::AnnouncingLeaving(steps - 1)
            }
            Some(LeaveProgress::AnnouncingLeft(0)) => {
                self.outputs.push(CoreOutput::Left);
                LeaveProgress::Done
            }
            Some(LeaveProgress::AnnouncingLeft(steps)) => {
                self.gossip();
                LeaveProgress::AnnouncingLeft(steps - 1)
            }
        };
        self.leave = Some(next);
        match next {
            LeaveProgress::Done => {}
            // There are no members to inform.
            _ if self.foca.num_members() == 0 => self.leave_step(now),
            _ => self.timers.schedule(now + self.timing.leave_step, TimerTask::Leave),
        }
    }

    /// Gossip rounds per announcement. Each round reaches three more members, which spread it further: a pool four
    /// times as large needs one more round. Without other members there is nothing to announce.
    fn announcement_rounds(&self) -> u32 {
        match self.foca.num_members() {
            0 => 0,
            others => 2 + others.ilog2().div_ceil(2),
        }
    }
}
