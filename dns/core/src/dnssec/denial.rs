//! Denial of existence by NSEC records that are made for the query.
//!
//! | what does not exist | client | proof | response code |
//! |---|---|---|---|
//! | a type | any | an NSEC record at the name, without the type | NOERROR |
//! | a name | sets CO | an NSEC record at the name, with the type NXNAME (RFC 9824) | NXDOMAIN |
//! | a name | others | NSEC records that cover only the name, and the wildcard beside it (RFC 4470) | NXDOMAIN |
//!
//! Validators that do not set CO accept the compact proof only as NOERROR, and stub resolvers such as musl's then do
//! not try the next domain of their search list. So they get the longer proof. Where a name has no neighbour of its
//! own, as one of full length, they get the compact one.

use crate::{
    record_types::{RecordSource, TYPES, TypeEntry, add_type_bitmap},
    wire::{MAX_LABEL, MAX_NAME, name::split_label, rtype},
};

/// Types that come with the NSEC record itself.
const OWN: &[u16] = &[rtype::RRSIG, rtype::NSEC];

/// The name or type whose absence is proven.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nonexistent {
    /// The name does not exist.
    Name,
    /// The name has no records but the proof itself.
    AllTypes,
    /// The name exists without this type.
    Type(u16),
    /// The zone apex does not have this type.
    TypeAtApex(u16),
}

/// Appends the RDATA of the NSEC record at `name` (labels). `None` for the rare name without a successor.
pub(crate) fn add_nsec(name: &[u8], missing: Nonexistent, out: &mut Vec<u8>) -> Option<()> {
    if name.len() + 3 <= MAX_NAME {
        out.extend([1, 0]);
        out.extend(name.iter().map(u8::to_ascii_lowercase));
    } else {
        // Nothing can be below it.
        let (label, parent) = split_label(name);
        add_next_sibling(label, parent, out)?;
    }
    out.push(0);
    add_types(missing, out);
    Some(())
}

/// Appends an NSEC record that covers the name `label` below `parent`, the names below it, and no name that a catalog
/// can have: the labels of its owner, and its RDATA. Returns the offset of the RDATA. `None` if there is no room for
/// such an owner.
pub(crate) fn add_covering_nsec(label: &[u8], parent: &[u8], out: &mut Vec<u8>) -> Option<usize> {
    add_previous_sibling(label, parent, out)?;
    let rdata = out.len();
    add_next_sibling(label, parent, out)?;
    out.push(0);
    add_types(Nonexistent::AllTypes, out);
    Some(rdata)
}

/// Whether the label can have one more byte.
fn may_grow(label: &[u8], parent: &[u8]) -> bool {
    label.len() < MAX_LABEL && label.len() + parent.len() + 3 <= MAX_NAME
}

/// Appends the labels of the name `label`, `last` below `parent`, in lower case.
fn add_name(label: &[u8], last: &[u8], parent: &[u8], out: &mut Vec<u8>) -> Option<()> {
    out.push(u8::try_from(label.len() + last.len()).ok()?);
    // Length bytes are at most 63, so lower-casing leaves them as they are.
    out.extend(label.iter().chain(last).chain(parent).map(u8::to_ascii_lowercase));
    Some(())
}

/// Appends the next possible name after that of `label` and all names below it, in canonical order (RFC 4034 6.1, RFC
/// 4471 3.1.2).
fn add_next_sibling(label: &[u8], parent: &[u8], out: &mut Vec<u8>) -> Option<()> {
    if may_grow(label, parent) {
        return add_name(label, &[0], parent, out);
    }
    // The last byte that has a next one is replaced by it, and those behind it are left out.
    let at = label.iter().rposition(|byte| *byte != u8::MAX)?;
    let (before, rest) = label.split_at_checked(at)?;
    let next = match rest.first()?.to_ascii_lowercase() {
        // Capital letters are compared as small ones.
        b'@' => b'[',
        byte => byte + 1,
    };
    add_name(before, &[next], parent, out)
}

/// Appends a name before that of `label` that is behind all names of catalogs that are: these have no byte 255, since
/// they are UTF-8.
fn add_previous_sibling(label: &[u8], parent: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let (last, before) = label.split_last().filter(|_| may_grow(label, parent))?;
    let previous = match last.to_ascii_lowercase() {
        b'[' => b'@',
        byte => byte.checked_sub(1)?,
    };
    add_name(before, &[previous, u8::MAX], parent, out)
}

/// Appends the type bitmap. Validators take only absent types as proven not to exist: here those are the query's type,
/// and types that no such name has.
fn add_types(missing: Nonexistent, out: &mut Vec<u8>) {
    let (nxname, qtype): (&[u16], u16) = match missing {
        Nonexistent::Name => (&[rtype::NXNAME], 0),
        Nonexistent::AllTypes => (&[], 0),
        Nonexistent::Type(qtype) | Nonexistent::TypeAtApex(qtype) => (&[], qtype),
    };
    let may_exist = move |entry: &&TypeEntry| match missing {
        Nonexistent::Name | Nonexistent::AllTypes => false,
        Nonexistent::Type(_) => entry.is_at_catalog_names(),
        Nonexistent::TypeAtApex(_) => entry.is_at_catalog_names() || entry.source == RecordSource::Apex,
    };
    let existing = TYPES.iter().filter(may_exist).map(|entry| entry.code);
    add_type_bitmap(OWN.iter().chain(nxname).copied().chain(existing).filter(|rtype| *rtype != qtype), out);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_types_are_not_in_the_bitmap() {
        let nsec = |missing| {
            let mut out = Vec::new();
            add_nsec(b"\x01A\x06consul", missing, &mut out).unwrap();
            out
        };
        let next = b"\x01\x00\x01a\x06consul\x00";
        // RRSIG and NSEC are in the sixth byte, NXNAME is in the seventeenth.
        let mut none = next.to_vec();
        none.extend([0, 17, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x80]);
        assert_eq!(nsec(Nonexistent::Name), none);
        let has =
            |record: &[u8], rtype: u16| record[next.len() + 2 + usize::from(rtype / 8)] & (0x80 >> (rtype % 8)) != 0;
        let no_text = nsec(Nonexistent::Type(rtype::TXT));
        assert!(has(&no_text, rtype::A) && has(&no_text, rtype::NSEC) && !has(&no_text, rtype::TXT));
        assert!(!has(&no_text, rtype::SOA) && has(&nsec(Nonexistent::TypeAtApex(rtype::TXT)), rtype::SOA));
    }

    /// The first labels of the owner and of the next name.
    fn covering_labels(label: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let mut out = Vec::new();
        let rdata = add_covering_nsec(label, b"\x06consul", &mut out)?;
        let (owner, data) = out.split_at(rdata);
        assert!(owner.ends_with(b"\x06consul") && data.ends_with(b"\x06consul\x00\x00\x06\x00\x00\x00\x00\x00\x03"));
        Some((split_label(owner).0.to_vec(), split_label(data).0.to_vec()))
    }

    #[test]
    fn a_name_is_covered_alone() {
        for label in [&b"db"[..], b"*", b"a-[", b"A", b"z"] {
            let (owner, next) = covering_labels(label).unwrap();
            let label = label.to_ascii_lowercase();
            assert!(owner < label && label < next, "{owner:?} {next:?}");
            assert!(owner.contains(&u8::MAX), "no name of a catalog");
        }
        assert_eq!(covering_labels(b"dB"), Some((b"da\xff".to_vec(), b"db\x00".to_vec())));
        for label in [&[b'a'; 63][..], b"a\x00"] {
            assert_eq!(covering_labels(label), None, "its neighbour may exist");
        }
    }

    #[test]
    fn names_of_full_length_have_a_successor() {
        let whole = [&[63][..], &[b'a'; 63]].concat().repeat(3);
        let next = |first: &[u8]| {
            let length = u8::try_from(first.len()).unwrap();
            let mut data = Vec::new();
            add_nsec(&[&[length], first, &whole].concat(), Nonexistent::Name, &mut data).unwrap();
            split_label(&data).0.to_vec()
        };
        // With the root label these names have 254 and 255 bytes.
        assert_eq!(next(&[b'b'; 60]), [&[b'b'; 60][..], &[0]].concat());
        assert_eq!(next(&[b'b'; 61]), [&[b'b'; 60][..], b"c"].concat());
        assert_eq!(next(&[&[b'b'; 60][..], b"@"].concat()), [&[b'b'; 60][..], b"["].concat());
        assert_eq!(next(&[&[b'b'; 60][..], &[255]].concat()), [&[b'b'; 59][..], b"c"].concat());
    }
}
