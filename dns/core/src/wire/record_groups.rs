//! Records in wire format, in groups that can be copied into a message in any order.
//!
//! A group is one answer, whose owner is the question, with its additional records. Its names are compressed against each
//! other only, so it depends neither on other groups nor on the case of the question.

use usher_invariant::DebugUnwrap as _;

use super::{
    read_u16,
    record::ResourceRecord,
    request::DnsRequest,
    writer::{CompressionState, MessageSection, MessageWriter, NameStyle},
};

/// The bits that mark a compression pointer.
const POINTER: u16 = 0xc000;
/// Maximum size of all groups in bytes. With header and question they are within the reach of compression pointers.
const MAX_BYTES: usize = 16_000;

/// Groups of records whose RDATA has no compressed name.
#[derive(Debug)]
pub(crate) struct RecordGroups {
    bytes: Box<[u8]>,
    bounds: Box<[GroupBounds]>,
    has_additional: bool,
}

/// The offsets of a group in the bytes.
#[derive(Clone, Copy, Debug)]
struct GroupBounds {
    answer: u16,
    additional: u16,
    end: u16,
}

impl RecordGroups {
    /// Encodes answers, each with its additional records. `None` if they are too large.
    pub(crate) fn new<'r>(
        groups: impl Iterator<Item = (&'r ResourceRecord<'r>, &'r [ResourceRecord<'r>])>,
        buffer: &[u8],
        compression: &mut CompressionState,
    ) -> Option<Self> {
        // No name of a host ends in this label, so only owners of answers point to the question.
        let mut request = DnsRequest::default();
        request.qname.set(b"\x01.")?;
        let style = NameStyle { compress: true, share_targets: true };
        let mut bytes = Vec::new();
        let mut bounds = Vec::new();
        let mut message = Vec::new();
        for (answer, additional) in groups {
            let mut writer = MessageWriter::begin(&mut message, compression, &request, buffer, 0, style);
            writer.question(&request);
            let start = writer.len();
            writer.record(MessageSection::Answer, answer);
            let middle = writer.len();
            additional.iter().for_each(|record| writer.record(MessageSection::Additional, record));
            if bytes.len() + writer.finish() - start > MAX_BYTES {
                return None;
            }
            // Pointers become offsets in `bytes`.
            let place = |offset: usize| offset + bytes.len() - start;
            move_pointers(message.get_mut(middle..)?, place);
            let [answer, additional, end] = [start, middle, message.len()].map(|at| u16::try_from(place(at)).ok());
            bounds.push(GroupBounds { answer: answer?, additional: additional?, end: end? });
            bytes.extend_from_slice(message.get(start..)?);
        }
        let has_additional = bounds.iter().any(|group| group.end > group.additional);
        Some(Self { bytes: bytes.into(), bounds: bounds.into(), has_additional })
    }

    /// The number of groups.
    pub(crate) fn len(&self) -> usize {
        self.bounds.len()
    }

    /// The size of all records in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        self.bytes.len()
    }

    /// Writes the groups with these indexes, after the question.
    pub(crate) fn write(&self, order: &[u32], writer: &mut MessageWriter<'_>) {
        let groups = || order.iter().filter_map(|index| self.bounds.get(*index as usize));
        let part = |from: u16, to: u16| self.bytes.get(from.into()..to.into()).debug_unwrap();
        let mut answer_at = writer.len();
        for group in groups() {
            writer.encoded(MessageSection::Answer, part(group.answer, group.additional), |_| 1);
        }
        if !self.has_additional {
            return;
        }
        for group in groups() {
            let answer = usize::from(group.answer);
            let additional = usize::from(group.additional);
            let additional_at = writer.len();
            let place = |offset: usize| match offset.checked_sub(additional) {
                Some(within) => additional_at + within,
                None => answer_at + offset - answer,
            };
            let records = part(group.additional, group.end);
            writer.encoded(MessageSection::Additional, records, |copy| move_pointers(copy, place));
            answer_at += additional - answer;
        }
    }
}

/// Changes the compression pointers in the owners of `records`. Returns the number of records.
fn move_pointers(records: &mut [u8], place: impl Fn(usize) -> usize) -> u16 {
    let mut at = 0;
    let mut count = 0;
    while let Some([first, second, ..]) = records.get_mut(at..) {
        let word = u16::from_be_bytes([*first, *second]);
        if word >= POINTER {
            let moved = u16::try_from(place(usize::from(word & !POINTER))).debug_unwrap();
            [*first, *second] = (POINTER | moved).to_be_bytes();
            at += 2;
        } else if *first == 0 {
            at += 1;
        } else {
            at += 1 + usize::from(*first);
            continue;
        }
        at += ResourceRecord::FIXED;
        at += read_u16(records, at - 2).map_or(0, usize::from);
        count += 1;
    }
    count
}
