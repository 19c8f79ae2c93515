//! The open connections of a forward: their number, traffic and age.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::task::AbortHandle;

use crate::{
    Instance, Traffic,
    relay::{KeepaliveTrigger, TrafficCounter},
};

/// An open connection, shared by its task and the table.
#[derive(Debug, Default)]
pub(crate) struct Connection {
    /// The client's address; `None` over a unix socket.
    pub(crate) client: Option<SocketAddr>,
    /// The instance that has accepted the connection.
    pub(crate) instance: Mutex<Option<Arc<Instance>>>,
    pub(crate) traffic: TrafficCounter,
    pub(crate) keepalive: KeepaliveTrigger,
}

struct TableEntry {
    connection: Arc<Connection>,
    /// `None` until the task is spawned.
    task: Option<AbortHandle>,
    /// The traffic at the last check, and since when it has been the same.
    last_traffic: Traffic,
    idle_since: Instant,
}

/// All open connections of a forward.
#[derive(Default)]
pub(crate) struct ConnectionTable(Mutex<ConnectionEntries>);

#[derive(Default)]
struct ConnectionEntries {
    by_id: HashMap<u64, TableEntry>,
    next_id: u64,
    is_closed: bool,
}

impl ConnectionTable {
    /// Adds a connection and returns its ID; `None` if there are `max` connections already.
    pub(crate) fn insert(&self, connection: Arc<Connection>, max: usize) -> Option<u64> {
        let mut entries = self.0.lock();
        if entries.by_id.len() >= max {
            return None;
        }
        let id = entries.next_id;
        entries.next_id += 1;
        let last_traffic = Traffic::default();
        let idle_since = Instant::now();
        entries.by_id.insert(id, TableEntry { connection, task: None, last_traffic, idle_since });
        Some(id)
    }

    /// Sets the task that is aborted to close the connection.
    pub(crate) fn set_task(&self, id: u64, task: AbortHandle) {
        let mut entries = self.0.lock();
        if entries.is_closed {
            task.abort();
        } else if let Some(entry) = entries.by_id.get_mut(&id) {
            entry.task = Some(task);
        }
    }

    /// Removes a connection that has ended.
    pub(crate) fn remove(&self, id: u64) {
        let entry = self.0.lock().by_id.remove(&id);
        // Not dropped under the lock.
        drop(entry);
    }

    /// Calls `visit` for each connection.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&Connection)) {
        self.0.lock().by_id.values().for_each(|entry| visit(&entry.connection));
    }

    /// Closes the connections that `is_closed` selects, and returns their number.
    pub(crate) fn close(&self, is_closed: impl Fn(&Connection) -> bool) -> usize {
        let entries = self.0.lock();
        let selected = entries.by_id.values().filter(|entry| is_closed(&entry.connection));
        selected.filter_map(|entry| entry.task.as_ref()).map(AbortHandle::abort).count()
    }

    /// Closes all connections, and those that are accepted later.
    pub(crate) fn close_all(&self) {
        self.0.lock().is_closed = true;
        self.close(|_| true);
    }

    /// Closes the connections without traffic for `idle_timeout`.
    pub(crate) fn close_idle(&self, now: Instant, idle_timeout: Duration) {
        for entry in self.0.lock().by_id.values_mut() {
            let traffic = entry.connection.traffic.get();
            if traffic != entry.last_traffic {
                (entry.last_traffic, entry.idle_since) = (traffic, now);
            } else if now.duration_since(entry.idle_since) >= idle_timeout {
                entry.task.iter().for_each(AbortHandle::abort);
            }
        }
    }
}
