//! Pauses of simulated processes. turmoil cannot skip a host, so the tasks of [`crate::tasks`] are held instead. Tasks that
//! libraries spawn go on, but they own no sockets.

use std::{
    cell::RefCell,
    collections::HashMap,
    future::poll_fn,
    task::{Poll, Waker},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::runtime::{Handle, Id};

thread_local! {
    /// The tasks that were woken in each paused runtime.
    static PAUSED: RefCell<HashMap<Id, Vec<Waker>>> = RefCell::default();
}

/// Holds the tasks of the caller's host for that time, while its clock goes on.
pub async fn pause_for(time: std::time::Duration) {
    let runtime = Handle::current().id();
    PAUSED.with_borrow_mut(|paused| paused.insert(runtime, Vec::new()));
    tokio::time::sleep(time).await;
    PAUSED.with_borrow_mut(|paused| paused.remove(&runtime)).into_iter().flatten().for_each(Waker::wake);
}

/// Makes a task of a simulated host obey its pauses.
pub(crate) fn pausable<T: 'static>(mut task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let mut runtime = None;
    Box::pin(poll_fn(move |context| {
        let runtime = *runtime.get_or_insert_with(|| Handle::current().id());
        let held =
            PAUSED.with_borrow_mut(|paused| paused.get_mut(&runtime).map(|woken| woken.push(context.waker().clone())));
        if held.is_some() { Poll::Pending } else { task.poll_unpin(context) }
    }))
}
