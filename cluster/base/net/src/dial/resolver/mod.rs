//! Resolves host names by the hosts file, then by the resolvers in `resolv.conf`, as Go, and so Consul, does without
//! the C library. No thread blocks during a lookup, so that names of a silent resolver delay no other check.
//!
//! ```text
//!   name ─► hosts file ─► cache, as long as the TTL says ─► resolvers, all of them ─► addresses, IPv4 first
//! ```
//!
//! Both files are read again after a change. `/etc/nsswitch.conf` is ignored.

use std::{
    fs,
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    sync::{Arc, LazyLock},
    time::{Duration, SystemTime},
};

use hickory_proto::{
    op::{Query, ResponseCode},
    rr::{Name, RecordType},
};
use hickory_resolver::{
    Hosts, TokioResolver,
    config::{LookupIpStrategy, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts},
    net::{DnsError, NetError, NoRecords, runtime::TokioRuntimeProvider},
    system_conf::parse_resolv_conf,
};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::Instant};

use crate::error_text;

/// Interval at which the files are checked for changes.
const LOOK: Duration = Duration::from_secs(5);
/// Maximum time that an answer is cached, and that a name is cached as missing.
const MAX_POSITIVE_TTL: Duration = Duration::from_secs(30);
const MAX_NEGATIVE_TTL: Duration = Duration::from_secs(1);
/// Maximum number of cached names.
const MAX_CACHED_NAMES: u64 = 4096;
/// Maximum number of concurrent queries on one TCP connection.
const MAX_INFLIGHT_QUERIES: usize = 1024;
/// Addresses used of one name.
const MAX_ADDRESSES: usize = 16;

/// The resolver with this host's files.
pub static SYSTEM_RESOLVER: LazyLock<HostResolver> =
    LazyLock::new(|| HostResolver::new("/etc/resolv.conf".into(), "/etc/hosts".into(), None));

/// A name without an address.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ResolveError {
    #[error("no such host")]
    Unknown,
    #[error("i/o timeout")]
    Timeout,
    #[error("{}", error_text::io_error(.0))]
    Io(#[source] Arc<io::Error>),
    #[error("{0}")]
    Other(String),
}

/// The two files, read again after changes.
pub struct HostResolver {
    resolv_conf: PathBuf,
    hosts: PathBuf,
    /// Port of the resolvers, if not 53.
    port: Option<u16>,
    current: Mutex<Option<CachedFiles>>,
}

#[derive(Clone)]
struct CachedFiles {
    files: ResolverFiles,
    modified: FileTimes,
    checked_at: Instant,
}

/// Content of the files.
#[derive(Clone)]
struct ResolverFiles {
    hosts: Arc<Hosts>,
    resolver: TokioResolver,
}

/// Modification times of the files.
type FileTimes = [Option<SystemTime>; 2];

impl HostResolver {
    fn new(resolv_conf: PathBuf, hosts: PathBuf, port: Option<u16>) -> Self {
        Self { resolv_conf, hosts, port, current: Mutex::default() }
    }

    /// The addresses of a name; at least one. Dropping the future cancels the lookup.
    pub async fn lookup(&'static self, name: &str) -> Result<Vec<IpAddr>, ResolveError> {
        // Accepts names that RFC 952 forbids for hosts but that are in use, such as `my_db`.
        let name = Name::from_str_relaxed(name).map_err(|_| ResolveError::Unknown)?;
        let ResolverFiles { hosts, resolver } = self.current_files().await?;
        let mut addresses = lookup_hosts_file(&hosts, &name);
        if addresses.is_empty() {
            let found = resolver.lookup_ip(name).await.map_err(|error| ResolveError::from(&error))?;
            addresses.extend(found.iter());
        }
        addresses.truncate(MAX_ADDRESSES);
        if addresses.is_empty() { Err(ResolveError::Unknown) } else { Ok(addresses) }
    }

    /// The files' content, at most [`LOOK`] old.
    async fn current_files(&'static self) -> Result<ResolverFiles, ResolveError> {
        let previous = {
            let mut current = self.current.lock();
            let previous = current.clone();
            if let Some(current) = current.as_mut() {
                if current.checked_at.elapsed() < LOOK {
                    return Ok(current.files.clone());
                }
                // One caller reads the files; the others use the old content meanwhile.
                current.checked_at = Instant::now();
            }
            previous
        };
        let checked_at = Instant::now();
        let read = spawn_blocking(move || -> Result<CachedFiles, ResolveError> {
            let modified = self.modified();
            let files = match previous {
                Some(previous) if previous.modified == modified => previous.files,
                _ => self.read()?,
            };
            Ok(CachedFiles { files, modified, checked_at })
        });
        let current = read.await.map_err(|error| ResolveError::Other(error.to_string()))??;
        let files = current.files.clone();
        *self.current.lock() = Some(current);
        Ok(files)
    }

    fn modified(&self) -> FileTimes {
        [&self.resolv_conf, &self.hosts].map(|path| fs::metadata(path).and_then(|it| it.modified()).ok())
    }

    fn read(&self) -> Result<ResolverFiles, ResolveError> {
        let (servers, mut options) = self.servers();
        // Each resolver may know different names, so a negative response is not final if there are several.
        let trusted = servers.name_servers().len() < 2;
        let (domain, search, mut servers) = servers.into_parts();
        for server in &mut servers {
            server.trust_negative_responses = trusted;
            if let Some(port) = self.port {
                server.connections.iter_mut().for_each(|connection| connection.port = port);
            }
        }
        options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
        options.use_hosts_file = ResolveHosts::Never;
        options.cache_size = MAX_CACHED_NAMES;
        options.positive_max_ttl = Some(MAX_POSITIVE_TTL);
        options.negative_max_ttl = Some(MAX_NEGATIVE_TTL);
        options.max_active_requests = MAX_INFLIGHT_QUERIES;
        let config = ResolverConfig::from_parts(domain, search, servers);
        let resolver =
            TokioResolver::builder_with_config(config, TokioRuntimeProvider::default()).with_options(options).build();
        let resolver = resolver.map_err(|error| ResolveError::from(&error))?;
        Ok(ResolverFiles { hosts: Arc::new(self.read_hosts()), resolver })
    }

    /// Without `resolv.conf`, or without a resolver in it, the default is one on this host (resolv.conf(5)).
    fn servers(&self) -> (ResolverConfig, ResolverOpts) {
        let local = || {
            let server = NameServerConfig::udp_and_tcp(Ipv4Addr::LOCALHOST.into());
            (ResolverConfig::from_name_servers(vec![server]), ResolverOpts::default())
        };
        match fs::read(&self.resolv_conf).map(parse_resolv_conf) {
            Ok(Ok(read)) => read,
            Ok(Err(error)) => {
                tracing::warn!(
                    target: "agent.checks", path = %self.resolv_conf.display(), %error,
                    "resolv.conf has no name server"
                );
                local()
            }
            Err(error) => {
                self.warn_unreadable(&self.resolv_conf, &error);
                local()
            }
        }
    }

    fn read_hosts(&self) -> Hosts {
        let mut hosts = Hosts::default();
        let read = fs::File::open(&self.hosts).and_then(|file| hosts.read_hosts_conf(file));
        if let Err(error) = read {
            self.warn_unreadable(&self.hosts, &error);
        }
        hosts
    }

    fn warn_unreadable(&self, path: &std::path::Path, error: &io::Error) {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(target: "agent.checks", path = %path.display(), %error, "Cannot read the hosts file");
        }
    }
}

/// A name's addresses in the hosts file, of both families: a lookup in `resolver` would query DNS for the family that
/// is missing there.
fn lookup_hosts_file(hosts: &Hosts, name: &Name) -> Vec<IpAddr> {
    let found = [RecordType::A, RecordType::AAAA]
        .into_iter()
        .filter_map(|kind| hosts.lookup_static_host(&Query::query(name.clone(), kind)));
    found.flat_map(|lookup| lookup.answers().iter().filter_map(|it| it.data.ip_addr()).collect::<Vec<_>>()).collect()
}

impl From<&NetError> for ResolveError {
    fn from(error: &NetError) -> Self {
        match error {
            NetError::Timeout => Self::Timeout,
            NetError::Io(error) if error.kind() == ErrorKind::TimedOut => Self::Timeout,
            NetError::Io(error) => Self::Io(error.clone()),
            NetError::Dns(DnsError::NoRecordsFound(NoRecords { response_code, .. })) => match response_code {
                ResponseCode::NoError | ResponseCode::NXDomain => Self::Unknown,
                code => Self::Other(format!("the resolver responds {}", format!("{code:?}").to_ascii_uppercase())),
            },
            other => Self::Other(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
