//! The steps that set up the relay. Pure.
//!
//! A relay that is alone has all that a first one has, and a keeper on top. So whenever the keeper restores the other name
//! servers, the host is left with a first relay.

use super::{
    PID_FILE, UNIT, first_name_server_with_hook, install_units, stop_process,
    units::{self, SOCKET_UNIT},
};
use crate::{
    detection::{FORWARDER, ResolvConfOwner, SHARED_ADDRESS},
    facts::RESOLV_CONF,
    hidden_servers::reveal_script,
    relay::RelayPlacement,
    route::DnsRoute,
    step::{
        HostCommand,
        PlanStep::{self, Run, RunAtUndo},
    },
};

const KEEPER_UNIT: &str = "usher-dns-keeper.service";
const KEEPER_PID_FILE: &str = "/run/usher-dns-keeper.pid";
/// A copy of this program. The original may be deleted, downgraded, or writable by others than root.
const PROGRAM: &str = "/usr/local/sbin/usher-dns";
/// The log on a host without systemd.
const LOG_FILE: &str = "/var/lib/usher-dns/relay.log";
/// The file that is mounted over `resolv.conf` on such a host.
const MOUNTED_FILE: &str = "/run/usher-dns.resolv.conf";
/// Exit code of `ip` for a route that does not exist.
const NO_SUCH_ROUTE: i32 = 2;
/// The status that a shell reports for a process that SIGKILL has ended.
const KILLED: u8 = 137;

pub(super) fn with_network_manager(route: &DnsRoute, placement: RelayPlacement) -> Vec<PlanStep> {
    let mut steps = with_systemd(route, placement, ResolvConfOwner::Nobody);
    if placement == RelayPlacement::First {
        steps.extend(service(&[(KEEPER_UNIT, &units::line_keeper(PROGRAM))], KEEPER_UNIT));
    }
    steps
}

pub(super) fn with_systemd(route: &DnsRoute, placement: RelayPlacement, owner: ResolvConfOwner) -> Vec<PlanStep> {
    let command = relay_command(route, placement);
    let mut steps = preparation(placement);
    steps.extend(match placement {
        RelayPlacement::First => service(&[(UNIT, &units::first_relay(&command))], UNIT),
        RelayPlacement::Alone => {
            service(&[(SOCKET_UNIT, &units::relay_socket()), (UNIT, &units::only_relay(&command))], UNIT)
        }
    });
    steps.extend(first_name_server(owner, placement));
    if placement == RelayPlacement::Alone {
        steps.extend(undo_of_keeper());
        let unit = units::keeper(&keeper_command(RESOLV_CONF), &reveal_script());
        steps.extend(service(&[(KEEPER_UNIT, &unit)], KEEPER_UNIT));
    }
    steps
}

/// Nothing starts the relay at a boot of such a host. So the keeper gets a copy of `resolv.conf` that is mounted over the
/// original, and ends with the processes. A shell restarts each of them after a crash.
pub(super) fn without_systemd(route: &DnsRoute, placement: RelayPlacement, owner: ResolvConfOwner) -> Vec<PlanStep> {
    let command = relay_command(route, placement);
    let mut steps = preparation(placement);
    if placement == RelayPlacement::First {
        steps.extend(background_process(&command, PID_FILE));
        steps.extend(first_name_server(owner, placement));
        return steps;
    }
    let restarting = format!("while :; do {command}; test $? -gt 128 && sleep 0.05 || sleep 1; done");
    steps.extend(background_process(&format!("sh -c '{restarting}'"), PID_FILE));
    steps.extend(first_name_server(owner, placement));
    steps.extend(undo_of_keeper());

    let is_mounted = format!("test {RESOLV_CONF} -ef {MOUNTED_FILE}");
    let mount = format!("install -m 644 {RESOLV_CONF} {MOUNTED_FILE} && mount --bind {MOUNTED_FILE} {RESOLV_CONF}");
    // The original gets the edits of the copy.
    let unmount = format!(
        "if {is_mounted}; then {}; umount -l {RESOLV_CONF} && cat {MOUNTED_FILE} >{RESOLV_CONF}; fi && rm -f {MOUNTED_FILE}",
        reveal_script()
    );
    steps.push(RunAtUndo(HostCommand::shell(&unmount)));
    steps.push(Run(HostCommand::shell(&format!("{is_mounted} || {{ {mount}; }}"))));
    let keeper = keeper_command(MOUNTED_FILE);
    let restarting =
        format!("trap : TERM; while {keeper}; test $? = {KILLED}; do sleep 0.05; done; {}", reveal_script());
    steps.extend(background_process(&format!("sh -c '{restarting}'"), KEEPER_PID_FILE));
    steps
}

/// Copies the program, and gives the host the shared address if the relay needs it.
fn preparation(placement: RelayPlacement) -> Vec<PlanStep> {
    // A relay that crashes meanwhile starts from a complete file.
    let copy = format!(
        "install -D -m 755 /proc/$PPID/exe {PROGRAM}.new && mv -f {PROGRAM}.new {PROGRAM} || \
         ! echo With -force, dnsmasq replaces the relay"
    );
    let remove = HostCommand::new("rm", &["-f", PROGRAM, &format!("{PROGRAM}.new")]);
    let mut steps = vec![RunAtUndo(remove), Run(HostCommand::shell(&copy))];
    if placement == RelayPlacement::Alone {
        steps.push(RunAtUndo(shared_address("delete").with_absent_code(NO_SUCH_ROUTE)));
        steps.push(Run(add_shared_address()));
    }
    steps
}

pub(crate) fn add_shared_address() -> HostCommand {
    shared_address("replace")
}

/// The address is only a route, so no program finds it among those of the interfaces, and listens or advertises on it. The host's
/// own queries come from loopback.
fn shared_address(verb: &str) -> HostCommand {
    let (address, source) = (SHARED_ADDRESS.to_string(), FORWARDER.to_string());
    HostCommand::new("ip", &["route", verb, "local", &address, "dev", "lo", "src", &source])
}

fn relay_command(route: &DnsRoute, placement: RelayPlacement) -> String {
    let domains: String = route.domains.iter().map(|domain| format!(" -domain={domain}")).collect();
    let alone = if placement == RelayPlacement::Alone { " -alone" } else { "" };
    format!("{PROGRAM} dns relay{alone} -agent={}{domains}", route.server)
}

fn keeper_command(path: &str) -> String {
    format!("{PROGRAM} dns relay -keep-alone={path}")
}

/// Follows the stop of the keeper.
fn undo_of_keeper() -> [PlanStep; 2] {
    let close_firewall = HostCommand::new(PROGRAM, &["dns", "relay", "-close-firewall"]);
    [RunAtUndo(close_firewall), RunAtUndo(HostCommand::shell(&reveal_script()))]
}

/// dhclient rewrites the file at each renewal, which shows the other name servers until the keeper has hidden them. So a renewal
/// that changes nothing leaves it alone.
fn first_name_server(owner: ResolvConfOwner, placement: RelayPlacement) -> Vec<PlanStep> {
    if placement == RelayPlacement::First {
        return super::first_name_server(owner);
    }
    let options = ["domain_name_servers", "domain_name", "domain_search", "dhcp6_name_servers", "dhcp6_domain_search"];
    let [old, new] = ["old", "new"].map(|lease| options.map(|option| format!("${lease}_{option}")).join("/"));
    let lines = format!(
        "case $reason in RENEW* | REBIND*)
  if [ \"{old}\" = \\
    \"{new}\" ] &&
    grep -qs {SHARED_ADDRESS} {RESOLV_CONF}; then
    make_resolv_conf() {{ :; }}
  fi
esac
"
    );
    first_name_server_with_hook(owner, &lines)
}

/// Installs units, and starts or restarts one of them.
fn service(units: &[(&str, &str)], started: &str) -> Vec<PlanStep> {
    [install_units(units, "multi-user.target"), vec![Run(HostCommand::new("systemctl", &["restart", started]))]]
        .concat()
}

/// Starts a process in a group of its own, in place of a former one.
fn background_process(command: &str, pid_file: &str) -> [PlanStep; 3] {
    let stop = stop_process(pid_file, PROGRAM, "-KILL -$pid");
    let start = format!("cd /; setsid {command} >>{LOG_FILE} 2>&1 & echo $! >{pid_file}");
    [RunAtUndo(stop.clone()), Run(stop), Run(HostCommand::shell(&start))]
}
