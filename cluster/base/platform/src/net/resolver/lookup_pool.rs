//! Runs blocking lookups on a bounded number of threads, so that a slow name delays no other.
//!
//! A lookup cannot be cancelled, and takes 5 s or more for each name server that is down. Therefore:
//!
//! - all callers of a name share one lookup;
//! - names whose last lookup was slow have threads of their own;
//! - callers get the previous addresses of a name while a slow lookup runs.

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tokio::{
    runtime::{Builder, Runtime},
    sync::watch,
    time::timeout,
};

use crate::net::resolve_error::ResolveError;

/// Maximum number of names whose result is kept, or whose lookup is waiting for a thread.
pub(super) const MAX_NAMES: usize = 16_384;
/// Maximum number of threads for names that were slow, and for all others. Idle threads end after 10 s.
const MAX_SLOW_THREADS: usize = 256;
const MAX_THREADS: usize = 2048;
/// Stack size of these threads. The C library takes up to 64 KiB at once.
const STACK_BYTES: usize = 512 * 1024;
/// Time for which a result is used without another lookup. The C library does not return the TTL.
const FRESH_TIME: Duration = Duration::from_secs(1);
/// Duration after which a lookup is slow.
const SLOW_TIME: Duration = Duration::from_millis(250);
/// Maximum age of the addresses that are used during a slow lookup.
const MAX_STALE_TIME: Duration = Duration::from_secs(300);

type LookupResult = Result<Vec<SocketAddr>, ResolveError>;
type BlockingLookup = dyn Fn(&str) -> LookupResult + Send + Sync;

pub(super) struct LookupPool {
    lookup: Arc<BlockingLookup>,
    names: Arc<Mutex<HashMap<String, NameState>>>,
    /// Runtimes that serve only as thread pools. No lookup keeps the agent's own runtime from shutting down.
    threads: Result<Runtime, Arc<io::Error>>,
    slow_threads: Result<Runtime, Arc<io::Error>>,
}

#[derive(Default)]
struct NameState {
    finished: Option<FinishedLookup>,
    running: Option<RunningLookup>,
}

struct FinishedLookup {
    result: LookupResult,
    at: Instant,
    was_slow: bool,
}

#[derive(Clone)]
struct RunningLookup {
    result: watch::Receiver<Option<LookupResult>>,
    started: Instant,
}

impl LookupPool {
    pub(super) fn new(lookup: impl Fn(&str) -> LookupResult + Send + Sync + 'static) -> Self {
        Self {
            lookup: Arc::new(lookup),
            names: Arc::default(),
            threads: thread_pool(MAX_THREADS),
            slow_threads: thread_pool(MAX_SLOW_THREADS),
        }
    }

    pub(super) async fn lookup(&self, name: &str) -> LookupResult {
        let (running, previous) = {
            let mut names = lock(&self.names);
            let state = state_of(&mut names, name)?;
            let finished = state.finished.as_ref();
            if let Some(fresh) = finished.filter(|it| it.at.elapsed() < FRESH_TIME) {
                return fresh.result.clone();
            }
            let running = match &state.running {
                Some(running) => running.clone(),
                None => self.start(name, finished.is_some_and(|it| it.was_slow))?,
            };
            let usable = finished.filter(|it| it.result.is_ok() && it.at.elapsed() < MAX_STALE_TIME);
            let previous = usable.map(|it| it.result.clone());
            state.running = Some(running.clone());
            (running, previous)
        };
        match previous {
            None => running.finish().await,
            Some(previous) => {
                let time_limit = SLOW_TIME.saturating_sub(running.started.elapsed());
                timeout(time_limit, running.finish()).await.unwrap_or(previous)
            }
        }
    }

    fn start(&self, name: &str, is_slow: bool) -> Result<RunningLookup, ResolveError> {
        let threads = if is_slow { &self.slow_threads } else { &self.threads };
        let threads = threads.as_ref().map_err(|error| ResolveError::Io(error.clone()))?;
        let (sender, result) = watch::channel(None);
        let lookup = self.lookup.clone();
        let names = self.names.clone();
        let name = name.to_owned();
        threads.spawn_blocking(move || {
            let started = Instant::now();
            let result = lookup(&name);
            let was_slow = started.elapsed() >= SLOW_TIME;
            let finished = FinishedLookup { result: result.clone(), at: Instant::now(), was_slow };
            lock(&names).insert(name, NameState { finished: Some(finished), running: None });
            sender.send_replace(Some(result));
        });
        Ok(RunningLookup { result, started: Instant::now() })
    }
}

impl RunningLookup {
    async fn finish(mut self) -> LookupResult {
        match self.result.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(result)) => result.clone(),
            Ok(None) | Err(_) => Err(ResolveError::Unavailable),
        }
    }
}

fn state_of<'n>(names: &'n mut HashMap<String, NameState>, name: &str) -> Result<&'n mut NameState, ResolveError> {
    if names.len() >= MAX_NAMES && !names.contains_key(name) {
        names.retain(|_, state| state.running.is_some());
        if names.len() >= MAX_NAMES {
            return Err(ResolveError::TooManyNames);
        }
    }
    Ok(names.entry(name.to_owned()).or_default())
}

fn thread_pool(max_threads: usize) -> Result<Runtime, Arc<io::Error>> {
    let mut builder = Builder::new_current_thread();
    builder.max_blocking_threads(max_threads).thread_stack_size(STACK_BYTES).thread_name("resolver");
    builder.build().map_err(Arc::new)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::{
        RwLock,
        atomic::{AtomicU16, Ordering},
    };

    use futures_util::{FutureExt as _, future::join_all};

    use super::*;

    /// A pool whose lookups return their number as the port. Those of `slow*` names block while the gate is locked.
    /// The receiver has the number of lookups that have begun.
    fn pool() -> (&'static LookupPool, &'static RwLock<()>, watch::Receiver<usize>) {
        let gate: &'static RwLock<()> = Box::leak(Box::default());
        let count = AtomicU16::new(0);
        let (sender, begun) = watch::channel(0);
        let pool = LookupPool::new(move |name| {
            sender.send_modify(|lookups| *lookups += 1);
            let _open = name.starts_with("slow").then(|| gate.read().unwrap());
            let number = count.fetch_add(1, Ordering::Relaxed) + 1;
            if name == "missing" { Err(ResolveError::Unknown) } else { Ok(vec![([10, 0, 0, 1], number).into()]) }
        });
        // A runtime cannot be dropped in a test's runtime.
        (Box::leak(Box::new(pool)), gate, begun)
    }

    fn age(pool: &LookupPool, name: &str, time: Duration) {
        lock(&pool.names).get_mut(name).unwrap().finished.as_mut().unwrap().at -= time;
    }

    fn block_on<T>(work: impl Future<Output = T>) -> T {
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async { timeout(Duration::from_secs(60), work).await.unwrap() })
    }

    #[test]
    fn slow_names_delay_no_other_and_callers_share_a_lookup() {
        let (pool, gate, _) = pool();
        let closed = gate.write().unwrap();
        let names: Vec<String> = (0..200).map(|number| format!("slow{}", number % 50)).collect();
        let mut slow = Box::pin(join_all(names.iter().map(|name| pool.lookup(name).boxed())));
        assert!(block_on(timeout_at_once(&mut slow)));
        assert_eq!(block_on(pool.lookup("quick")).unwrap()[0].port(), 1);
        assert!(matches!(block_on(pool.lookup("missing")), Err(ResolveError::Unknown)));
        drop(closed);
        let last = block_on(slow).into_iter().map(|result| result.unwrap()[0].port()).max();
        assert_eq!(last, Some(52));
    }

    async fn timeout_at_once(work: impl Future) -> bool {
        timeout(Duration::from_millis(1), work).await.is_err()
    }

    #[test]
    fn the_previous_addresses_are_used_during_a_slow_lookup() {
        let (pool, gate, mut begun) = pool();
        assert_eq!(block_on(pool.lookup("slow")).unwrap()[0].port(), 1);
        age(pool, "slow", FRESH_TIME);
        let closed = gate.write().unwrap();
        assert_eq!(block_on(pool.lookup("slow")).unwrap()[0].port(), 1);
        // The duration of a lookup counts from the moment at which it gets a thread.
        block_on(begun.wait_for(|lookups| *lookups == 2)).unwrap();
        let running = lock(&pool.names)["slow"].running.clone().unwrap();
        assert!(block_on(async { timeout(SLOW_TIME, running.clone().finish()).await }).is_err());
        drop(closed);
        block_on(running.finish()).unwrap();
        assert_eq!(block_on(pool.lookup("slow")).unwrap()[0].port(), 2);
        assert!(lock(&pool.names)["slow"].finished.as_ref().unwrap().was_slow);
    }

    #[test]
    fn a_full_table_forgets_finished_names_only() {
        let (_sender, result) = watch::channel(None);
        let running = || Some(RunningLookup { result: result.clone(), started: Instant::now() });
        let busy = |number: usize| (number.to_string(), NameState { finished: None, running: running() });
        let mut names: HashMap<_, _> = (0..MAX_NAMES).map(busy).collect();
        assert!(matches!(state_of(&mut names, "new"), Err(ResolveError::TooManyNames)));
        state_of(&mut names, "7").unwrap().running = None;
        assert!(state_of(&mut names, "new").is_ok());
        assert_eq!(names.len(), MAX_NAMES);
    }
}
