//! Pool of an agent's links: at most one for each server and handshake, created when first needed. A change of the TLS
//! configuration empties the pool; the old links end when their open requests are done.

use std::{collections::HashMap, net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    connection::AgentTransport,
    handshake::Handshake,
    keepalive::LinkReach,
    link::{LinkConfig, LinkFailover, LinkGroup, RpcLink},
};
use crate::tls::TlsConfig;

/// Links kept, more than there are servers. At the limit a new link serves one request only.
const LIMIT: usize = 256;

/// The pool. Clones share it.
#[derive(Clone, Default)]
pub struct LinkPool(Arc<Mutex<PooledLinks>>);

#[derive(Default)]
struct PooledLinks {
    open: HashMap<(SocketAddr, Handshake), RpcLink>,
    tls_config: Arc<TlsConfig>,
    group: Arc<LinkGroup>,
}

impl LinkPool {
    /// Creates a pool whose silent links end early.
    pub fn with_failover(failover: LinkFailover) -> Self {
        let group = Arc::new(LinkGroup { failover: Some(failover), ..LinkGroup::default() });
        Self(Arc::new(Mutex::new(PooledLinks { group, ..PooledLinks::default() })))
    }

    /// The last sign of life and its server, if all connected links are silent, and no new connection has replaced them.
    pub fn silent_since(&self) -> Option<(Instant, SocketAddr)> {
        let links = self.0.lock();
        let failover = links.group.failover.as_ref()?;
        let mut last_heard = None;
        for ((server, _), link) in &links.open {
            match link.reach(failover) {
                LinkReach::Unknown => {}
                LinkReach::Working => return None,
                LinkReach::SilentSince(since) => last_heard = last_heard.max(Some((since, *server))),
            }
        }
        last_heard
    }

    /// Returns the link to a server, and creates it if there is none.
    pub fn link(
        &self,
        transport: &AgentTransport,
        address: SocketAddr,
        handshake: Handshake,
        link_config: LinkConfig,
    ) -> RpcLink {
        let current = transport.current();
        let mut links = self.0.lock();
        if !Arc::ptr_eq(&links.tls_config, &current) {
            links.open.clear();
            links.tls_config = current;
        }
        if let Some(link) = links.open.get(&(address, handshake))
            && !link.is_closed()
        {
            return link.clone();
        }
        links.open.retain(|_, link| !link.is_closed());
        let link = RpcLink::open_in(links.group.clone(), transport, address, handshake, link_config);
        if links.open.len() < LIMIT {
            links.open.insert((address, handshake), link.clone());
        }
        link
    }
}
