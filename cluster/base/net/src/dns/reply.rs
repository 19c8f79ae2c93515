//! Decides whether a message is the reply to a query (RFC 5452 9.1), and what kind of reply it is. Pure.
//!
//! The data of records is not parsed, so a record that hickory cannot read fails nothing.

use hickory_proto::{
    op::{Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode},
    rr::RecordType,
    serialize::binary::{BinDecodable as _, BinDecoder},
};

/// The beginning of a message.
struct MessageHead {
    header: Header,
    /// The first question, and the offset after it. A name that is compressed ends elsewhere than the one that was sent: its
    /// pointer would lead into the header, and change its meaning with the ID.
    question: Option<(Query, usize)>,
}

impl MessageHead {
    fn read(message: &[u8]) -> Option<Self> {
        let mut decoder = BinDecoder::new(message);
        let header = Header::read(&mut decoder).ok()?;
        // Some servers cut an error off after the header, and leave its counts.
        if header.counts.queries == 0 || decoder.is_empty() {
            return Some(Self { header, question: None });
        }
        let question = Some((Query::read(&mut decoder).ok()?, decoder.index()));
        Some(Self { header, question })
    }

    fn is_answer(&self) -> bool {
        matches!(self.header.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain)
    }
}

/// Whether `reply` has the ID and the question of `query`.
pub fn is_reply(query: &[u8], reply: &[u8]) -> bool {
    let (Some(query), Some(reply)) = (MessageHead::read(query), MessageHead::read(reply)) else { return false };
    let metadata = reply.header.metadata;
    if metadata.id != query.header.metadata.id || metadata.message_type != MessageType::Response {
        return false;
    }
    if reply.question.is_some() {
        return reply.header.counts.queries == query.header.counts.queries && reply.question == query.question;
    }
    // A server may fail before it has parsed the question, and need not repeat the zone of an update (RFC 2136 3.8). A
    // truncated reply only sends the client to TCP.
    let is_final_answer = reply.is_answer() && !metadata.truncation && query.header.metadata.op_code == OpCode::Query;
    query.question.is_none() || !is_final_answer
}

/// Whether a reply has the records of a name or denies them, rather than reporting a failure of the server.
pub fn is_answer(reply: &[u8]) -> bool {
    MessageHead::read(reply).is_some_and(|head| head.is_answer())
}

/// The header of a reply whose question can be read.
pub(super) fn metadata(reply: &[u8]) -> Option<Metadata> {
    MessageHead::read(reply).map(|head| head.header.metadata)
}

/// Whether a reply comes from a server that does not resolve the name: it has no answer, no authority and no denial, although the
/// query asks for recursion. Resolver libraries go on to the next server.
pub(super) fn is_referral(reply: &[u8]) -> bool {
    let Some(MessageHead { header: Header { metadata, counts }, .. }) = MessageHead::read(reply) else { return false };
    metadata.response_code == ResponseCode::NoError
        && counts.answers == 0
        && metadata.recursion_desired
        && !(metadata.recursion_available || metadata.authoritative || metadata.truncation)
        && record_heads(reply).is_some_and(|records| records.iter().all(|it| it.record_type != RecordType::SOA))
}

/// Limits the time for which a denial is cached, which is the TTL of its SOA record (RFC 2308 5). A signed message stays as it is.
pub(super) fn limit_denial_ttl(reply: &mut [u8], max_seconds: u32) {
    let records = record_heads(reply).unwrap_or_default();
    if records.iter().any(|it| matches!(it.record_type, RecordType::TSIG | RecordType::SIG)) {
        return;
    }
    for soa in records.iter().filter(|it| it.record_type == RecordType::SOA) {
        if let Some(ttl) = reply.get_mut(soa.ttl_offset..).and_then(<[u8]>::first_chunk_mut) {
            *ttl = u32::from_be_bytes(*ttl).min(max_seconds).to_be_bytes();
        }
    }
}

struct RecordHead {
    record_type: RecordType,
    ttl_offset: usize,
}

/// Those of the records after the answer section. `None` if the message is malformed.
fn record_heads(message: &[u8]) -> Option<Vec<RecordHead>> {
    let mut decoder = BinDecoder::new(message);
    let counts = Header::read(&mut decoder).ok()?.counts;
    for _ in 0..counts.queries {
        Query::read(&mut decoder).ok()?;
    }
    let mut read_record = || {
        // A record begins like a question.
        let record_type = Query::read(&mut decoder).ok()?.query_type();
        let ttl_offset = decoder.index();
        decoder.read_u32().ok()?;
        let length = decoder.read_u16().ok()?.unverified();
        decoder.read_slice(length.into()).ok()?;
        Some(RecordHead { record_type, ttl_offset })
    };
    for _ in 0..counts.answers {
        read_record()?;
    }
    (0..counts.authorities).chain(0..counts.additionals).map(|_| read_record()).collect()
}

/// The name of its response code, such as `REFUSED`.
pub fn code_name(reply: &[u8]) -> String {
    let code = MessageHead::read(reply).map_or(ResponseCode::FormErr, |head| head.header.metadata.response_code);
    format!("{code:?}").to_ascii_uppercase()
}

/// The reply as a server should truncate it, with the question and the flag TC; `None` if it is complete. One above
/// `max_bytes` counts as truncated.
pub(super) fn truncated(query: &[u8], reply: &[u8], max_bytes: usize) -> Option<Vec<u8>> {
    let head = MessageHead::read(reply)?;
    if reply.len() <= max_bytes && !head.header.metadata.truncation {
        return None;
    }
    if reply.len() <= max_bytes && head.question.is_some() {
        return Some(reply.to_vec());
    }
    let mut message = Message::query();
    message.metadata = head.header.metadata;
    message.metadata.truncation = true;
    message.queries.extend(MessageHead::read(query)?.question.map(|(question, _)| question));
    message.to_vec().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &[u8] = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x03wWw\x03com\0\0\x01\0\x01";

    fn accepts_echo(change: fn(&mut Vec<u8>)) -> bool {
        let mut reply = QUERY.to_vec();
        reply[2] |= 0x80;
        change(&mut reply);
        is_reply(QUERY, &reply)
    }

    #[test]
    fn a_reply_has_the_id_and_the_question() {
        assert!(accepts_echo(|_| {}));
        assert!(accepts_echo(|reply| reply[13..16].copy_from_slice(b"www")), "case does not matter");
        assert!(accepts_echo(|reply| reply[7] = 1), "records are not parsed");
        assert!(!accepts_echo(|reply| reply[0] = 0), "another ID");
        assert!(!accepts_echo(|reply| reply[2] = 0), "a query");
        assert!(!accepts_echo(|reply| reply[13] = b'x'), "another name");
        assert!(!accepts_echo(|reply| reply[22] = 28), "another type");
        assert!(!accepts_echo(|reply| reply[24] = 3), "another class");
        assert!(!accepts_echo(|reply| reply.truncate(11)), "short");
        assert!(!accepts_echo(|reply| reply[5] = 2), "two questions");
        let root = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\0\0\x02\0\x01";
        assert!(is_reply(root, b"\x12\x34\x81\0\0\x01\0\0\0\0\0\0\0\0\x02\0\x01"));
        assert!(!is_reply(root, b"\x12\x34\x81\0\0\x01\0\0\0\0\0\0\xc0\x04\0\x02\0\x01"), "a pointer");
    }

    #[test]
    fn only_an_answer_to_a_query_needs_the_question() {
        let header_only = |flags: u8, code: u8| [0x12, 0x34, flags, code, 0, 0, 0, 0, 0, 0, 0, 0];
        for (code, is_accepted) in [(1, true), (2, true), (5, true), (0, false), (3, false)] {
            assert_eq!(is_reply(QUERY, &header_only(0x81, code)), is_accepted, "code {code}");
        }
        assert!(is_reply(QUERY, &header_only(0x83, 0)), "truncated");
        assert!(is_reply(QUERY, &[&header_only(0x81, 5)[..4], &QUERY[4..12]].concat()), "the count of its query");
        let update = [&QUERY[..2], &[0x28], &QUERY[3..]].concat();
        assert!(is_reply(&update, &header_only(0xa8, 0)));
        assert!(is_reply(&header_only(0, 0), &header_only(0x80, 0)), "a query without a question");
    }

    #[test]
    fn truncation_keeps_the_question_and_its_case() {
        let reply = [b"\x12\x34\x81\x80\0\x01\0\x01", &QUERY[8..], b"any records"].concat();
        let expected = Some([b"\x12\x34\x83\x80", &QUERY[4..]].concat());
        assert_eq!(truncated(QUERY, &reply, reply.len()), None);
        assert_eq!(truncated(QUERY, &reply, reply.len() - 1), expected);
        assert_eq!(truncated(QUERY, b"\x12\x34\x83\x80\0\0\0\0\0\0\0\0", 512), expected);
    }
}
