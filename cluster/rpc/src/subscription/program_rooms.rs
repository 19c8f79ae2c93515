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
    /// The data of stale reads, and the permissions of tokens.
    Other,
    /// Whatever has turned out not to exist. It is not refused, but removed when there is much of it.
    Missing,
}

impl ProgramRoom {
    /// The room of a subscription after an update.
    pub(super) fn after_update(self, is_absent: bool) -> Self {
        match self {
            _ if is_absent => Self::Missing,
            Self::Missing => Self::Other,
            room => room,
        }
    }
}

/// Reads of the HTTP API have begun as many subscriptions as they may.
#[derive(Debug)]
pub struct NoRoom;

/// The number of subscriptions in each room.
#[derive(Default)]
pub(super) struct ProgramRooms {
    lookups: usize,
    watches: usize,
    other: usize,
    missing: usize,
}

impl ProgramRooms {
    pub(super) fn total(&self) -> usize {
        self.lookups + self.watches + self.other + self.missing
    }

    pub(super) fn has_space(&self, room: ProgramRoom) -> bool {
        match room {
            ProgramRoom::Lookups => self.lookups < 64,
            ProgramRoom::Watches => self.watches < 1024,
            ProgramRoom::Other => self.other < 4096,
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
            ProgramRoom::Other => &mut self.other,
            ProgramRoom::Missing => &mut self.missing,
        }
    }
}
