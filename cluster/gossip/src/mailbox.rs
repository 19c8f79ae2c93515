//! Requests to a task that may end at any time.

use tokio::sync::{mpsc, oneshot};

/// Sends a request to a task, and returns its reply. `None`: the task has ended without one.
pub(crate) async fn ask<M, T>(task: &mpsc::Sender<M>, request: impl FnOnce(oneshot::Sender<T>) -> M) -> Option<T> {
    let (sender, mut reply) = oneshot::channel();
    task.reserve().await.ok()?.send(request(sender));
    tokio::select! {
        reply = &mut reply => reply.ok(),
        // A request that arrives while the task ends stays in the channel, which keeps its reply pending.
        () = task.closed() => reply.try_recv().ok(),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::{mpsc, oneshot};

    use super::ask;

    #[test]
    fn a_request_that_arrives_while_the_task_ends_has_no_reply() {
        let (task, requests) = mpsc::channel::<oneshot::Sender<()>>(1);
        let while_ending = |reply| {
            drop(requests);
            reply
        };
        assert_eq!(ask(&task, while_ending).now_or_never(), Some(None));
    }

    #[tokio::test]
    async fn the_last_reply_of_a_task_arrives() {
        let (task, mut requests) = mpsc::channel::<oneshot::Sender<u8>>(1);
        tokio::spawn(async move { requests.recv().await.unwrap().send(7) });
        assert_eq!(ask(&task, |reply| reply).await, Some(7));
    }
}
