//! Writes DNS updates of clients to the catalog, and records them in the audit log. Client agents have a server do that.

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use usher_catalog::{
    acl::Secret,
    authz::{Authorizer, CommandRejection, EntryPoint},
    command::Command,
    proposal::ClusterError,
    transaction::TxnOp,
    virtual_node::VirtualNode,
};
use usher_cluster::agent::Agent;
use usher_dns::serve::{DeriveUpdate, UpdateForwarder, UpdateRoute, UpdateWriter};
use usher_dns_core::{client::DnsClient, update::UpdateRefusal};
use usher_telemetry::{
    audit::{AuditCaller, AuditEvent, AuditInterface},
    logging::LogHub,
};

/// The way of DNS updates from this agent to the catalog.
pub(crate) fn route(agent: &Agent, log: &LogHub) -> UpdateRoute {
    if agent.is_server() {
        UpdateRoute::Catalog(Arc::new(DnsUpdateWriter { agent: agent.clone(), log: log.clone() }))
    } else {
        UpdateRoute::Server(Arc::new(DnsUpdateForwarder(agent.clone())))
    }
}

/// Has a server respond to DNS updates and signed queries.
struct DnsUpdateForwarder(Agent);

#[async_trait]
impl UpdateForwarder for DnsUpdateForwarder {
    async fn forward(&self, message: &[u8]) -> Result<Vec<u8>, UpdateRefusal> {
        let response = self.0.role().forward_dns_update(message.to_vec()).await;
        let response = response.map_err(|error| UpdateRefusal::failed(error.to_string()))?;
        response.ok_or_else(|| UpdateRefusal::denied("the servers' version does not accept updates from client agents"))
    }

    async fn forward_query(&self, message: &[u8], is_stream: bool) -> Option<Vec<u8>> {
        let response = self.0.role().forward_dns_query(message.to_vec(), is_stream).await;
        response.inspect_err(|error| tracing::debug!(%error, "no server has answered a signed DNS query")).ok()?
    }
}

/// Applies DNS updates in this agent's datacenter.
struct DnsUpdateWriter {
    agent: Agent,
    /// The log whose audit log records the updates.
    log: LogHub,
}

/// Why an update was not written.
struct UpdateError(UpdateRefusal);

impl From<ClusterError> for UpdateError {
    fn from(error: ClusterError) -> Self {
        Self(match error {
            ClusterError::Denied(denied) => UpdateRefusal::denied(denied.to_string()),
            error => UpdateRefusal::failed(error.to_string()),
        })
    }
}

impl DnsUpdateWriter {
    fn authorizer(&self, token: &Secret) -> Result<Authorizer, UpdateRefusal> {
        let state = self.agent.catalog().state();
        let authorizer = self.agent.acl_resolver().resolve_token(&state, token.reveal(), EntryPoint::Dns);
        authorizer.map_err(|_| UpdateRefusal::failed("the permissions of the token are not known"))
    }

    async fn apply(&self, token: &Secret, derive: DeriveUpdate<'_>) -> Result<(), UpdateRefusal> {
        let failed = |error: &dyn ToString| UpdateRefusal::failed(error.to_string());
        let authorizer = self.authorizer(token)?;
        let datacenter = self.agent.datacenter("", &authorizer).map_err(|error| failed(&error))?;
        let node = datacenter.ensure_node(VirtualNode::DNS.name(), VirtualNode::ADDRESS);
        node.await.map_err(|error| failed(&error))?;
        let written = datacenter.write_derived(|state| {
            let command = derive().map_err(UpdateError)?;
            if let Some(command) = &command {
                let denied = |denial: CommandRejection| UpdateError(UpdateRefusal::denied(denial.to_string()));
                authorizer.authorize_command(command, state).map_err(denied)?;
            }
            Ok::<_, UpdateError>(command)
        });
        let outcome = written.await.map_err(|UpdateError(refusal)| refusal)?;
        outcome.map(drop).map_err(|refusal| failed(&refusal))
    }
}

#[async_trait]
impl UpdateWriter for DnsUpdateWriter {
    async fn write(&self, client: &DnsClient, token: &Secret, derive: DeriveUpdate<'_>) -> Result<(), UpdateRefusal> {
        let Some(audit) = self.log.audit_log() else { return self.apply(token, derive).await };
        // An update is derived again while others change the same data; the last command is the one that counts.
        let endpoint = Mutex::new(String::new());
        let derive_and_note = || {
            let command = derive()?;
            if let Some(Command::Transaction(operations)) = &command {
                *endpoint.lock() = changed_names(operations);
            }
            Ok(command)
        };
        let outcome = self.apply(token, &derive_and_note).await;
        let rules = self.authorizer(token).ok().and_then(|authorizer| authorizer.compiled_rules());
        let caller = rules.map(|rules| {
            let token = rules.token_rules();
            AuditCaller { accessor: token.accessor, description: token.description.clone(), created: token.created }
        });
        audit.record(AuditEvent {
            caller,
            endpoint: endpoint.into_inner(),
            ..update_event(client, outcome.as_ref().err())
        });
        outcome
    }

    fn record_refusal(&self, client: &DnsClient, names: &str, refusal: &UpdateRefusal) {
        if let Some(audit) = self.log.audit_log() {
            audit.record(AuditEvent { endpoint: names.to_owned(), ..update_event(client, Some(refusal)) });
        }
    }
}

/// The event of an update, without its caller and endpoint.
fn update_event(client: &DnsClient, refusal: Option<&UpdateRefusal>) -> AuditEvent {
    let certificate_names = client.credentials.iter().flat_map(|credentials| &credentials.certificate_names);
    let certificate = certificate_names.cloned().collect::<Vec<_>>().join(", ");
    AuditEvent {
        interface: AuditInterface::DnsUpdate,
        operation: "UPDATE".to_owned(),
        remote_addr: client.address.map_or_default(|address| address.to_string()),
        certificate: Some(certificate).filter(|names| !names.is_empty()),
        status: refusal.map_or("NOERROR", UpdateRefusal::rcode_name).to_owned(),
        error: refusal.map(|refusal| refusal.reason().to_owned()),
        ..AuditEvent::default()
    }
}

/// Objects that the operations change in the catalog: nodes, and instances and texts as `NODE/ID`.
fn changed_names(operations: &[TxnOp]) -> String {
    let path = |node: &str, id: &str| if id.is_empty() { node.to_owned() } else { format!("{node}/{id}") };
    let names = operations.iter().filter_map(|operation| match operation {
        TxnOp::Register(it) => {
            let service = it.service.as_ref().map(|service| service.id.as_str());
            // The check that marks a node has its kind as ID.
            let text =
                || it.checks.iter().find(|check| !check.id.is_spelled(&check.kind)).map(|check| check.id.as_str());
            Some(path(&it.node, service.or_else(text).unwrap_or_default()))
        }
        TxnOp::Deregister(it) => {
            Some(path(&it.node, if it.service_id.is_empty() { &it.check_id } else { &it.service_id }))
        }
        _ => None,
    });
    names.collect::<Vec<_>>().join(", ")
}
