//! Steps that make each system's resolver send the agent's domain to the agent. Pure.

use std::net::{IpAddr, Ipv4Addr};

use serde::Serialize;

use super::facts::{AgentDns, DNS_PORT, FirstServer, SystemResolver};

/// Place of the settings for systemd-resolved, and the directory in which macOS has a file for each domain.
pub(super) const RESOLVED_DIRECTORY: &str = "/etc/systemd/resolved.conf.d";
pub(super) const RESOLVED_FILE: &str = "usher.conf";
pub(super) const MACOS_DIRECTORY: &str = "/etc/resolver";
/// Address of the resolver that Docker gives its containers.
const DOCKER_RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

/// A cause or a thing to do, with commands that can be pasted.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RemedyStep {
    pub(super) text: String,
    pub(super) commands: Vec<String>,
}

impl RemedyStep {
    pub(super) fn new(text: impl Into<String>, commands: impl IntoIterator<Item = String>) -> Self {
        Self { text: text.into(), commands: commands.into_iter().collect() }
    }
}

/// Steps for a resolver that does not return the agent's answer.
pub(super) fn steps(resolver: &SystemResolver, agent: &AgentDns, domain: &str) -> Vec<RemedyStep> {
    let (ip, port) = (agent.address.ip(), agent.address.port());
    match resolver {
        SystemResolver::SystemdResolved { has_file } => {
            let path = format!("{RESOLVED_DIRECTORY}/{RESOLVED_FILE}");
            let settings = format!("[Resolve]\\nDNS={}\\nDomains=~{domain}\\nDNSSEC=no\\n", agent.address);
            let commands = [
                format!("sudo mkdir -p {RESOLVED_DIRECTORY}"),
                format!("printf '{settings}' | sudo tee {path}"),
                "sudo systemctl restart systemd-resolved".to_owned(),
            ];
            let offline =
                "While a host has no network connection, systemd-resolved queries no server, not even a local one.";
            let write = RemedyStep::new(file_step("systemd-resolved", domain, has_file.then_some(&path)), commands);
            [write].into_iter().chain(has_file.then(|| RemedyStep::new(offline, []))).collect()
        }
        SystemResolver::MacOs { has_file } => {
            let path = format!("{MACOS_DIRECTORY}/{domain}");
            let commands = [
                format!("sudo mkdir -p {MACOS_DIRECTORY}"),
                format!("printf 'nameserver {ip}\\nport {port}\\n' | sudo tee {path}"),
                "sudo killall -HUP mDNSResponder".to_owned(),
            ];
            vec![RemedyStep::new(file_step("macOS", domain, has_file.then_some(&path)), commands)]
        }
        SystemResolver::Windows => {
            let text = format!("Windows sends queries only to port {DNS_PORT}, and the agent has {port}.");
            let restart = (port != DNS_PORT).then(|| restart_step(&text, "usher", agent, "-dns-port=53"));
            let text = format!("Have Windows send the domain {domain} to the agent, in an elevated PowerShell:");
            let commands = [
                format!("Add-DnsClientNrptRule -Namespace .{domain} -NameServers {ip}"),
                "Clear-DnsClientCache".to_owned(),
            ];
            restart.into_iter().chain([RemedyStep::new(text, commands)]).collect()
        }
        SystemResolver::ResolvConf { servers, first } => resolv_conf_steps(servers, *first, agent, domain),
    }
}

fn file_step(resolver: &str, domain: &str, existing: Option<&String>) -> String {
    match existing {
        None => format!("{resolver} does not send the domain {domain} to the agent. Configure it once:"),
        Some(path) => format!("{path} exists, but has other settings or is not active. To replace it:"),
    }
}

fn resolv_conf_steps(servers: &[IpAddr], first: FirstServer, agent: &AgentDns, domain: &str) -> Vec<RemedyStep> {
    let (ip, port) = (agent.address.ip(), agent.address.port());
    let step = |text: String| vec![RemedyStep::new(text, [])];
    match (servers.first(), first) {
        (Some(server), FirstServer::HasName) => {
            return step(format!(
                "The name server {server} resolves the name, so the cause is local: check /etc/hosts, and that the \
                 \"hosts:\" line of /etc/nsswitch.conf reaches \"dns\"."
            ));
        }
        (Some(&DOCKER_RESOLVER), _) => {
            return step(
                "This container uses Docker's resolver. Let the agent listen on port 53, and start the container with \
                 its address in --dns, or in \"dns:\" of a compose file."
                    .to_owned(),
            );
        }
        (Some(server), FirstServer::LacksName) => {
            return step(format!(
                "The resolver at {server} does not send the domain {domain} to the agent. For dnsmasq add the line \
                 \"server=/{domain}/{ip}#{port}\" and restart it. For other resolvers, see docs/resolvers.md."
            ));
        }
        _ => {}
    }
    let mut steps = Vec::new();
    if port != DNS_PORT {
        let text = format!("/etc/resolv.conf cannot name a port: it needs the agent on {DNS_PORT}, not on {port}.");
        steps.push(restart_with_recursor(&text, servers, agent));
    } else if agent.has_recursors == Some(false) {
        steps.push(restart_with_recursor("The agent needs a recursor for all other names.", servers, agent));
    }
    if servers.first() != Some(&ip) {
        let text = "Applications use the answer of the first name server in /etc/resolv.conf. Put the agent before the others:";
        let command = format!(
            r#"old=$(cat /etc/resolv.conf); printf 'nameserver {ip}\n%s\n' "$old" | sudo tee /etc/resolv.conf"#
        );
        steps.push(RemedyStep::new(text, [command]));
        steps.push(RemedyStep::new(
            "A network manager that writes this file needs the address in its own settings.",
            [],
        ));
    }
    steps
}

/// The step that starts the agent on port 53, with the first of the other name servers as its recursor.
pub(super) fn restart_with_recursor(reason: &str, servers: &[IpAddr], agent: &AgentDns) -> RemedyStep {
    let other = servers.iter().find(|server| !server.is_loopback() && **server != agent.address.ip());
    let recursor = other.map_or_else(|| "ADDRESS_OF_YOUR_ROUTER".to_owned(), ToString::to_string);
    // The PATH of sudo lacks the directories of users.
    restart_step(reason, r#"sudo "$(command -v usher)""#, agent, &format!("-dns-port=53 -recursor={recursor}"))
}

fn restart_step(reason: &str, program: &str, agent: &AgentDns, flags: &str) -> RemedyStep {
    if agent.is_dev {
        RemedyStep::new(
            format!("{reason} Stop it, start it as follows, and register the services again:"),
            [format!("{program} agent -dev {flags}")],
        )
    } else {
        RemedyStep::new(format!("{reason} Start it with {flags}."), [])
    }
}
