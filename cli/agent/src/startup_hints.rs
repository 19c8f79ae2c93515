//! Advice on errors at the start of an agent. It is shown with the error and names the setting to change.

use std::{env, io, time::Duration};

use tokio_util::sync::CancellationToken;
use tracing::error;
use usher_cluster::agent::Agent;
use usher_config::{Config, HttpListenAddr};

/// Time that an agent may be without a server or a leader before the log reports it, and the time
/// between reports.
const LEADERLESS: Duration = Duration::from_secs(5);
const LEADERLESS_AGAIN: Duration = Duration::from_secs(60);
/// Lower ports need a privilege (`ip_unprivileged_port_start`).
const FIRST_FREE_PORT: u16 = 1024;
const DNS_PORT: u16 = 53;

/// Advice if the agent cannot listen at `endpoint`, an address with its port.
pub(crate) fn listen_error_hint(endpoint: &str, error: &io::Error, config: &Config) -> Option<String> {
    let port: u16 = endpoint.rsplit_once(':')?.1.parse().ok()?;
    let (key, flag) = port_setting(port, endpoint, config)?;
    let other_port = match flag {
        Some(flag) => format!("{key} (-{flag})"),
        None => key.to_owned(),
    };
    Some(match error.kind() {
        io::ErrorKind::AddrInUse if port == DNS_PORT => format!(
            "another name server has the port, such as systemd-resolved or dnsmasq: set a different one with \
             {other_port}, and run 'usher dns install'; or listen on a single address with addresses.dns"
        ),
        io::ErrorKind::AddrInUse => {
            format!("the port is in use, maybe by another agent: set a different one with {other_port}")
        }
        io::ErrorKind::PermissionDenied => permission_hint(env::consts::OS, port, &other_port)?,
        io::ErrorKind::AddrNotAvailable => {
            let address = if key.starts_with("ports.serf") || key == "ports.server" {
                "bind_addr (-bind)"
            } else if key == "forward" {
                key
            } else {
                "client_addr (-client) or addresses"
            };
            format!("no interface of this host has this address: set another one with {address}")
        }
        _ => return None,
    })
}

/// Advice if `system`, as Rust names it, denies the use of a port.
fn permission_hint(system: &str, port: u16, other_port: &str) -> Option<String> {
    Some(match system {
        "windows" => format!(
            "another process has exclusive use of the port, or Windows reserves it: set a different one with {other_port}"
        ),
        _ if port >= FIRST_FREE_PORT => return None,
        "linux" => format!(
            "ports below {FIRST_FREE_PORT} need the capability CAP_NET_BIND_SERVICE: \
             AmbientCapabilities=CAP_NET_BIND_SERVICE in the systemd unit, or 'setcap cap_net_bind_service=+ep' on the \
             binary; or set a higher {other_port}"
        ),
        _ => {
            format!("ports below {FIRST_FREE_PORT} need root: start the agent with sudo, or set a higher {other_port}")
        }
    })
}

/// The setting that a port comes from, and its flag.
fn port_setting(port: u16, endpoint: &str, config: &Config) -> Option<(&'static str, Option<&'static str>)> {
    let encrypted = &config.dns.encrypted;
    let is_http = |listen: &HttpListenAddr| listen.to_string() == endpoint;
    let all = [
        (config.http.addrs.iter().any(is_http), "ports.http", Some("http-port")),
        (config.http.encrypted.addrs.iter().any(is_http), "ports.https", Some("https-port")),
        (config.forward.forwards.iter().any(|it| it.listen.to_string() == endpoint), "forward", None),
        (config.dns.port == Some(port), "ports.dns", Some("dns-port")),
        (encrypted.tls.iter().any(|it| it.port() == port), "ports.dns_tls", None),
        (encrypted.https.iter().any(|it| it.port() == port), "ports.dns_https", None),
        (encrypted.quic.iter().any(|it| it.port() == port), "ports.dns_quic", None),
        (config.agent.server_port == port, "ports.server", Some("server-port")),
        (config.agent.serf_lan_port == port, "ports.serf_lan", Some("serf-lan-port")),
        (config.agent.serf_wan_port == Some(port), "ports.serf_wan", Some("serf-wan-port")),
    ];
    all.into_iter().find_map(|(found, key, flag)| found.then_some((key, flag)))
}

/// Logs that a client agent knows no server, as long as that is so.
pub(crate) async fn warn_while_serverless(agent: Agent, stop: CancellationToken) {
    let has_server = || agent.pools().members_lan().iter().any(|member| member.is_server());
    let text = "This client agent has not found a server, so its services are not in the catalog. Set the addresses of \
                servers in retry_join (-retry-join)";
    repeat_until(has_server, text, stop).await;
}

/// Logs why there is no leader, while this server does not bootstrap a cluster and no cluster has added it.
pub(crate) async fn warn_while_leaderless(agent: Agent, stop: CancellationToken) {
    let has_cluster = || {
        let status = agent.status();
        status.leader.is_some() || status.last_log_index > 0
    };
    let text = "No cluster leader: this server does not bootstrap a cluster, because bootstrap_expect is not set, and \
                no cluster has added it. Start the first servers with -bootstrap-expect=N, where N is their number: 1 \
                for a single server";
    repeat_until(has_cluster, text, stop).await;
}

async fn repeat_until(is_over: impl Fn() -> bool, text: &str, stop: CancellationToken) {
    let mut pause = LEADERLESS;
    while stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() && !is_over() {
        error!(target: "agent", "{text}");
        pause = LEADERLESS_AGAIN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_port_has_the_advice_of_its_system() {
        for (system, port, advice) in [("linux", 53, "setcap"), ("macos", 53, "sudo"), ("windows", 8600, "reserves")] {
            let hint = permission_hint(system, port, "ports.dns").unwrap();
            assert!(hint.contains(advice) && hint.ends_with("ports.dns"), "{hint}");
        }
        assert_eq!(permission_hint("macos", 8600, "ports.dns"), None);
    }
}
