//! This agent's writes, by the history of the log they went to.

use tokio::sync::watch;

/// Writes of this agent since its servers have their history. Another cluster has another log, whose indexes begin
/// anew.
#[derive(Clone, Copy, Debug, Default)]
pub struct HistoryWrites {
    /// Number of histories before this one.
    history: u64,
    pub(super) last_index: u64,
}

impl HistoryWrites {
    /// Whether the servers are of the cluster that this agent had at its start.
    pub(super) fn is_first_history(self) -> bool {
        self.history == 0
    }
}

/// The writes in the servers' current history.
#[derive(Default)]
pub(super) struct WriteHistory(watch::Sender<HistoryWrites>);

impl WriteHistory {
    /// The writes so far. A write that begins now belongs to their history.
    pub(super) fn current(&self) -> HistoryWrites {
        *self.0.borrow()
    }

    /// Begins another history, without writes.
    pub(super) fn begin_next(&self) {
        self.0.send_modify(|writes| *writes = HistoryWrites { history: writes.history + 1, last_index: 0 });
    }

    /// Records a write that began at `begun`.
    pub(super) fn record(&self, begun: HistoryWrites, index: u64) {
        self.0.send_if_modified(|writes| {
            if writes.history == begun.history {
                writes.last_index = writes.last_index.max(index);
            }
            false
        });
    }

    /// Waits until servers of another cluster take the place of those that were known at `begun`.
    pub(super) async fn wait_for_next(&self, begun: HistoryWrites) {
        let mut writes = self.0.subscribe();
        // The sender is in `self`.
        let _ = writes.wait_for(|writes| writes.history != begun.history).await;
    }
}
