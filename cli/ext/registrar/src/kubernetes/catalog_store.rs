//! The virtual node of a cluster in the catalog.

use std::{collections::HashMap, time::Duration};

use serde::Deserialize;
use serde_json::{Map, Value, json};
use usher_client::{ApiClient, ClientError};
use usher_model::{
    Service, ServiceDefinition,
    api::or_empty,
    registrar::{CLUSTER_NODE_PREFIX, RegistrarState},
};

use super::catalog_instance::CatalogInstance;
use crate::{
    instance::InstanceChange,
    state_session::StateSession,
    sync_loop::{HeartbeatResult, InstanceStore},
};

/// The address of virtual nodes, from the discard prefix (RFC 6666).
const NODE_ADDRESS: &str = "100::";
/// An instance's check has this prefix before the instance's ID.
const CHECK_PREFIX: &str = "readiness:";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeContent {
    #[serde(default, deserialize_with = "or_empty")]
    services: Vec<RegisteredService>,
    #[serde(default, deserialize_with = "or_empty")]
    checks: Vec<RegisteredCheck>,
}

#[derive(Deserialize)]
#[serde(from = "Map<String, Value>")]
struct RegisteredService(Service);

impl From<Map<String, Value>> for RegisteredService {
    fn from(mut fields: Map<String, Value>) -> Self {
        Self(Service::from_api(|name| fields.remove(name).unwrap_or_default()))
    }
}

#[derive(Deserialize)]
struct RegisteredCheck {
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(rename = "Status")]
    status: String,
}

/// The response to a transaction that was rolled back.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TxnRollback {
    errors: Vec<TxnError>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TxnError {
    op_index: usize,
    what: String,
}

pub(super) struct CatalogStore<'a> {
    agent: &'a ApiClient,
    node: String,
    session: StateSession,
}

impl<'a> CatalogStore<'a> {
    pub(super) fn new(agent: &'a ApiClient, cluster: &str) -> Self {
        Self { agent, node: format!("{CLUSTER_NODE_PREFIX}{cluster}"), session: StateSession::default() }
    }

    fn operations(&self, change: &InstanceChange<CatalogInstance>) -> Vec<Value> {
        let CatalogInstance { service, is_passing } = change.instance();
        if matches!(change, InstanceChange::Remove(_)) {
            let service = json!({"ID": service.id, "Service": service.name});
            return vec![json!({"Service": {"Verb": "delete", "Node": self.node, "Service": service}})];
        }
        let definition = ServiceDefinition::from(service);
        let fields: Map<_, _> = definition.fields().map(|(field, value)| (field.api_name.to_owned(), value)).collect();
        let (status, output) = match is_passing {
            Some(true) => ("passing", "Kubernetes sends traffic to this address"),
            _ => ("critical", "The Kubernetes endpoint is not ready"),
        };
        let check = json!({
            "Node": self.node, "CheckID": format!("{CHECK_PREFIX}{}", service.id), "Name": "Kubernetes readiness",
            "ServiceID": service.id, "ServiceName": service.name, "Status": status, "Output": output,
        });
        vec![
            json!({"Service": {"Verb": "set", "Node": self.node, "Service": fields}}),
            json!({"Check": {"Verb": "set", "Check": check}}),
        ]
    }

    /// Writes changes in one transaction.
    async fn commit(&self, changes: &[&InstanceChange<CatalogInstance>]) -> Result<TxnOutcome, ClientError> {
        let of_change = |(position, change)| self.operations(change).into_iter().map(move |it| (position, it));
        let (positions, operations): (Vec<usize>, Vec<Value>) =
            changes.iter().copied().enumerate().flat_map(of_change).unzip();
        match self.agent.put(self.agent.leader_request("/v1/txn"), Some(&operations.into())).await {
            Ok(()) => Ok(TxnOutcome::Written),
            Err(ClientError::Status { code: 400 | 409 | 413, text }) => {
                let errors = serde_json::from_str::<TxnRollback>(&text).into_iter().flat_map(|it| it.errors).rev();
                let blamed: HashMap<_, _> =
                    errors.filter_map(|it| Some((*positions.get(it.op_index)?, it.what))).collect();
                Ok(if blamed.is_empty() { TxnOutcome::Refused(text) } else { TxnOutcome::Blamed(blamed) })
            }
            Err(error) => Err(error),
        }
    }
}

enum TxnOutcome {
    Written,
    /// Nothing was written because of the changes at these positions, each with its reason.
    Blamed(HashMap<usize, String>),
    /// The request was refused as a whole, for example for its size.
    Refused(String),
}

impl InstanceStore for CatalogStore<'_> {
    type Instance = CatalogInstance;
    /// A transaction has up to 128 operations, and an instance takes two.
    const BATCH_SIZE: usize = 64;
    const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(4);

    /// Creates the node if it is missing.
    async fn read(&self) -> Result<Vec<CatalogInstance>, ClientError> {
        let request = self.agent.leader_request("/v1/internal/ui/node").segment(&self.node).allow_missing();
        let Some(NodeContent { services, checks }) = self.agent.get_large(request).await? else {
            // Without metadata, which SRV answers would repeat for each instance.
            let node = json!({"Node": self.node, "Address": NODE_ADDRESS});
            self.agent.put(self.agent.leader_request("/v1/catalog/register"), Some(&node)).await?;
            return Ok(Vec::new());
        };
        let statuses = checks.iter().filter_map(|it| Some((it.id.strip_prefix(CHECK_PREFIX)?, it.status == "passing")));
        let statuses: HashMap<&str, bool> = statuses.collect();
        let with_status =
            |RegisteredService(service)| CatalogInstance { is_passing: statuses.get(&*service.id).copied(), service };
        Ok(services.into_iter().map(with_status).collect())
    }

    async fn write(&self, changes: &[InstanceChange<CatalogInstance>]) -> Result<Vec<Option<String>>, ClientError> {
        let mut refusals = HashMap::new();
        let mut batches = vec![changes.iter().collect::<Vec<_>>()];
        while let Some(mut batch) = batches.pop() {
            if batch.is_empty() {
                continue;
            }
            let mut blamed = match self.commit(&batch).await? {
                TxnOutcome::Written => continue,
                TxnOutcome::Blamed(blamed) => blamed,
                TxnOutcome::Refused(reason) if batch.len() == 1 => HashMap::from([(0, reason)]),
                TxnOutcome::Refused(_) => {
                    batches.extend([batch.split_off(batch.len() / 2), batch]);
                    continue;
                }
            };
            let mut others = Vec::new();
            for (position, change) in batch.into_iter().enumerate() {
                match blamed.remove(&position) {
                    Some(reason) => _ = refusals.insert(&change.instance().service.id, reason),
                    None => others.push(change),
                }
            }
            batches.push(others);
        }
        Ok(changes.iter().map(|change| refusals.remove(&change.instance().service.id)).collect())
    }

    async fn heartbeat(&self, state: &RegistrarState, source: &str) -> Result<HeartbeatResult, ClientError> {
        self.session.publish(self.agent, Some(&self.node), state.to_session_name(source)).await
    }
}
