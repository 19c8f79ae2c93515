//! The lasting faults of one agent. Any part raises and clears them; `usher status`, the UI and a metric show them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// Delay of the kinds that also occur for a moment in normal operation.
const LASTING: Duration = Duration::from_secs(5);
const AT_ONCE: Duration = Duration::ZERO;

macro_rules! condition_kinds {
    ($($variant:ident = $name:literal, $delay:expr;)*) => {
        /// A kind of fault. `docs/conditions.md` describes each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ConditionKind {
            $($variant,)*
        }

        impl ConditionKind {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Its name in gossip, metrics and the API.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Time for which it has to be raised before it is active.
            fn delay(self) -> Duration {
                match self {
                    $(Self::$variant => $delay,)*
                }
            }
        }
    };
}

condition_kinds! {
    AddressLost = "address-lost", AT_ONCE;
    AddressUnreachable = "address-unreachable", AT_ONCE;
    AuditLogFailing = "audit-log-failing", LASTING;
    AwaitingRestore = "awaiting-restore", LASTING;
    BackupFailing = "backup-failing", AT_ONCE;
    CertificateExpiring = "certificate-expiring", AT_ONCE;
    CertificateInvalid = "certificate-invalid", AT_ONCE;
    CrashLoop = "crash-loop", AT_ONCE;
    DiskError = "disk-error", AT_ONCE;
    DiskFull = "disk-full", AT_ONCE;
    DiskHung = "disk-hung", LASTING;
    DiskSpaceLow = "disk-space-low", AT_ONCE;
    DnssecUnsigned = "dnssec-unsigned", LASTING;
    DuplicateNode = "duplicate-node", LASTING;
    ForeignCluster = "foreign-cluster", LASTING;
    ForwardDown = "forward-down", AT_ONCE;
    JoinRefused = "join-refused", LASTING;
    JoinStringUnused = "join-string-unused", AT_ONCE;
    LeaderStalled = "leader-stalled", AT_ONCE;
    LeaderUnreachable = "leader-unreachable", AT_ONCE;
    LeasesHeld = "leases-held", AT_ONCE;
    ListenerDown = "listener-down", AT_ONCE;
    ListenerMissing = "listener-missing", AT_ONCE;
    NotifyFailing = "notify-failing", LASTING;
    RecursorsUnreachable = "recursors-unreachable", AT_ONCE;
    ReloadFailed = "reload-failed", AT_ONCE;
    ReplicationFailing = "replication-failing", LASTING;
    SecretsOutdated = "secrets-outdated", LASTING;
    ServerCopied = "server-copied", AT_ONCE;
    ServerLagging = "server-lagging", AT_ONCE;
    ServerRenamed = "server-renamed", LASTING;
    ServiceTokenInvalid = "service-token-invalid", LASTING;
    SyncRefused = "sync-refused", LASTING;
    TaskEnded = "task-ended", AT_ONCE;
    TicketExpiring = "ticket-expiring", AT_ONCE;
    TokenExpiring = "token-expiring", AT_ONCE;
    TokenInvalid = "token-invalid", LASTING;
    TrustAnchorExpiring = "trust-anchor-expiring", AT_ONCE;
    WanJoinFailing = "wan-join-failing", LASTING;
    ZoneFileEmpty = "zone-file-empty", AT_ONCE;
    ZoneFileInvalid = "zone-file-invalid", AT_ONCE;
}

impl ConditionKind {
    /// The kind with this name; `None` for one of a later version.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}

/// An active fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentCondition {
    pub kind: ConditionKind,
    /// One line that says what is affected, and why.
    pub detail: String,
}

/// The registry of one agent. Clones share it. A subject tells apart several faults of one kind, such as two listeners.
#[derive(Clone, Debug, Default)]
pub struct ConditionRegistry(Arc<Mutex<RaisedConditions>>);

/// The time of the first raise and the latest detail, by kind and subject.
type RaisedConditions = BTreeMap<(ConditionKind, String), (Instant, String)>;

/// Clears a condition when it is dropped.
#[must_use]
pub struct ConditionGuard<'c> {
    conditions: &'c ConditionRegistry,
    kind: ConditionKind,
    subject: &'c str,
}

impl ConditionRegistry {
    /// Raises a condition, or replaces the detail of one that is raised.
    pub fn raise(&self, kind: ConditionKind, subject: &str, detail: impl Into<String>) {
        let mut raised = self.lock();
        raised.entry((kind, subject.to_owned())).or_insert_with(|| (Instant::now(), String::new())).1 = detail.into();
    }

    pub fn clear(&self, kind: ConditionKind, subject: &str) {
        self.lock().remove(&(kind, subject.to_owned()));
    }

    /// Raises the condition if there is a detail, and clears it otherwise.
    pub fn set(&self, kind: ConditionKind, subject: &str, detail: Option<String>) {
        match detail {
            Some(detail) => self.raise(kind, subject, detail),
            None => self.clear(kind, subject),
        }
    }

    /// Clears the conditions of a kind whose subjects `is_kept` rejects.
    pub fn retain(&self, kind: ConditionKind, is_kept: impl Fn(&str) -> bool) {
        self.lock().retain(|(other, subject), _| *other != kind || is_kept(subject));
    }

    /// A guard for a condition that has to end with the task or the operation that may raise it.
    pub fn guard<'c>(&'c self, kind: ConditionKind, subject: &'c str) -> ConditionGuard<'c> {
        ConditionGuard { conditions: self, kind, subject }
    }

    /// The detail of a condition that is raised, however briefly.
    pub fn detail(&self, kind: ConditionKind, subject: &str) -> Option<String> {
        self.lock().get(&(kind, subject.to_owned())).map(|(_, detail)| detail.clone())
    }

    /// The conditions that have lasted for the delay of their kind, ordered by kind and subject.
    pub fn active(&self) -> Vec<AgentCondition> {
        let raised = self.lock();
        let lasting = raised.iter().filter(|((kind, _), (since, _))| since.elapsed() >= kind.delay());
        lasting.map(|((kind, _), (_, detail))| AgentCondition { kind: *kind, detail: detail.clone() }).collect()
    }

    fn lock(&self) -> MutexGuard<'_, RaisedConditions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConditionGuard<'_> {
    /// See [`ConditionRegistry::set`].
    pub fn set(&self, detail: Option<String>) {
        self.conditions.set(self.kind, self.subject, detail);
    }
}

impl Drop for ConditionGuard<'_> {
    fn drop(&mut self) {
        self.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::{ConditionKind::*, *};

    fn details(conditions: &ConditionRegistry) -> Vec<String> {
        conditions.active().into_iter().map(|condition| condition.detail).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_condition_is_active_after_its_delay_until_it_is_cleared() {
        let conditions = ConditionRegistry::default();
        conditions.raise(SyncRefused, "web", "first");
        conditions.raise(SyncRefused, "db", "db");
        let guard = conditions.guard(DiskFull, "");
        guard.set(Some("full".to_owned()));
        assert_eq!(details(&conditions), ["full"]);
        tokio::time::advance(LASTING).await;
        conditions.raise(SyncRefused, "web", "second");
        assert_eq!(details(&conditions), ["full", "db", "second"]);
        conditions.retain(SyncRefused, |subject| subject == "web");
        assert_eq!(details(&conditions), ["full", "second"]);
        drop(guard);
        conditions.clear(SyncRefused, "web");
        conditions.raise(SyncRefused, "web", "third");
        assert_eq!(details(&conditions), [""; 0]);
    }
}
