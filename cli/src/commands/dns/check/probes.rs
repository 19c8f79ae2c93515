//! Queries to the agent and to the system's resolver, and a look at the resolver's settings.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RData, RecordType},
};
use serde_json::Value;
use tokio::{net::UdpSocket, time::timeout};
use usher_client::{ApiClient, address::ApiAddress, settings::process_environment};
use usher_model::api::AgentSelf;
use usher_net::error_text;
use usher_platform::{host, net::resolver};

use super::{
    facts::{AgentDns, DNS_PORT, FirstServer, HostFacts, NameRecords, SystemResolver},
    remedy,
};
use crate::{commands::dns::names, output::progress::waiting_for};

/// Port of an agent that does not tell its settings.
const DEFAULT_PORT: u16 = 8600;
/// Time to wait for a reply, and number of attempts.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const QUERY_ATTEMPTS: usize = 3;
/// Maximum time for the system's resolver: glibc tries three servers twice, for 5 s each.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(35);
/// Maximum number of further queries for the addresses that the system has returned. Each reply may have only a few.
const MAX_SAMPLES: usize = 50;
/// Number of name servers in `resolv.conf` that the C library uses.
const MAX_NAME_SERVERS: usize = 3;
/// Addresses at which systemd-resolved listens.
const SYSTEMD_RESOLVED: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 53), Ipv4Addr::new(127, 0, 0, 54)];

/// Runs all probes for a name.
pub(super) async fn gather(name: &str, settings: &AgentSelf, client: &ApiClient) -> HostFacts {
    let domain = names::domain_of(settings);
    let mut agent = match dns_address(&settings.debug_config, agent_host(client).await) {
        Some(address) => Some(AgentDns {
            address,
            is_dev: settings.debug_config.get("DevMode") == Some(&Value::Bool(true)),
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
    let mut rotating_servers = Vec::new();
    if let Some(AgentDns { address, answer: Ok(records), .. }) = &mut agent {
        if records.is_empty() {
            similar_name = names::suggest(name, domain, client).await;
        } else {
            system_answer = waiting_for("the system's resolver", system_lookup(name)).await;
            rotating_servers = waiting_for("the name servers", rotating_servers_without(name)).await;
            sample_until_common(*address, name, records, system_answer.as_deref().unwrap_or_default()).await;
        }
    }
    HostFacts {
        name: name.to_owned(),
        domain: domain.to_owned(),
        agent,
        similar_name,
        resolver: system_resolver(domain, system_answer.is_err().then_some(name)).await,
        system_answer,
        rotating_servers,
        proxy_variable: proxy_variable(name, &process_environment),
    }
}

/// Address of the host whose HTTP API the client uses.
async fn agent_host(client: &ApiClient) -> IpAddr {
    let addresses = match client.address() {
        ApiAddress::Tcp { host, .. } => system_lookup(host).await.unwrap_or_default(),
        ApiAddress::Unix(_) => Vec::new(),
    };
    // IPv4 sorts first, and is what agents listen on by default.
    addresses.into_iter().min().unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// Address at which an agent on `host` takes queries, by its settings. `None` if its DNS is off.
fn dns_address(settings: &Value, host: IpAddr) -> Option<SocketAddr> {
    let Some(listeners) = settings.get("DNSAddrs").and_then(Value::as_array) else {
        return Some((host, DEFAULT_PORT).into());
    };
    let listeners = listeners.iter().filter_map(|it| it.as_str()?.strip_prefix("udp://")?.parse::<SocketAddr>().ok());
    let reachable = listeners.map(|it| if it.ip().is_unspecified() { (host, it.port()).into() } else { it });
    reachable.min_by_key(|address| address.ip() != host)
}

/// The records that a name server has for a name.
async fn records_at(server: SocketAddr, name: &str) -> io::Result<NameRecords> {
    let mut records = NameRecords::default();
    for qtype in [RecordType::A, RecordType::AAAA, RecordType::SRV] {
        for record in query(server, name, qtype).await?.answers {
            match record.data {
                RData::CNAME(target) => records.alias = Some(target.to_string()),
                RData::SRV(srv) if srv.port != 0 => records.ports.push(srv.port),
                data => records.addresses.extend(data.ip_addr()),
            }
        }
    }
    records.ports.sort_unstable();
    records.ports.dedup();
    Ok(records)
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

async fn query(server: SocketAddr, name: &str, qtype: RecordType) -> io::Result<Message> {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(format!("{name}.")).map_err(io::Error::other)?, qtype));
    let packet = message.to_vec().map_err(io::Error::other)?;
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    let mut buffer = vec![0; usize::from(u16::MAX)];
    for _ in 0..QUERY_ATTEMPTS {
        socket.send(&packet).await?;
        if let Ok(length) = timeout(QUERY_TIMEOUT, socket.recv(&mut buffer)).await {
            buffer.truncate(length?);
            return Message::from_vec(&buffer).map_err(io::Error::other);
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// Resolves a name as other applications do.
async fn system_lookup(name: &str) -> Result<Vec<IpAddr>, String> {
    match timeout(SYSTEM_TIMEOUT, resolver::resolve(name, 0)).await {
        Ok(Ok(addresses)) => Ok(addresses.iter().map(SocketAddr::ip).collect()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {} s", SYSTEM_TIMEOUT.as_secs())),
    }
}

/// With `options rotate`, the name servers in `resolv.conf` that respond, but without the name.
async fn rotating_servers_without(name: &str) -> Vec<IpAddr> {
    let settings = host::resolver_settings().unwrap_or_default();
    if !settings.rotates || settings.servers.len() < 2 {
        return Vec::new();
    }
    let mut lacking = Vec::new();
    for server in settings.servers.iter().take(MAX_NAME_SERVERS) {
        if records_at((*server, DNS_PORT).into(), name).await.is_ok_and(|records| records.is_empty()) {
            lacking.push(*server);
        }
    }
    // If none has the name, the option is not the cause.
    if lacking.len() < settings.servers.len().min(MAX_NAME_SERVERS) { lacking } else { Vec::new() }
}

/// The kind of resolver. A name server on this host is asked for the name that applications miss.
async fn system_resolver(domain: &str, missed: Option<&str>) -> SystemResolver {
    match std::env::consts::OS {
        "windows" => return SystemResolver::Windows,
        "macos" => return SystemResolver::MacOs { has_file: Path::new(remedy::MACOS_DIRECTORY).join(domain).exists() },
        _ => {}
    }
    let servers = host::resolver_settings().map(|settings| settings.servers).unwrap_or_default();
    let first = match (servers.first(), missed) {
        (Some(IpAddr::V4(server)), _) if SYSTEMD_RESOLVED.contains(server) => {
            let has_file = Path::new(remedy::RESOLVED_DIRECTORY).join(remedy::RESOLVED_FILE).exists();
            return SystemResolver::SystemdResolved { has_file };
        }
        (Some(server), Some(name)) if server.is_loopback() => {
            match records_at((*server, DNS_PORT).into(), name).await {
                Ok(records) if records.is_empty() => FirstServer::LacksName,
                Ok(_) => FirstServer::HasName,
                Err(_) => FirstServer::Unknown,
            }
        }
        _ => FirstServer::Unknown,
    };
    SystemResolver::ResolvConf { servers, first }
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
    use serde_json::json;

    use super::*;

    #[test]
    fn the_agent_is_queried_where_it_listens() {
        let address = |settings: Value| dns_address(&settings, [10, 0, 0, 5].into()).map(|it| it.to_string());
        let at = |listeners: &[&str]| address(json!({"DNSAddrs": listeners}));
        assert_eq!(at(&["tcp://0.0.0.0:1", "udp://0.0.0.0:53"]).as_deref(), Some("10.0.0.5:53"));
        assert_eq!(at(&["udp://127.0.0.1:53", "udp://10.0.0.5:53"]).as_deref(), Some("10.0.0.5:53"));
        assert_eq!(at(&[]), None);
        assert_eq!(address(Value::Null).as_deref(), Some("10.0.0.5:8600"));
    }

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
