//! Whether an instance is ready: its checks have passed since it got its definition, and this agent's DNS has that.
//!
//! Its priority, zone and share of traffic do not count, because they depend on the other instances.

use std::time::Duration;

use tokio::time::Instant;
use usher_catalog::{Lookup, ServiceInstance, SubscriptionKey, authz::EntryPoint};
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_local::RegisteredDefinition;
use usher_model::{
    Check, HealthStatus, Service,
    api::InstanceReadiness,
    discoverability::{describe_unusable, name_problem},
    permission::{Permission, Resource},
};
use usher_syntax::shortened;

use super::{require_service, unknown_service};

/// Characters of a check's output that a reason has.
const MAX_OUTPUT_CHARS: usize = 1000;
/// Time between the runs of a check that somebody waits for. Its own interval may be longer than the wait.
const RERUN_INTERVAL: Duration = Duration::from_secs(1);

/// `GET /v1/agent/readiness/:id`. `?run-checks` repeats the checks that have not passed. Consul has no such endpoint.
pub(crate) async fn readiness(cx: AgentContext) -> Result<Reply, ApiError> {
    let service = require_service(&cx, cx.require_path_param("Missing service ID")?)?;
    cx.authorize(&Permission::write(Resource::Service, &service.name))?;
    let definition = cx.api.agent.local().definition(&service.id).ok_or_else(|| unknown_service(&service.id))?;
    let refusal = cx.api.agent.local().refusal(&service.id).map(|reason| format!("the servers refuse it: {reason}"));
    let reason = match refusal.or_else(|| unconfirmed_check(&cx, &definition)) {
        None => absence_from_dns(&cx, &definition).await,
        reason => reason,
    };
    Reply::json(&InstanceReadiness { ready: reason.is_none(), reason: reason.unwrap_or_default() })
}

fn unconfirmed_check(cx: &AgentContext, definition: &RegisteredDefinition) -> Option<String> {
    let health = cx.api.agent.registrations().health();
    let checks = definition.checks.iter();
    let unconfirmed = Vec::from_iter(
        checks.filter(|(spec, check)| check.status != HealthStatus::Passing || !health.has_passed(spec, definition)),
    );
    if let Some(since) = Instant::now().checked_sub(RERUN_INTERVAL).filter(|_| cx.params.has("run-checks")) {
        unconfirmed.iter().for_each(|(spec, _)| health.run_again(spec, since));
    }
    let (spec, check) = unconfirmed.into_iter().min_by_key(|(_, check)| check.status == HealthStatus::Passing)?;
    let missing = if spec.ttl.is_some() { "has had no heartbeat" } else { "has not passed" };
    Some(match check.status {
        HealthStatus::Passing => format!("the check {:?} {missing} since this registration", spec.id.as_str()),
        _ => describe_failure(check),
    })
}

fn describe_failure(check: &Check) -> String {
    let output = if check.output.is_empty() { "it has no result yet" } else { check.output.trim() };
    match check.is_maintenance() {
        true => format!("it is in maintenance: {}", check.notes),
        false => format!(
            "the check {:?} is {}: {}",
            check.id.as_str(),
            check.status.as_str(),
            shortened(output, MAX_OUTPUT_CHARS)
        ),
    }
}

async fn absence_from_dns(cx: &AgentContext, definition: &RegisteredDefinition) -> Option<String> {
    let (agent, service) = (&cx.api.agent, &definition.service);
    if let Some(problem) = name_problem(&service.name, cx.options.dotted_names) {
        return Some(format!("DNS cannot return its name, due to {problem}"));
    }
    if definition.has_draining_mark {
        return Some("it drains, until 'usher services drain -off' ends that".to_owned());
    }
    if cx.api.dns.is_some() && !may_dns_read(cx, service).await {
        return Some("the token of this agent's DNS (acl.tokens.dns) may not read the service or its node".to_owned());
    }
    // Without servers, DNS has what this agent knows.
    let _pin = match agent.role().subscription_source() {
        Some(source) => source.subscribe(SubscriptionKey::service(&service.name)).await.ok(),
        None => None,
    };
    let known = agent.catalog().known(Duration::MAX);
    let instance = match known.service_entry(&service.name) {
        Lookup::Found(entry) => entry.instance(&agent.options().node_name, &service.id),
        Lookup::Absent | Lookup::NotLoaded(_) => None,
    };
    let Some(instance) = instance.filter(|instance| has_definition(instance, definition)) else {
        let reason = agent.local().unsent_reason().map_or_default(|reason| format!(": {reason}"));
        return Some(format!("this agent's DNS does not have this definition yet{reason}"));
    };
    if !instance.has_usable_address() {
        return Some(describe_unusable(instance.dns_address()));
    }
    // The output of a node's check needs another permission.
    let of_node = instance.checks.iter().find(|check| check.is_critical())?;
    Some(format!("the check {:?} of its node is critical", of_node.id.as_str()))
}

/// Whether the catalog's instance has these fields and checks, and all of them pass.
fn has_definition(instance: &ServiceInstance, definition: &RegisteredDefinition) -> bool {
    let is_current = |check: &Check| {
        check.status == HealthStatus::Passing && definition.checks.iter().any(|(spec, _)| spec.id == check.id)
    };
    instance.service.has_fields_of(&definition.service)
        && instance.own_checks().count() == definition.checks.len()
        && instance.own_checks().all(|check| is_current(check))
}

/// Whether any client of this agent's DNS gets the service.
async fn may_dns_read(cx: &AgentContext, service: &Service) -> bool {
    let agent = &cx.api.agent;
    let tokens = agent.acl_resolver().agent_tokens().clone();
    let needed = [(Resource::Service, service.name.as_str()), (Resource::Node, agent.options().node_name.as_str())];
    for token in tokens.dns_clients.iter().map(|(_, token)| token).chain([tokens.dns_token()]) {
        let authorizer = agent.resolve_token(token.reveal(), EntryPoint::Dns).await;
        if needed.iter().all(|(resource, name)| authorizer.may(&Permission::read(*resource, name))) {
            return true;
        }
    }
    false
}
