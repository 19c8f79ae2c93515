//! Names as users type them: the full name of a service, and the name that a mistyped one stands for.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value;
use tokio::time::timeout;
use usher_client::ApiClient;
use usher_model::{NameKeyword, api::AgentSelf};

use crate::commands::typo::closest_name;

pub(super) const DEFAULT_DOMAIN: &str = "consul";
/// Maximum time to wait for the list of services, which an agent without servers does not get.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The agent's domain without its last dot. The default one if the agent has not told it.
pub(super) fn domain_of(agent: &AgentSelf) -> &str {
    agent.debug_config.get("DNSDomain").and_then(Value::as_str).unwrap_or(DEFAULT_DOMAIN).trim_end_matches('.')
}

/// The zones that the agent serves: of each of its domains the zone cuts, or else all of it.
pub(super) fn zones_of(agent: &AgentSelf) -> Vec<String> {
    let normalized = |name: &str| name.trim_end_matches('.').to_ascii_lowercase();
    let cuts = agent.debug_config.get("DNSZoneCuts").and_then(Value::as_array).into_iter().flatten();
    let cuts: Vec<String> = cuts.filter_map(Value::as_str).map(normalized).collect();
    let alternative = agent.debug_config.get("DNSAltDomain").and_then(Value::as_str).filter(|it| !it.is_empty());
    let zones = |domain: String| {
        let within: Vec<String> =
            cuts.iter().filter(|cut| format!(".{cut}").ends_with(&format!(".{domain}"))).cloned().collect();
        if within.is_empty() { vec![domain] } else { within }
    };
    [domain_of(agent)].into_iter().chain(alternative).map(normalized).flat_map(zones).collect()
}

/// The name to query. For a service's name, which may follow a tag, it is the one that applications use.
pub(super) async fn complete(name: &str, domain: &str, client: &ApiClient) -> String {
    let dotted = format!(".{}", name.to_ascii_lowercase());
    let before = |last: &str| dotted.strip_suffix(&format!(".{last}"));
    // Several labels that are no tag are rather an external name, such as team.example.app beside a service "app".
    let is_meant = |(service, tags): (&String, &Vec<String>)| {
        let is_tag = |text: &str| tags.iter().any(|tag| tag.eq_ignore_ascii_case(text));
        before(service).is_some_and(|rest| rest.strip_prefix('.').is_none_or(|tag| !tag.contains('.') || is_tag(tag)))
    };
    let is_service = match name.contains('.') {
        false => true,
        true if name.ends_with('.') || before(domain).is_some() => false,
        true => tags_by_service(client).await.is_some_and(|services| services.iter().any(is_meant)),
    };
    if is_service { format!("{name}.service.{domain}") } else { name.to_owned() }
}

/// A similar name of a service that the caller may read, for a name without records.
pub(super) async fn suggest(name: &str, domain: &str, client: &ApiClient) -> Option<String> {
    similar_name(name, domain, &catalog_services(client).await?)
}

/// The services that the caller may read, in lower case. `None` unless the agent lists them soon.
pub(super) async fn catalog_services(client: &ApiClient) -> Option<Vec<String>> {
    Some(tags_by_service(client).await?.into_keys().collect())
}

async fn tags_by_service(client: &ApiClient) -> Option<BTreeMap<String, Vec<String>>> {
    let request = client.agent_request("/v1/catalog/services").with_flag("stale");
    let services: BTreeMap<String, Vec<String>> = timeout(LIST_TIMEOUT, client.get(request)).await.ok()?.ok()?;
    Some(services.into_iter().map(|(service, tags)| (service.to_ascii_lowercase(), tags)).collect())
}

fn similar_name(name: &str, domain: &str, services: &[String]) -> Option<String> {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let mut labels: Vec<&str> = name.strip_suffix(domain)?.strip_suffix('.')?.split('.').collect();
    let similar = |label: &str| closest_name(label, services.iter().map(String::as_str));
    let position_of = |keyword| labels.iter().rposition(|label| NameKeyword::of(label) == Some(keyword));
    match position_of(NameKeyword::Service).or_else(|| position_of(NameKeyword::Instance)) {
        Some(keyword) => {
            let label = labels.get_mut(keyword.checked_sub(1)?)?;
            *label = similar(label).filter(|service| service != label)?;
            Some(format!("{}.{domain}", labels.join(".")))
        }
        None if labels.iter().any(|label| NameKeyword::of(label).is_some() || label.starts_with('_')) => None,
        None => Some(format!("{}.service.{domain}", labels.into_iter().find_map(similar)?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips_lead_to_a_service() {
        let services = ["payments", "web"].map(str::to_owned);
        let table = [
            ("paymnets.service.consul.", Some("payments.service.consul")),
            ("v2.Paymnets.service.dc1.consul", Some("v2.payments.service.dc1.consul")),
            ("wbe.service.consul", Some("web.service.consul")),
            ("web1.wbe.instance.consul", Some("web1.web.instance.consul")),
            ("web.consul", Some("web.service.consul")),
            ("web.services.consul", Some("web.service.consul")),
            ("web.service.consul", None),
            ("other.service.consul", None),
            ("service.consul", None),
            ("web.node.consul", None),
            ("web.example", None),
        ];
        for (name, expected) in table {
            assert_eq!(similar_name(name, "consul", &services).as_deref(), expected, "{name}");
        }
    }
}
