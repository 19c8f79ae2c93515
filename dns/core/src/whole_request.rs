//! Updates and requests for transfers, whose records matter, as hickory-server's [`Request`]. An ordinary query is read by
//! [`crate::wire::request`], which passes over the data of records and allocates nothing.

use std::net::{Ipv4Addr, SocketAddr};

use hickory_proto::ProtoError;
use hickory_server::{net::xfer::Protocol, server::Request};

use crate::client::{DnsClient, DnsTransport};

/// Parses a message whose TSIG record is removed.
pub fn parse(packet: Vec<u8>, client: &DnsClient) -> Result<Request, ProtoError> {
    let source = SocketAddr::new(client.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 0);
    let protocol = if client.transport == DnsTransport::Udp { Protocol::Udp } else { Protocol::Tcp };
    Request::from_bytes(packet, source, protocol)
}
