//! A recursor's reply: how long it may be cached, and its TTLs as it ages.
//!
//! | rule | source |
//! |---|---|
//! | cached for the shortest TTL, at most a day | RFC 2181 section 5.2, RFC 8767 section 4 |
//! | negative answers: for the SOA record's TTL and minimum, at most 15 minutes; without a SOA record not at all | RFC 2308 section 5 |
//! | truncated replies, and codes other than NOERROR and NXDOMAIN: not at all | RFC 2181 section 9 |
//! | TTLs are counted down, and cached answers are not authoritative | RFC 1034 section 6.2.7 |
//! | stale answers have a TTL of 30 s | RFC 8767 section 4 |
//!
//! Pure: ages are passed in.

use std::time::Duration;

use usher_dns_core::wire::{HEADER, flag, rcode, read_u16, rtype};
use usher_invariant::DebugUnwrap as _;
use usher_net::dns::is_answer;

use super::record_frames::{FrameSection, RecordFrame, parse_frames, read_u32};

/// Maximum lifetime of an answer in seconds, whatever its TTL.
pub(super) const MAX_LIFE: u32 = 86_400;
/// Maximum lifetime of a negative answer in seconds. New names are often queried soon after they are created.
pub(super) const MAX_NEGATIVE_LIFE: u32 = 900;
/// TTL of a stale answer in seconds.
const STALE_TTL: u32 = 30;

/// A reply that can be cached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CacheableReply {
    message: Box<[u8]>,
    /// The offsets of its TTLs.
    ttls: Box<[u16]>,
    life: u32,
    negative: bool,
}

impl CacheableReply {
    /// The reply to a query of type `qtype`, if it can be cached.
    pub(super) fn new(reply: &[u8], qtype: u16) -> Option<Self> {
        let flags = read_u16(reply, 2)?;
        if flags & flag::TC != 0 || !is_answer(reply) {
            return None;
        }
        let frames = parse_frames(reply)?;
        let is_answer_record = |frame: &RecordFrame| {
            frame.section == FrameSection::Answer && (frame.rtype == qtype || qtype == rtype::ANY)
        };
        let negative = rcode(reply) == u16::from(rcode::NXDOMAIN) || !frames.iter().any(is_answer_record);
        let mut life = frames.iter().filter_map(RecordFrame::ttl).min().unwrap_or(0).min(MAX_LIFE);
        if negative {
            life = life.min(minimum(reply, &frames)?).min(MAX_NEGATIVE_LIFE);
        }
        let ttls = frames.iter().filter_map(RecordFrame::ttl_at).collect();
        (life > 0).then(|| Self { message: reply.into(), ttls, life, negative })
    }

    /// How long it may be cached.
    pub(super) fn life(&self) -> Duration {
        Duration::from_secs(self.life.into())
    }

    /// Its heap size in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.message.len() + self.ttls.len() * size_of::<u16>()
    }

    /// The reply at this age, which must be less than its lifetime.
    pub(super) fn aged(&self, age: Duration) -> Vec<u8> {
        let age = u32::try_from(age.as_secs()).unwrap_or(u32::MAX);
        let left = self.life.saturating_sub(age);
        // The lifetime of a negative answer is also limited by the SOA record's minimum, so the TTL alone would be too
        // long.
        let max = if self.negative { left } else { u32::MAX };
        self.with_ttls(|ttl| ttl.saturating_sub(age).min(max))
    }

    /// The reply after its lifetime.
    pub(super) fn stale(&self) -> Vec<u8> {
        self.with_ttls(|_| STALE_TTL)
    }

    fn with_ttls(&self, change: impl Fn(u32) -> u32) -> Vec<u8> {
        let mut message = self.message.to_vec();
        for at in self.ttls.iter().copied().map(usize::from) {
            let ttl = read_u32(&message, at).map(&change);
            if let (Some(ttl), Some(slot)) = (ttl, message.get_mut(at..at + 4)) {
                slot.copy_from_slice(&ttl.to_be_bytes());
            }
        }
        if let Some(high) = message.get_mut(2) {
            *high &= !high_byte(flag::AA);
        }
        message
    }
}

/// The response code in the header.
pub(super) fn rcode(reply: &[u8]) -> u16 {
    read_u16(reply, 2).map_or(u16::from(rcode::SERVFAIL), |flags| flags & 15)
}

/// Keeps only the question, which ends at `length`, and sets TC.
pub(super) fn truncate(reply: &mut Vec<u8>, length: usize) {
    reply.truncate(length);
    if let Some(high) = reply.get_mut(2) {
        *high |= high_byte(flag::TC);
    }
    reply.get_mut(6..HEADER).debug_unwrap().fill(0);
}

/// The minimum field of the SOA record, which is the last one.
fn minimum(reply: &[u8], frames: &[RecordFrame]) -> Option<u32> {
    let soa = frames.iter().find(|frame| frame.section == FrameSection::Authority && frame.rtype == rtype::SOA)?;
    read_u32(reply, soa.data.end.checked_sub(4).filter(|at| *at >= soa.data.start)?)
}

fn high_byte(flag: u16) -> u8 {
    let [high, _] = flag.to_be_bytes();
    high
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUESTION: &[u8] = b"\x03wWw\x03com\0\0\x01\0\x01";

    fn reply(flags: u16, counts: [u16; 3], records: &[&[u8]]) -> Vec<u8> {
        let mut out = vec![0x12, 0x34];
        for word in [flags, 1].into_iter().chain(counts) {
            out.extend(word.to_be_bytes());
        }
        [out, QUESTION.to_vec(), records.concat()].concat()
    }

    fn a(ttl: u32) -> Vec<u8> {
        [b"\xc0\x0c\0\x01\0\x01", &ttl.to_be_bytes()[..], b"\0\x04\x0a\0\0\x01"].concat()
    }

    fn cname(ttl: u32) -> Vec<u8> {
        [b"\xc0\x0c\0\x05\0\x01", &ttl.to_be_bytes()[..], b"\0\x02\xc0\x10"].concat()
    }

    fn soa(ttl: u32, minimum: u32) -> Vec<u8> {
        let data = [b"\0\0\0\0\0\x01\0\0\0\x02\0\0\0\x03\0\0\0\x04", &minimum.to_be_bytes()[..]].concat();
        [b"\xc0\x10\0\x06\0\x01", &ttl.to_be_bytes()[..], b"\0\x16", &data].concat()
    }

    const OPT: &[u8] = b"\0\0\x29\x04\xd0\0\0\x80\0\0\0";

    #[test]
    fn replies_have_their_lifetime() {
        let short_soa = soa(5, 60);
        let cases: &[(&str, Vec<u8>, Option<u32>)] = &[
            ("an address", reply(0x8180, [1, 0, 0], &[&a(300)]), Some(300)),
            ("the shortest TTL counts", reply(0x8180, [2, 1, 0], &[&a(300), &a(20), &short_soa]), Some(5)),
            ("OPT has none", reply(0x8180, [1, 0, 1], &[&a(300), OPT]), Some(300)),
            ("a week", reply(0x8180, [1, 0, 0], &[&a(604_800)]), Some(MAX_LIFE)),
            ("0", reply(0x8180, [1, 0, 0], &[&a(0)]), None),
            ("beyond 31 bits", reply(0x8180, [1, 0, 0], &[&a(1 << 31)]), None),
            ("cut", reply(0x8380, [1, 0, 0], &[&a(300)]), None),
            ("NXDOMAIN", reply(0x8183, [0, 1, 0], &[&soa(100, 60)]), Some(60)),
            ("NXDOMAIN, shorter TTL", reply(0x8183, [0, 1, 0], &[&soa(40, 60)]), Some(40)),
            ("NXDOMAIN for a day", reply(0x8183, [0, 1, 0], &[&soa(86_400, 86_400)]), Some(MAX_NEGATIVE_LIFE)),
            ("NXDOMAIN without SOA", reply(0x8183, [0, 0, 0], &[]), None),
            ("no such record", reply(0x8180, [0, 1, 0], &[&soa(100, 60)]), Some(60)),
            ("an alias of nothing", reply(0x8180, [1, 1, 0], &[&cname(30), &soa(100, 60)]), Some(30)),
            ("an alias alone", reply(0x8180, [1, 0, 0], &[&cname(30)]), None),
            ("an alias and its address", reply(0x8180, [2, 0, 0], &[&cname(30), &a(40)]), Some(30)),
            ("SERVFAIL", reply(0x8182, [0, 1, 0], &[&soa(100, 60)]), None),
            ("less than it says", reply(0x8180, [2, 0, 0], &[&a(300)]), None),
        ];
        for (case, reply, want) in cases {
            assert_eq!(CacheableReply::new(reply, rtype::A).map(|cached| cached.life), *want, "{case}");
        }
        let any = reply(0x8180, [1, 0, 0], &[&cname(30)]);
        assert_eq!(CacheableReply::new(&any, rtype::ANY).map(|cached| cached.life), Some(30));
        for length in 0..any.len() {
            assert_eq!(CacheableReply::new(&any[..length], rtype::ANY), None);
        }
    }

    #[test]
    fn ttls_are_counted_down() {
        let cached = CacheableReply::new(&reply(0x8580, [2, 0, 1], &[&a(300), &a(20), OPT]), rtype::A).unwrap();
        let aged = |millis| cached.aged(Duration::from_millis(millis));
        assert_eq!(aged(0), reply(0x8180, [2, 0, 1], &[&a(300), &a(20), OPT]), "and not from the authority");
        assert_eq!(aged(999), aged(0));
        assert_eq!(aged(7_001), reply(0x8180, [2, 0, 1], &[&a(293), &a(13), OPT]));
        assert_eq!(cached.stale(), reply(0x8180, [2, 0, 1], &[&a(30), &a(30), OPT]));
        let negative = CacheableReply::new(&reply(0x8183, [0, 1, 0], &[&soa(100, 60)]), rtype::A).unwrap();
        assert_eq!(negative.aged(Duration::from_secs(10)), reply(0x8183, [0, 1, 0], &[&soa(50, 60)]));
    }
}
