//! Draining and maintenance mode for Eureka's instances. No agent has them, so a server changes the catalog.

use http::StatusCode;
use usher_api::{AgentlessNode, forward_action};
use usher_catalog::{
    CatalogState,
    command::{Command, Deregistration, Registration},
    virtual_node::VirtualNode,
};
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_model::{
    Service,
    api::{ActionKind, RemoteAction},
};

use super::{authorize_write, leased_instance::LeasedInstance};

/// Eureka's node, for the routes of draining and maintenance mode.
pub fn agentless_node() -> AgentlessNode {
    AgentlessNode { name: VirtualNode::EUREKA.name(), applies, perform: |cx, action| Box::pin(perform(cx, action)) }
}

/// Whether an action is for an ID of the form `APP/ID` on Eureka's node, and is no removal.
fn applies(action: &RemoteAction) -> bool {
    action.kind != ActionKind::Remove && action.node == VirtualNode::EUREKA.name() && action.service_id.contains('/')
}

/// Performs an action for which [`applies`] holds. A draining has no time limit.
async fn perform(cx: &AgentContext, action: &RemoteAction) -> Result<Reply, ApiError> {
    if !cx.api.agent.is_server() {
        return forward_action(cx, action).await;
    }
    let datacenter = cx.datacenter()?;
    let id = &action.service_id;
    let written = datacenter.write_derived(|state| {
        let unknown = || ApiError::new(StatusCode::NOT_FOUND, format!("No service registered with ID {id:?}"));
        let mut instance = LeasedInstance::find(state, id).ok_or_else(unknown)?;
        authorize_write(cx, &instance.service.name)?;
        if matches!(action.kind, ActionKind::Maintain | ActionKind::Resume) {
            return Ok(maintenance_command(action, &instance.service, state));
        }
        instance.service.draining = action.kind == ActionKind::Drain;
        Ok::<_, ApiError>(Some(instance.into_command(datacenter.name(), state)))
    });
    written.await??;
    Ok(Reply::empty())
}

/// `None` if the instance is in the requested mode.
fn maintenance_command(action: &RemoteAction, service: &Service, state: &CatalogState) -> Option<Command> {
    let node = VirtualNode::EUREKA.node_of(&service.id, state);
    let check = usher_local::maintenance_check(node, service, &action.reason);
    let is_enabled = state.stored_node(node)?.check(&check.id).is_some();
    let node = node.into();
    match (action.kind, is_enabled) {
        (ActionKind::Maintain, false) => Some(Command::Register(Registration {
            node,
            skip_node_update: true,
            checks: vec![check],
            ..Default::default()
        })),
        (ActionKind::Resume, true) => {
            Some(Command::Deregister(Deregistration { node, check_id: check.id, ..Default::default() }))
        }
        _ => None,
    }
}
