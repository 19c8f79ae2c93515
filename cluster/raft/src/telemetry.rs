//! Raft metrics that dashboards for Consul read: changes of leadership, number of commands, and their duration by type.
//! Durations are in milliseconds, as Consul's are.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use metrics::{Counter, Histogram, counter, histogram};
use openraft::ServerState;
use usher_catalog::command::Command;

/// Metric handles, looked up once, since every write records some.
static COMMAND_METRICS: LazyLock<CommandMetrics> = LazyLock::new(|| CommandMetrics {
    apply: counter!("raft.apply"),
    commit: histogram!("raft.commitTime"),
    register: histogram!("catalog.register"),
    deregister: histogram!("catalog.deregister"),
    key: histogram!("kvs.apply"),
    transaction: histogram!("txn.apply"),
    session: histogram!("session.apply"),
    query: histogram!("prepared_query.apply"),
    acl: histogram!("acl.apply"),
});

struct CommandMetrics {
    apply: Counter,
    commit: Histogram,
    register: Histogram,
    deregister: Histogram,
    key: Histogram,
    transaction: Histogram,
    session: Histogram,
    query: Histogram,
    acl: Histogram,
}

/// Histogram for the duration of such commands; `None` if Consul has none.
pub(super) fn command_histogram(command: &Command) -> Option<&'static Histogram> {
    let metrics = &*COMMAND_METRICS;
    match command {
        Command::Register(_) => Some(&metrics.register),
        Command::Deregister(_) => Some(&metrics.deregister),
        Command::Key(_) => Some(&metrics.key),
        Command::Transaction(_) => Some(&metrics.transaction),
        Command::Session(_) => Some(&metrics.session),
        Command::Query(_) => Some(&metrics.query),
        Command::Access(_) => Some(&metrics.acl),
        _ => None,
    }
}

/// Records a committed and applied command.
pub(super) fn record_commit(kind: Option<&Histogram>, took: Duration) {
    let milliseconds = took.as_secs_f64() * 1e3;
    COMMAND_METRICS.apply.increment(1);
    COMMAND_METRICS.commit.record(milliseconds);
    kind.into_iter().for_each(|kind| kind.record(milliseconds));
}

/// Registers counters at 0, since dashboards tell 0 from a missing metric.
pub(super) fn register_metrics() {
    for name in ["raft.apply", "raft.state.leader", "raft.state.candidate", "raft.state.follower"] {
        counter!(name).increment(0);
    }
    let _ = histogram!("raft.leader.lastContact");
}

/// Share of time that a thread is busy. Recorded about once a second while it works.
pub(super) struct ThreadSaturation {
    histogram: Histogram,
    since: Instant,
    worked: Duration,
}

impl ThreadSaturation {
    /// For the log's writer thread, which mostly waits for the disk.
    pub(super) fn of_the_log() -> Self {
        Self::of(histogram!("raft.thread.main.saturation"))
    }

    /// For the application of commands.
    pub(super) fn of_the_state() -> Self {
        Self::of(histogram!("raft.thread.fsm.saturation"))
    }

    fn of(histogram: Histogram) -> Self {
        Self { histogram, since: Instant::now(), worked: Duration::ZERO }
    }

    /// Adds the time since `begun` as busy.
    pub(super) fn record_work(&mut self, begun: Instant) {
        let now = Instant::now();
        self.worked += now - begun;
        let passed = now - self.since;
        if passed >= Duration::from_secs(1) {
            self.histogram.record(self.worked.as_secs_f64() / passed.as_secs_f64());
            (self.since, self.worked) = (now, Duration::ZERO);
        }
    }
}

/// Counts a change of this server's Raft state.
pub(super) fn count_state_change(state: ServerState) {
    match state {
        ServerState::Leader => counter!("raft.state.leader").increment(1),
        ServerState::Candidate => counter!("raft.state.candidate").increment(1),
        ServerState::Follower => counter!("raft.state.follower").increment(1),
        ServerState::Learner | ServerState::Shutdown => {}
    }
}
