//! A query as the relay passes it on, and the responses that the relay makes itself. Pure.

use std::net::SocketAddr;

use hickory_proto::{
    op::{Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode},
    rr::{
        Name, RData, Record, RecordType,
        rdata::{PTR, opt::EdnsCode},
    },
    serialize::binary::{BinDecodable as _, BinDecoder},
};

/// The byte of the header that has the flag RA and the response code (RFC 1035 4.1.1).
const STATUS_BYTE: usize = 3;
const RECURSION_AVAILABLE: u8 = 0x80;
/// The size that the relay's own responses advertise (RFC 9715).
const UDP_PAYLOAD_BYTES: u16 = 1232;

pub(super) struct RelayQuery {
    metadata: Metadata,
    pub(super) question: Query,
    has_edns: bool,
    /// The message for the next server.
    pub(super) packet: Vec<u8>,
}

/// Why a message is not passed on.
pub(super) enum Rejection {
    NoQuery,
    /// With the response that says so.
    Malformed(Vec<u8>),
}

impl RelayQuery {
    pub(super) fn parse(packet: Vec<u8>) -> Result<Self, Rejection> {
        let mut decoder = BinDecoder::new(&packet);
        let header = Header::read(&mut decoder).map_err(|_| Rejection::NoQuery)?;
        let metadata = header.metadata;
        if metadata.message_type != MessageType::Query {
            return Err(Rejection::NoQuery);
        }
        let Ok(question) = Query::read(&mut decoder) else {
            let response = error_response(&metadata, ResponseCode::FormErr).to_vec();
            return Err(response.map_or(Rejection::NoQuery, Rejection::Malformed));
        };
        // The next server judges a message that hickory cannot read.
        let message = Message::from_vec(&packet).ok();
        let has_edns = message.as_ref().is_some_and(|message| message.edns.is_some());
        Ok(Self { metadata, question, has_edns, packet: message.and_then(without_cookie).unwrap_or(packet) })
    }

    pub(super) fn qname(&self) -> &Name {
        self.question.name()
    }

    /// The name for a log: in ASCII, with escapes for all special bytes.
    pub(super) fn printable_qname(&self) -> String {
        self.qname().to_ascii()
    }

    pub(super) fn is_zone_transfer(&self) -> bool {
        matches!(self.question.query_type(), RecordType::AXFR | RecordType::IXFR)
    }

    pub(super) fn server_failure(&self) -> Option<Vec<u8>> {
        self.response(ResponseCode::ServFail, Vec::new())
    }

    /// The response to [`own_question`], with an address record for each of the `skipped` name servers.
    pub(super) fn own_response(&self, skipped: &[SocketAddr]) -> Option<Vec<u8>> {
        let data = [own_answer()].into_iter().chain(skipped.iter().map(|server| server.ip().into()));
        self.response(ResponseCode::NoError, data.map(|it| Record::from_rdata(self.qname().clone(), 0, it)).collect())
    }

    fn response(&self, code: ResponseCode, answers: Vec<Record>) -> Option<Vec<u8>> {
        let mut response = error_response(&self.metadata, code);
        response.add_query(self.question.clone()).add_answers(answers);
        if self.has_edns {
            response.edns.insert(Edns::new()).set_max_payload(UDP_PAYLOAD_BYTES);
        }
        response.to_vec().ok()
    }
}

/// A cookie is between a client and one server. If only some of the servers behind the relay returned one, the client would
/// discard the responses of the others (RFC 7873 5.3). `None` if the query stays as it is, as one with a signature must.
fn without_cookie(mut query: Message) -> Option<Vec<u8>> {
    if query.metadata.op_code != OpCode::Query || query.signature.is_some() || !query.additionals.is_empty() {
        return None;
    }
    let edns = query.edns.as_mut().filter(|edns| edns.option(EdnsCode::Cookie).is_some())?;
    edns.options_mut().remove(EdnsCode::Cookie);
    query.to_vec().ok()
}

fn error_response(query: &Metadata, code: ResponseCode) -> Message {
    let mut response = Message::error_msg(query.id, query.op_code, code);
    response.metadata.recursion_desired = query.recursion_desired;
    response.metadata.recursion_available = true;
    response
}

/// A question that only the relay answers. Another server that has an answer to it forwards to the relay.
pub(crate) fn own_question() -> Query {
    Query::query(Name::from_ascii("usher-relay.internal.").unwrap_or_default(), RecordType::PTR)
}

pub(crate) fn own_answer() -> RData {
    RData::PTR(PTR(Name::from_ascii("usher-dns.invalid.").unwrap_or_default()))
}

/// A query that a server answers by itself, because it has no question.
pub(crate) fn empty_query() -> Vec<u8> {
    Message::query().to_vec().unwrap_or_default()
}

/// Without this flag, programs such as `nslookup` go on to the next name server.
pub(super) fn with_recursion_available(mut response: Vec<u8>) -> Vec<u8> {
    if let Some(flags) = response.get_mut(STATUS_BYTE) {
        *flags |= RECURSION_AVAILABLE;
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    const COOKIE: &[u8] = b"\0\x0a\0\x08clientck";
    const NSID: &[u8] = b"\0\x03\0\0";
    /// A TSIG record with the key `k`, the algorithm `a` and an empty MAC.
    const TSIG: &[u8] = b"\x01k\0\0\xfa\0\xff\0\0\0\0\0\x13\x01a\0\0\0\0\0\0\x01\x01\x2c\0\0\x12\x34\0\0\0\0";

    /// `wEb.Consul A` with RD, CD and DO.
    fn packet(options: &[&[u8]], signature: &[u8]) -> Vec<u8> {
        let options = options.concat();
        let additionals = 1 + u8::from(!signature.is_empty());
        let header = [0x12, 0x34, 0x01, 0x10, 0, 1, 0, 0, 0, 0, 0, additionals];
        let opt = [0, 0, 41, 0x10, 0, 0, 0, 0x80, 0, 0, u8::try_from(options.len()).unwrap()];
        [&header[..], b"\x03wEb\x06Consul\0\0\x01\0\x01", &opt, &options, signature].concat()
    }

    fn passed_on(packet: Vec<u8>) -> Vec<u8> {
        RelayQuery::parse(packet).ok().unwrap().packet
    }

    #[test]
    fn only_the_cookie_is_removed() {
        assert_eq!(passed_on(packet(&[COOKIE], b"")), packet(&[], b""));
        assert_eq!(passed_on(packet(&[COOKIE, NSID, COOKIE], b"")), packet(&[NSID], b""));
        for unchanged in [packet(&[NSID], b""), packet(&[COOKIE], TSIG), packet(&[COOKIE], b"\xff")] {
            assert_eq!(passed_on(unchanged.clone()), unchanged);
        }
    }

    #[test]
    fn a_failure_looks_like_that_of_a_resolver() {
        let query = RelayQuery::parse(packet(&[COOKIE], b"")).ok().unwrap();
        let Message { metadata, queries, edns, .. } = Message::from_vec(&query.server_failure().unwrap()).unwrap();
        assert_eq!((metadata.id, metadata.response_code), (0x1234, ResponseCode::ServFail));
        assert!(metadata.recursion_desired && metadata.recursion_available);
        assert_eq!(
            (queries[0].name().to_string().as_str(), edns.unwrap().options().as_ref()),
            ("wEb.Consul.", &[][..])
        );
    }

    #[test]
    fn a_response_gets_none() {
        let Err(Rejection::Malformed(response)) = RelayQuery::parse(empty_query()) else { panic!() };
        assert!(matches!(RelayQuery::parse(response), Err(Rejection::NoQuery)));
        assert!(matches!(RelayQuery::parse(vec![0; 11]), Err(Rejection::NoQuery)));
    }
}
