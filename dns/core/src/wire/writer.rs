//! Writes a message with compressed names.
//!
//! A name is first written in full. Then its longest suffix that the message already has is replaced by a pointer, and
//! the new suffixes are added to the table. Suffixes are compared byte by byte, so every name keeps its case. Two
//! shortcuts avoid most of this: a name whose parts are at the same addresses as those of a recent one is replaced by a
//! pointer at once, and the suffixes of the question are added only when another name may share them.

use usher_invariant::DebugUnwrap as _;

use super::{
    HEADER, IN,
    edns::ReplyOpt,
    name::RecordName,
    record::{RFC8482, RecordData, ResourceRecord},
    request::DnsRequest,
    suffix_table::{SuffixTable, hash},
    tsig::{self, TsigRecord},
    write_u16,
};

/// Maximum number of labels whose suffixes are added. Longer names (reverse names) share few suffixes with others.
const MAX_LABELS: usize = 16;
/// Number of recent names, a power of two.
const RECENT: usize = 64;
/// Maximum number of pointers followed when suffixes are compared. Pointers written here nest at most as deep as a name
/// has labels.
const MAX_POINTERS: usize = 128;
/// A pointer to the question's name.
const TO_QUESTION: u16 = 0xc000 | HEADER as u16;

/// Compression tables, reused for each message.
pub struct CompressionState {
    suffixes: SuffixTable,
    recent: [RecentName; RECENT],
    message: u64,
}

impl Default for CompressionState {
    fn default() -> Self {
        Self { suffixes: SuffixTable::default(), recent: [RecentName::default(); RECENT], message: 0 }
    }
}

/// A written name, identified by the memory addresses of its parts. Within one message the same address means the same
/// bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct RecentName {
    message: u64,
    head: (usize, usize),
    tail: (usize, usize),
    at: u16,
}

impl RecentName {
    fn new(message: u64, head: &[u8], tail: &[u8], at: u16) -> Self {
        Self { message, head: (head.as_ptr().addr(), head.len()), tail: (tail.as_ptr().addr(), tail.len()), at }
    }

    fn slot_index(&self) -> usize {
        // Heads are adjacent in the catalog's cache, so the middle bits of their addresses differ.
        (self.head.0 >> 3 ^ self.head.0 >> 9) % RECENT
    }
}

/// How names are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NameStyle {
    pub compress: bool,
    /// Whether later names may point into SRV targets.
    pub share_targets: bool,
}

/// Writes one message into a buffer.
pub struct MessageWriter<'w> {
    out: &'w mut Vec<u8>,
    compression: &'w mut CompressionState,
    question: &'w [u8],
    has_question_suffixes: bool,
    buffer: &'w [u8],
    style: NameStyle,
    counts: [u16; 4],
}

/// Sections for records, with their index in the header's counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageSection {
    Answer = 1,
    /// Name servers and SOA records.
    Authority = 2,
    /// Records that help with further queries.
    Additional = 3,
}

impl<'w> MessageWriter<'w> {
    /// Starts the response to `request`, with these flags and response code. Clears `out`.
    pub fn begin(
        out: &'w mut Vec<u8>,
        compression: &'w mut CompressionState,
        request: &'w DnsRequest,
        buffer: &'w [u8],
        flags: u16,
        style: NameStyle,
    ) -> Self {
        out.clear();
        compression.suffixes.clear();
        compression.message += 1;
        let question = request.qname.wire();
        out.extend_from_slice([request.id, flags, 0, 0, 0, 0].map(u16::to_be_bytes).as_flattened());
        Self { out, compression, question, has_question_suffixes: false, buffer, style, counts: [0; 4] }
    }

    /// Writes the question.
    pub fn question(&mut self, request: &DnsRequest) {
        self.out.extend_from_slice(self.question);
        let [[type_high, type_low], [class_high, class_low]] = [request.qtype, request.qclass].map(u16::to_be_bytes);
        self.out.extend_from_slice(&[0, type_high, type_low, class_high, class_low]);
        self.counts[0] = 1;
    }

    /// Writes a record. Sections must be written in their order.
    pub fn record(&mut self, section: MessageSection, record: &ResourceRecord<'_>) {
        self.owner(&record.owner);
        self.write_u16(record.data.rtype());
        self.write_u16(IN);
        self.write_u32(record.ttl);
        let at = self.out.len();
        self.write_u16(0);
        self.data(&record.data);
        self.set_length(at);
        self.count(section, 1);
    }

    /// Writes records that are in wire format. `adjust` may change the copy, and returns their number.
    pub(super) fn encoded(&mut self, section: MessageSection, records: &[u8], adjust: impl FnOnce(&mut [u8]) -> u16) {
        let start = self.out.len();
        self.out.extend_from_slice(records);
        let added = adjust(self.out.get_mut(start..).debug_unwrap());
        self.count(section, added);
    }

    /// The bytes written so far.
    pub(super) fn len(&self) -> usize {
        self.out.len()
    }

    /// Writes the OPT record, after all other records. The message may have `max` bytes in all.
    pub fn opt(&mut self, opt: &ReplyOpt<'_>, max: usize) {
        opt.write(&[], max, self.out);
        self.count(MessageSection::Additional, 1);
    }

    /// Writes the TSIG record for an unknown key, after all other records.
    pub fn unknown_key(&mut self, tsig: &TsigRecord) {
        tsig.write(&[], tsig::error::BADKEY, &[], self.out);
        self.count(MessageSection::Additional, 1);
    }

    /// Writes the record counts, and returns the message's length.
    pub fn finish(self) -> usize {
        for (at, count) in (4..HEADER).step_by(2).zip(self.counts) {
            write_u16(self.out, at, count);
        }
        self.out.len()
    }

    fn data(&mut self, data: &RecordData<'_>) {
        match data {
            RecordData::A(address) => self.out.extend_from_slice(&address.octets()),
            RecordData::Aaaa(address) => self.out.extend_from_slice(&address.octets()),
            RecordData::Cname(name) | RecordData::Ns(name) | RecordData::Ptr(name) => self.name(name, true),
            RecordData::Hinfo => self.out.extend_from_slice(RFC8482),
            RecordData::Mx(preference, host) => {
                self.write_u16(*preference);
                self.name(host, true);
            }
            RecordData::Soa(soa) => {
                self.name(&soa.mname, true);
                self.name(&soa.rname, true);
                self.write_u32(soa.serial);
                soa.timers.into_iter().for_each(|seconds| self.write_u32(seconds));
            }
            RecordData::Srv(srv) => {
                self.write_u16(srv.priority);
                self.write_u16(srv.weight);
                self.write_u16(srv.port);
                self.name(&srv.target, false);
            }
            RecordData::Svcb(svcb) => {
                self.write_u16(svcb.priority);
                self.name(&svcb.target, false);
                self.out.extend_from_slice(svcb.params_before_port);
                self.out.extend(svcb.port().into_iter().flatten());
                self.out.extend_from_slice(svcb.params_after_port);
            }
            RecordData::Raw(_, bytes) | RecordData::Txt(bytes) => self.out.extend_from_slice(bytes.of(self.buffer)),
        }
    }

    /// Writes a record's owner. For most records this is a pointer to the question, without a lookup.
    fn owner(&mut self, name: &RecordName<'_>) {
        match name {
            RecordName::Qname if self.style.compress && !self.question.is_empty() => self.write_u16(TO_QUESTION),
            _ => self.name(name, true),
        }
    }

    fn name(&mut self, name: &RecordName<'_>, may_point: bool) {
        let start = self.out.len();
        let (head, tail) = name.pieces(self.question, self.buffer);
        let shared = self.style.compress && (may_point || self.style.share_targets);
        let recent = RecentName::new(self.compression.message, head, tail, 0);
        if shared && may_point && self.point_to_recent(recent) {
            return;
        }
        self.out.extend_from_slice(head);
        self.out.extend_from_slice(tail);
        if !shared {
            self.out.push(0);
            return;
        }
        if !self.has_question_suffixes {
            self.has_question_suffixes = true;
            self.add_question_suffixes();
        }
        if self.point_to_suffix(start, may_point) {
            return;
        }
        self.out.push(0);
        let at = u16::try_from(start).ok().filter(|at| *at < 0x4000);
        if let (Some(at), Some(slot)) = (at, self.compression.recent.get_mut(recent.slot_index())) {
            *slot = RecentName { at, ..recent };
        }
    }

    /// Writes a pointer if a recent name has the same parts.
    fn point_to_recent(&mut self, recent: RecentName) -> bool {
        let recent_name = self.compression.recent.get(recent.slot_index()).copied().debug_unwrap();
        if recent_name != (RecentName { at: recent_name.at, ..recent }) {
            return false;
        }
        self.write_u16(0xc000 | recent_name.at);
        true
    }

    /// Adds the suffixes of the question's name.
    fn add_question_suffixes(&mut self) {
        let end = HEADER + self.question.len();
        let Some(name) = self.out.get(HEADER..end) else { return };
        let (suffixes, count) = suffixes(name);
        for (at, hash) in suffixes.iter().take(count) {
            self.compression.suffixes.insert(*hash, HEADER + usize::from(*at));
        }
    }

    /// Adds the suffixes of the name at `start`, until one is known. Replaces that one by a pointer and returns true.
    fn point_to_suffix(&mut self, start: usize, may_point: bool) -> bool {
        let (suffixes, count) = suffixes(self.out.get(start..).debug_unwrap());
        for (at, hash) in suffixes.iter().take(count) {
            let suffix = start + usize::from(*at);
            let out = &*self.out;
            let same = |offset| is_suffix_at(out, offset, out.get(suffix..).debug_unwrap());
            let Some(offset) = self.compression.suffixes.find(*hash, same) else {
                self.compression.suffixes.insert(*hash, suffix);
                continue;
            };
            // The shorter suffixes of a known one are in the table as well.
            if !may_point {
                return false;
            }
            self.out.truncate(suffix);
            self.write_u16(0xc000 | offset);
            return true;
        }
        false
    }

    fn set_length(&mut self, at: usize) {
        let length = u16::try_from(self.out.len().saturating_sub(at + 2)).debug_unwrap_or(u16::MAX);
        write_u16(self.out, at, length);
    }

    fn count(&mut self, section: MessageSection, added: u16) {
        if let Some(count) = self.counts.get_mut(section as usize) {
            *count = count.saturating_add(added);
        }
    }

    fn write_u16(&mut self, word: u16) {
        self.out.extend_from_slice(&word.to_be_bytes());
    }

    fn write_u32(&mut self, long: u32) {
        self.out.extend_from_slice(&long.to_be_bytes());
    }
}

/// The offset and hash of each suffix of `name`. If there are more than [`MAX_LABELS`], the longest ones are left out.
fn suffixes(name: &[u8]) -> ([(u8, u32); MAX_LABELS], usize) {
    let mut suffixes = [(0, 0); MAX_LABELS];
    let mut at = 0;
    let mut count = 0;
    while let Some(len) = name.get(at) {
        let Ok(start) = u8::try_from(at) else { break };
        if count == MAX_LABELS {
            suffixes.rotate_left(1);
            count -= 1;
        }
        if let Some(slot) = suffixes.get_mut(count) {
            slot.0 = start;
        }
        count += 1;
        at += 1 + usize::from(*len);
    }
    let mut rest = 0;
    for (start, suffix_hash) in suffixes.iter_mut().take(count).rev() {
        rest = hash(label(name, usize::from(*start)), rest);
        *suffix_hash = rest;
    }
    (suffixes, count)
}

/// The label at offset `at`.
fn label(name: &[u8], at: usize) -> &[u8] {
    let len = name.get(at).copied().map_or(0, usize::from);
    name.get(at + 1..at + 1 + len).debug_unwrap()
}

/// Whether the message has the name `suffix` (labels without the root) at `offset`.
fn is_suffix_at(message: &[u8], offset: usize, suffix: &[u8]) -> bool {
    let mut at = offset;
    let mut rest = suffix;
    for _ in 0..MAX_POINTERS {
        let Some(head) = message.get(at) else { return false };
        match head {
            0 => return rest.is_empty(),
            0xc0.. => {
                let Some(low) = message.get(at + 1) else { return false };
                at = usize::from(head & 0x3f) << 8 | usize::from(*low);
            }
            _ => {
                let end = 1 + usize::from(*head);
                let Some((first, after)) = rest.split_at_checked(end) else { return false };
                if message.get(at..at + end) != Some(first) {
                    return false;
                }
                rest = after;
                at += end;
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suffixes_are_compared_byte_by_byte() {
        // "a.consul" at 0, "b" and a pointer to "consul" at 10, and a pointer to itself at 14.
        let message = b"\x01a\x06consul\0\x01b\xc0\x02\xc0\x0f";
        let cases: &[(usize, &[u8], bool)] = &[
            (0, b"\x01a\x06consul", true),
            (2, b"\x06consul", true),
            (10, b"\x01b\x06consul", true),
            (0, b"\x01A\x06consul", false),
            (0, b"\x01b\x06consul", false),
            (0, b"\x01a\x06consux", false),
            (0, b"\x01a", false),
            (2, b"\x06consul\x01a", false),
            (14, b"\x01a", false),
            (99, b"\x01a", false),
        ];
        for (offset, suffix, same) in cases {
            assert_eq!(is_suffix_at(message, *offset, suffix), *same, "{offset} {suffix:?}");
        }
    }
}
