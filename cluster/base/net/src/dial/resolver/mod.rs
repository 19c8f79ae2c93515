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
};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::Instant};
use usher_platform::host::{self, ResolverSettings};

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

/// The resolver with this host's settings.
pub static SYSTEM_RESOLVER: LazyLock<HostResolver> =
    LazyLock::new(|| HostResolver::new(None, host::hosts_file(), None));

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
    /// In place of the settings of this host.
    resolv_conf: Option<PathBuf>,
    hosts: PathBuf,
    /// Port of the resolvers, if not 53.
    port: Option<u16>,
    current: Mutex<Option<CachedFiles>>,
}

#[derive(Clone)]
struct CachedFiles {
    files: ResolverFiles,
    version: FilesVersion,
    checked_at: Instant,
}

/// Content of the files.
#[derive(Clone)]
struct ResolverFiles {
    hosts: Arc<Hosts>,
    resolver: TokioResolver,
}

/// The resolvers' settings, and the modification time of the hosts file.
type FilesVersion = (Result<ResolverSettings, ErrorKind>, Option<SystemTime>);

impl HostResolver {
    fn new(resolv_conf: Option<PathBuf>, hosts: PathBuf, port: Option<u16>) -> Self {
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
            let version = self.version();
            let files = match previous {
                Some(previous) if previous.version == version => previous.files,
                _ => self.read(&version.0)?,
            };
            Ok(CachedFiles { files, version, checked_at })
        });
        let current = read.await.map_err(|error| ResolveError::Other(error.to_string()))??;
        let files = current.files.clone();
        *self.current.lock() = Some(current);
        Ok(files)
    }

    fn version(&self) -> FilesVersion {
        let settings = self.resolv_conf.as_deref().map_or_else(host::resolver_settings, ResolverSettings::read);
        (settings.map_err(|error| error.kind()), fs::metadata(&self.hosts).and_then(|it| it.modified()).ok())
    }

    fn read(&self, settings: &Result<ResolverSettings, ErrorKind>) -> Result<ResolverFiles, ResolveError> {
        let (servers, mut options) = servers(settings);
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

    fn read_hosts(&self) -> Hosts {
        let mut hosts = Hosts::default();
        let read = fs::File::open(&self.hosts).and_then(|file| hosts.read_hosts_conf(file));
        if let Some(error) = read.err().filter(|error| error.kind() != ErrorKind::NotFound) {
            tracing::warn!(target: "agent.checks", path = %self.hosts.display(), %error, "Cannot read the hosts file");
        }
        hosts
    }
}

/// Without settings, or without a resolver in them, the default is one on this host (resolv.conf(5)).
fn servers(settings: &Result<ResolverSettings, ErrorKind>) -> (ResolverConfig, ResolverOpts) {
    let mut options = ResolverOpts::default();
    match settings {
        Ok(ResolverSettings { servers, domain, search, ndots, timeout, attempts, edns }) if !servers.is_empty() => {
            (options.ndots, options.timeout, options.attempts, options.edns0) = (*ndots, *timeout, *attempts, *edns);
            let name = |text: &String| Name::from_str_relaxed(text).ok();
            let servers = servers.iter().copied().map(NameServerConfig::udp_and_tcp).collect();
            let (domain, search) = (domain.as_ref().and_then(name), search.iter().filter_map(name).collect());
            return (ResolverConfig::from_parts(domain, search, servers), options);
        }
        Ok(_) => tracing::warn!(target: "agent.checks", "resolv.conf has no name server"),
        Err(ErrorKind::NotFound) => {}
        Err(error) => tracing::warn!(target: "agent.checks", %error, "Cannot read the resolvers of this host"),
    }
    (ResolverConfig::from_name_servers(vec![NameServerConfig::udp_and_tcp(Ipv4Addr::LOCALHOST.into())]), options)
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
