//! Sends one query to one server and receives its reply.
//!
//! Each query uses a new socket with a port chosen by the system, and a random id (RFC 5452). A forged reply would have
//! to guess both, come from the server's address and repeat the question. After a truncated reply the query is sent
//! again over TCP (RFC 7766 section 5). If that fails, the truncated reply is used.
//!
//! These are plain sockets instead of hickory-net's client streams, because those
//! - do not connect the UDP socket, so that an unreachable server is noticed only after the timeout;
//! - accept at most 512 bytes of a reply to a query without EDNS;
//! - parse the whole reply first, so that one unknown record fails all of it;
//! - encode the query anew, and log a warning for each forged datagram;
//! - keep waiting if a server failed before it parsed the question.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::timeout,
};
use usher_dns_core::{
    client::DnsTransport,
    wire::{HEADER, flag, qname::QName, read_u16},
};

use super::upstream_reply::{self, is_answer, is_truncated};

/// The largest datagram accepted; a longer one counts as truncated. This is more than servers are told, because they
/// may ignore the limit.
const MAX_DATAGRAM: usize = 4096;

/// Why there is no reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum UpstreamError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("no reply within {0:?}")]
    Timeout(Duration),
    #[error("the reply does not match the query")]
    Mismatch,
}

/// Sends `query` to `server` under a new id, which the reply has as well. Each transport may take `wait`.
pub(super) async fn exchange_messages(
    server: SocketAddr,
    query: &[u8],
    transport: DnsTransport,
    wait: Duration,
) -> Result<Vec<u8>, UpstreamError> {
    let id: u16 = rand::random();
    let mut query = query.to_vec();
    if let Some(slot) = query.get_mut(..2) {
        slot.copy_from_slice(&id.to_be_bytes());
    }
    let in_time = |result: Result<_, _>| result.unwrap_or(Err(UpstreamError::Timeout(wait)));
    if transport != DnsTransport::Udp {
        return in_time(timeout(wait, ask_over_tcp(server, &query)).await);
    }
    let reply = in_time(timeout(wait, ask_over_udp(server, &query)).await)?;
    if !is_truncated(&reply) {
        return Ok(reply);
    }
    let complete = in_time(timeout(wait, ask_over_tcp(server, &query)).await);
    Ok(complete.ok().filter(|complete| is_answer(complete)).unwrap_or(reply))
}

async fn ask_over_udp(server: SocketAddr, query: &[u8]) -> Result<Vec<u8>, UpstreamError> {
    let any: SocketAddr =
        if server.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(any).await?;
    // A connected socket receives only from this server, and reports if it is unreachable.
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut reply = vec![0; MAX_DATAGRAM + 1];
    loop {
        let length = socket.recv(&mut reply).await?;
        // The datagram may be forged: keep waiting for the real reply.
        if is_reply(query, reply.get(..length).unwrap_or_default()) {
            reply.truncate(length);
            if length > MAX_DATAGRAM {
                truncate_reply(&mut reply, query);
            }
            reply.shrink_to_fit();
            return Ok(reply);
        }
    }
}

/// Truncates a reply that is too long, as the server would have done: the question with TC.
pub(super) fn truncate_reply(reply: &mut Vec<u8>, query: &[u8]) {
    upstream_reply::truncate(reply, QName::default().read(query, HEADER).unwrap_or(HEADER) + 4);
}

async fn ask_over_tcp(server: SocketAddr, query: &[u8]) -> Result<Vec<u8>, UpstreamError> {
    let mut stream = TcpStream::connect(server).await?;
    let mut framed = u16::try_from(query.len()).map_err(io::Error::other)?.to_be_bytes().to_vec();
    framed.extend_from_slice(query);
    stream.write_all(&framed).await?;
    let mut reply = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut reply).await?;
    if is_reply(query, &reply) { Ok(reply) } else { Err(UpstreamError::Mismatch) }
}

/// Whether `reply` matches `query`: the id, the QR flag, and the question if it is repeated.
pub(super) fn is_reply(query: &[u8], reply: &[u8]) -> bool {
    let has_id = reply.len() >= HEADER && read_u16(query, 0) == read_u16(reply, 0);
    let is_response = read_u16(reply, 2).is_some_and(|flags| flags & flag::QR != 0);
    if !has_id || !is_response {
        return false;
    }
    match read_u16(reply, 4) {
        // The server failed before it parsed the question. An answer must repeat it.
        Some(0) => !is_answer(reply),
        Some(1) => same_question(query, reply),
        _ => false,
    }
}

fn same_question(query: &[u8], reply: &[u8]) -> bool {
    let mut sent = QName::default();
    let mut received = QName::default();
    let (Some(sent_end), Some(received_end)) = (sent.read(query, HEADER), received.read(reply, HEADER)) else {
        return false;
    };
    // The name must be uncompressed, as all servers write it. A pointer into the header would change its meaning with
    // the id.
    let is_uncompressed = received_end == HEADER + received.wire().len() + 1;
    let has_same_type = query.get(sent_end..sent_end + 4) == reply.get(received_end..received_end + 4);
    is_uncompressed && has_same_type && sent.wire().eq_ignore_ascii_case(received.wire())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_matching_replies_are_accepted() {
        let query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x03wWw\x03com\0\0\x01\0\x01";
        let reply = |change: fn(&mut Vec<u8>)| {
            let mut reply = query.to_vec();
            reply[2] |= 0x80;
            change(&mut reply);
            is_reply(query, &reply)
        };
        assert!(reply(|_| {}));
        assert!(reply(|reply| reply[13..16].copy_from_slice(b"www")), "letters' case does not matter");
        let without_question = |code: u8| [&b"\x12\x34\x81"[..], &[code], b"\0\0\0\0\0\0\0\0"].concat();
        for (code, matches) in [(1, true), (2, true), (5, true), (0, false), (3, false)] {
            assert_eq!(is_reply(query, &without_question(code)), matches, "code {code} without the question");
        }
        let root = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\0\0\x02\0\x01";
        assert!(is_reply(root, b"\x12\x34\x81\0\0\x01\0\0\0\0\0\0\0\0\x02\0\x01"));
        assert!(!is_reply(root, b"\x12\x34\x81\0\0\x01\0\0\0\0\0\0\xc0\x04\0\x02\0\x01"), "a pointer");
        assert!(!reply(|reply| reply[0] = 0), "another id");
        assert!(!reply(|reply| reply[2] = 0), "a question");
        assert!(!reply(|reply| reply[13] = b'x'), "another name");
        assert!(!reply(|reply| reply[22] = 28), "another type");
        assert!(!reply(|reply| reply.truncate(11)), "short");
        assert!(!reply(|reply| reply[5] = 2), "two questions");
    }
}
