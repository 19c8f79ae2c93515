//! Supervises the tasks and threads that last as long as the agent, so that none dies unnoticed.
//!
//! ```text
//!   panic in a `restarting` task ─► runs again after a pause; `last_panics` ─► a condition
//!   panic in an `essential` task or in a thread ─► `wait_for_fatal_panic` ─► the agent exits with a message
//! ```
//!
//! A task is essential if it owns state or sockets that cannot be rebuilt. Until [`install`] is called, as in tests, every
//! panic unwinds as usual.

use std::{
    collections::BTreeMap,
    io,
    panic::{self, AssertUnwindSafe},
    sync::{
        LazyLock, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::sync::watch;

use crate::backoff::Backoff;

/// Pauses before a task runs again. They grow, so that a task that always panics does not fill the log.
const RESTART_PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

static IS_INSTALLED: AtomicBool = AtomicBool::new(false);
static LAST_PANICS: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());
static FATAL_PANIC: LazyLock<watch::Sender<Option<FatalPanic>>> = LazyLock::new(watch::Sender::default);

/// A panic that the agent cannot recover from.
#[derive(Clone, Debug, thiserror::Error)]
#[error("The agent exits because its task {task:?} has panicked. This is a bug: please report it with the log")]
pub struct FatalPanic {
    task: String,
}

/// Has tasks restart after a panic, and records where and when panics occur.
pub fn install() {
    IS_INSTALLED.store(true, Ordering::Relaxed);
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        // Without the message, which may have data of users.
        let location = panic.location().map(|location| (location.to_string(), Instant::now()));
        LAST_PANICS.lock().unwrap_or_else(PoisonError::into_inner).extend(location);
        print(panic);
    }));
}

/// The time of the last panic at each source location since [`install`], supervised or not.
pub fn last_panics() -> BTreeMap<String, Instant> {
    LAST_PANICS.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Waits until an essential task or a thread has panicked.
pub async fn wait_for_fatal_panic() -> FatalPanic {
    let mut panics = FATAL_PANIC.subscribe();
    loop {
        if let Some(first) = panics.borrow_and_update().clone() {
            return first;
        }
        // The sender is static, so this cannot fail.
        let _changed = panics.changed().await;
    }
}

/// A task that calls `run` with a clone of `state`, and again after each panic.
pub fn restarting<S, F>(name: &'static str, state: S, run: impl Fn(S) -> F + Send + 'static) -> BoxFuture<'static, ()>
where
    S: Clone + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    restart_on_panic(name, Box::new(move || run(state.clone()).boxed())).boxed()
}

async fn restart_on_panic(name: &'static str, start: Box<dyn Fn() -> BoxFuture<'static, ()> + Send>) {
    let mut pauses = RESTART_PAUSES;
    loop {
        let task = start();
        let attempt = async {
            inject_panic(name);
            task.await;
        };
        match AssertUnwindSafe(attempt).catch_unwind().await {
            Ok(()) => return,
            Err(reason) if !IS_INSTALLED.load(Ordering::Relaxed) => panic::resume_unwind(reason),
            Err(_) => tracing::error!(target: "agent", task = name, "A task has panicked, restarting it"),
        }
        pauses.wait().await;
    }
}

/// A task whose panic ends the agent.
pub fn essential<T: 'static>(
    name: &'static str,
    task: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, T> {
    let task = task.boxed();
    Box::pin(async move {
        let _guard = PanicGuard(name);
        inject_panic(name);
        task.await
    })
}

/// Starts a thread whose panic ends the agent.
pub fn spawn_thread<T: Send + 'static>(
    name: impl Into<String>,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let name = name.into();
    thread::Builder::new().name(name.clone()).spawn(move || {
        let _guard = PanicGuard(&name);
        inject_panic(&name);
        work()
    })
}

/// Reports a fatal panic of the task with this name if it is dropped by unwinding.
struct PanicGuard<'n>(&'n str);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            FATAL_PANIC.send_modify(|first| _ = first.get_or_insert_with(|| FatalPanic { task: self.0.to_owned() }));
        }
    }
}

/// In a debug build, panics at the first start of the task that `USHER_INJECT_PANIC` names.
fn inject_panic(name: &str) {
    static IS_SPENT: AtomicBool = AtomicBool::new(false);
    let is_due = cfg!(debug_assertions)
        && std::env::var_os("USHER_INJECT_PANIC").is_some_and(|named| named == name)
        && !IS_SPENT.swap(true, Ordering::Relaxed);
    assert!(!is_due, "injected panic");
}
