//! `usher services list -detailed`: the definition of each instance, and who has registered it.

use serde_json::Value;
use usher_client::ApiClient;
use usher_model::{
    ServiceOrigin,
    api::{CheckDescription, InstanceDefinition, InstanceReport, InstanceStatus, OwnDefinitions},
};
use usher_syntax::one_line;

use crate::commands::error::{CommandError, ErrorContext};

/// Fields that the first lines of an instance show.
const IN_HEADING: [&str; 4] = ["ID", "Name", "Address", "Port"];

/// Replaces the catalog's definitions of the agent's own instances by the agent's, which have sources and targets.
pub(super) async fn add_own(report: &mut InstanceReport, client: &ApiClient) -> Result<(), CommandError> {
    let request = client.agent_request("/v1/agent/definitions");
    let mut own: OwnDefinitions =
        client.get(request).await.context_of_new_route("Error reading the agent's definitions")?;
    let is_own = |node: &str| {
        own.node.eq_ignore_ascii_case(node) && own.datacenter.eq_ignore_ascii_case(&report.source.datacenter)
    };
    for instance in report.instances.iter_mut().filter(|instance| is_own(&instance.node)) {
        instance.definition = own.definitions.remove(&instance.id).or(instance.definition.take());
    }
    Ok(())
}

/// The lines of an instance.
pub(super) fn describe(instance: &InstanceStatus) -> Vec<String> {
    let InstanceStatus { service, id, node, address, port, health, reason, .. } = instance;
    let definition = instance.definition.clone().unwrap_or_default();
    let health = if reason.is_empty() { health.clone() } else { format!("{health}: {reason}") };
    let head = [("Node", node.clone()), ("Address", address.clone()), ("Port", port.to_string()), ("Health", health)];
    let fields = definition.fields.iter().filter(|(name, _)| !IN_HEADING.contains(&name.as_str()));
    let fields = fields.map(|(name, value)| (name.as_str(), Value::to_string(value)));
    let checks = definition.checks.iter().map(|check| ("Check", describe_check(check)));
    let lines = head.into_iter().chain([("Source", describe_source(&definition))]).chain(fields).chain(checks);
    let lines = lines.map(|(name, value)| format!("  {:<10}{}", format!("{name}: "), one_line(&value)));
    std::iter::once(one_line(&format!("{id} ({service})")).to_string()).chain(lines).collect()
}

fn describe_source(InstanceDefinition { source, file, .. }: &InstanceDefinition) -> String {
    let descriptions = [
        (ServiceOrigin::File(String::new()), file.as_str()),
        (ServiceOrigin::Command, "usher services register"),
        (ServiceOrigin::Exec, "usher services register -exec"),
        (ServiceOrigin::Registrar, "a registrar"),
        (ServiceOrigin::Api, "the HTTP API"),
    ];
    let found = descriptions.into_iter().find(|(origin, _)| origin.name() == source);
    found.map_or("unknown: only its own agent tells, to a token with service:write", |(_, text)| text).to_owned()
}

fn describe_check(CheckDescription { id, kind, status, target, interval, ttl }: &CheckDescription) -> String {
    let parts = [("", kind), ("", target), ("every ", interval), ("", ttl)];
    let parts = parts.into_iter().filter(|(_, text)| !text.is_empty()).map(|(before, text)| format!(" {before}{text}"));
    format!("{id} ({status}){}", parts.collect::<String>())
}
