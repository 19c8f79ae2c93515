//! Parses requests for a zone transfer.

use hickory_proto::{op::Message, rr::RData};

use crate::wire::{HEADER, flag, qname::QName, read_u16, rtype};

/// Whether the packet is a query for AXFR or IXFR. The rest of it is not checked.
pub fn is_transfer_request(packet: &[u8]) -> bool {
    let rtype = || QName::default().read(packet, HEADER).and_then(|end| read_u16(packet, end));
    read_u16(packet, 2).is_some_and(|flags| flags & (flag::QR | flag::OPCODE) == 0)
        && rtype().is_some_and(|rtype| matches!(rtype, rtype::AXFR | rtype::IXFR))
}

/// The serial that the client of an IXFR has.
pub fn requested_serial(packet: &[u8]) -> Option<u32> {
    let message = Message::from_vec(packet).ok()?;
    message.authorities.iter().find_map(|record| match &record.data {
        RData::SOA(soa) => Some(soa.serial),
        _ => None,
    })
}

/// Fuzz target: every accepted request gets messages that can be parsed and have its id.
#[cfg(feature = "fuzzing")]
#[allow(unreachable_pub, reason = "for `tests/fuzz`")]
pub fn fuzzed(packet: &[u8]) {
    if !is_transfer_request(packet) {
        return;
    }
    let version = std::sync::Arc::new(super::ZoneVersion::empty());
    let messages: Vec<_> =
        super::TransferMessages::new(version, requested_serial(packet), packet, (None, || 0), ()).collect();
    assert!(!messages.is_empty());
    for message in messages {
        assert_eq!(message.get(..2), packet.get(..2), "its id");
        // The question is copied, so its name may have pointers to anywhere. An incomplete question is refused earlier.
        let is_complete = |rest: &[u8]| Some(super::records::name(rest)?.len() + 4 <= rest.len());
        let is_plain = packet.get(HEADER..).and_then(is_complete).unwrap_or_default();
        assert!(!is_plain || Message::from_vec(&message).is_ok(), "{message:?}");
    }
}
