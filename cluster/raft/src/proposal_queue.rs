//! Passes proposals to openraft in batches.
//!
//! Much of a write's cost is that of its batch: a round of openraft's core, a sync, a new version of the catalog. But the
//! runtime runs a task as soon as it is woken, so the core would get each proposal alone, while other requests wait to be
//! read. This queue lets those run first. It has no timer, and a lone proposal bypasses it.
//!
//! Waiting for the batch before would leave CPUs idle, and a Raft core that yields between writes would delay its ticks.

use std::sync::Arc;

use openraft::{impls::ProgressResponder, raft::ClientWriteResult};
use tokio::{runtime::Handle, sync::mpsc};
use usher_platform::supervisor;

use super::{
    Raft,
    types::{Proposal, TypeConfig},
};

/// Capacity of the queue, and so the size of the largest batch. At the limit proposers wait.
pub(super) const MAX_QUEUED: usize = 1024;

type WriteResult = ClientWriteResult<TypeConfig>;

/// The proposers' end of the queue. Its task ends when the last clone is dropped.
#[derive(Clone)]
pub(super) struct ProposalQueue(Arc<QueueInner>);

struct QueueInner {
    raft: Raft,
    sender: mpsc::Sender<QueuedProposal>,
    /// Each proposer holds a clone while it waits for its result.
    waiting: Arc<()>,
}

struct QueuedProposal {
    proposal: Proposal,
    responder: ProgressResponder<TypeConfig, WriteResult>,
}

impl ProposalQueue {
    /// Starts the queue on the runtime of the proposers, whose tasks it lets run first.
    pub(super) fn start(raft: Raft, proposers: &Handle) -> Self {
        let (sender, queue) = mpsc::channel(MAX_QUEUED);
        proposers.spawn(supervisor::essential("raft-proposals", submit_batches(raft.clone(), queue)));
        Self(Arc::new(QueueInner { raft, sender, waiting: Arc::default() }))
    }

    /// Waits until the proposal is applied or refused; `None` if Raft stops first.
    pub(super) async fn write(&self, proposal: Proposal) -> Option<WriteResult> {
        let QueueInner { raft, sender, waiting } = &*self.0;
        let (responder, result) = ProgressResponder::complete_only();
        let is_alone = Arc::strong_count(waiting) == 1;
        let _waiting = waiting.clone();
        if is_alone {
            // Waking the queue's task would also wake an idle thread of the runtime.
            raft.client_write_ff(proposal, Some(responder)).await.ok()?;
        } else {
            sender.send(QueuedProposal { proposal, responder }).await.ok()?;
        }
        result.await.ok()
    }
}

async fn submit_batches(raft: Raft, mut queue: mpsc::Receiver<QueuedProposal>) {
    while let Some(first) = queue.recv().await {
        tokio::task::yield_now().await;
        // openraft joins the proposals that it finds waiting.
        let others = (0..queue.len()).map_while(|_| queue.try_recv().ok());
        for QueuedProposal { proposal, responder } in std::iter::once(first).chain(others) {
            // On an error the responder is dropped, which tells the proposer.
            let _stopped = raft.client_write_ff(proposal, Some(responder)).await;
        }
    }
}
