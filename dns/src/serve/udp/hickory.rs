//! UDP by hickory-server, which needs none of Linux's interfaces.
//!
//! hickory-server receives and parses the datagrams, and answers those that it cannot parse. The others go to the same
//! responder as on every transport. Replies are sent as they are written: encoding their records again would change their
//! size, and break signatures.
//!
//! The work in progress is bounded. hickory-server starts a task for each datagram, but on the socket's one thread, where
//! the runtime has it yield to them after 128 datagrams. No such task waits: a lookup leaves it, with a permit.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::Arc,
};

use hickory_proto::op::{Header, HeaderCounts, Metadata};
use hickory_server::{
    Server,
    net::runtime::Time,
    server::{Request, RequestHandler, ResponseHandler, ResponseInfo},
};
use tokio::runtime::{self, Handle};
use usher_dns_core::client::{DnsClient, DnsTransport};

use super::UdpWorker;
use crate::{
    recurse::self_detection::interface_addresses,
    serve::{
        async_lookup,
        pipeline::{ClientQuery, PendingLookup},
        server_state::DnsServerState,
        single_request,
    },
};

/// The addresses to bind in place of `address`. hickory-server does not report a datagram's destination address, so a
/// reply from a wildcard socket could come from another address.
pub(super) fn addresses_for(address: SocketAddr) -> Vec<SocketAddr> {
    if !address.ip().is_unspecified() {
        return vec![address];
    }
    let is_bindable = |ip: &IpAddr| match ip {
        IpAddr::V4(_) => address.is_ipv4(),
        IpAddr::V6(ip) => address.is_ipv6() && !ip.is_unicast_link_local(),
    };
    // An interface may have an address that cannot be used yet, and two may have the same.
    let is_usable = |ip: &IpAddr| UdpSocket::bind((*ip, 0)).is_ok();
    let ips: BTreeSet<IpAddr> = interface_addresses().into_iter().filter(is_bindable).filter(is_usable).collect();
    if ips.is_empty() {
        // The host does not list its interfaces. Replies are right wherever the routes select the queried address.
        return vec![address];
    }
    ips.into_iter().map(|ip| SocketAddr::new(ip, address.port())).collect()
}

/// Serves the worker's socket on this thread until the server stops.
pub(super) fn run(worker: &UdpWorker) -> io::Result<()> {
    runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let UdpWorker { socket, state, runtime, .. } = worker;
        socket.set_nonblocking(true)?;
        let mut server =
            Server::new(QueryHandler { socket: socket.clone(), state: state.clone(), runtime: runtime.clone() });
        server.register_socket(tokio::net::UdpSocket::from_std(socket.try_clone()?)?);
        tracing::debug!(backend = "hickory", "serving DNS over UDP");
        tokio::select! {
            biased;
            () = worker.stop.wait() => Ok(()),
            ended = server.block_until_done() => {
                Err(ended.err().map_or_else(|| io::Error::other("its socket failed"), io::Error::other))
            }
        }
    })
}

struct QueryHandler {
    socket: Arc<UdpSocket>,
    state: Arc<DnsServerState>,
    /// The agent's, for lookups.
    runtime: Handle,
}

#[async_trait::async_trait]
impl RequestHandler for QueryHandler {
    async fn handle_request<R: ResponseHandler, T: Time>(&self, request: &Request, _: R) -> ResponseInfo {
        let packet = request.as_slice();
        let peer = request.src();
        let client = DnsClient { address: Some(peer.ip()), ..DnsClient::by(DnsTransport::Udp) };
        match single_request::answer_at_once(ClientQuery { state: &self.state, packet, client: &client }) {
            Ok(reply) => send(&self.socket, &reply, peer),
            Err(PendingLookup { lookup, permit }) => {
                let state = self.state.clone();
                let socket = self.socket.clone();
                let packet = packet.to_vec();
                self.runtime.spawn(async move {
                    // Drop the socket before the permit: shutdown acquires all permits and then expects the sockets to
                    // be closed.
                    let _permit = permit;
                    let socket = socket;
                    let reply =
                        async_lookup::run(ClientQuery { state: &state, packet: &packet, client: &client }, lookup);
                    send(&socket, &state.ending.run_until_cancelled(reply).await.unwrap_or_default(), peer);
                });
            }
        }
        Header { metadata: Metadata::response_from_request(&request.metadata), counts: HeaderCounts::default() }.into()
    }
}

fn send(socket: &UdpSocket, reply: &[u8], peer: SocketAddr) {
    if !reply.is_empty()
        && let Err(error) = socket.send_to(reply, peer)
    {
        tracing::debug!(%error, client = ?peer.ip(), "cannot send a DNS reply");
    }
}
