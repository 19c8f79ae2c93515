//! Mirrors two clusters into each other, so that both answer every name while hosts move from Consul to Usher.
//!
//! ```text
//!   Consul ─► blocking queries: its data ───┐
//!                                           ├─► plan: operations to write ─► transactions
//!   Usher  ─► blocking queries ─────────────┘
//! ```
//!
//! - [`catalog`]: nodes with their services and checks. Copies have a mark and are never copied again, so there are no
//!   loops. Pure.
//! - [`keys`]: keys below a prefix, which belong to one side. Pure.
//! - [`transactions`]: writes to either side.
//! - [`sync_status`]: how far each part is behind, and its errors.
//!
//! Both sides have the same API, so both directions use the same code.

#![forbid(unsafe_code)]

pub mod catalog;
pub mod keys;
pub mod sync_status;
mod transactions;

use std::{sync::Arc, time::Duration};

use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};
use usher_client::{ApiClient, ClientError, ResultVersion, kv_pair::ApiKvPair, request_target::RequestTarget};

use self::{
    catalog::{KnownCopies, MirroredNode},
    sync_status::{PartReporter, SyncStatus},
    transactions::RefusedOperations,
};

/// Maximum wait until the other side's data shows what was written.
const ECHO: Duration = Duration::from_secs(2);
/// Pause after an error.
const RETRY: Duration = Duration::from_secs(1);

/// Selection of the data to mirror.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Whether to mirror the catalog of Usher to Consul as well.
    pub both: bool,
    /// Prefixes of keys that belong to Consul.
    pub keys: Vec<String>,
    /// Prefixes of keys that belong to Usher.
    pub keys_back: Vec<String>,
}

/// Operations that bring one side up to date.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MirrorPlan {
    /// Operations for transactions. Those in one group are written together.
    pub operation_groups: Vec<Vec<Value>>,
    pub mirrored: usize,
    /// Number of entries that are left alone, because both sides have them as their own.
    pub shared: usize,
    /// The reason why these operations look like a mistake, unless the source was seen to change that way.
    pub doubt: Option<String>,
}

/// Mirrors until it is dropped.
pub async fn run(consul: &ApiClient, usher: &ApiClient, options: &Options, sync_status: &SyncStatus) {
    let nodes = |client: &ApiClient| client.cluster_request("/v1/internal/ui/nodes");
    let consul_state = watch::Sender::new(SideState::<MirroredNode>::default());
    let usher_state = watch::Sender::new(SideState::default());
    let mut in_usher = KnownCopies::default();
    let mut in_consul = KnownCopies::default();
    let catalog = async {
        tokio::join!(
            keep_up_to_date(consul, nodes(consul), &consul_state),
            keep_up_to_date(usher, nodes(usher), &usher_state),
            sync_side(
                &consul_state,
                &usher_state,
                usher,
                sync_status.add_part("catalog", "Consul", "Usher"),
                |from, to| catalog::plan(from, to, catalog::ORIGIN_CONSUL, &mut in_usher)
            ),
            async {
                if options.both {
                    let part = sync_status.add_part("catalog", "Usher", "Consul");
                    let moved = sync_status.add_part("members that left", "Consul", "Usher");
                    tokio::join!(
                        sync_side(&usher_state, &consul_state, consul, part, |from, to| catalog::plan(
                            from,
                            to,
                            catalog::ORIGIN_USHER,
                            &mut in_consul
                        )),
                        prune_left_members(consul, moved),
                    );
                }
            },
        )
    };
    let consul_keys = options.keys.iter().map(|prefix| (prefix, [consul, usher], ["Consul", "Usher"]));
    let usher_keys = options.keys_back.iter().map(|prefix| (prefix, [usher, consul], ["Usher", "Consul"]));
    let keys = consul_keys.chain(usher_keys).map(|(prefix, [from, to], [name_from, name_to])| {
        let part = sync_status.add_part(&format!("keys below {prefix:?}"), name_from, name_to);
        async move {
            let source = watch::Sender::new(SideState::<ApiKvPair>::default());
            let target = watch::Sender::new(SideState::default());
            let below =
                |client: &ApiClient| client.cluster_request("/v1/kv").key(prefix).with_flag("recurse").allow_missing();
            tokio::join!(
                keep_up_to_date(from, below(from), &source),
                keep_up_to_date(to, below(to), &target),
                sync_side(&source, &target, to, part, keys::plan),
            )
        }
    });
    let keys = futures_util::future::join_all(keys);
    tokio::join!(catalog, keys);
}

/// Brings one side up to date with the other at every change of either.
async fn sync_side<T>(
    from: &watch::Sender<SideState<T>>,
    to: &watch::Sender<SideState<T>>,
    client: &ApiClient,
    part: PartReporter<'_>,
    mut plan: impl FnMut(&[T], &[T]) -> MirrorPlan,
) {
    let (mut from, mut to) = (from.subscribe(), to.subscribe());
    let mut refused = RefusedOperations::default();
    // Whether both sides have responded since the last plan that was accepted.
    let mut is_following = false;
    loop {
        let states = (from.borrow_and_update().clone(), to.borrow_and_update().clone());
        let problem = [states.0.problem, states.1.problem].into_iter().flatten().next();
        let sides = states.0.items.zip(states.1.items).filter(|_| problem.is_none());
        let mut planned = sides.map(|(source, target)| plan(&source, &target));
        let problem = problem.or_else(|| planned.take_if(|it| !is_following && it.doubt.is_some())?.doubt);
        is_following = planned.is_some();
        if let Some(MirrorPlan { operation_groups, mirrored, shared, doubt: _ }) = planned {
            let pending = refused.select(operation_groups, Instant::now());
            if pending.is_empty() && refused.are_confirmed() {
                part.set_in_sync(mirrored, shared, refused.summary());
            } else if pending.is_empty() {
                part.set_behind();
            } else {
                // Operations that are only retried are reported as refused, not as late.
                if !pending.is_retry() {
                    part.set_behind();
                }
                match transactions::apply_all(client, pending, &mut refused).await {
                    Ok(Some(written)) => {
                        let awaited = written.max(states.1.index + 1);
                        let is_shown = |state: &SideState<T>| state.index >= awaited || state.problem.is_some();
                        _ = timeout(ECHO, to.wait_for(is_shown)).await;
                    }
                    Ok(None) => {}
                    Err(error) => {
                        part.set_failed(&error.to_string());
                        tokio::time::sleep(RETRY).await;
                    }
                }
                continue;
            }
        } else if let Some(problem) = problem {
            part.set_failed(&problem);
        }
        // The senders live longer than this function.
        let retry_at = refused.next_retry();
        tokio::select! {
            _ = from.changed() => {}
            _ = to.changed() => {}
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
        }
    }
}

// Forgets members that left Consul and continue in Usher.
//
// Once a minute Consul's leader deletes the nodes of members that left from the catalog. It would also delete the copy
// of a host that has moved. So such members are forgotten at once, before the host is copied.

/// Poll interval. It is shorter than the time in which a moved host starts again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Serf's number for the status `left`.
const LEFT: i64 = 3;

/// Makes Consul forget members that left, until it is dropped.
async fn prune_left_members(consul: &ApiClient, part: PartReporter<'_>) {
    loop {
        let problem = once(consul).await.err().map(|error| error.to_string());
        part.set_in_sync(0, 0, problem);
        sleep(POLL_INTERVAL).await;
    }
}

async fn once(consul: &ApiClient) -> Result<(), ClientError> {
    let members = consul.members().await?;
    for member in members.iter().filter(|member| member.status == LEFT) {
        let request = consul.agent_request("/v1/agent/force-leave").segment(&member.name);
        consul.put(request.with_flag("prune"), None).await?;
    }
    Ok(())
}

/// Maximum time for which a query waits for a change.
const WAIT: Duration = Duration::from_secs(60);
/// Pause after a response, so that many changes cause one response.
const PAUSE: Duration = Duration::from_millis(20);
/// Additional pause for each entry in it, because a list is always sent as a whole.
const PAUSE_EACH: Duration = Duration::from_micros(20);

/// State of one side.
#[derive(Debug)]
struct SideState<T> {
    /// All entries, once they are read.
    items: Option<Arc<Vec<T>>>,
    index: u64,
    /// Error that may make the entries outdated.
    problem: Option<String>,
}

impl<T> Default for SideState<T> {
    fn default() -> Self {
        Self { items: None, index: 0, problem: None }
    }
}

impl<T> Clone for SideState<T> {
    fn clone(&self) -> Self {
        Self { items: self.items.clone(), index: self.index, problem: self.problem.clone() }
    }
}

/// Keeps the state up to date until it is dropped.
async fn keep_up_to_date<T: DeserializeOwned>(
    client: &ApiClient,
    request: RequestTarget,
    state: &watch::Sender<SideState<T>>,
) {
    let mut known = ResultVersion::default();
    loop {
        match client.get_blocking::<Option<Vec<T>>>(request.clone(), &known, WAIT).await {
            Ok((version, all)) => {
                let all = all.unwrap_or_default();
                let pause = PAUSE + PAUSE_EACH * u32::try_from(all.len()).unwrap_or(u32::MAX);
                let has_changed = version != known || state.borrow().problem.is_some();
                let index = version.index;
                known = known.next(version);
                if has_changed {
                    state.send_replace(SideState { items: Some(Arc::new(all)), index, problem: None });
                }
                sleep(pause).await;
            }
            Err(error) => {
                known = ResultVersion::default();
                state.send_modify(|state| state.problem = Some(error.to_string()));
                sleep(RETRY).await;
            }
        }
    }
}
