//! Updates and requests for transfers, whose records matter, as hickory-server's [`Request`]. An ordinary query is read by
//! [`crate::wire::request`], which passes over the data of records and allocates nothing.

use std::net::{Ipv4Addr, SocketAddr};

use hickory_proto::{
    ProtoError,
    op::{Header, Message, Query},
    serialize::binary::{BinDecodable as _, BinDecoder},
};
use hickory_server::{net::xfer::Protocol, server::Request};

use crate::client::{DnsClient, DnsTransport};

/// Parses a message whose TSIG record is removed.
pub fn parse(packet: Vec<u8>, client: &DnsClient) -> Result<Request, ProtoError> {
    let source = SocketAddr::new(client.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 0);
    let protocol = if client.transport == DnsTransport::Udp { Protocol::Udp } else { Protocol::Tcp };
    Request::from_bytes(packet, source, protocol)
}

/// Parses only the header and the first question, of a message whose records may be unreadable.
pub fn parse_question(packet: &[u8], client: &DnsClient) -> Result<Request, ProtoError> {
    let mut decoder = BinDecoder::new(packet);
    let mut message = Message::query();
    message.metadata = Header::read(&mut decoder)?.metadata;
    message.add_query(Query::read(&mut decoder)?);
    parse(message.to_vec()?, client)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_question_is_kept_as_it_was_sent_if_a_record_is_unreadable() {
        let question = b"\x06Consul\0\0\xfb\0\x01";
        let empty_soa = b"\0\0\x06\0\x01\0\0\0\0\0\x01x";
        let packet = [&b"\x12\x34\0\0\0\x01\0\0\0\x01\0\0"[..], question, empty_soa].concat();
        let client = DnsClient::by(DnsTransport::Tcp);
        assert!(parse(packet.clone(), &client).is_err());
        let request = parse_question(&packet, &client).unwrap();
        assert_eq!((request.metadata.id, request.queries.as_bytes()), (0x1234, &question[..]));
    }
}
