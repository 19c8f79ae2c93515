//! The processes of the demo with their arguments, and its introduction. Pure.

use std::path::Path;

use usher_model::api::StatusReport;

use crate::output::columns::columns;

const SERVERS: [&str; 3] = ["server-1", "server-2", "server-3"];
/// The first one serves DNS and HTTP.
const CLIENTS: [&str; 2] = ["client-1", "client-2"];
/// The ID, service, version and agent of each instance.
const INSTANCES: [[&str; 4]; 4] = [
    ["web-1", "web", "v1", "client-1"],
    ["web-2", "web", "v1", "client-2"],
    ["web-3", "web", "v2", "client-2"],
    ["api-1", "api", "v1", "client-1"],
];

/// Ports that the user need not know.
pub(super) struct FreePorts {
    pub(super) server_gossip: [u16; SERVERS.len()],
    pub(super) server_rpc: [u16; SERVERS.len()],
    pub(super) client_gossip: [u16; CLIENTS.len()],
    pub(super) instances: [u16; INSTANCES.len()],
}

/// One process.
pub(super) struct DemoMember {
    pub(super) name: &'static str,
    /// Arguments of `usher`. Paths are relative to the demo's directory.
    pub(super) arguments: Vec<String>,
    description: String,
}

pub(super) struct DemoLayout {
    pub(super) members: Vec<DemoMember>,
    http_port: u16,
    dns_port: u16,
}

impl DemoLayout {
    pub(super) fn new(http_port: u16, dns_port: u16, ports: FreePorts) -> Self {
        let mut members = Vec::new();
        for ((name, gossip), rpc) in SERVERS.into_iter().zip(ports.server_gossip).zip(ports.server_rpc) {
            let mut arguments = agent_arguments(name, gossip, &ports);
            arguments.extend(["-server", "-serf-wan-port=-1", "-http-port=-1", "-dns-port=-1"].map(str::to_owned));
            arguments.extend([format!("-bootstrap-expect={}", SERVERS.len()), format!("-server-port={rpc}")]);
            members.push(DemoMember { name, arguments, description: "server".to_owned() });
        }
        for (name, gossip) in CLIENTS.into_iter().zip(ports.client_gossip) {
            let mut arguments = agent_arguments(name, gossip, &ports);
            let mut description = "client agent".to_owned();
            if name == CLIENTS[0] {
                arguments.extend(["-ui".into(), format!("-http-port={http_port}"), format!("-dns-port={dns_port}")]);
                description += &format!(" with DNS at port {dns_port} and HTTP at port {http_port}");
            } else {
                arguments.extend(["-http-port=-1", "-dns-port=-1"].map(str::to_owned));
            }
            let own = INSTANCES.into_iter().zip(ports.instances).filter(|([.., agent], _)| *agent == name);
            arguments.extend(own.map(|(instance, port)| format!("-hcl={}", service_definition(instance, port))));
            members.push(DemoMember { name, arguments, description });
        }
        for ([name, service, version, agent], port) in INSTANCES.into_iter().zip(ports.instances) {
            let arguments = vec!["demo".into(), format!("-application={name} {version}"), format!("-http-port={port}")];
            let description = format!("service {service}, tag {version}, on {agent} at port {port}");
            members.push(DemoMember { name, arguments, description });
        }
        Self { members, http_port, dns_port }
    }

    pub(super) fn http_address(&self) -> String {
        format!("127.0.0.1:{}", self.http_port)
    }

    /// Whether the cluster is complete and healthy. Each server is an instance of the service `consul`.
    pub(super) fn is_ready(&self, report: &StatusReport) -> bool {
        report.healthy
            && report.living_voters == Some(SERVERS.len())
            && report.hosts.passing == SERVERS.len() + CLIENTS.len()
            && report.instances.passing == SERVERS.len() + INSTANCES.len()
    }

    /// The process table and the suggested commands. With `is_default`, commands reach the demo without a setting.
    pub(super) fn describe(&self, leader: &str, id_of: impl Fn(&str) -> u32, logs: &Path, is_default: bool) -> String {
        let rows = self.members.iter().map(|DemoMember { name, description, .. }| {
            let role = if *name == leader { "server, the leader" } else { description };
            [(*name).to_owned(), id_of(name).to_string(), role.to_owned()]
        });
        let table = columns([["Name", "PID", "Role"].map(str::to_owned)].into_iter().chain(rows));
        let (address, dns_port) = (self.http_address(), self.dns_port);
        let (export, kill) = if cfg!(windows) { ("set", "taskkill /F /PID") } else { ("export", "kill -9") };
        let setting = if is_default { String::new() } else { format!("  {export} USHER_HTTP_ADDR={address}\n") };
        let mut steps = vec![
            (format!("dig @127.0.0.1 -p {dns_port} web.service.consul SRV"), "find the healthy instances"),
            (format!("{kill} {}", id_of(leader)), "kill the leader"),
            (format!("{kill} {}", id_of("web-1")), "stop the instance web-1"),
            ("usher status".to_owned(), "see what is wrong"),
            ("usher services traffic web v2=90".to_owned(), "shift traffic to v2"),
            ("usher dns explain web".to_owned(), "see the reasons for an answer"),
        ];
        let servers = SERVERS.into_iter().filter(|name| *name != leader);
        steps.extend(servers.map(|name| (format!("{kill} {}", id_of(name)), "kill another server; DNS goes on")));
        if cfg!(unix) {
            steps.push((format!("kill -STOP {}", id_of("web-3")), "freeze web-3; DNS drops it without a server"));
            steps.push((format!("kill -CONT {}", id_of("web-3")), "let it continue; DNS returns it again"));
        }
        let steps = columns(steps.into_iter().map(|(command, purpose)| [command, format!("# {purpose}")]))
            .replace('\n', "\n  ");
        format!(
            "The demo cluster is ready.\n\n{table}\n\nUI:   http://{address}/ui/\nLogs: {}\n\n\
             Try these in another terminal:\n\n{setting}  {steps}\n",
            logs.display()
        )
    }
}

fn agent_arguments(name: &str, gossip_port: u16, ports: &FreePorts) -> Vec<String> {
    let mut arguments = vec!["agent".to_owned(), format!("-node={name}"), format!("-data-dir={name}")];
    arguments.extend(["-bind=127.0.0.1".to_owned(), format!("-serf-lan-port={gossip_port}")]);
    arguments.extend(ports.server_gossip.map(|port| format!("-retry-join=127.0.0.1:{port}")));
    arguments
}

fn service_definition([id, service, version, _]: [&str; 4], port: u16) -> String {
    let check = format!(r#"check {{ http = "http://127.0.0.1:{port}/health", interval = "1s", timeout = "1s" }}"#);
    format!(r#"service {{ id = "{id}", name = "{service}", tags = ["{version}"], port = {port}, {check} }}"#)
}
