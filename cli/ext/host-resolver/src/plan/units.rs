//! The systemd units for each kind of resolver. Pure.
//!
//! No unit refers to the agent or to its program: the route exists whether or not the agent runs.

use usher_platform::net::RESOLVER_LINK;

use super::UNIT;
use crate::{
    detection::SHARED_ADDRESS,
    relay::RECEIVE_BUFFER_BYTES,
    route::{DNS_PORT, DnsRoute},
};

pub(super) const SOCKET_UNIT: &str = "usher-dns.socket";

/// The network link that carries the route for systemd-resolved.
pub(super) const LINK: &str = RESOLVER_LINK;
/// From a range for documentation (RFC 5737). Consul would take most other reserved ones for a private address of the host.
const LINK_ADDRESS: &str = "203.0.113.1";

/// Descriptions of the units.
const ROUTE: &str = "DNS route to the agent";
const RELAY: &str = "DNS relay";
const KEEPER: &str = "keeper of resolv.conf";
/// The keeper waits for the disk, which may take seconds.
const KEEPER_WATCHDOG: &str = "WatchdogSec=10\nWatchdogSignal=SIGKILL";

/// Units that resolve names start after this one, and wait for it no longer than its timeout.
fn unit(description: &str, dependencies: &str, service: &str) -> String {
    format!(
        "[Unit]
Description=Usher, {description}
Before=nss-lookup.target
Wants=nss-lookup.target
{dependencies}StartLimitIntervalSec=0

[Service]
TimeoutStartSec=30
{service}"
    )
}

/// A unit that runs commands after each start of another.
fn unit_after(other: &str, commands: &str) -> String {
    unit(ROUTE, &format!("After={other}\nPartOf={other}\n"), &format!("Type=oneshot\nRemainAfterExit=yes\n{commands}"))
}

/// The link outlasts the unit, so that no query for the domains goes to another server while systemd-resolved restarts.
pub(super) fn resolved_link(route: &DnsRoute) -> String {
    let domains: String = route.domains.iter().map(|domain| format!(" ~{domain}")).collect();
    let server = route.server;
    let commands = format!(
        "# Some kernels have no dummy links.
ExecStart=sh -c '(ip link show {LINK} || ip link add {LINK} type dummy) >/dev/null 2>&1 || \
    ip link add {LINK} type bridge'
ExecStart=ip link set {LINK} up
# systemd-resolved ignores a link without an address. With this scope it is the last address of the host's own name.
ExecStart=ip address replace {LINK_ADDRESS}/32 scope site dev {LINK}
ExecStart=resolvectl domain {LINK}{domains}
ExecStart=resolvectl default-route {LINK} no
ExecStart=resolvectl llmnr {LINK} no
ExecStart=resolvectl mdns {LINK} no
ExecStart=resolvectl dnsovertls {LINK} no
# Strict DNSSEC keeps EDNS on while the agent is down, and with it complete answers afterwards.
# The negative trust anchor turns off validation on this link.
ExecStart=resolvectl nta {LINK} .
ExecStart=resolvectl dnssec {LINK} yes
ExecStart=resolvectl dns {LINK} {server}
"
    );
    unit_after("systemd-resolved.service", &commands)
}

pub(super) fn network_manager_forwarder() -> String {
    let commands = "# By itself NetworkManager starts dnsmasq only with the first connection.
# It takes requests a moment after its start.
ExecStart=sh -c 'until nmcli general reload dns-full; do sleep 0.2; done'
";
    unit_after("NetworkManager.service", commands)
}

/// dnsmasq forks when it listens.
pub(super) fn dnsmasq(arguments: &[String], pid_file: &str) -> String {
    let arguments = arguments.join(" \\\n    ");
    unit(
        ROUTE,
        "",
        &format!("Type=forking\nPIDFile={pid_file}\nExecStart=dnsmasq {arguments}\nRestart=always\nRestartSec=1\n"),
    )
}

/// The version makes the plan of a later one differ, so that it replaces the copy of the program.
fn relay_service(command: &str) -> String {
    let version = env!("CARGO_PKG_VERSION");
    format!(
        "Type=notify
# A copy of Usher {version}. It changes to the user nobody when it listens.
ExecStart={command}
NoNewPrivileges=yes
Restart=always
RestartSec=250ms
WatchdogSec=3
WatchdogSignal=SIGKILL
"
    )
}

pub(super) fn first_relay(command: &str) -> String {
    unit(RELAY, "", &relay_service(command))
}

/// The host has no names without such a unit, so it starts before all ordinary ones, and stops after them.
fn essential_unit(description: &str, dependencies: &str, service: &str) -> String {
    let order = "DefaultDependencies=no
After=local-fs.target
Before=sysinit.target shutdown.target
Conflicts=shutdown.target
";
    unit(description, &format!("{order}{dependencies}"), &format!("{service}OOMScoreAdjust=-900\n"))
}

pub(super) fn only_relay(command: &str) -> String {
    essential_unit(RELAY, &format!("Requires={SOCKET_UNIT}\nAfter={SOCKET_UNIT}\n"), &relay_service(command))
}

/// Queries wait in these sockets while the relay starts or restarts.
pub(super) fn relay_socket() -> String {
    format!(
        "[Unit]
Description=Usher, sockets of the DNS relay
DefaultDependencies=no
Before=shutdown.target
Conflicts=shutdown.target

[Socket]
ListenDatagram={SHARED_ADDRESS}:{DNS_PORT}
ListenStream={SHARED_ADDRESS}:{DNS_PORT}
FreeBind=yes
ReceiveBuffer={RECEIVE_BUFFER_BYTES}
TriggerLimitIntervalSec=0
"
    )
}

pub(super) fn keeper(command: &str, reveal_script: &str) -> String {
    let reveal_script = reveal_script.replace('$', "$$");
    let service = format!(
        "Type=notify
ExecStart={command}
# The other name servers return whenever it stops or cannot start, but not for a restart.
ExecStopPost=sh -c 'test \"$$EXIT_STATUS\" = KILL || {reveal_script}'
RestartKillSignal=SIGKILL
SuccessExitStatus=SIGKILL
Restart=always
RestartSec=1
{KEEPER_WATCHDOG}
"
    );
    essential_unit(KEEPER, &format!("After={UNIT}\n"), &service)
}

pub(super) fn line_keeper(program: &str) -> String {
    let service = format!(
        "ExecStart={program} dns relay -keep-first
NoNewPrivileges=yes
Restart=always
RestartSec=1
{KEEPER_WATCHDOG}
"
    );
    unit(KEEPER, "", &service)
}
