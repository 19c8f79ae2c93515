//! Recognises requests for a zone transfer.

use crate::wire::{HEADER, flag, qname::QName, read_u16, rtype};

/// Whether the packet is a query for AXFR or IXFR. The rest of it is not checked.
pub fn is_transfer_request(packet: &[u8]) -> bool {
    let rtype = || QName::default().read(packet, HEADER).and_then(|end| read_u16(packet, end));
    read_u16(packet, 2).is_some_and(|flags| flags & (flag::QR | flag::OPCODE) == 0)
        && rtype().is_some_and(|rtype| matches!(rtype, rtype::AXFR | rtype::IXFR))
}

/// Fuzz target: every accepted request gets messages that can be parsed and have its id.
#[cfg(feature = "fuzzing")]
#[allow(unreachable_pub, reason = "for `tests/fuzz`")]
pub fn fuzzed(packet: &[u8]) {
    if !is_transfer_request(packet) {
        return;
    }
    let client = crate::client::DnsClient::by(crate::client::DnsTransport::Tcp);
    let Ok(request) = crate::whole_request::parse(packet.to_vec(), &client) else { return };
    // Any other number of questions is refused earlier.
    if request.queries.len() != 1 {
        return;
    }
    let version = std::sync::Arc::new(super::ZoneVersion::empty());
    let messages: Vec<_> = super::TransferMessages::new(version, &request, (None, || 0), ()).collect();
    assert!(!messages.is_empty());
    for message in messages {
        assert_eq!(message.get(..2), packet.get(..2), "its id");
        // The question is copied, so its name may have a pointer into the header, which differs.
        let is_plain = packet.get(HEADER..).and_then(super::records::name).map(|name| name.len() + 4)
            == Some(request.queries.as_bytes().len());
        assert!(!is_plain || hickory_proto::op::Message::from_vec(&message).is_ok(), "{message:?}");
    }
}
