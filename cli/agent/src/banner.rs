//! Banner that the agent prints at its start, with the labels that Consul's users and scripts know, and the first steps
//! with an agent for development.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use usher_config::{Config, HttpListenAddr, VERSION};
use usher_gossip::membership::API_VERSION;

/// Whether this is a build of cargo's profile `dev`, which `cargo run` makes.
const IS_UNOPTIMISED: bool = cfg!(debug_assertions);
const UNOPTIMISED_NOTE: &str = "not optimized; for production run 'cargo install --locked --path cli', or a release";
/// Address that commands use without `-http-addr`.
const DEFAULT_HTTP_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8500);

/// Lines of the banner.
pub(crate) fn lines(config: &Config, node_id: &str) -> Vec<String> {
    let port = |port: Option<u16>| port.map_or(-1, i64::from);
    let clients: Vec<String> = config.http.client_addrs.iter().map(ToString::to_string).collect();
    let gossip = config.agent.encrypt.is_some() || has_keys(config);
    let entry = |name: &str, value: String| format!("{name:>18}: {value}");
    let mut lines = vec![
        entry("Version", format!("'{VERSION}' (API of Consul {API_VERSION})")),
        entry("Node ID", format!("'{node_id}'")),
        entry("Node name", format!("'{}'", config.agent.node_name)),
        entry("Datacenter", format!("'{}'", config.agent.datacenter)),
        entry("Server", format!("{} (Bootstrap: {})", config.agent.server, config.bootstrap)),
        entry(
            "Client Addr",
            format!(
                "[{}] (HTTP: {}, HTTPS: {}, DNS: {})",
                clients.join(" "),
                port(config.http.port),
                port(config.http.encrypted.port),
                port(config.dns.port)
            ),
        ),
        entry(
            "Cluster Addr",
            format!(
                "{} (LAN: {}, WAN: {})",
                config.agent.advertise,
                config.agent.serf_lan_port,
                port(config.agent.serf_wan_port)
            ),
        ),
        entry(
            "Encrypt",
            format!(
                "Gossip: {gossip}, TLS-Outgoing: {}, TLS-Incoming: {}, Auto-Encrypt-TLS: {}",
                config.tls.verify_outgoing, config.tls.verify_incoming, config.tls.auto_encrypt
            ),
        ),
    ];
    lines.extend(IS_UNOPTIMISED.then(|| entry("Build", UNOPTIMISED_NOTE.to_owned())));
    lines
}

/// Address of the UI and the next commands, with `-dev`.
pub(crate) fn next_steps(config: &Config) -> Vec<String> {
    let Some(address) = local_http_address(config).filter(|_| config.dev) else { return Vec::new() };
    let flag = if address == DEFAULT_HTTP_ADDRESS { String::new() } else { format!(" -http-addr={address}") };
    let mut lines = vec![String::new()];
    lines.extend(config.http.options.ui.path.iter().map(|path| format!("    UI: http://{address}{path}")));
    lines.push("    Next, in another terminal:".to_owned());
    lines.push(format!("        usher services register{flag} -name=web -port=8080"));
    lines.extend(config.dns.port.map(|_| format!("        usher dns check{flag} web")));
    lines.push("    Ctrl-C stops the agent and discards its state.\n".to_owned());
    lines
}

/// Address at which applications of this host reach the HTTP API without TLS.
fn local_http_address(config: &Config) -> Option<SocketAddr> {
    config.http.addrs.iter().find_map(|listen| match listen {
        HttpListenAddr::Tcp(address) if address.ip().is_unspecified() => {
            Some((Ipv4Addr::LOCALHOST, address.port()).into())
        }
        HttpListenAddr::Tcp(address) => Some(*address),
        HttpListenAddr::Unix(_) => None,
    })
}

/// Whether a key ring file exists. It takes precedence over the configured key.
fn has_keys(config: &Config) -> bool {
    let kept = |directory: &PathBuf| directory.join("serf/local.keyring").exists();
    !config.agent.disable_keyring_file && config.agent.data_dir.as_ref().is_some_and(kept)
}

#[cfg(test)]
mod tests {
    use usher_config::{self as config, AgentFlags};

    use super::*;

    #[test]
    fn the_banner_of_an_agent_for_development() {
        let flags = AgentFlags { dev: true, hcl: vec!["node_name = \"n1\"".into()], ..AgentFlags::default() };
        let banner = lines(&config::load(&flags, usher_cloud::auto_join::parse_entry).unwrap(), "an-id").join("\n");
        let expected = format!(
            "           Version: '{VERSION}' (API of Consul {API_VERSION})
           Node ID: 'an-id'
         Node name: 'n1'
        Datacenter: 'dc1'
            Server: true (Bootstrap: false)
       Client Addr: [127.0.0.1] (HTTP: 8500, HTTPS: -1, DNS: 8600)
      Cluster Addr: 127.0.0.1 (LAN: 8301, WAN: 8302)
           Encrypt: Gossip: false, TLS-Outgoing: false, TLS-Incoming: false, Auto-Encrypt-TLS: false"
        );
        let note = if IS_UNOPTIMISED { format!("\n             Build: {UNOPTIMISED_NOTE}") } else { String::new() };
        assert_eq!(banner, expected + &note);
    }
}
