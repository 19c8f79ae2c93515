//! Limits the subscriptions that reads of the HTTP API begin. They do not count against those for DNS, and so evict none. A
//! sweep over all services fills the room for lookups, and not the agent with the whole catalog. Pure.

use serde::{Deserialize, Serialize};

/// The quota that a subscription counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProgramRoom {
    /// Services of plain reads that must be current.
    Lookups,
    /// Services of such blocking queries.
    Watches,
    /// Services and nodes of stale reads.
    StaleReads,
    /// The permissions of the readers' tokens.
    Tokens,
    /// A subscription of any room counts here instead while its data does not exist. These are not refused, but removed.
    Missing,
}

/// Reads of the HTTP API have begun as many subscriptions as they may.
#[derive(Debug)]
pub struct NoRoom;

/// The number of subscriptions in each room.
#[derive(Default)]
pub(super) struct ProgramRooms {
    lookups: usize,
    watches: usize,
    stale_reads: usize,
    tokens: usize,
    missing: usize,
}

impl ProgramRooms {
    pub(super) fn total(&self) -> usize {
        self.lookups + self.watches + self.stale_reads + self.tokens + self.missing
    }

    pub(super) fn has_space(&self, room: ProgramRoom) -> bool {
        match room {
            ProgramRoom::Lookups => self.lookups < 64,
            ProgramRoom::Watches => self.watches < 1024,
            ProgramRoom::StaleReads => self.stale_reads < 4096,
            ProgramRoom::Tokens => self.tokens < 4096,
            ProgramRoom::Missing => self.missing < 1024,
        }
    }

    /// Moves a subscription between rooms; `None` is outside of them.
    pub(super) fn change(&mut self, from: Option<ProgramRoom>, to: Option<ProgramRoom>) {
        from.into_iter().for_each(|room| *self.count(room) -= 1);
        to.into_iter().for_each(|room| *self.count(room) += 1);
    }

    fn count(&mut self, room: ProgramRoom) -> &mut usize {
        match room {
            ProgramRoom::Lookups => &mut self.lookups,
            ProgramRoom::Watches => &mut self.watches,
            ProgramRoom::StaleReads => &mut self.stale_reads,
            ProgramRoom::Tokens => &mut self.tokens,
            ProgramRoom::Missing => &mut self.missing,
        }
    }
}
