//! The steps that give each kind of resolver a route. Pure.
//!
//! Every prefix of a plan leaves name resolution working: a forwarder runs before applications are sent to it, and a file
//! is complete before its reader restarts. The same holds for the undo, which takes the steps in reverse.
//!
//! systemd-resolved gets the route on a link of its own, with strict DNSSEC and a negative trust anchor for all names.
//! A global server gets every query, and shares its settings with the host's other servers. Only in strict mode does
//! resolved keep EDNS for a server that is down, and without EDNS an answer has three addresses.

mod relay;
#[cfg(test)]
mod tests;
mod units;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub(crate) use self::relay::add_shared_address;
use crate::{
    detection::{FORWARDER, HostResolver, ResolvConfOwner, ResolverKind, StubListener},
    facts::{
        BOOT_ORDER, DHCLIENT_HOOKS, DNSMASQ_DIRECTORY, RESOLV_CONF, RESOLVCONF_DIRECTORY, ROUTE_FILE, UNBOUND_DIRECTORY,
    },
    relay::RelayPlacement,
    route::{DnsRoute, DomainName},
    step::{
        HostCommand, MARK,
        PlanStep::{self, AddNameServer, Run, RunAtUndo, SetLink},
    },
};

const UNIT: &str = "usher-dns.service";
/// Exit codes of `systemctl` for a unit that is not installed, and for one whose state it has forgotten.
const NO_SUCH_UNIT: i32 = 5;
const NOT_LOADED: i32 = 1;
/// Exit code of `ip` for a link that does not exist.
const NO_SUCH_LINK: i32 = 1;
/// Exit code of a shell for a program that is not installed.
const NO_SUCH_PROGRAM: i32 = 127;
/// Of several files with a setting the last one counts.
const NETWORK_MANAGER_FILE: &str = "/etc/NetworkManager/conf.d/zz-usher-dns.conf";
const RESOLVED_FILE: &str = "/etc/systemd/resolved.conf.d/zz-usher-dns.conf";
/// Of several files that match a link the first one counts.
const NETWORKD_FILE: &str = "/etc/systemd/network/00-usher-dns.network";
/// The settings of NetworkManager's dnsmasq.
const PLUGIN_DIRECTORY: &str = "/etc/NetworkManager/dnsmasq.d";
const PID_FILE: &str = "/run/usher-dns.pid";

/// The changes that give a resolver a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolverPlan {
    pub resolver: HostResolver,
    pub route: DnsRoute,
    pub steps: Vec<PlanStep>,
}

impl ResolverPlan {
    pub(crate) fn new(resolver: HostResolver, route: &DnsRoute) -> Self {
        let placement = if resolver.is_relay_alone { RelayPlacement::Alone } else { RelayPlacement::First };
        let mut steps = match resolver.kind {
            ResolverKind::SystemdResolved { stub, has_network_manager } => {
                systemd_resolved(route, stub, has_network_manager)
            }
            ResolverKind::NetworkManager { .. } if resolver.uses_relay => relay::with_network_manager(route, placement),
            ResolverKind::NetworkManager { is_queried } => network_manager(route, is_queried),
            ResolverKind::Dnsmasq { owner } => {
                let file = file(format!("{DNSMASQ_DIRECTORY}/{ROUTE_FILE}"), &dnsmasq_file(route, owner.is_none()));
                [followed_by(restart("dnsmasq"), [file]), owner.map_or_default(first_name_server)].concat()
            }
            ResolverKind::Unbound => unbound(route),
            ResolverKind::NewForwarder { owner, has_systemd: true } if resolver.uses_relay => {
                relay::with_systemd(route, placement, owner)
            }
            ResolverKind::NewForwarder { owner, .. } if resolver.uses_relay => {
                relay::without_systemd(route, placement, owner)
            }
            ResolverKind::NewForwarder { owner, has_systemd } => {
                [new_dnsmasq(route, has_systemd), first_name_server(owner)].concat()
            }
            ResolverKind::AgentItself => Vec::new(),
            ResolverKind::MacOs => macos(route),
            ResolverKind::Windows => windows(route),
        };
        if resolver.has_boot_order {
            steps.extend(boot_order());
        }
        if resolver.has_nscd && !steps.is_empty() {
            // It remembers that a name did not exist.
            steps = followed_by(HostCommand::new("nscd", &["-i", "hosts"]).with_absent_code(1), steps);
        }
        Self { resolver, route: route.clone(), steps }
    }

    /// Whether it can be applied over a former plan for the same mechanism. The commands of a relay's plan can be repeated, and
    /// the host has its name server throughout.
    pub(crate) fn can_update(&self, former: &Self) -> bool {
        let has_path = |path| self.steps.iter().any(|step| step.path() == Some(path));
        self.resolver.uses_relay && former.steps.iter().filter_map(PlanStep::path).all(has_path)
    }
}

/// Steps with a command that follows them, and also their undo.
fn followed_by(command: HostCommand, steps: impl IntoIterator<Item = PlanStep>) -> Vec<PlanStep> {
    [RunAtUndo(command.clone())].into_iter().chain(steps).chain([Run(command)]).collect()
}

fn file(path: impl Into<PathBuf>, content: &str) -> PlanStep {
    PlanStep::CreateFile { path: path.into(), content: format!("# {MARK}\n{content}") }
}

/// Restarts a service of the host, also one that has failed or reached its limit of starts, but none that was stopped.
fn restart(unit: &str) -> HostCommand {
    let script = format!(
        "systemctl is-active {unit} | grep -qx inactive || {{ systemctl reset-failed {unit}; systemctl restart {unit}; }}"
    );
    HostCommand::shell(&script).with_absent_code(NO_SUCH_UNIT)
}

fn reload_network_manager() -> HostCommand {
    if_active("NetworkManager", "nmcli general reload")
}

/// The check of the files that a resolver reads if this command restarts it. One with invalid files would stay down. It is no
/// step of its own, so that it also protects the undo of any record.
pub(crate) fn validation_before(command: &HostCommand) -> Option<HostCommand> {
    let backups = ".dpkg-dist,.dpkg-old,.dpkg-new,.rpmnew,.rpmsave,.rpmorig";
    let dnsmasq =
        |directory, more: &str| format!("test ! -d {directory} || dnsmasq --test --conf-dir={directory}{more}");
    let checks = [
        (restart("unbound"), "unbound-checkconf".to_owned()),
        (restart("dnsmasq"), dnsmasq(DNSMASQ_DIRECTORY, &format!(",{backups}"))),
        (reload_network_manager(), dnsmasq(PLUGIN_DIRECTORY, " --conf-file=/dev/null")),
    ];
    let (_, script) = checks.into_iter().find(|(restart, _)| restart == command)?;
    Some(HostCommand::shell(&script).with_absent_code(NO_SUCH_PROGRAM))
}

/// Installs and starts a unit, which then starts whenever `wanted_by` does.
fn service(unit: &str, content: &str, wanted_by: &str) -> Vec<PlanStep> {
    [install_units(&[(unit, content)], wanted_by), vec![Run(HostCommand::new("systemctl", &["start", unit]))]].concat()
}

/// Installs units by their names and contents. Their undo stops them together.
fn install_units(units: &[(&str, &str)], wanted_by: &str) -> Vec<PlanStep> {
    let files = units.iter().flat_map(|(unit, content)| {
        let path = format!("/etc/systemd/system/{unit}");
        let link = format!("/etc/systemd/system/{wanted_by}.wants/{unit}");
        [file(&path, content), SetLink { path: link.into(), target: path.into() }]
    });
    let for_all = |verb| {
        HostCommand::new(
            "systemctl",
            &[verb].into_iter().chain(units.iter().map(|(unit, _)| *unit)).collect::<Vec<_>>(),
        )
    };
    let mut steps = followed_by(HostCommand::new("systemctl", &["daemon-reload"]), files);
    steps.push(RunAtUndo(for_all("reset-failed").with_absent_code(NOT_LOADED)));
    steps.push(RunAtUndo(for_all("stop").with_absent_code(NO_SUCH_UNIT)));
    steps
}

fn systemd_resolved(route: &DnsRoute, stub: StubListener, has_network_manager: bool) -> Vec<PlanStep> {
    let mut steps = Vec::new();
    if stub == StubListener::Disabled {
        steps.extend(followed_by(
            restart("systemd-resolved"),
            [file(RESOLVED_FILE, "[Resolve]\nDNSStubListener=yes\n")],
        ));
    }
    // A network manager would replace the link's settings with its own.
    let content = format!("[Match]\nName={}\n[Link]\nUnmanaged=yes\n", units::LINK);
    steps.extend(followed_by(if_active("systemd-networkd", "networkctl reload"), [file(NETWORKD_FILE, &content)]));
    if has_network_manager {
        let content = format!("[device-usher-dns]\nmatch-device=interface-name:{}\nmanaged=0\n", units::LINK);
        steps.extend(followed_by(
            if_active("NetworkManager", "nmcli general reload conf"),
            [file(NETWORK_MANAGER_FILE, &content)],
        ));
    }
    steps.push(RunAtUndo(HostCommand::new("ip", &["link", "delete", units::LINK]).with_absent_code(NO_SUCH_LINK)));
    steps.extend(service(UNIT, &units::resolved_link(route), "systemd-resolved.service"));
    if stub != StubListener::InUse {
        steps.push(SetLink { path: RESOLV_CONF.into(), target: "/run/systemd/resolve/stub-resolv.conf".into() });
    }
    steps
}

/// Runs a command for a service of the host, unless that is stopped.
fn if_active(unit: &str, command: &str) -> HostCommand {
    HostCommand::shell(&format!("! systemctl --quiet is-active {unit} || {command}"))
}

fn network_manager(route: &DnsRoute, is_queried: bool) -> Vec<PlanStep> {
    let files = [
        file(format!("{PLUGIN_DIRECTORY}/{ROUTE_FILE}"), &dnsmasq_file(route, is_queried)),
        file(NETWORK_MANAGER_FILE, "[main]\ndns=dnsmasq\n"),
    ];
    let service = service(UNIT, &units::network_manager_forwarder(), "NetworkManager.service");
    [followed_by(reload_network_manager(), files), service].concat()
}

/// dnsmasq's options for a route, without their dashes.
fn dnsmasq_options(route: &DnsRoute) -> impl Iterator<Item = String> {
    let (ip, port) = (route.server.ip(), route.server.port());
    // Protection against DNS rebinding would drop private addresses.
    let options = move |domain| [format!("server=/{domain}/{ip}#{port}"), format!("rebind-domain-ok=/{domain}/")];
    route.domains.iter().flat_map(options)
}

/// Unless it `is_queried` already, dnsmasq takes the place of the C library, and so keeps the order of the name servers.
fn dnsmasq_file(route: &DnsRoute, is_queried: bool) -> String {
    let order = (!is_queried).then(|| "strict-order".to_owned());
    dnsmasq_options(route).chain(order).map(|option| option + "\n").collect()
}

/// A dnsmasq that passes all other queries on as the C library would: to the servers of `resolv.conf`, in their order.
fn new_dnsmasq(route: &DnsRoute, has_systemd: bool) -> Vec<PlanStep> {
    let general =
        ["conf-file=/dev/null", "bind-interfaces", "no-hosts", "cache-size=0", "strict-order", "proxy-dnssec"];
    let own = [format!("listen-address={FORWARDER}"), format!("pid-file={PID_FILE}")];
    let options = general.map(str::to_owned).into_iter().chain(own).chain(dnsmasq_options(route));
    let arguments: Vec<String> = options.map(|option| format!("--{option}")).collect();
    if has_systemd {
        return service(UNIT, &units::dnsmasq(&arguments, PID_FILE), "multi-user.target");
    }
    let stop = stop_process(PID_FILE, &format!("--pid-file={PID_FILE}"), "$pid");
    vec![RunAtUndo(stop), Run(HostCommand { arguments, ..HostCommand::new("dnsmasq", &[]) })]
}

/// Runs `kill` with these arguments until the process of a PID file has ended. After a restart of a container another one may have
/// its ID, so it also has to have `word` in its command line.
fn stop_process(pid_file: &str, word: &str, arguments: &str) -> HostCommand {
    HostCommand::shell(&format!(
        "test -e {pid_file} || exit 0; pid=$(cat {pid_file}); \
         while grep -qs -e {word} /proc/$pid/cmdline && test $pid != $$; \
         do kill {arguments} || break; sleep 0.1; done; rm {pid_file}"
    ))
}

/// Lets units that resolve names start after the agent, unless that forms a cycle, also with a unit that is not enabled. A file
/// in `/etc` is the administrator's decision. The route works without this step, so it may fail.
fn boot_order() -> Vec<PlanStep> {
    let directory = "/usr/local/lib/systemd/system/usher.service.d";
    let remove = format!("rm -f {directory}/10-boot-order.conf");
    let add = format!(
        "test ! -e /etc/systemd/system/usher.service.d/10-boot-order.conf && \
         install -D -m 644 -t {directory} {BOOT_ORDER} && \
         systemd-analyze verify --man=no -- default.target $(systemctl show --value -p After usher) usher.service 2>&1 | \
         grep -q cycle && {remove} || true"
    );
    let undo = format!("{remove}; cd /usr/local/lib && rmdir -p systemd/system/usher.service.d || true");
    followed_by(
        HostCommand::new("systemctl", &["daemon-reload"]),
        [RunAtUndo(HostCommand::shell(&undo)), Run(HostCommand::shell(&add))],
    )
}

/// Puts the forwarder before the host's name servers. These stay, and take over if it fails.
fn first_name_server(owner: ResolvConfOwner) -> Vec<PlanStep> {
    first_name_server_with_hook(owner, "")
}

/// The same, with further lines at the start of dhclient's hook.
fn first_name_server_with_hook(owner: ResolvConfOwner, further_lines: &str) -> Vec<PlanStep> {
    let add = |path: &str| AddNameServer { path: path.into(), address: FORWARDER };
    let update = HostCommand::new("resolvconf", &["-u"]);
    match owner {
        ResolvConfOwner::Dhclient => {
            // Without new servers dhclient keeps the former lines, and so the forwarder.
            let prepend = |name| format!("[ -z \"${name}\" ] || {name}=\"{FORWARDER} ${name}\"\n");
            let lines = ["new_domain_name_servers", "new_dhcp6_name_servers"].map(prepend).concat();
            // If resolvconf is installed later, it drops all servers after a loopback address.
            let hook = format!(
                "if [ ! -e {DHCLIENT_HOOKS}/resolvconf ] || [ ! -x /sbin/resolvconf ]; then\n{further_lines}{lines}fi\n"
            );
            // The line is what the hook writes at the next renewal. It is removed last, when no renewal brings it back.
            vec![add(RESOLV_CONF), file(format!("{DHCLIENT_HOOKS}/usher-dns"), &hook)]
        }
        // A loopback address that is added by `resolvconf -a` would hide the other servers, also from dnsmasq.
        ResolvConfOwner::Resolvconf => followed_by(update, [add(&format!("{RESOLVCONF_DIRECTORY}/head"))]),
        ResolvConfOwner::Openresolv => followed_by(update, [add("/etc/resolv.conf.head")]),
        ResolvConfOwner::Nobody => vec![add(RESOLV_CONF)],
    }
}

fn unbound(route: &DnsRoute) -> Vec<PlanStep> {
    let (ip, port) = (route.server.ip(), route.server.port());
    // `transparent` overrides the built-in empty zones, such as `test` and those of private addresses.
    let zone = |domain: &DomainName| {
        format!(
            "server:\n    domain-insecure: \"{domain}\"\n    private-domain: \"{domain}\"\n    \
             local-zone: \"{domain}.\" transparent\nstub-zone:\n    name: \"{domain}\"\n    stub-addr: {ip}@{port}\n"
        )
    };
    let general = if ip.is_loopback() { "server:\n    do-not-query-localhost: no\n" } else { "" };
    let content: String = [general.to_owned()].into_iter().chain(route.domains.iter().map(zone)).collect();
    followed_by(restart("unbound"), [file(format!("{UNBOUND_DIRECTORY}/{ROUTE_FILE}"), &content)])
}

/// A file for each domain (resolver(5)).
fn macos(route: &DnsRoute) -> Vec<PlanStep> {
    let content = format!("nameserver {}\nport {}\n", route.server.ip(), route.server.port());
    let files = route.domains.iter().map(|domain| file(format!("/etc/resolver/{domain}"), &content));
    followed_by(HostCommand::new("killall", &["-HUP", "mDNSResponder"]).with_absent_code(1), files)
}

/// One rule in the Name Resolution Policy Table.
fn windows(route: &DnsRoute) -> Vec<PlanStep> {
    let powershell = |script: &str| {
        let script = format!("$ErrorActionPreference = 'Stop'; {script}; Clear-DnsClientCache");
        HostCommand::new("powershell", &["-NoProfile", "-NonInteractive", "-Command", &script])
    };
    let namespaces: Vec<String> = route.domains.iter().map(|domain| format!("'.{domain}'")).collect();
    let (namespaces, ip) = (namespaces.join(","), route.server.ip());
    vec![
        RunAtUndo(powershell(&format!(
            "Get-DnsClientNrptRule | Where-Object Comment -eq '{MARK}' | \
             ForEach-Object {{ Remove-DnsClientNrptRule -Name $_.Name -Force }}"
        ))),
        Run(powershell(&format!(
            "Add-DnsClientNrptRule -Namespace {namespaces} -NameServers '{ip}' -Comment '{MARK}'"
        ))),
    ]
}
