//! This host: reads its facts, runs commands on it, and looks up names as its applications do.

use std::{
    collections::BTreeMap,
    env, fs, io,
    net::{IpAddr, ToSocketAddrs as _},
    path::{Path, PathBuf},
    process::{Output, Stdio},
    thread,
    time::{Duration, Instant},
};

use tokio::{process::Command, time::timeout};
use usher_platform::host::ResolverSettings;

use crate::{
    executor::{CommandFailure, CommandRunner, ExecutorError},
    facts::{
        DNSMASQ_DIRECTORY, DNSMASQ_FILE, DnsListener, KEEPER_NOTICE, KNOWN_PATHS, KNOWN_PROGRAMS, KUBELET_FILE,
        ListeningProcess, NETWORK_MANAGER_UPLINK, RESOLV_CONF, RESOLVED_UPLINK, ROUTE_FILE, ResolverFacts,
        SYSTEMD_RUNTIME,
    },
    hidden_servers,
    installation::HostAccess,
    route::DNS_PORT,
    step::HostCommand,
};

/// Where systemd looks for the programs of a unit. The caller's `PATH` may lack `sbin`.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const GLIBC_SETTINGS: &str = "/etc/ld.so.conf";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which the keeper gives up on a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The host on which this process runs.
#[derive(Clone, Copy, Debug)]
pub struct LocalHost;

impl LocalHost {
    /// Needs no privileges, but without them the processes behind sockets are unknown.
    pub fn gather_facts() -> Result<ResolverFacts, ExecutorError> {
        let system = env::consts::OS;
        if system != "linux" {
            return Ok(ResolverFacts { system, ..ResolverFacts::default() });
        }
        let path = Path::new(RESOLV_CONF);
        let resolv_conf = read_if_exists(path)?;
        let target = (resolv_conf.is_some() && path.is_symlink()).then(|| fs::canonicalize(path));
        let processes = processes().map_err(ExecutorError::at(Path::new("/proc")))?;
        let mut listeners = Vec::new();
        for table in ["/proc/net/udp", "/proc/net/udp6"] {
            for (address, inode) in read_if_exists(Path::new(table))?.unwrap_or_default().lines().filter_map(dns_socket)
            {
                listeners.push(DnsListener { address, process: process_with_socket(&processes, inode) });
            }
        }
        let is_installed =
            |name: &&str| SYSTEM_PATH.split(':').any(|directory| Path::new(directory).join(name).exists());
        Ok(ResolverFacts {
            system,
            resolv_conf,
            resolv_conf_target: target.transpose().map_err(ExecutorError::at(path))?,
            upstream_servers: upstream_servers(),
            dnsmasq_settings: dnsmasq_settings(),
            has_musl: Path::new(&format!("/lib/ld-musl-{}.so.1", env::consts::ARCH)).exists()
                && !Path::new(GLIBC_SETTINGS).exists(),
            is_root_privileged: read_if_exists(Path::new("/proc/self/status"))?
                .is_some_and(|it| is_root_privileged(&it)),
            keeper_notice: read_if_exists(Path::new(KEEPER_NOTICE))?,
            kubelet_settings: fs::read_to_string(KUBELET_FILE).unwrap_or_default(),
            resolved_status: if processes.values().any(|name| name == "systemd-resolve") {
                printed_by("resolvectl", &["--version"]) + &printed_by("resolvectl", &["status"])
            } else {
                String::new()
            },
            unit_address_rules: if Path::new(SYSTEMD_RUNTIME).exists() {
                printed_by(
                    "systemctl",
                    &["show", "--all", "--property=Id,IPAddressAllow,IPAddressDeny", "*.service", "*.slice"],
                )
            } else {
                String::new()
            },
            listeners,
            processes: processes.into_values().collect(),
            paths: KNOWN_PATHS.into_iter().filter(|path| Path::new(path).exists()).collect(),
            programs: KNOWN_PROGRAMS.into_iter().filter(is_installed).collect(),
        })
    }
}

impl HostAccess for LocalHost {
    fn facts(&self) -> Result<ResolverFacts, ExecutorError> {
        Self::gather_facts()
    }

    fn resolves(&self, name: &str, timeout: Duration) -> bool {
        // The last dot keeps search domains out.
        poll(timeout, || (format!("{name}."), 0).to_socket_addrs().is_ok())
    }

    fn is_relay_alone(&self, timeout: Duration) -> bool {
        let is_alone = || fs::read(RESOLV_CONF).is_ok_and(|content| hidden_servers::is_relay_alone(&content));
        poll(timeout, || is_alone() || Path::new(KEEPER_NOTICE).exists()) && is_alone()
    }
}

fn poll(timeout: Duration, is_done: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !is_done() {
        if Instant::now() >= deadline {
            return false;
        }
        thread::sleep(POLL_INTERVAL);
    }
    true
}

impl CommandRunner for LocalHost {
    fn run(&mut self, command: &HostCommand) -> Result<(), CommandFailure> {
        judge(command, process_for(command).into_std().output()).map(drop)
    }
}

/// Runs a command within a runtime, and returns what it has printed.
pub(crate) async fn output_of(command: &HostCommand) -> Result<String, CommandFailure> {
    let ended = timeout(COMMAND_TIMEOUT, process_for(command).kill_on_drop(true).output()).await;
    judge(command, ended.unwrap_or_else(|elapsed| Err(elapsed.into())))
}

fn process_for(command: &HostCommand) -> Command {
    let mut process = usher_platform::process::command(&command.program);
    if cfg!(unix) {
        process.env("PATH", SYSTEM_PATH);
    }
    process.args(&command.arguments).stdin(Stdio::null());
    process
}

fn judge(command: &HostCommand, ended: io::Result<Output>) -> Result<String, CommandFailure> {
    let ended = ended.map_err(|source| CommandFailure::NotStarted { program: command.program.clone(), source })?;
    if ended.status.success() || command.absent_code.is_some_and(|code| ended.status.code() == Some(code)) {
        return Ok(String::from_utf8_lossy_owned(ended.stdout));
    }
    let output = String::from_utf8_lossy(&[ended.stderr, ended.stdout].concat()).trim().to_owned();
    let output = if output.is_empty() { ended.status.to_string() } else { output };
    Err(CommandFailure::Failed { command: command.to_string(), output })
}

/// By the bounding set in `/proc/PID/status`, which is the same for every user.
fn is_root_privileged(status: &str) -> bool {
    const NET_ADMIN_AND_SYS_ADMIN: u64 = 1 << 12 | 1 << 21;
    let set = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapBnd:")?.trim(), 16).ok());
    set.is_some_and(|set| set & NET_ADMIN_AND_SYS_ADMIN == NET_ADMIN_AND_SYS_ADMIN)
}

fn read_if_exists(path: &Path) -> Result<Option<String>, ExecutorError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy_owned(bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(ExecutorError::at(path)(error)),
    }
}

/// If the program fails here, it does so in the plan, too, which reports that.
fn printed_by(program: &str, arguments: &[&str]) -> String {
    let ended = process_for(&HostCommand::new(program, arguments)).into_std().output();
    ended.map_or_default(|ended| String::from_utf8_lossy_owned(ended.stdout))
}

fn upstream_servers() -> Vec<IpAddr> {
    let files = [RESOLV_CONF, RESOLVED_UPLINK, NETWORK_MANAGER_UPLINK].into_iter().flat_map(fs::read);
    let remote = |content: Vec<u8>| {
        let ResolverSettings { servers, hidden_servers, .. } = ResolverSettings::parse(&content);
        let servers = if hidden_servers.is_empty() { servers } else { hidden_servers };
        servers.into_iter().filter(|it| !it.is_loopback()).collect()
    };
    files.map(remote).find(|servers: &Vec<_>| !servers.is_empty()).unwrap_or_default()
}

/// Root reads all of them. Another user only gets advice.
fn dnsmasq_settings() -> String {
    let further = fs::read_dir(DNSMASQ_DIRECTORY).into_iter().flatten().flatten().map(|entry| entry.path());
    let further = further.filter(|path| !path.ends_with(ROUTE_FILE));
    let contents = further.chain([DNSMASQ_FILE.into()]).filter_map(|path| fs::read(path).ok());
    contents.map(|bytes| String::from_utf8_lossy_owned(bytes) + "\n").collect()
}

/// The names of the processes by their IDs. Those that end meanwhile, or that this user may not see, are left out.
fn processes() -> io::Result<BTreeMap<u32, String>> {
    let process = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        Some((id, name_outside_containers(&fs::read_to_string(entry.path().join("status")).ok()?)?.to_owned()))
    };
    fs::read_dir("/proc")?.filter_map(|entry| entry.map(process).transpose()).collect()
}

/// The name in `/proc/PID/status`, unless the process has a second ID in a container.
fn name_outside_containers(status: &str) -> Option<&str> {
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
    let is_nested = field("NSpid:").is_some_and(|ids| ids.split_whitespace().count() > 1);
    field("Name:").filter(|_| !is_nested).map(str::trim)
}

/// The address and inode in a line of `/proc/net/udp` or `udp6`, if its port is that of DNS.
fn dns_socket(line: &str) -> Option<(IpAddr, u64)> {
    let mut fields = line.split_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    if u16::from_str_radix(port, 16) != Ok(DNS_PORT) {
        return None;
    }
    // The address is printed as 32-bit words in the host's byte order.
    let word = |start: usize| u32::from_str_radix(address.get(start..start + 8)?, 16).ok().map(u32::to_ne_bytes);
    let bytes = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some((address, fields.nth(7)?.parse().ok()?))
}

/// systemd may hold the socket, too, so process 1 is tried last.
fn process_with_socket(processes: &BTreeMap<u32, String>, inode: u64) -> Option<ListeningProcess> {
    let socket = PathBuf::from(format!("socket:[{inode}]"));
    let has_socket = |id: &u32| {
        let mut descriptors = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
        descriptors.any(|entry| fs::read_link(entry.path()).is_ok_and(|target| target == socket))
    };
    let (id, name) = processes.iter().rev().find(|(id, _)| has_socket(id))?;
    let groups = fs::read_to_string(format!("/proc/{id}/cgroup")).ok()?;
    let unit = groups.lines().filter_map(|line| line.rsplit('/').next()).rfind(|last| last.ends_with(".service"));
    Some(ListeningProcess { name: name.clone(), unit: unit.unwrap_or_default().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn sockets_on_the_port_of_dns_are_found() {
        let socket = |local: &str| {
            let line = format!("13: {local} 00000000:0000 07 00000000:00000000 00:00000000 00000000 0 0 34246 2 0 0");
            dns_socket(&line).map(|(address, inode)| format!("{address} {inode}"))
        };
        assert_eq!(socket("3500007F:0035").as_deref(), Some("127.0.0.53 34246"));
        assert_eq!(socket("00000000000000000000000001000000:0035").as_deref(), Some("::1 34246"));
        for other in ["00000000:0044", "local_address", "7F:0035", ":0035"] {
            assert_eq!(socket(other), None, "{other}");
        }
    }

    #[test]
    fn root_is_not_privileged_in_an_ordinary_container() {
        for (set, expected) in [("000001ffffffffff", true), ("00000000a80425fb", false), ("00000000a80435fb", false)] {
            assert_eq!(is_root_privileged(&format!("CapEff:\t0000000000000000\nCapBnd:\t{set}\n")), expected, "{set}");
        }
    }

    #[test]
    fn processes_of_containers_do_not_count() {
        assert_eq!(name_outside_containers("Name:\tdhclient\nNSpid:\t70\n"), Some("dhclient"));
        assert_eq!(name_outside_containers("Name:\tdhclient\nNSpid:\t70\t1\n"), None);
    }
}
