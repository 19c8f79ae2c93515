//! Finds the network namespaces that take their name servers from the host, and those among them that the relay cannot serve.
//!
//! A container on a macvlan network, for example, reaches the name servers without passing the host.

use std::{
    collections::{BTreeMap, HashMap},
    fs::{self, File},
    io::Read as _,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all, stream};
use tokio::time::{Instant, sleep};
use usher_platform::fs::{file_identity, open_without_waiting};

use super::probe;
use crate::{
    detection::{DOCKER_RESOLVER, MAX_SERVERS},
    facts::RESOLV_CONF,
    hidden_servers::{SHARED_ADDRESS, upstream_servers},
    relay::socket_address,
    route::DNS_PORT,
};

/// Where `ip netns` keeps its namespaces, and the files that it mounts over those of `/etc`.
const NAMED_NAMESPACES: &str = "/run/netns";
const NAMED_SETTINGS: &str = "/etc/netns";
/// Bytes that are read of a container's `resolv.conf`.
const MAX_FILE_BYTES: u64 = 64 * 1024;
const MAX_CONCURRENT_PROBES: usize = 64;
/// Time after which a namespace is probed again.
const VERDICT_LIFETIME: Duration = Duration::from_secs(60);
/// Pause before a failure is confirmed. A network that is being set up works by then, and a reloaded firewall is open again.
const CONFIRMATION_PAUSE: Duration = Duration::from_secs(3);

struct OtherNamespace {
    /// For messages. With the ID of a process it also tells the namespace from a later one with the same inode.
    name: String,
    handle: PathBuf,
    resolv_conf: PathBuf,
}

#[derive(Default)]
pub(super) struct NamespaceWatch {
    /// The namespaces that have been probed, by their names.
    probed: HashMap<String, Instant>,
}

impl NamespaceWatch {
    /// The name of a namespace that loses its name servers if the relay hides those of `resolv_conf`.
    pub(super) async fn find_cut_off(&mut self, resolv_conf: &[u8]) -> Option<String> {
        let servers = upstream_servers(resolv_conf);
        let servers: Vec<_> = servers.iter().filter_map(|it| socket_address(it, DNS_PORT)).take(MAX_SERVERS).collect();
        self.probed.retain(|_, time| time.elapsed() < VERDICT_LIFETIME);
        let due = other_namespaces().into_iter().filter(|it| !self.probed.contains_key(&it.name));
        let verdicts = stream::iter(due).map(async |it| (it.is_cut_off(&servers).await, it));
        let verdicts: Vec<_> = verdicts.buffer_unordered(MAX_CONCURRENT_PROBES).collect().await;

        let mut suspects = Vec::new();
        for (verdict, namespace) in verdicts {
            match verdict {
                Some(true) => suspects.push(namespace),
                Some(false) => drop(self.probed.insert(namespace.name, Instant::now())),
                None => {}
            }
        }
        if suspects.is_empty() {
            return None;
        }
        sleep(CONFIRMATION_PAUSE).await;
        for suspect in suspects {
            // If the relay is down, the namespace is not the cause.
            if probe::relay_from_host().await.is_ok()
                && suspect.is_cut_off(&servers).await == Some(true)
                && probe::relay_from_host().await.is_ok()
            {
                return Some(suspect.name);
            }
        }
        None
    }
}

impl OtherNamespace {
    /// `None` if it has no route yet, which costs nothing to find out again.
    async fn is_cut_off(&self, servers: &[SocketAddr]) -> Option<bool> {
        let addresses: Vec<IpAddr> = servers.iter().map(SocketAddr::ip).chain([SHARED_ADDRESS.into()]).collect();
        if !may_query(&self.read_resolv_conf(), &addresses) {
            return Some(false);
        }
        let handle = File::open(&self.handle).ok()?;
        // A name server is no client of the host that it serves.
        if servers.iter().any(|server| probe::is_inside(&handle, *server)) {
            return Some(false);
        }
        let Err(error) = probe::relay_from(&handle).await else { return Some(false) };
        let results = join_all(servers.iter().map(|server| probe::server_from(&handle, *server))).await;
        let reaches_server = results.iter().any(Result::is_ok);
        (reaches_server || error.kind() != std::io::ErrorKind::NetworkUnreachable).then_some(reaches_server)
    }

    /// The file belongs to the container, and may be anything.
    fn read_resolv_conf(&self) -> String {
        let mut content = Vec::new();
        if self.resolv_conf.is_file() {
            let file = open_without_waiting(&self.resolv_conf);
            let _ended_meanwhile = file.and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut content));
        }
        String::from_utf8_lossy(&content).into_owned()
    }
}

/// Whether the programs with this `resolv.conf` may query one of the addresses. Docker's resolver queries the servers that a
/// comment lists, apart from those in `host(…)`. Before Docker 26 there is no such comment.
fn may_query(resolv_conf: &str, addresses: &[IpAddr]) -> bool {
    has_any(resolv_conf, addresses) || has_any(resolv_conf, &[DOCKER_RESOLVER]) && !resolv_conf.contains("ExtServers:")
}

fn has_any(text: &str, addresses: &[IpAddr]) -> bool {
    let words = text.split(|it: char| it.is_whitespace() || matches!(it, '[' | ']' | '%'));
    words.filter_map(|word| word.parse().ok()).any(|address| addresses.contains(&address))
}

/// The processes, one for each container, whose copy of `resolv.conf` has the relay.
pub fn containers_with_relay() -> Vec<String> {
    let identity_on_host = identity(RESOLV_CONF.as_ref());
    let has_relay = |it: &OtherNamespace| {
        identity(&it.resolv_conf) != identity_on_host && it.read_resolv_conf().contains(&SHARED_ADDRESS.to_string())
    };
    other_namespaces().into_iter().filter(has_relay).map(|it| it.name).collect()
}

/// Those of other users are left out: they reach the network through a process of this host. So are those that end meanwhile.
fn other_namespaces() -> Vec<OtherNamespace> {
    let names = |directory| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let (own, own_user) = (identity("/proc/self/ns/net".as_ref()), identity("/proc/self/ns/user".as_ref()));
    let mut found = BTreeMap::new();
    for id in names("/proc").filter_map(|name| name.to_str()?.parse::<u32>().ok()) {
        let process = PathBuf::from(format!("/proc/{id}"));
        let handle = process.join("ns/net");
        let namespace = identity(&handle);
        if namespace == own || found.contains_key(&namespace) || identity(&process.join("ns/user")) != own_user {
            continue;
        }
        let Ok(program) = fs::read_to_string(process.join("comm")) else { continue };
        let name = format!("process {id} ({})", program.trim().escape_debug());
        found.insert(namespace, OtherNamespace { name, handle, resolv_conf: process.join("root/etc/resolv.conf") });
    }
    for name in names(NAMED_NAMESPACES) {
        let handle = Path::new(NAMED_NAMESPACES).join(&name);
        let own_file = Path::new(NAMED_SETTINGS).join(&name).join("resolv.conf");
        let resolv_conf = if own_file.exists() { own_file } else { RESOLV_CONF.into() };
        let name = format!("the network namespace {name:?}");
        found.entry(identity(&handle)).or_insert(OtherNamespace { name, handle, resolv_conf });
    }
    found.into_iter().filter(|(namespace, _)| namespace.is_some() && *namespace != own).map(|(_, it)| it).collect()
}

fn identity(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|metadata| file_identity(&metadata))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_containers_with_the_hosts_servers_count() {
        for (resolv_conf, expected) in [
            ("nameserver 169.254.86.53\n", true),
            ("nameserver 192.0.2.1\n", true),
            ("nameserver 192.0.2.10\n", false),
            ("nameserver 127.0.0.11\n", true),
            ("nameserver 127.0.0.11\n# ExtServers: [192.0.2.9 169.254.86.53]\n", true),
            ("nameserver 127.0.0.11\n# ExtServers: [192.0.2.9]\n", false),
            ("nameserver 127.0.0.11\n# ExtServers: [host(169.254.86.53)]\n", false),
            ("", false),
        ] {
            let addresses = [SHARED_ADDRESS.into(), [192, 0, 2, 1].into()];
            assert_eq!(may_query(resolv_conf, &addresses), expected, "{resolv_conf}");
        }
    }
}
