//! The definitions of this agent's instances, with what the catalog does not have: their sources, and the targets of checks.

use std::sync::Arc;

use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_local::{LocalRegistry, RegisteredDefinition};
use usher_model::{
    Check, ServiceId, ServiceOrigin,
    api::{CheckDescription, InstanceDefinition, OwnDefinitions},
    check::CheckSpec,
    permission::{Permission, Resource},
};
use usher_syntax::duration;

/// `GET /v1/agent/definitions`: those of the services that the token may write. Consul has no such endpoint.
pub(crate) fn list(cx: &AgentContext) -> Result<Reply, ApiError> {
    let (local, options) = (cx.api.agent.local(), cx.api.agent.options());
    let state = local.state();
    let services = state.services.values().filter(|it| cx.may_see(&Permission::write(Resource::Service, &it.name)));
    let definitions = services.filter_map(|it| Some((it.id.to_string(), describe(&local.definition(&it.id)?, local))));
    let definitions = definitions.collect();
    Reply::json(&OwnDefinitions {
        datacenter: options.datacenter.clone(),
        node: options.node_name.to_string(),
        definitions,
    })
}

fn describe(
    RegisteredDefinition { service, origin, checks, .. }: &RegisteredDefinition,
    local: &LocalRegistry,
) -> InstanceDefinition {
    let describe_check = |(spec, check): &(Arc<CheckSpec>, Arc<Check>)| CheckDescription {
        target: local.shown_target(spec, service),
        ttl: spec.ttl.map_or_default(duration::format),
        ..check.as_ref().into()
    };
    InstanceDefinition {
        source: origin.name().to_owned(),
        file: origin.file().unwrap_or_default().to_owned(),
        ..InstanceDefinition::new(service, checks.iter().map(describe_check).collect())
    }
}

/// Says what will undo a change that `author` is about to make to an instance.
pub(super) fn advice(cx: &AgentContext, id: &ServiceId, author: &ServiceOrigin) -> Vec<String> {
    let origins = cx.api.agent.local().origins(id).into_iter();
    let others = origins
        .filter(|(name, origin)| origin != author && cx.authorizer.may(&Permission::write(Resource::Service, name)));
    others.filter_map(|(_, origin)| Some(format!("{id}: {}", origin.advice()?))).collect()
}
