//! A command under a lock, whose session is kept by the code of `usher lock`.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use usher_catalog::{
    command::Command,
    session::{Session, SessionChange},
};
use usher_client::lock::{
    hold::{SessionEnd, keep_session},
    keys::LockKeys,
    stop_notice::StopNotice,
    store::{FailureKind, LockStore, ReadRequest, ReadResponse, StoreFailure, StoreRequest},
};
use usher_cluster::agent::Agent;
use usher_model::{LOCK_DELAY, SERF_HEALTH};
use uuid::Uuid;

use crate::{closed_cluster::AsManagement as _, renewals, workload};

/// A session at a client agent. Keeping it needs only renewals, and consistent reads of anything.
struct AgentSession {
    agent: Agent,
    id: Uuid,
}

/// Returns when the command would be killed.
pub(super) async fn run(agent: Agent, id: Uuid) -> SessionEnd {
    let create = Command::Session(SessionChange::Create(Session {
        id,
        node: agent.options().node_name.as_str().into(),
        node_checks: vec![SERF_HEALTH.into()],
        ttl_time: LOCK_DELAY,
        ..Session::default()
    }));
    while !agent.local_datacenter().write(create.clone()).await.is_ok_and(|applied| applied.outcome.is_ok()) {
        sleep(Duration::from_millis(rand::random_range(100..2000))).await;
    }
    keep_session(&AgentSession { agent, id }, &LockKeys::new("job", 1, &id.to_string()), Instant::now()).await
}

fn temporary(text: String) -> StoreFailure {
    StoreFailure { text, kind: FailureKind::Temporary }
}

impl LockStore for AgentSession {
    async fn read(&self, _request: ReadRequest) -> Result<ReadResponse, StoreFailure> {
        workload::read_elsewhere(&self.agent, 0).await.map_err(temporary)?;
        Ok(ReadResponse { index: 1, pairs: Vec::new() })
    }

    async fn change(&self, request: StoreRequest) -> Result<bool, StoreFailure> {
        unreachable!("keeping a session changes no key: {request:?}")
    }

    async fn renew(&self) -> Result<bool, StoreFailure> {
        let missing = renewals::renew(&self.agent, self.id).await.ok_or_else(|| temporary("no leader".to_owned()))?;
        Ok(missing != renewals::SESSION)
    }

    fn lock_delay(&self) -> Duration {
        LOCK_DELAY
    }

    fn stop_notice(&self) -> Option<StopNotice> {
        None
    }
}
