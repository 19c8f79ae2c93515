//! Parses a request: the header, the question, EDNS and TSIG.
//!
//! Decides which requests are dropped, and which get an error before their question is looked at. In RFC mode:
//!
//! | request | verdict |
//! |---|---|
//! | shorter than a header, or a response | dropped (answering responses could cause an endless loop) |
//! | opcode other than QUERY | NOTIMP with the same opcode (RFC 1035 4.1.1); updates are taken if the settings allow them |
//! | no question, but a cookie | NOERROR, with a cookie as for any query; BADCOOKIE if the client has an invalid one (RFC 7873 5.4) |
//! | not exactly one question (RFC 9619) | FORMERR |
//! | malformed records, missing records, bytes after the last one | FORMERR |
//! | several OPT records, one outside the additional section or with an owner (RFC 6891 6.1.1), a malformed option or cookie | FORMERR |
//! | EDNS version other than 0 (RFC 6891 6.1.3) | BADVERS |
//! | a TSIG record that is malformed or not the last record (RFC 8945 5.1) | FORMERR |
//! | class other than IN and ANY | REFUSED |
//!
//! In Consul mode:
//!
//! | request | verdict |
//! |---|---|
//! | opcode other than QUERY and NOTIFY | NOTIMP with the same opcode, without the question |
//! | QDCOUNT other than 1; more than 1, 1 or 2 records in the other sections | FORMERR without the question |
//! | QDCOUNT 1, but nothing after the header | REFUSED |
//! | a malformed question | FORMERR without the question |
//! | malformed records after the question, a malformed OPT record | FORMERR with the question |
//! | a question that ends before its type, or before or within its class | answered, with 0 for the missing fields |
//! | missing records, bytes after the last one | answered |
//! | several OPT records, an OPT record with an owner, EDNS version 1, any class | answered; the last OPT record counts |
//!
//! The RDATA of records other than OPT and TSIG is not parsed. Consul is stricter there.

use super::{
    HEADER, IN,
    edns::{CookieOption, Edns},
    flag,
    qname::QName,
    rcode, read_u16, rtype, skip_name,
    tsig::TsigRecord,
};
use crate::compat::CompatMode;

/// Maximum number of answer, authority and additional records in a request, in Consul mode.
const SECTION_LIMITS: [u16; 3] = [1, 1, 2];
/// The opcode NOTIFY, which Consul answers like a query.
const NOTIFY: u16 = 4;
/// The opcode UPDATE.
pub const UPDATE: u16 = 5;
/// Class ANY. Answered like IN, the only class here.
const ANY_CLASS: u16 = 255;
/// The index of the additional section, counted from the answer section.
const ADDITIONAL: usize = 2;

/// A parsed request. Reused for each message.
#[derive(Clone, Default)]
pub struct DnsRequest {
    pub id: u16,
    pub flags: u16,
    pub qname: QName,
    pub qtype: u16,
    pub qclass: u16,
    /// The OPT record, if there is one.
    pub edns: Option<Edns>,
    /// The TSIG record, if there is one. Always `None` in Consul mode.
    pub tsig: Option<Box<TsigRecord>>,
    compat: CompatMode,
}

/// The decision on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestVerdict {
    Answer,
    /// Do not respond.
    Drop,
    /// Respond with this code, in RFC mode with an OPT record if the request has one. NOERROR if only the cookie is to
    /// be checked.
    Reject {
        rcode: u8,
        /// Whether the response has the question.
        has_question: bool,
    },
}

impl DnsRequest {
    /// Parses a message from UDP or a stream.
    pub fn read(&mut self, packet: &[u8], compat: CompatMode) -> RequestVerdict {
        let (Some(id), Some(flags), Some(_)) = (read_u16(packet, 0), read_u16(packet, 2), read_u16(packet, HEADER - 2))
        else {
            return RequestVerdict::Drop;
        };
        self.id = id;
        self.flags = flags;
        self.compat = compat;
        self.edns = None;
        self.tsig = None;
        // If the request is rejected before its question is parsed, the log must not show the previous one.
        self.qname.clear();
        (self.qtype, self.qclass) = (0, 0);
        if flags & flag::QR != 0 {
            return RequestVerdict::Drop;
        }
        match compat {
            CompatMode::Rfc => self.read_in_rfc_mode(packet),
            CompatMode::Consul => self.read_in_consul_mode(packet),
        }
    }

    fn read_in_rfc_mode(&mut self, packet: &[u8]) -> RequestVerdict {
        let reject = |rcode, question| RequestVerdict::Reject { rcode, has_question: question };
        let opcode = (self.flags & flag::OPCODE) >> 11;
        let [questions, answers, authorities, additional] = counts(packet);
        if questions > 1 {
            // Several questions are refused (RFC 9619). The records are still parsed, because a request with EDNS gets
            // a response with EDNS (RFC 6891 section 6.1.1).
            let end = (0..questions).try_fold(HEADER, |at, _| Some(skip_name(packet, at)? + 4));
            end.and_then(|at| self.read_records_in_rfc_mode(packet, at, [answers, authorities, additional]));
            return reject(if opcode == 0 { rcode::FORMERR } else { rcode::NOTIMP }, false);
        }
        let mut at = HEADER;
        if questions == 1 {
            match self.read_question(packet) {
                Some((end, true)) => at = end,
                _ => return reject(if opcode == 0 { rcode::FORMERR } else { rcode::NOTIMP }, false),
            }
        }
        let rest = self.read_records_in_rfc_mode(packet, at, [answers, authorities, additional]);
        if opcode != 0 {
            return reject(rcode::NOTIMP, questions == 1);
        }
        let cookie = self.edns.map_or(CookieOption::None, |edns| edns.cookie);
        if rest.is_none() || cookie == CookieOption::Broken {
            return reject(rcode::FORMERR, questions == 1);
        }
        if self.edns.is_some_and(|edns| edns.version != 0) {
            return reject(rcode::BADVERS, questions == 1);
        }
        if questions == 0 {
            let code = if cookie == CookieOption::None { rcode::FORMERR } else { rcode::NOERROR };
            return reject(code, false);
        }
        if !matches!(self.qclass, IN | ANY_CLASS) {
            return reject(rcode::REFUSED, true);
        }
        RequestVerdict::Answer
    }

    fn read_in_consul_mode(&mut self, packet: &[u8]) -> RequestVerdict {
        let opcode = (self.flags & flag::OPCODE) >> 11;
        if opcode != 0 && opcode != NOTIFY {
            return RequestVerdict::Reject { rcode: rcode::NOTIMP, has_question: false };
        }
        let [questions, counts @ ..] = counts(packet);
        if questions != 1 || counts.iter().zip(SECTION_LIMITS).any(|(count, limit)| *count > limit) {
            return RequestVerdict::Reject { rcode: rcode::FORMERR, has_question: false };
        }
        if packet.len() == HEADER {
            return RequestVerdict::Reject { rcode: rcode::REFUSED, has_question: false };
        }
        let Some((records, _)) = self.read_question(packet) else {
            return RequestVerdict::Reject { rcode: rcode::FORMERR, has_question: false };
        };
        if self.read_records_in_consul_mode(packet, records, counts).is_none() {
            return RequestVerdict::Reject { rcode: rcode::FORMERR, has_question: true };
        }
        RequestVerdict::Answer
    }

    /// Whether the opcode is UPDATE (RFC 2136).
    pub fn is_update(&self) -> bool {
        (self.flags & flag::OPCODE) >> 11 == UPDATE
    }

    /// The flags of an answer: the opcode is copied, and for a query RD and CD.
    pub fn reply_flags(&self) -> u16 {
        let opcode = self.flags & flag::OPCODE;
        let copied = if opcode == 0 { self.flags & (flag::RD | flag::CD) } else { 0 };
        flag::QR | opcode | copied
    }

    /// The flags of a rejection.
    pub fn reject_flags(&self, code: u8) -> u16 {
        match (self.compat, code) {
            (CompatMode::Consul, rcode::FORMERR) => flag::QR | self.flags & (flag::RD | flag::AD | flag::CD),
            (CompatMode::Consul, rcode::NOTIMP) => {
                flag::QR | self.flags & (flag::OPCODE | flag::RD | flag::AD | flag::CD)
            }
            _ => self.reply_flags(),
        }
    }

    /// Parses the question. Returns the offset after it, and whether it is complete.
    fn read_question(&mut self, packet: &[u8]) -> Option<(usize, bool)> {
        let at = self.qname.read(packet, HEADER)?;
        self.qtype = 0;
        self.qclass = 0;
        if at == packet.len() {
            return Some((at, false));
        }
        self.qtype = read_u16(packet, at)?;
        if at + 2 == packet.len() {
            return Some((at + 2, false));
        }
        // Consul ignores an incomplete class.
        let class = read_u16(packet, at + 2);
        self.qclass = class.unwrap_or(0);
        Some((if class.is_some() { at + 4 } else { packet.len() }, class.is_some()))
    }

    /// Parses the records after the question. `None` if one is missing or malformed, or bytes follow the last one.
    fn read_records_in_rfc_mode(&mut self, packet: &[u8], start: usize, counts: [u16; 3]) -> Option<()> {
        let mut at = start;
        for (section, count) in counts.into_iter().enumerate() {
            for _ in 0..count {
                let record = RecordHeader::read(packet, at)?;
                if self.tsig.is_some() || (record.rtype == rtype::TSIG && section != ADDITIONAL) {
                    return None;
                }
                if record.rtype == rtype::TSIG {
                    self.tsig = Some(Box::new(TsigRecord::read(packet, at, record.end)?));
                }
                if record.rtype == rtype::OPT {
                    let misplaced = section != ADDITIONAL || packet.get(at) != Some(&0) || self.edns.is_some();
                    // Stored before the options are parsed, so that the response to an error has EDNS.
                    let edns = self.edns.insert(Edns::from_class_and_ttl(record.class, record.ttl));
                    if misplaced {
                        return None;
                    }
                    edns.read_options(record.data, self.compat)?;
                }
                at = record.end;
            }
        }
        (at == packet.len()).then_some(())
    }

    fn read_records_in_consul_mode(&mut self, packet: &[u8], start: usize, counts: [u16; 3]) -> Option<()> {
        let mut at = start;
        for (section, count) in counts.into_iter().enumerate() {
            for _ in 0..count {
                if at == packet.len() {
                    return Some(());
                }
                let record = RecordHeader::read(packet, at)?;
                if section == ADDITIONAL && record.rtype == rtype::OPT {
                    let mut edns = Edns::from_class_and_ttl(record.class, record.ttl);
                    edns.read_options(record.data, self.compat)?;
                    self.edns = Some(edns);
                }
                at = record.end;
            }
        }
        Some(())
    }
}

/// The record counts in the header: question, answer, authority, additional.
fn counts(packet: &[u8]) -> [u16; 4] {
    [4, 6, 8, 10].map(|at| read_u16(packet, at).unwrap_or(0))
}

/// A parsed record without its owner.
struct RecordHeader<'p> {
    rtype: u16,
    class: u16,
    ttl: u32,
    data: &'p [u8],
    end: usize,
}

impl<'p> RecordHeader<'p> {
    fn read(packet: &'p [u8], at: usize) -> Option<Self> {
        let fixed = skip_name(packet, at)?;
        let data = fixed + 10;
        let end = data + usize::from(read_u16(packet, fixed + 8)?);
        let ttl = u32::from(read_u16(packet, fixed + 4)?) << 16 | u32::from(read_u16(packet, fixed + 6)?);
        let rtype = read_u16(packet, fixed)?;
        let class = read_u16(packet, fixed + 2)?;
        Some(Self { rtype, class, ttl, data: packet.get(data..end)?, end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUESTION: &[u8] = b"\x02r1\x04node\x06consul\x00\x00\x01\x00\x01";

    fn packet(flags: u16, counts: [u16; 4], rest: &[u8]) -> Vec<u8> {
        let mut out = vec![0xab, 0xcd];
        out.extend(flags.to_be_bytes());
        for count in counts {
            out.extend(count.to_be_bytes());
        }
        out.extend_from_slice(rest);
        out
    }

    fn read(packet: &[u8]) -> (RequestVerdict, DnsRequest) {
        read_by(CompatMode::Consul, packet)
    }

    fn read_by(compat: CompatMode, packet: &[u8]) -> (RequestVerdict, DnsRequest) {
        let mut request = DnsRequest::default();
        (request.read(packet, compat), request)
    }

    fn reject(rcode: u8, question: bool) -> RequestVerdict {
        RequestVerdict::Reject { rcode, has_question: question }
    }

    #[test]
    fn each_shape_of_request_has_its_verdict() {
        let two = [QUESTION, QUESTION].concat();
        let cases: &[(&str, Vec<u8>, RequestVerdict)] = &[
            ("good", packet(0x0100, [1, 0, 0, 0], QUESTION), RequestVerdict::Answer),
            ("nothing", vec![], RequestVerdict::Drop),
            ("short header", packet(0x0100, [1, 0, 0, 0], b"")[..11].to_vec(), RequestVerdict::Drop),
            ("a response", packet(0x8100, [1, 0, 0, 0], QUESTION), RequestVerdict::Drop),
            ("STATUS", packet(0x1100, [1, 0, 0, 0], QUESTION), reject(rcode::NOTIMP, false)),
            ("UPDATE", packet(0x2800, [1, 0, 0, 0], QUESTION), reject(rcode::NOTIMP, false)),
            ("NOTIFY", packet(0x2000, [1, 0, 0, 0], QUESTION), RequestVerdict::Answer),
            ("no query", packet(0x0100, [0, 0, 0, 0], b""), reject(rcode::FORMERR, false)),
            ("two questions", packet(0x0100, [2, 0, 0, 0], &two), reject(rcode::FORMERR, false)),
            ("one said, none there", packet(0x0100, [1, 0, 0, 0], b""), reject(rcode::REFUSED, false)),
            ("no type", packet(0x0100, [1, 0, 0, 0], &QUESTION[..16]), RequestVerdict::Answer),
            ("half a type", packet(0x0100, [1, 0, 0, 0], &QUESTION[..17]), reject(rcode::FORMERR, false)),
            ("no class", packet(0x0100, [1, 0, 0, 0], &QUESTION[..18]), RequestVerdict::Answer),
            ("half a class", packet(0x0100, [1, 0, 0, 0], &QUESTION[..19]), RequestVerdict::Answer),
            ("a label cut short", packet(0x0100, [1, 0, 0, 0], b"\x3faaaa"), reject(rcode::FORMERR, false)),
            (
                "a name that is itself",
                packet(0x0100, [1, 0, 0, 0], b"\xc0\x0c\0\x01\0\x01"),
                reject(rcode::FORMERR, false),
            ),
            (
                "reserved label type",
                packet(0x0100, [1, 0, 0, 0], b"\x80abc\0\0\x01\0\x01"),
                reject(rcode::FORMERR, false),
            ),
            ("bytes behind", packet(0x0100, [1, 0, 0, 0], &[QUESTION, b"trailing"].concat()), RequestVerdict::Answer),
            ("two answers said", packet(0x0100, [1, 2, 0, 0], QUESTION), reject(rcode::FORMERR, false)),
            ("three additional said", packet(0x0100, [1, 0, 0, 3], QUESTION), reject(rcode::FORMERR, false)),
            ("one said, not there", packet(0x0100, [1, 0, 1, 0], QUESTION), RequestVerdict::Answer),
            (
                "half a record",
                packet(0x0100, [1, 0, 0, 1], &[QUESTION, b"\xff"].concat()),
                reject(rcode::FORMERR, true),
            ),
        ];
        for (case, packet, want) in cases {
            assert_eq!(read(packet).0, *want, "{case}");
        }
    }

    #[test]
    fn missing_question_fields_are_zero() {
        let (_, request) = read(&packet(0, [1, 0, 0, 0], &QUESTION[..18]));
        assert_eq!((request.qtype, request.qclass), (1, 0));
        let (_, request) = read(&packet(0, [1, 0, 0, 0], &QUESTION[..16]));
        assert_eq!((request.qtype, request.qclass), (0, 0));
    }

    #[test]
    fn the_last_opt_of_the_additional_section_counts() {
        let opt = |size: u8| [0, 0, 41, size, 0, 0, 0, 0, 0, 0, 0];
        let rest = [QUESTION, &opt(2), &opt(4)].concat();
        let (_, request) = read(&packet(0, [1, 0, 0, 2], &rest));
        assert_eq!(request.edns, Some(Edns { udp_size: 0x400, ..Edns::default() }));
        let (_, request) = read(&packet(0, [1, 1, 0, 0], &[QUESTION, &opt(2)].concat()));
        assert_eq!(request.edns, None, "an OPT among the answers is none");
    }

    #[test]
    fn response_flags_match_consul() {
        let (_, all) = read(&packet(0x05f0, [1, 0, 0, 0], QUESTION));
        assert_eq!(all.reply_flags(), 0x8110);
        let (_, notify) = read(&packet(0x2100, [1, 0, 0, 0], QUESTION));
        assert_eq!(notify.reply_flags(), 0xa000);
        let (_, unknown) = read(&packet(0x7930, [1, 0, 0, 0], QUESTION));
        assert_eq!(unknown.reject_flags(rcode::NOTIMP), 0xf930);
        let (_, broken) = read(&packet(0x0530, [0, 0, 0, 0], b""));
        assert_eq!(broken.reject_flags(rcode::FORMERR), 0x8130);
    }

    const OPT: &[u8] = &[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0];
    const COOKIE: &[u8] = &[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 12, 0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8];

    /// A TSIG record with an empty MAC, key "k" and algorithm "a".
    const TSIG: &[u8] = b"\x01k\0\0\xfa\0\xff\0\0\0\0\0\x13\x01a\0\0\0\0\0\0\x01\x01\x2c\0\0\xab\xcd\0\0\0\0";

    #[test]
    fn rfc_mode_is_stricter() {
        let with = |records: &[&[u8]]| [&[QUESTION], records].concat().concat();
        let class = |class: u8| [&QUESTION[..18], &[0, class]].concat();
        let query = 0x0100;
        let cases: &[(&str, Vec<u8>, RequestVerdict)] = &[
            ("good", packet(query, [1, 0, 0, 0], QUESTION), RequestVerdict::Answer),
            ("a response", packet(0x8100, [1, 0, 0, 0], QUESTION), RequestVerdict::Drop),
            ("NOTIFY", packet(0x2000, [1, 0, 0, 0], QUESTION), reject(rcode::NOTIMP, true)),
            ("STATUS, nothing else", packet(0x1000, [0, 0, 0, 0], b""), reject(rcode::NOTIMP, false)),
            ("UPDATE of two", packet(0x2800, [2, 0, 0, 0], QUESTION), reject(rcode::NOTIMP, false)),
            ("no query", packet(query, [0, 0, 0, 0], b""), reject(rcode::FORMERR, false)),
            ("no query, EDNS", packet(query, [0, 0, 0, 1], OPT), reject(rcode::FORMERR, false)),
            ("a cookie alone", packet(query, [0, 0, 0, 1], COOKIE), reject(rcode::NOERROR, false)),
            ("one said, none there", packet(query, [1, 0, 0, 0], b""), reject(rcode::FORMERR, false)),
            ("no class", packet(query, [1, 0, 0, 0], &QUESTION[..18]), reject(rcode::FORMERR, false)),
            ("bytes behind", packet(query, [1, 0, 0, 0], &with(&[b"x"])), reject(rcode::FORMERR, true)),
            ("one said, not there", packet(query, [1, 0, 1, 0], QUESTION), reject(rcode::FORMERR, true)),
            ("EDNS", packet(query, [1, 0, 0, 1], &with(&[OPT])), RequestVerdict::Answer),
            ("EDNS twice", packet(query, [1, 0, 0, 2], &with(&[OPT, OPT])), reject(rcode::FORMERR, true)),
            ("EDNS as an answer", packet(query, [1, 1, 0, 0], &with(&[OPT])), reject(rcode::FORMERR, true)),
            ("EDNS of somebody", packet(query, [1, 0, 0, 1], &with(&[b"\x01x", OPT])), reject(rcode::FORMERR, true)),
            (
                "EDNS version 1",
                packet(query, [1, 0, 0, 1], &with(&[&[0, 0, 41, 4, 208, 0, 1, 0, 0, 0, 0]])),
                reject(rcode::BADVERS, true),
            ),
            (
                "a short cookie",
                packet(query, [1, 0, 0, 1], &with(&[&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 5, 0, 10, 0, 1, 1]])),
                reject(rcode::FORMERR, true),
            ),
            ("signed", packet(query, [1, 0, 0, 2], &with(&[OPT, TSIG])), RequestVerdict::Answer),
            ("signed before the end", packet(query, [1, 0, 0, 2], &with(&[TSIG, OPT])), reject(rcode::FORMERR, true)),
            ("signed as an answer", packet(query, [1, 1, 0, 0], &with(&[TSIG])), reject(rcode::FORMERR, true)),
            (
                "signed with less",
                packet(query, [1, 0, 0, 1], &with(&[b"\0\0\xfa\0\xff\0\0\0\0\0\0"])),
                reject(rcode::FORMERR, true),
            ),
            ("class ANY", packet(query, [1, 0, 0, 0], &class(255)), RequestVerdict::Answer),
            ("class CH", packet(query, [1, 0, 0, 0], &class(3)), reject(rcode::REFUSED, true)),
            ("class 0", packet(query, [1, 0, 0, 0], &class(0)), reject(rcode::REFUSED, true)),
        ];
        for (case, packet, want) in cases {
            assert_eq!(read_by(CompatMode::Rfc, packet).0, *want, "{case}");
        }
    }

    #[test]
    fn the_previous_question_is_cleared() {
        for compat in [CompatMode::Rfc, CompatMode::Consul] {
            let mut request = DnsRequest::default();
            assert_eq!(request.read(&packet(0x0100, [1, 0, 0, 0], QUESTION), compat), RequestVerdict::Answer);
            assert_eq!((request.qname.label_count(), request.qtype), (3, 1));
            request.read(&packet(0x0100, [0, 0, 0, 0], b""), compat);
            assert_eq!((request.qname.label_count(), request.qtype, request.qclass), (0, 0, 0), "{compat:?}");
        }
    }

    #[test]
    fn malformed_options_keep_edns() {
        let broken = [QUESTION, &[0, 0, 41, 4, 208, 0, 0, 128, 0, 0, 1, 9]].concat();
        let (_, request) = read_by(CompatMode::Rfc, &packet(0x0100, [1, 0, 0, 1], &broken));
        assert!(request.edns.is_some_and(|edns| edns.dnssec_ok && edns.udp_size == 1232));
    }

    #[test]
    fn rfc_mode_copies_only_rd_and_cd() {
        let (_, broken) = read_by(CompatMode::Rfc, &packet(0x0530, [0, 0, 0, 0], b""));
        assert_eq!(broken.reject_flags(rcode::FORMERR), 0x8110);
        let (_, notify) = read_by(CompatMode::Rfc, &packet(0x2130, [1, 0, 0, 0], QUESTION));
        assert_eq!(notify.reject_flags(rcode::NOTIMP), 0xa000);
    }
}
