//! Rewrites a recursor's reply for the client: with the id and the case of the name from the client's query, no larger
//! than our own responses, and with our OPT record instead of the recursor's (RFC 6891 section 6.1.1).
//!
//! | option from the recursor | treatment |
//! |---|---|
//! | NSID, cookie, keepalive, padding | removed; the client gets our own if it sent the option (RFC 5001, 7873, 7828, 7830) |
//! | client subnet, extended errors, unknown options | kept (RFC 7871 section 7.2.1, RFC 8914 section 3) |
//!
//! A recursor may deny a name that has names of ours below it, such as the first part of an address. NXDOMAIN would
//! make caches deny those as well (RFC 8020), so it becomes NOERROR, except for clients that validate the proof (DO).
//!
//! In Consul mode the OPT record is passed on unchanged, and so is every reply to a signed query, because it is signed
//! as well. Pure.

use usher_dns_core::{
    answer::ede::info_code,
    wire::{HEADER, edns::ReplyOpt, rcode, read_u16, request::DnsRequest, rtype, write_u16},
};
use usher_invariant::DebugUnwrap as _;

use super::{
    record_frames::{FrameSection, RecordFrame, parse_frames},
    upstream_reply::{self, truncate},
};

/// Options that concern only a client and the next server: NSID, cookie, keepalive, padding.
const HOP_BY_HOP: [u16; 4] = [3, 10, 11, 12];

/// A recursor's reply, new or cached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecursorReply {
    pub(crate) message: Vec<u8>,
    pub(crate) is_stale: bool,
}

impl RecursorReply {
    /// The extended DNS error for a stale reply: info code (RFC 8914) and text.
    pub(crate) fn stale_ede(&self) -> Option<(u16, &'static [u8])> {
        let missing = upstream_reply::rcode(&self.message) == u16::from(rcode::NXDOMAIN);
        let code = if missing { info_code::STALE_NXDOMAIN_ANSWER } else { info_code::STALE_ANSWER };
        self.is_stale.then_some((code, b"no recursor responds: this is a stale answer"))
    }

    /// Changes NXDOMAIN to NOERROR.
    pub(crate) fn change_nxdomain_to_nodata(&mut self) {
        if let Some(low) = self.message.get_mut(3).filter(|low| **low & 15 == rcode::NXDOMAIN) {
            *low &= !15;
        }
    }
}

/// The OPT record that the client gets.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EdnsRewrite<'o> {
    /// The recursor's.
    Keep,
    /// Ours; `None` if the client sent none.
    Replace(Option<ReplyOpt<'o>>),
}

/// The size limit of the response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplySizeLimit {
    /// Maximum size in bytes.
    pub(crate) max_bytes: usize,
    /// Whether the client can retry over another transport after a truncated response.
    pub(crate) may_truncate: bool,
}

/// Rewrites a reply for the client that sent `request`.
pub(crate) fn rewrite_for(
    mut reply: Vec<u8>,
    request: &DnsRequest,
    limit: ReplySizeLimit,
    edns: EdnsRewrite<'_>,
) -> Vec<u8> {
    let name = request.qname.wire();
    write_u16(&mut reply, 0, request.id);
    let sent_name = reply.get_mut(HEADER..HEADER + name.len()).filter(|sent_name| sent_name.eq_ignore_ascii_case(name));
    if let Some(sent_name) = sent_name {
        sent_name.copy_from_slice(name);
    }
    let question_end = HEADER + name.len() + 5;
    let (own_opt, upstream_opt) = match edns {
        EdnsRewrite::Replace(own_opt) => (own_opt, UpstreamOpt::find(&reply, question_end)),
        EdnsRewrite::Keep => (None, None),
    };
    let fits = match &upstream_opt {
        Some(upstream_opt) => {
            upstream_opt.at + own_opt.map_or(0, |opt| opt.encoded_len() + upstream_opt.options.len()) <= limit.max_bytes
        }
        None => reply.len() <= limit.max_bytes,
    };
    match upstream_opt {
        Some(upstream_opt) if fits => {
            reply.truncate(upstream_opt.at);
            count_additional(&mut reply, upstream_opt.is_there, own_opt.is_some());
            own_opt.iter().for_each(|opt| opt.write(&upstream_opt.options, limit.max_bytes, &mut reply));
        }
        _ if !fits && limit.may_truncate => {
            truncate(&mut reply, question_end);
            count_additional(&mut reply, false, own_opt.is_some());
            own_opt.iter().for_each(|opt| opt.write(&[], limit.max_bytes, &mut reply));
        }
        _ => {}
    }
    reply
}

/// The recursor's OPT record.
struct UpstreamOpt {
    /// Its offset, or the offset at which to insert one.
    at: usize,
    is_there: bool,
    /// Its options that are passed on to the client.
    options: Vec<u8>,
}

impl UpstreamOpt {
    /// `None` if another record follows it, which cannot be moved. `question` is the end of the question.
    fn find(reply: &[u8], question_end: usize) -> Option<Self> {
        let frames = parse_frames(reply)?;
        let is_opt = |frame: &RecordFrame| frame.section == FrameSection::Additional && frame.rtype == rtype::OPT;
        match frames.iter().position(is_opt) {
            None => {
                let at = frames.last().map_or(question_end, |last| last.data.end);
                Some(Self { at, is_there: false, options: Vec::new() })
            }
            Some(index) if index + 1 == frames.len() => {
                let opt = frames.get(index)?;
                let options = end_to_end_options(reply.get(opt.data.clone())?);
                Some(Self { at: opt.start, is_there: true, options })
            }
            Some(_) => None,
        }
    }
}

fn end_to_end_options(options: &[u8]) -> Vec<u8> {
    let mut buffer = Vec::new();
    let mut rest = options;
    while let (Some(code), Some(length)) = (read_u16(rest, 0), read_u16(rest, 2)) {
        let Some((option, after)) = rest.split_at_checked(4 + usize::from(length)) else { break };
        if !HOP_BY_HOP.contains(&code) {
            buffer.extend_from_slice(option);
        }
        rest = after;
    }
    buffer
}

/// Adjusts ARCOUNT for a removed and an added record.
fn count_additional(reply: &mut [u8], removed: bool, added: bool) {
    let count = read_u16(reply, HEADER - 2).debug_unwrap().saturating_sub(removed.into()).saturating_add(added.into());
    write_u16(reply, HEADER - 2, count);
}

#[cfg(test)]
mod tests {
    use usher_dns_core::{policy::CompatMode, wire::request::RequestVerdict};

    use super::*;

    const ROOM: ReplySizeLimit = ReplySizeLimit { max_bytes: 1232, may_truncate: true };

    fn request(name: &[u8]) -> DnsRequest {
        let packet = [b"\xaa\xbb\x01\0\0\x01\0\0\0\0\0\0", name, b"\0\0\x01\0\x01"].concat();
        let mut request = DnsRequest::default();
        assert_eq!(request.read(&packet, CompatMode::Rfc), RequestVerdict::Answer);
        request
    }

    /// A reply with this number of addresses, and with an OPT record if there are `options`.
    fn reply(answers: u8, options: Option<&[u8]>) -> Vec<u8> {
        let opt = options.map(|options| {
            [b"\0\0\x29\x10\0\0\0\x80\0\0", &[u8::try_from(options.len()).unwrap()][..], options].concat()
        });
        let head = [0, 0, 0x81, 0x80, 0, 1, 0, answers, 0, 0, 0, u8::from(opt.is_some())];
        let address = b"\xc0\x0c\0\x01\0\x01\0\0\x01\x2c\0\x04\x0a\0\0\x01".repeat(answers.into());
        [&head, &b"\x03www\x03com\0\0\x01\0\x01"[..], &address, &opt.unwrap_or_default()].concat()
    }

    #[test]
    fn replies_are_rewritten_for_the_client() {
        let client = request(b"\x03WwW\x03COM");
        let got = rewrite_for(reply(1, None), &client, ROOM, EdnsRewrite::Replace(None));
        assert_eq!(got[..2], *b"\xaa\xbb");
        assert_eq!(got[12..21], *b"\x03WwW\x03COM\0");
        assert_eq!(got[21..], reply(1, None)[21..]);
        let small = ReplySizeLimit { max_bytes: 512, may_truncate: true };
        for edns in [EdnsRewrite::Keep, EdnsRewrite::Replace(None)] {
            let truncated = rewrite_for(reply(32, None), &client, small, edns);
            assert_eq!(truncated, b"\xaa\xbb\x83\x80\0\x01\0\0\0\0\0\0\x03WwW\x03COM\0\0\x01\0\x01");
            let stream = ReplySizeLimit { may_truncate: false, ..small };
            assert_eq!(rewrite_for(reply(32, None), &client, stream, edns).len(), reply(32, None).len());
        }
    }

    #[test]
    fn end_to_end_options_are_kept() {
        let client = request(b"\x03www\x03com");
        let upstream_options = b"\0\x03\0\x01x\0\x0f\0\x02\0\x01\0\x0a\0\x01y\xff\xff\0\0\0\x0c\0\0";
        let kept_options = b"\0\x0f\0\x02\0\x01\xff\xff\0\0";
        let opt = ReplyOpt { udp_size: 1232, cookie: Some([7; 24]), ede: Some((3, b"old")), ..ReplyOpt::default() };
        let own_options = [&b"\0\x0a\0\x18"[..], &[7; 24], b"\0\x0f\0\x05\0\x03old"].concat();
        let length = |options: &[u8]| u8::try_from(options.len()).unwrap();
        for (reply_options, buffer) in [(Some(&upstream_options[..]), &kept_options[..]), (None, b"")] {
            let got = rewrite_for(reply(1, reply_options), &client, ROOM, EdnsRewrite::Replace(Some(opt)));
            let options = [buffer, &own_options].concat();
            let end = [&b"\0\0\x29\x04\xd0\0\0\0\0\0"[..], &[length(&options)], &options].concat();
            assert!(got.ends_with(&end), "{got:02x?}");
            assert_eq!((got[11], got.len()), (1, reply(1, None).len() + end.len()));
        }
        // A client without EDNS gets no OPT record.
        let mut plain = reply(1, None);
        plain[..2].copy_from_slice(b"\xaa\xbb");
        assert_eq!(rewrite_for(reply(1, Some(upstream_options)), &client, ROOM, EdnsRewrite::Replace(None)), plain);
        // A truncated response has our OPT record as well.
        let truncated = rewrite_for(reply(80, Some(b"")), &client, ROOM, EdnsRewrite::Replace(Some(opt)));
        assert_eq!((truncated[2] & 2, truncated[7], truncated[11]), (2, 0, 1));
        assert!(truncated.ends_with(&own_options));
    }

    #[test]
    fn records_after_opt_are_not_moved() {
        let client = request(b"\x03www\x03com");
        let mut signed = [reply(1, Some(b"\0\x0a\0\x01y")), b"\0\0\xfa\0\xff\0\0\0\0\0\0".to_vec()].concat();
        signed[11] = 2;
        let own_edns = EdnsRewrite::Replace(Some(ReplyOpt::default()));
        let got = rewrite_for(signed.clone(), &client, ROOM, own_edns);
        assert_eq!(got[2..], signed[2..]);
        // When the response is truncated, our OPT record replaces the recursor's.
        let truncated = rewrite_for(
            signed.clone(),
            &client,
            ReplySizeLimit { max_bytes: signed.len() - 1, may_truncate: true },
            own_edns,
        );
        assert_eq!((truncated[2] & 2, truncated[7], truncated[11]), (2, 0, 1));
    }
}
