//! Fatal failure of Raft: the first part that fails reports the reason, and everything that waits for it receives it.

use tokio::sync::watch;

/// Holds the first reason reported. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct FailureReport(watch::Sender<Option<String>>);

impl FailureReport {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    /// Reports a reason, unless there is one already.
    pub(super) fn report(&self, reason: &str) {
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                tracing::error!(target: "agent.server.raft", "Raft cannot continue: {reason}");
                *first = Some(reason.to_owned());
            }
            is_first
        });
    }

    /// The reason, if there is one.
    pub(super) fn reason(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// Waits until a reason is reported.
    pub(super) async fn wait(&self) -> String {
        let mut receiver = self.0.subscribe();
        loop {
            if let Some(reason) = receiver.borrow_and_update().clone() {
                return reason;
            }
            // `self` holds the sender, so the channel cannot close during the wait.
            if receiver.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}
