//! Canonical form of RDATA, as it is signed (RFC 4034 6.2): names uncompressed and in lower case. Canonical order of
//! names (RFC 4034 6.1).

use crate::wire::{
    name::RecordName,
    record::{RFC8482, RecordData},
    rtype,
};

/// Bytes of an SOA record's data behind its names.
const SOA_NUMBERS: usize = 20;
/// Bytes of an SRV record's data before its target.
const SRV_NUMBERS: usize = 6;

/// Appends the RDATA of a record. Its names are ranges of `question` and `buffer`.
pub(crate) fn add_rdata(data: &RecordData<'_>, question: &[u8], buffer: &[u8], out: &mut Vec<u8>) {
    match data {
        RecordData::A(address) => out.extend_from_slice(&address.octets()),
        RecordData::Aaaa(address) => out.extend_from_slice(&address.octets()),
        RecordData::Cname(target) | RecordData::Ns(target) | RecordData::Ptr(target) => {
            add_name(target, question, buffer, out)
        }
        RecordData::Hinfo => out.extend_from_slice(RFC8482),
        RecordData::Mx(preference, host) => {
            out.extend_from_slice(&preference.to_be_bytes());
            add_name(host, question, buffer, out);
        }
        RecordData::Soa(soa) => {
            add_name(&soa.mname, question, buffer, out);
            add_name(&soa.rname, question, buffer, out);
            [soa.serial].iter().chain(&soa.timers).for_each(|number| out.extend_from_slice(&number.to_be_bytes()));
        }
        RecordData::Srv(srv) => {
            [srv.priority, srv.weight, srv.port].iter().for_each(|word| out.extend_from_slice(&word.to_be_bytes()));
            add_name(&srv.target, question, buffer, out);
        }
        // SVCB is newer than the list of types whose names are in lower case: its target is signed as it is sent.
        RecordData::Svcb(svcb) => {
            out.extend_from_slice(&svcb.priority.to_be_bytes());
            let (head, tail) = svcb.target.pieces(question, buffer);
            [head, tail, &[0], svcb.params_before_port].iter().for_each(|bytes| out.extend_from_slice(bytes));
            out.extend(svcb.port().into_iter().flatten());
            out.extend_from_slice(svcb.params_after_port);
        }
        RecordData::Raw(_, bytes) | RecordData::Txt(bytes) => out.extend_from_slice(bytes.of(buffer)),
    }
}

/// Changes RDATA with uncompressed names, of a type that a transferred zone has, to its canonical form.
pub(crate) fn lower_names(rtype: u16, data: &mut [u8]) {
    // Length bytes are at most 63, so lower-casing leaves them as they are.
    let names = match rtype {
        rtype::NS | rtype::CNAME | rtype::PTR => Some(data),
        rtype::SRV => data.get_mut(SRV_NUMBERS..),
        rtype::SOA => data.len().checked_sub(SOA_NUMBERS).and_then(|end| data.get_mut(..end)),
        _ => None,
    };
    names.into_iter().for_each(<[u8]>::make_ascii_lowercase);
}

/// A key for a name (labels): the keys of names are in the canonical order of the names, and that of a name begins with
/// the keys of the names above it.
pub(crate) fn order_key(name: &[u8]) -> Vec<u8> {
    let mut labels = Vec::new();
    let mut rest = name;
    while let Some((label, after)) =
        rest.split_first().and_then(|(length, rest)| rest.split_at_checked(usize::from(*length)))
    {
        labels.push(label);
        rest = after;
    }
    let mut key = Vec::with_capacity(name.len() + 1);
    for label in labels.into_iter().rev() {
        for byte in label {
            match byte.to_ascii_lowercase() {
                // 0 ends a label.
                byte @ (0 | 1) => key.extend([1, byte]),
                byte => key.push(byte),
            }
        }
        key.push(0);
    }
    key
}

fn add_name(name: &RecordName<'_>, question: &[u8], buffer: &[u8], out: &mut Vec<u8>) {
    add_labels(name, question, buffer, out);
    out.push(0);
}

/// Appends a name's labels in lower case, without the root label.
pub(crate) fn add_labels(name: &RecordName<'_>, question: &[u8], buffer: &[u8], out: &mut Vec<u8>) {
    let (head, tail) = name.pieces(question, buffer);
    // Length bytes are at most 63, so lower-casing leaves them as they are.
    out.extend(head.iter().chain(tail).map(u8::to_ascii_lowercase));
}

#[cfg(test)]
mod tests {
    use super::*;

    // The names of RFC 4034 6.1, in its order.
    #[test]
    fn names_are_in_the_order_of_the_rfc() {
        let names: [&[u8]; 9] = [
            b"\x07example",
            b"\x01a\x07example",
            b"\x08yljkjljk\x01a\x07example",
            b"\x01Z\x01a\x07example",
            b"\x04zABC\x01a\x07EXAMPLE",
            b"\x01z\x07example",
            b"\x01\x01\x01z\x07example",
            b"\x01*\x01z\x07example",
            b"\x01\xc8\x01z\x07example",
        ];
        let keys = names.map(order_key);
        assert!(keys.is_sorted(), "{keys:?}");
        assert!(keys[8].starts_with(&keys[5]) && order_key(b"\x02a\x00") > order_key(b"\x01b\x01a"));
    }
}
