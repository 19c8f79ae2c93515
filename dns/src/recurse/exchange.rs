//! Sends one query to one recursor.

use std::{net::SocketAddr, time::Duration};

use usher_dns_core::{client::DnsTransport, wire::write_u16};
use usher_net::dns::{ExchangeError, QueryTransport, upstream};

/// Sends `query` to `server` under a random id (RFC 5452), which the reply has as well. Each transport may take `wait`.
pub(super) async fn exchange_messages(
    server: SocketAddr,
    query: &[u8],
    transport: DnsTransport,
    wait: Duration,
) -> Result<Vec<u8>, ExchangeError> {
    let mut query = query.to_vec();
    write_u16(&mut query, 0, rand::random());
    match upstream::querier(server).ask(transport_for(transport), &query, wait).await {
        // The client may get further with its own attempt over TCP.
        Err(ExchangeError::Truncated { reply, .. }) => Ok(reply),
        result => result,
    }
}

/// The transport to a recursor, for a client that uses this one.
pub(super) fn transport_for(client: DnsTransport) -> QueryTransport {
    if client == DnsTransport::Udp { QueryTransport::Udp } else { QueryTransport::Tcp }
}
