//! Observer of events inside the code under test. Checks at once the invariants that need no other data. One for each
//! thread, created by `cluster`.

use std::cell::RefCell;

use usher_raft::simulated::{self, RaftEvent};

use super::invariants::{one_leader::OneLeader, state_machine::StateMachineSafety};

thread_local! {
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

/// Events of all servers so far.
#[derive(Debug, Default)]
pub(super) struct Observer {
    leaders: OneLeader,
    applied: StateMachineSafety,
    violations: Vec<String>,
}

impl Observer {
    fn see(&mut self, event: RaftEvent) {
        let result = match event {
            RaftEvent::Leader { term, id } => self.leaders.see(term, id),
            RaftEvent::Applied { index, checksum } => self.applied.see(index, checksum),
        };
        self.violations.extend(result.err());
    }

    /// Number of terms with a leader, and the last index applied.
    pub(super) fn progress(&self) -> (usize, u64) {
        (self.leaders.terms(), self.applied.last())
    }

    /// Takes the violations since the last call.
    pub(super) fn take_violations(&mut self) -> Vec<String> {
        std::mem::take(&mut self.violations)
    }
}

/// Starts to observe this thread.
pub(super) fn begin() {
    OBSERVER.set(Some(Observer::default()));
    simulated::set_observer(|event| observe(|it| it.see(event)));
}

/// Calls this thread's observer, if there is one.
pub(super) fn observe<T: Default>(tell: impl FnOnce(&mut Observer) -> T) -> T {
    OBSERVER.with_borrow_mut(|observer| observer.as_mut().map(tell)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_leaders_of_a_term_and_two_entries_of_an_index_are_seen() {
        let mut observer = Observer::default();
        for (term, id) in [(1, 7), (1, 7), (2, 8)] {
            observer.see(RaftEvent::Leader { term, id });
        }
        observer.see(RaftEvent::Applied { index: 1, checksum: 5 });
        observer.see(RaftEvent::Applied { index: 1, checksum: 5 });
        assert_eq!(observer.take_violations(), Vec::<String>::new());
        observer.see(RaftEvent::Leader { term: 1, id: 8 });
        observer.see(RaftEvent::Applied { index: 1, checksum: 6 });
        assert_eq!(observer.take_violations().len(), 2);
        assert_eq!(observer.progress(), (2, 1));
    }
}
