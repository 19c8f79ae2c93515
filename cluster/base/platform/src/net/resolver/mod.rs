//! Resolves host names with the C library, so that a name means the same to the agent as to every other program.
//!
//! ```text
//!   name ─► localhost ─► loopback
//!        └► result of the last second ─► getaddrinfo, one call per name at a time ─► addresses
//!                                        └► none, and the name is in the agent's domain ─► the agent's own DNS
//! ```
//!
//! Only `getaddrinfo` follows all settings of the host; a resolver library does not.

mod lookup_pool;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _},
    pin::pin,
    sync::{Arc, LazyLock, PoisonError, RwLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::time::timeout;

use self::lookup_pool::LookupPool;
pub use super::resolve_error::ResolveError;

/// Time that the C library has for a name in the agent's domain before the agent's own DNS is asked.
const HOST_HEAD_START: Duration = Duration::from_millis(250);

static LOOKUPS: LazyLock<LookupPool> = LazyLock::new(|| LookupPool::new(getaddrinfo));
static OWN_DOMAIN: RwLock<Option<Arc<dyn DomainResolver>>> = RwLock::new(None);

/// A DNS server in this process.
pub trait DomainResolver: Send + Sync {
    /// Whether the name is in one of its domains.
    fn serves(&self, name: &str) -> bool;

    /// The addresses that it returns for the name.
    fn addresses<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Vec<IpAddr>>;
}

/// Sets the DNS server for names that the host does not resolve because it does not send their domain to the agent.
pub fn set_own_domain(resolver: Option<Arc<dyn DomainResolver>>) {
    *OWN_DOMAIN.write().unwrap_or_else(PoisonError::into_inner) = resolver;
}

/// All addresses of `host`, a name or an IP address, in the order in which to try them. There is at least one.
///
/// It takes as long as the host's resolver does, so callers set a timeout.
pub async fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>, ResolveError> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let name = host.to_ascii_lowercase();
    // RFC 6761 section 6.3, as curl does.
    let is_localhost = name.trim_end_matches('.').rsplit('.').next() == Some("localhost");
    let mut addresses = if is_localhost { loopback() } else { Box::pin(lookup(&name)).await? };
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// [`resolve`] for `host:port`. An IPv6 address is in brackets.
pub async fn resolve_with_port(address: &str) -> io::Result<Vec<SocketAddr>> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "missing port in address"))?;
    Ok(resolve(host.trim_start_matches('[').trim_end_matches(']'), port).await?)
}

fn loopback() -> Vec<SocketAddr> {
    vec![(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()]
}

/// The host is asked first for a name in the agent's domain, too: it may send the domain to servers that know more, as
/// for an agent that joins `consul.service.consul`.
async fn lookup(name: &str) -> Result<Vec<SocketAddr>, ResolveError> {
    let own = OWN_DOMAIN.read().unwrap_or_else(PoisonError::into_inner).clone();
    let mut by_host = pin!(LOOKUPS.lookup(name));
    let Some(own) = own.filter(|own| own.serves(name)) else { return by_host.await };
    let failure = match timeout(HOST_HEAD_START, &mut by_host).await {
        Ok(Ok(addresses)) => return Ok(addresses),
        Ok(Err(error)) => Some(error),
        Err(_) => None,
    };
    let addresses = own.addresses(name).await;
    match failure {
        _ if !addresses.is_empty() => Ok(addresses.into_iter().map(|ip| SocketAddr::new(ip, 0)).collect()),
        Some(error) => Err(error),
        None => by_host.await,
    }
}

/// Blocks until the C library has a result.
fn getaddrinfo(name: &str) -> Result<Vec<SocketAddr>, ResolveError> {
    let mut addresses = Vec::new();
    for address in (name, 0).to_socket_addrs().map_err(super::system::resolve_error)? {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.is_empty() { Err(ResolveError::Unknown) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn addresses_and_localhost_need_no_lookup() {
        let resolved =
            async |host| resolve(host, 80).await.unwrap().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(resolved("10.0.0.1").await, ["10.0.0.1:80"]);
        assert_eq!(resolved("::1").await, ["[::1]:80"]);
        assert_eq!(resolved("app.LocalHost.").await, ["127.0.0.1:80", "[::1]:80"]);
    }

    #[test]
    fn an_invalid_name_is_unknown() {
        assert_matches!(getaddrinfo("a\0b"), Err(ResolveError::Unknown));
    }
}
