//! Finds out whether a name server responds, on this host or in another network namespace.

use std::{
    fs::File,
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use hickory_proto::{
    op::{Message, Query},
    rr::RData,
};
use tokio::{net::UdpSocket, time::timeout};
use usher_net::dns::{
    DnsQuerier, QueryTransport, ResendPauses,
    upstream::{recursive_query, root_question},
};
use usher_platform::net::udp_socket_in;

use crate::{
    detection::SHARED_ADDRESS,
    relay::{empty_query, own_answer, own_question},
    route::DNS_PORT,
};

/// A query is sent three times within its timeout.
const RESEND: ResendPauses = ResendPauses::every(Duration::from_millis(350));
const TIMEOUT: Duration = Duration::from_millis(1050);
/// The pauses for a question that may take seconds.
const SLOW_RESEND: ResendPauses = ResendPauses { first: Duration::from_secs(1), max: Duration::MAX };

fn any_source(server: SocketAddr) -> SocketAddr {
    DnsQuerier::new(server).local_address()
}

pub(super) fn relay() -> SocketAddr {
    (SHARED_ADDRESS, DNS_PORT).into()
}

pub(super) async fn relay_from_host() -> io::Result<()> {
    probe(&UdpSocket::bind(any_source(relay())).await?, relay(), &empty_query()).await
}

pub(super) async fn relay_from(namespace: &File) -> io::Result<()> {
    probe(&socket_in(namespace, any_source(relay()))?, relay(), &empty_query()).await
}

pub(super) async fn server_from(namespace: &File, server: SocketAddr) -> io::Result<()> {
    probe(
        &socket_in(namespace, any_source(server))?,
        server,
        &recursive_query(root_question()).to_vec().map_err(io::Error::other)?,
    )
    .await
}

/// The reply to a real question, if one comes in time.
pub(super) async fn reply_of(server: SocketAddr, question: Query, limit: Duration) -> Option<Vec<u8>> {
    let query = recursive_query(question).to_vec().ok()?;
    let exchange = DnsQuerier::new(server).resending(SLOW_RESEND).ask_only(QueryTransport::Udp, &query);
    timeout(limit, exchange).await.ok()?.ok()
}

pub(super) async fn forwards_to_relay(server: SocketAddr) -> bool {
    answers_to_own_question(server).await.contains(&own_answer())
}

/// The name servers that do not respond to the relay, and stand before one that does.
pub(super) async fn skipped_by(relay: SocketAddr) -> Vec<IpAddr> {
    answers_to_own_question(relay).await.iter().filter_map(RData::ip_addr).collect()
}

async fn answers_to_own_question(server: SocketAddr) -> Vec<RData> {
    let reply = reply_of(server, own_question(), TIMEOUT).await.and_then(|reply| Message::from_vec(&reply).ok());
    reply.into_iter().flat_map(|reply| reply.answers).map(|record| record.data).collect()
}

/// Whether the server's address is one of that namespace. A socket for such an address has it as its source, too.
pub(super) fn is_inside(namespace: &File, server: SocketAddr) -> bool {
    let source = udp_socket_in(namespace, any_source(server)).and_then(|it| it.connect(server).and(it.local_addr()));
    source.is_ok_and(|source| source.ip() == server.ip())
}

fn socket_in(namespace: &File, local: SocketAddr) -> io::Result<UdpSocket> {
    let socket = udp_socket_in(namespace, local)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

async fn probe(socket: &UdpSocket, server: SocketAddr, query: &[u8]) -> io::Result<()> {
    let exchange = DnsQuerier::new(server).resending(RESEND).ask_from(socket, query);
    timeout(TIMEOUT, exchange).await.map_err(|_| io::ErrorKind::TimedOut)?.map(drop)
}
