//! Queries to the agent and to the system's resolver, and a look at the resolver's settings.

use std::{
    env,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
};

use futures_util::future::join_all;
use serde_json::Value;
use usher_client::{ApiClient, settings::process_environment};
use usher_host_resolver::{
    DNS_PORT, DnsRoute, InstallMode, LocalHost, SHARED_ADDRESS, StateLocation, check_other_names, detect, lost_file,
    warnings,
};
use usher_model::api::AgentSelf;
use usher_net::error_text;
use usher_platform::host::{self, ResolverSettings};

use super::facts::{AgentDns, HostFacts, SystemResolver};
use crate::{
    commands::{
        CommandError,
        dns::{
            lookups::{
                DEFAULT_PORT, NameRecords, agent_host, denies, dns_address, is_unreachable_from, records_at,
                system_lookup,
            },
            names,
        },
    },
    output::progress::waiting_for,
};

/// Maximum number of further queries for the addresses that the system has returned. Each reply may have only a few.
const MAX_SAMPLES: usize = 50;

/// Runs all probes for a name.
pub(super) async fn gather(name: &str, settings: &AgentSelf, client: &ApiClient) -> Result<HostFacts, CommandError> {
    let domain = names::domain_of(settings);
    let mut agent = match dns_address(&settings.debug_config, agent_host(client).await) {
        Some(address) => Some(AgentDns {
            address,
            has_recursors: settings
                .debug_config
                .get("DNSRecursors")
                .and_then(Value::as_array)
                .map(|all| !all.is_empty()),
            answer: waiting_for("the agent's DNS", records_at(address, name))
                .await
                .map_err(|it| error_text::io_error(&it)),
        }),
        None => None,
    };
    let mut system_answer = Ok(Vec::new());
    let mut similar_name = None;
    let mut denying_servers = Vec::new();
    if let Some(AgentDns { address, answer: Ok(records), .. }) = &mut agent {
        if records.is_empty() {
            similar_name = names::suggest(name, domain, client).await;
        } else {
            system_answer = waiting_for("the system's resolver", system_lookup(name)).await;
            denying_servers = waiting_for("the name servers", servers_that_deny(name)).await;
            sample_until_common(*address, name, records, system_answer.as_deref().unwrap_or_default()).await;
        }
    }
    let server = agent.as_ref().map_or(([127, 0, 0, 1], DEFAULT_PORT).into(), |agent| agent.address);
    Ok(HostFacts {
        name: name.to_owned(),
        domain: domain.to_owned(),
        zones: names::zones_of(settings),
        agent,
        similar_name,
        resolver: system_resolver(server, system_answer.is_err().then_some(name)).await?,
        system_answer,
        denying_servers,
        proxy_variable: proxy_variable(name, &process_environment),
    })
}

/// Adds addresses from further replies, until one of them is among `others`.
async fn sample_until_common(server: SocketAddr, name: &str, records: &mut NameRecords, others: &[IpAddr]) {
    for _ in 0..MAX_SAMPLES {
        if others.is_empty() || others.iter().any(|address| records.addresses.contains(address)) {
            return;
        }
        let Ok(more) = records_at(server, name).await else { return };
        let new: Vec<IpAddr> = more.addresses.into_iter().filter(|it| !records.addresses.contains(it)).collect();
        records.addresses.extend(new);
    }
}

/// The name servers in `resolv.conf` that deny the name. c-ares uses all of them, and not only the first three.
async fn servers_that_deny(name: &str) -> Vec<IpAddr> {
    // Only there do applications take the servers for equals, whatever routes the host has.
    if !cfg!(target_os = "linux") {
        return Vec::new();
    }
    let servers = host::resolver_settings().unwrap_or_default().servers;
    let probe = async |server: IpAddr| denies((server, DNS_PORT).into(), name).await.then_some(server);
    join_all(servers.into_iter().map(probe)).await.into_iter().flatten().collect()
}

/// A first name server on this host is queried for the name that applications miss.
async fn system_resolver(server: SocketAddr, missed: Option<&str>) -> Result<SystemResolver, CommandError> {
    let unreadable = |error| CommandError::Other(format!("Error reading the resolver's settings: {error}"));
    let facts = LocalHost::gather_facts().map_err(unreadable)?;
    let record = StateLocation::of_this_host().read_record().map_err(unreadable)?;
    let detected = match &record {
        Some(record) => lost_file(record.resolver, &facts).map_or(Ok(record.resolver), Err),
        None => detect(&facts, server, InstallMode::Harmless),
    };
    let ResolverSettings { servers, rotates, .. } = host::resolver_settings().unwrap_or_default();
    let first_has_name = match (servers.first(), missed) {
        (Some(first), Some(name)) if first.is_loopback() || *first == SHARED_ADDRESS => {
            records_at((*first, DNS_PORT).into(), name).await.is_ok_and(|records| !records.is_empty())
        }
        _ => false,
    };
    let is_relay_listed =
        servers.first().is_some_and(|first| *first == SHARED_ADDRESS || *first == Ipv4Addr::LOCALHOST);
    let other_names = match &record {
        Some(record) if is_relay_listed => waiting_for("the relay", check_other_names(record.resolver)).await,
        _ => None,
    };
    let has_containers = record.as_ref().is_some_and(|record| record.resolver.is_relay_alone);
    let drops_container_queries = has_containers && is_unreachable_from(SHARED_ADDRESS.into(), server).await;
    let route = DnsRoute { domains: Vec::new(), server };
    Ok(SystemResolver {
        warnings: detected.as_ref().map_or_default(|resolver| warnings(&facts, *resolver, &route)),
        detected,
        installed: record.map(|record| record.route),
        servers,
        rotates,
        first_has_name,
        other_names,
        drops_container_queries,
        privileged_usher: privileged_usher(facts.has_sudo() || cfg!(target_os = "macos")),
    })
}

/// The words that run this program as root. The `PATH` of sudo lacks the directories of users.
fn privileged_usher(has_sudo: bool) -> String {
    let is_on_path =
        |path: &Path| ["/usr/bin/usher", "/usr/local/bin/usher"].iter().any(|known| path == Path::new(known));
    let path = env::current_exe().ok().filter(|path| cfg!(unix) && !is_on_path(path));
    let program =
        path.map_or_else(|| "usher".to_owned(), |it| format!("'{}'", it.to_string_lossy().replace('\'', r"'\''")));
    if has_sudo { format!("sudo {program}") } else { program }
}

/// The variable that names curl's proxy for `http://NAME`, unless the name is exempt from it.
fn proxy_variable(name: &str, variable: &dyn Fn(&str) -> Option<String>) -> Option<&'static str> {
    let value = |name: &str| variable(name).filter(|value| !value.is_empty());
    let exempt = value("no_proxy").or_else(|| value("NO_PROXY")).unwrap_or_default().to_ascii_lowercase();
    let mut exempt = exempt.split(',').map(|entry| entry.trim().trim_matches('.'));
    if exempt.any(|entry| entry == "*" || entry == name || name.ends_with(&format!(".{entry}"))) {
        return None;
    }
    ["http_proxy", "all_proxy", "ALL_PROXY"].into_iter().find(|name| value(name).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_counts_unless_the_name_is_exempt() {
        for (exempt, expected) in [("", true), ("sul,web", true), ("localhost, .consul", false), ("*", false)] {
            let variable = |name: &str| match name {
                "http_proxy" => Some("http://proxy".to_owned()),
                "NO_PROXY" => Some(exempt.to_owned()),
                _ => None,
            };
            assert_eq!(proxy_variable("web.service.consul", &variable).is_some(), expected, "{exempt}");
        }
    }
}
