//! A store in memory that behaves as the API's documentation describes, and sessions that use it.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    kv_pair::ApiKvPair,
    lock::{
        keys::LockKeys,
        stop_notice::StopNotice,
        store::{FailureKind, LockStore, ReadRequest, ReadResponse, ReadTarget, StoreFailure, StoreRequest},
    },
};

const LOCK_DELAY: Duration = Duration::from_secs(15);
/// A session that makes more is in a loop without a pause.
const MAX_REQUESTS: usize = 2000;

pub(super) struct FakeStore(watch::Sender<StoreContent>);

struct StoreContent {
    pairs: BTreeMap<String, ApiKvPair>,
    index: u64,
    /// Keys whose holder was lost, with the time until which they cannot be acquired.
    delayed: BTreeMap<String, Instant>,
}

impl FakeStore {
    pub(super) fn with(pairs: impl IntoIterator<Item = ApiKvPair>) -> Self {
        let pairs = pairs.into_iter().map(|pair| (pair.key.clone(), pair)).collect();
        Self(watch::Sender::new(StoreContent { pairs, index: 1, delayed: BTreeMap::new() }))
    }

    pub(super) fn pairs(&self) -> Vec<ApiKvPair> {
        self.0.borrow().pairs.values().cloned().collect()
    }

    /// A session that contends for the lock at `prefix`, which has up to `limit` holders.
    pub(super) fn session(&self, prefix: &str, limit: u64, id: &str) -> FakeSession<'_> {
        FakeSession {
            store: self,
            id: id.to_owned(),
            keys: LockKeys::new(prefix, limit, id),
            is_alive: Cell::new(true),
            opened_at: Instant::now(),
            notice: Cell::new(None),
            faults: RefCell::default(),
            requests: RefCell::default(),
        }
    }
}

impl StoreContent {
    fn apply(&mut self, session: &str, alive: bool, request: &StoreRequest) -> bool {
        match request {
            StoreRequest::Acquire { key, flags } => {
                let held = self.pairs.get(key).is_some_and(|pair| !pair.session.is_empty() && pair.session != session);
                let free = alive && !held && self.delayed.get(key).is_none_or(|until| *until <= Instant::now());
                if free {
                    self.put(key, |pair| (pair.flags, pair.session) = (*flags, session.to_owned()));
                }
                free
            }
            StoreRequest::Release { key, .. } => {
                let held = self.pairs.get(key).is_some_and(|pair| pair.session == session);
                if held {
                    self.put(key, |pair| pair.session.clear());
                }
                held
            }
            StoreRequest::Write { key, flags, value, index } => {
                let fits = self.pairs.get(key).map_or(0, |pair| pair.modify_index) == *index;
                if fits {
                    self.put(key, |pair| (pair.flags, pair.value) = (*flags, value.clone()));
                }
                fits
            }
            StoreRequest::Delete { key, index } => {
                let fits = index.is_none_or(|index| self.pairs.get(key).is_none_or(|pair| pair.modify_index == index));
                if fits {
                    self.index += 1;
                    self.pairs.remove(key);
                }
                fits
            }
        }
    }

    fn put(&mut self, key: &str, change: impl Fn(&mut ApiKvPair)) {
        self.index += 1;
        let pair = self
            .pairs
            .entry(key.to_owned())
            .or_insert_with(|| ApiKvPair { key: key.to_owned(), ..ApiKvPair::default() });
        change(pair);
        pair.modify_index = self.index;
    }

    fn lose(&mut self, session: &str, deletes: bool) {
        let held: Vec<String> =
            self.pairs.values().filter(|pair| pair.session == session).map(|pair| pair.key.clone()).collect();
        for key in held {
            self.put(&key, |pair| pair.session.clear());
            if deletes {
                self.pairs.remove(&key);
            }
            self.delayed.insert(key, Instant::now() + LOCK_DELAY);
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum RequestFault {
    DelayMillis(u64),
    AgentAway,
    Temporary,
    Permanent,
}

pub(super) struct FakeSession<'a> {
    store: &'a FakeStore,
    id: String,
    pub(super) keys: LockKeys,
    is_alive: Cell<bool>,
    pub(super) opened_at: Instant,
    notice: Cell<Option<StopNotice>>,
    faults: RefCell<VecDeque<RequestFault>>,
    /// Each with the milliseconds since the session was opened.
    requests: RefCell<Vec<(u128, String)>>,
}

impl FakeSession<'_> {
    /// Sets the faults of the next requests, one for each.
    pub(super) fn inject(&self, faults: impl IntoIterator<Item = RequestFault>) {
        self.faults.borrow_mut().extend(faults);
    }

    /// Has the agent announce its stop, with a grace of this many seconds.
    pub(super) fn announce_stop(&self, seconds: u64) {
        let now = Instant::now();
        self.notice.set(Some(StopNotice { grace: Duration::from_secs(seconds), announced_after: now, heard_at: now }));
    }

    /// Ends the session without notice. Its keys are released, and those of a semaphore are deleted.
    pub(super) fn lose(&self) {
        self.is_alive.set(false);
        self.store.0.send_modify(|content| content.lose(&self.id, self.keys.is_semaphore()));
    }

    pub(super) fn take_requests(&self) -> Vec<String> {
        self.requests.take().into_iter().map(|(_, text)| text).collect()
    }

    /// The times of the requests that begin with `verb`, followed by the current time, in milliseconds.
    pub(super) fn timeline(&self, verb: &str) -> Vec<u128> {
        let requests = self.requests.take().into_iter().filter(|(_, text)| text.starts_with(verb));
        requests.map(|(time, _)| time).chain([self.opened_at.elapsed().as_millis()]).collect()
    }

    async fn transmit(&self, text: String) -> Result<(), StoreFailure> {
        self.requests.borrow_mut().push((self.opened_at.elapsed().as_millis(), text));
        assert!(self.requests.borrow().len() < MAX_REQUESTS, "it never ends");
        let fault = self.faults.borrow_mut().pop_front();
        let kind = match fault {
            None => return Ok(()),
            Some(RequestFault::DelayMillis(time)) => {
                sleep(Duration::from_millis(time)).await;
                return Ok(());
            }
            Some(RequestFault::AgentAway) => FailureKind::AgentAway,
            Some(RequestFault::Temporary) => FailureKind::Temporary,
            Some(RequestFault::Permanent) => FailureKind::Permanent,
        };
        Err(StoreFailure { text: "away".into(), kind })
    }
}

impl LockStore for FakeSession<'_> {
    async fn read(&self, request: ReadRequest) -> Result<ReadResponse, StoreFailure> {
        let (verb, key) = match &request.target {
            ReadTarget::Key(key) => ("read", key),
            ReadTarget::Prefix(key) => ("list", key),
        };
        let mode = if request.is_consistent { "consistent " } else { "" };
        self.transmit(format!("{mode}{verb} {key}")).await?;
        let mut changes = self.store.0.subscribe();
        let _has_changed =
            timeout(request.wait, changes.wait_for(|content| content.index > request.after)).await.is_ok();
        let mut pairs = self.store.pairs();
        pairs.retain(|pair| if verb == "list" { pair.key.starts_with(key) } else { pair.key == *key });
        Ok(ReadResponse { index: self.store.0.borrow().index, pairs })
    }

    async fn change(&self, request: StoreRequest) -> Result<bool, StoreFailure> {
        self.transmit(describe(&request)).await?;
        Ok(self.store.0.send_if_modified(|content| content.apply(&self.id, self.is_alive.get(), &request)))
    }

    async fn renew(&self) -> Result<bool, StoreFailure> {
        self.transmit("renew".to_owned()).await?;
        Ok(self.is_alive.get())
    }

    fn lock_delay(&self) -> Duration {
        LOCK_DELAY
    }

    fn stop_notice(&self) -> Option<StopNotice> {
        self.notice.get()
    }
}

fn describe(request: &StoreRequest) -> String {
    match request {
        StoreRequest::Acquire { key, flags } => format!("acquire {key} {flags}"),
        StoreRequest::Release { key, flags } => format!("release {key} {flags}"),
        StoreRequest::Write { key, flags, value, index } => {
            format!("write {key} {flags} {} at {index}", String::from_utf8_lossy(value))
        }
        StoreRequest::Delete { key, index } => format!("delete {key} at {index:?}"),
    }
}
