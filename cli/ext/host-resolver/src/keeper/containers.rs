//! Lists the host's containers and other network namespaces, and reads their `resolv.conf`.
//!
//! Processes that end meanwhile, or that this user may not see, are left out.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs,
    io::Read as _,
    net::IpAddr,
    path::{Path, PathBuf},
};

use usher_platform::fs::{file_identity, open_without_waiting};

use crate::{
    detection::{DOCKER_RESOLVER, SHARED_ADDRESS},
    facts::RESOLV_CONF,
};

/// Where `ip netns` keeps its namespaces, and the files that it mounts over those of `/etc`.
const NAMED_NAMESPACES: &str = "/run/netns";
const NAMED_SETTINGS: &str = "/etc/netns";
/// Bytes that are read of a container's `resolv.conf`.
const MAX_FILE_BYTES: u64 = 64 * 1024;
/// Hexadecimal digits of a container's ID, and those that engines show.
const ID_DIGITS: usize = 64;
const SHORT_ID_DIGITS: usize = 12;

pub(super) struct OtherNamespace {
    /// For messages. It also tells the namespace from a later one with the same inode.
    pub(super) name: String,
    pub(super) handle: PathBuf,
    resolv_conf: PathBuf,
}

impl OtherNamespace {
    /// Whether its programs have the relay, or will have it in place of the host's other `servers`.
    pub(super) fn follows_host(&self, servers: &[IpAddr]) -> bool {
        let is_own_choice = self.resolv_conf.starts_with(NAMED_SETTINGS);
        follows_host(&read_foreign_file(&self.resolv_conf), if is_own_choice { &[] } else { servers })
    }
}

/// Docker's resolver queries the servers that a comment lists, apart from those in `host(…)`, and a further comment tells of
/// `--dns`. Before Docker 26 there are no such comments.
fn follows_host(resolv_conf: &str, servers: &[IpAddr]) -> bool {
    let words = || resolv_conf.split(|it: char| it.is_whitespace() || matches!(it, '[' | ']' | '%'));
    let lists = |address: IpAddr| words().any(|word| word.parse() == Ok(address));
    if lists(SHARED_ADDRESS.into()) {
        return true;
    }
    let may_be_hosts =
        servers.iter().any(|it| lists(*it)) || lists(DOCKER_RESOLVER) && !resolv_conf.contains("ExtServers:");
    may_be_hosts && !resolv_conf.contains("Overrides: [nameservers")
}

pub(super) fn other_namespaces() -> Vec<OtherNamespace> {
    let own = identity("/proc/self/ns/net");
    let mut found = BTreeMap::new();
    for name in file_names(NAMED_NAMESPACES) {
        let handle = Path::new(NAMED_NAMESPACES).join(&name);
        let own_file = Path::new(NAMED_SETTINGS).join(&name).join("resolv.conf");
        let resolv_conf = if own_file.exists() { own_file } else { RESOLV_CONF.into() };
        let name = format!("the network namespace {name:?}");
        found.insert(identity(&handle), OtherNamespace { name, handle, resolv_conf });
    }
    // The namespace of a container may have a name, too.
    let mut seen = BTreeSet::from([own]);
    for process in processes() {
        let handle = process.join("ns/net");
        let namespace = identity(&handle);
        let has_own_file = found.get(&namespace).is_some_and(|it| it.resolv_conf.starts_with(NAMED_SETTINGS));
        if seen.insert(namespace) && !has_own_file {
            found.insert(
                namespace,
                OtherNamespace { name: describe(&process), handle, resolv_conf: resolv_conf_of(&process) },
            );
        }
    }
    found.into_iter().filter(|(namespace, _)| namespace.is_some() && *namespace != own).map(|(_, it)| it).collect()
}

/// The containers, and programs in a chroot, whose copy of `resolv.conf` has the relay, whatever their network is.
pub fn containers_with_relay() -> Vec<String> {
    let mut seen = BTreeSet::from([identity(RESOLV_CONF)]);
    let has_relay = |process: &PathBuf| {
        let path = resolv_conf_of(process);
        seen.insert(identity(&path)) && read_foreign_file(&path).contains(&SHARED_ADDRESS.to_string())
    };
    processes().filter(has_relay).map(|process| describe(&process)).collect()
}

/// Their directories in `/proc`.
fn processes() -> impl Iterator<Item = PathBuf> {
    let ids = file_names("/proc").filter_map(|name| name.to_str()?.parse::<u32>().ok());
    ids.map(|id| PathBuf::from(format!("/proc/{id}")))
}

fn resolv_conf_of(process: &Path) -> PathBuf {
    process.join("root/etc/resolv.conf")
}

fn describe(process: &Path) -> String {
    let read = |name| fs::read_to_string(process.join(name)).unwrap_or_default();
    let program = read("comm").trim().escape_debug().to_string();
    match container_id(&read("cgroup")) {
        Some(id) => format!("container {id} ({program})"),
        None => format!("process {} ({program})", process.file_name().unwrap_or_default().display()),
    }
}

fn container_id(cgroups: &str) -> Option<&str> {
    cgroups.split(|it: char| !it.is_ascii_hexdigit()).rfind(|word| word.len() == ID_DIGITS)?.get(..SHORT_ID_DIGITS)
}

/// The file belongs to a container, and may be anything.
fn read_foreign_file(path: &Path) -> String {
    let mut content = Vec::new();
    if path.is_file() {
        let _ended_meanwhile =
            open_without_waiting(path).and_then(|it| it.take(MAX_FILE_BYTES).read_to_end(&mut content));
    }
    String::from_utf8_lossy_owned(content)
}

fn file_names(directory: &str) -> impl Iterator<Item = OsString> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name())
}

fn identity(path: impl AsRef<Path>) -> Option<u64> {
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
            ("nameserver 127.0.0.11\n# ExtServers: [192.0.2.1]\n# Overrides: [nameservers]\n", false),
            ("", false),
        ] {
            assert_eq!(follows_host(resolv_conf, &[[192, 0, 2, 1].into()]), expected, "{resolv_conf}");
        }
    }

    #[test]
    fn a_container_has_the_id_that_its_engine_shows() {
        let id = "0123456789abcdef".repeat(4);
        assert_eq!(container_id(&format!("0::/system.slice/docker-{id}.scope\n")), Some("0123456789ab"));
        assert_eq!(container_id("0::/system.slice/nginx.service\n"), None);
    }
}
