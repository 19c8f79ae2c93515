//! Expiry on the leader: ends sessions and lock delays, and removes leased instances, unless they are renewed.
//!
//! [`ExpirationTimers`] decides when; this module writes its commands and passes renewals to it.
//!
//! Sessions with a TTL end even while the leader holds back. Their holders rely on the TTL, and other clients wait for
//! their locks.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};
use usher_catalog::{Catalog, CatalogState, Topic, command::Command, session::Session};
use usher_model::Check;
use usher_platform::{clock, conditions::ConditionKind};
use uuid::Uuid;

use super::{
    LeaderContext,
    expiration_timers::{ExpirationTimers, removed_instance},
};
use crate::liveness::{
    hold_back::{HoldBackOptions, HoldChange},
    times::ELECTION_TIME,
};

/// Pause before a failed command is repeated.
const RETRY: Duration = Duration::from_millis(500);
/// Pause before an instance that fail-open returns is looked at again.
const FAIL_OPEN_RETRY: Duration = Duration::from_secs(10);
/// Delay of a wake-up that shows that the process stood still, so that clients could not renew.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);
/// Longest sleep while there are timers: the delay of its end is the time that the process stood still.
const LONGEST_SLEEP: Duration = Duration::from_millis(500);
/// Commands in flight at once.
const MAX_WRITES: usize = 32;

/// Renews sessions and leases while this server is the leader. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RenewalService(Arc<watch::Sender<Option<Arc<Mutex<ExpirationTimers>>>>>);

/// This server is not the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NotLeading;

impl RenewalService {
    /// Renews a session for its full TTL; `None` if there is none.
    pub(crate) async fn renew_session(&self, id: &Uuid, catalog: &Catalog) -> Result<Option<Arc<Session>>, NotLeading> {
        self.with_timers(catalog, |timers, now| timers.renew_session(id, now)).await
    }

    /// Renews the lease of an instance for its full time and returns its check; `None` if there is none.
    pub(crate) async fn renew_lease(
        &self,
        node: &str,
        service_id: &str,
        catalog: &Catalog,
    ) -> Result<Option<Arc<Check>>, NotLeading> {
        self.with_timers(catalog, |timers, now| timers.renew_lease(node, service_id, now)).await
    }

    async fn with_timers<T>(
        &self,
        catalog: &Catalog,
        renew: impl FnOnce(&mut ExpirationTimers, Instant) -> T,
    ) -> Result<T, NotLeading> {
        let mut receiver = self.0.subscribe();
        let timers = tokio::time::timeout(ELECTION_TIME, receiver.wait_for(Option::is_some)).await;
        let timers = timers.ok().and_then(Result::ok).and_then(|timers| timers.clone()).ok_or(NotLeading)?;
        let now = Instant::now();
        let mut timers = timers.lock();
        // Takes over the newest changes, so that a session created just before is known.
        timers.observe(&catalog.state(), now);
        Ok(renew(&mut timers, now))
    }

    fn begin(&self, hold_back: HoldBackOptions) -> RenewalGuard<'_> {
        let timers = Arc::new(Mutex::new(ExpirationTimers::new(hold_back)));
        self.0.send_replace(Some(Arc::clone(&timers)));
        RenewalGuard { renewals: self, timers }
    }
}

/// Accepts renewals until it is dropped.
struct RenewalGuard<'a> {
    renewals: &'a RenewalService,
    timers: Arc<Mutex<ExpirationTimers>>,
}

impl Drop for RenewalGuard<'_> {
    fn drop(&mut self) {
        self.renewals.0.send_replace(None);
    }
}

/// Ends expired records until it is dropped. No lease ends while the leader `holds_back`. Only the time in which it
/// `is_reachable` counts against renewals.
pub(super) async fn expire_sessions(
    context: &LeaderContext,
    mut holds_back: watch::Receiver<bool>,
    is_reachable: watch::Receiver<bool>,
) {
    let mut sessions = context.node.catalog.watch(Topic::Sessions);
    let mut delays = context.node.catalog.watch(Topic::LockDelays);
    let mut leases = context.node.catalog.watch(Topic::Leases);
    let guard = context.renewals.begin(context.node.options.hold_back);
    let leases_held = context.node.conditions.guard(ConditionKind::LeasesHeld, "");
    loop {
        let planned = Instant::now();
        let next = {
            let mut timers = guard.timers.lock();
            timers.observe(&context.node.catalog.state(), planned);
            timers.next(planned)
        };
        let wake_up = next.map(|next| next.clamp(planned, planned + LONGEST_SLEEP));
        let expiry = async {
            match wake_up {
                Some(wake_up) => tokio::time::sleep_until(wake_up).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = sessions.changed() => {}
            () = delays.changed() => {}
            () = leases.changed() => {}
            Ok(()) = holds_back.changed() => {}
            () = expiry => {}
        }
        let now = Instant::now();
        let ended = {
            let mut timers = guard.timers.lock();
            let late = wake_up.map_or(Duration::ZERO, |wake_up| now.saturating_duration_since(wake_up));
            if late >= PAUSE_THRESHOLD {
                timers.postpone(late);
            } else if wake_up.is_some() && !*is_reachable.borrow() {
                timers.postpone_renewals(now - planned);
            }
            timers.observe(&context.node.catalog.state(), now);
            log_preservation(timers.review_leases(*holds_back.borrow_and_update(), now));
            leases_held.set(timers.describe_held_leases());
            let state = context.node.catalog.state();
            let (kept, ended): (Vec<_>, Vec<_>) =
                timers.expire(now).into_iter().partition(|command| removes_returned_instance(command, &state));
            kept.iter().for_each(|command| timers.retry_at(command, now + FAIL_OPEN_RETRY));
            ended
        };
        let mut writes = stream::iter(ended)
            .map(|command| async move { (context.proposer.propose(command.clone()).await, command) })
            .buffer_unordered(MAX_WRITES);
        while let Some((written, command)) = writes.next().await {
            // A refusal needs no repetition: the record changed meanwhile, and has its full time again.
            if let Err(error) = written {
                tracing::warn!(target: "agent.server", %error, "cannot remove expired sessions yet, retrying");
                guard.timers.lock().retry_at(&command, Instant::now() + RETRY);
            }
        }
    }
}

/// Whether the command removes an instance that fail-open returns.
fn removes_returned_instance(command: &Command, state: &CatalogState) -> bool {
    removed_instance(command).is_some_and(|removal| {
        let service = state.stored_node(&removal.node).and_then(|it| it.service(&removal.service_id));
        service.is_some_and(|it| state.is_returned_by_fail_open(&removal.node, it, clock::unix_time().as_secs()))
    })
}

fn log_preservation(change: Option<HoldChange>) {
    match change {
        Some(HoldChange::Began) => tracing::warn!(
            target: "agent.server",
            "Nearly all lease renewals have stopped at once, so the servers may be cut off from their clients. No lease \
             expires until most are renewed again, or for hold_back.max_time"
        ),
        Some(HoldChange::Ended) => tracing::info!(target: "agent.server", "Most leases are renewed: the others expire"),
        Some(HoldChange::Expired) => {
            tracing::warn!(target: "agent.server", "The leases are still not renewed after hold_back.max_time: they expire");
        }
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::{authz::Authorizer, command::Registration, lease, session::SessionChange};
    use usher_model::Service;

    use super::*;
    use crate::agent::tests::{options, start, until};

    #[tokio::test]
    async fn sessions_and_leases_can_be_renewed_until_they_expire() {
        let agent = start(options("n1")).await;
        let datacenter = agent.datacenter("dc1", &Authorizer::allow_all()).unwrap();
        let [lasting, brief] = [1, 2].map(Uuid::from_u128);
        for (id, time) in [(lasting, Duration::from_secs(3600)), (brief, Duration::from_millis(10))] {
            let registration = Registration {
                node: "n".into(),
                address: "10.0.0.1".into(),
                service: Some(Service { id: id.to_string().into(), name: "web".into(), ..Service::default() }),
                checks: vec![lease::new_check(&id.to_string(), time)],
                ..Registration::default()
            };
            let session = Session { id, node: "n".into(), ttl_time: time, ..Session::default() };
            for command in [Command::Register(registration), Command::Session(SessionChange::Create(session))] {
                datacenter.write_and_apply(command).await.unwrap().outcome.unwrap();
            }
        }
        until("the brief ones expire", async || {
            let state = agent.catalog().state();
            state.session_table().len() == 1 && state.leases().len() == 1
        })
        .await;
        for (id, is_renewed) in [(lasting, true), (brief, false)] {
            assert_eq!(datacenter.renew_session(&id).await.unwrap().map(|it| it.id), is_renewed.then_some(id));
            let lease = datacenter.renew_lease("n", &id.to_string()).await.unwrap();
            assert_eq!(lease.map(|it| it.service_id.to_string()), is_renewed.then(|| id.to_string()));
        }
        agent.shutdown().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_former_leader_renews_nothing() {
        let renewals = RenewalService::default();
        let renew = async || renewals.renew_session(&Uuid::nil(), &Catalog::default()).await;
        let leadership = renewals.begin(HoldBackOptions::default());
        assert_eq!(renew().await, Ok(None));
        drop(leadership);
        assert_eq!(renew().await, Err(NotLeading));
    }
}
