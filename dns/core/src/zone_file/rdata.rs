//! RDATA of a zone file: the values of a record to wire format. Pure.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::from_utf8,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hickory_proto::{
    rr::{RData, RecordType},
    serialize::binary::{BinDecoder, Restrict},
};
use usher_invariant::DebugUnwrap as _;

use super::{
    LineError,
    lexer::Word,
    location, service_params,
    words::{Words, duration},
};
use crate::{
    record_types::{Field, TypeEntry, add_type_bitmap, by_code, code_of},
    wire::{MAX_LABEL, MAX_NAME},
};

/// Maximum length of RDATA.
const MAX_RDATA: usize = u16::MAX as usize;

/// Appends the RDATA of a record of type `code`.
pub(super) fn encode(
    code: u16,
    entry: Option<&TypeEntry>,
    words: &mut Words<'_, '_>,
    origin: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), LineError> {
    let start = out.len();
    if words.next_if(|word| word.text == b"\\#" && !word.is_quoted).is_some() {
        numbered(code, words, out)?;
    } else {
        let fields = entry.map(|entry| entry.fields).filter(|fields| !fields.is_empty());
        let Some(fields) = fields else {
            return Err(words.error(format!("write its data as `TYPE{code} \\# LENGTH HEX` (RFC 3597)")));
        };
        for field in fields {
            encode_field(*field, words, origin, out)?;
        }
    }
    if let Some(word) = words.next_if_any() {
        let text = String::from_utf8_lossy(word.text);
        return Err(words.error(format!("{text:?} is one value too many; quote a string that contains spaces")));
    }
    let len = out.len() - start;
    if len > MAX_RDATA {
        return Err(words.error(format!("the record has {len} bytes, but the maximum is {MAX_RDATA}")));
    }
    Ok(())
}

/// The RDATA of a record from its values, outside of a zone file: quotes and parentheses stand for themselves. Errors
/// begin with `place`.
pub(crate) fn encode_values<'t>(
    entry: &TypeEntry,
    values: impl Iterator<Item = &'t str>,
    place: &str,
) -> Result<Vec<u8>, String> {
    let word = |text: &'t str| Word { text: text.as_bytes(), is_quoted: false, is_joined: false, line: 0 };
    let (words, mut out): (Vec<Word<'t>>, _) = (values.map(word).collect(), Vec::new());
    let encoded = encode(entry.code, Some(entry), &mut Words::new(&words, 0, place), &[], &mut out);
    encoded.map_err(|error| error.text).map(|()| out)
}

/// The form of RFC 3597 section 5: a length, and hexadecimal digits.
fn numbered(code: u16, words: &mut Words<'_, '_>, out: &mut Vec<u8>) -> Result<(), LineError> {
    let start = out.len();
    let len: u16 = words.parse("the number of bytes")?;
    if len > 0 || !words.is_empty() {
        let digits = words.joined("the data in hexadecimal digits")?;
        words.hex(&digits, out)?;
    }
    let data = out.get(start..).debug_unwrap();
    if data.len() != usize::from(len) {
        return Err(words.error(format!("the data has {} bytes, and {len} were announced", data.len())));
    }
    if after_names(by_code(code).map_or_default(|entry| entry.fields), data).is_none() {
        return Err(words.error("these bytes lack a complete domain name without compression"));
    }
    let read = RData::read(&mut BinDecoder::new(data), RecordType::from(code), Restrict::new(len));
    read.map(drop).map_err(|error| words.error(format!("these bytes are not valid data of this type: {error}")))
}

/// The RDATA after the last name among its fields; `None` if one of the names is cut off or compressed.
fn after_names<'d>(fields: &[Field], data: &'d [u8]) -> Option<&'d [u8]> {
    let count = fields.iter().rposition(|field| matches!(field, Field::Name)).map_or(0, |last| last + 1);
    fields.iter().take(count).try_fold(data, |rest, field| {
        let length = match field {
            Field::U8 | Field::Keyword8(_) => 1,
            Field::U16 | Field::Type => 2,
            Field::Duration | Field::Time => 4,
            Field::Text => 1 + usize::from(*rest.first()?),
            Field::Name => plain_name_length(rest)?,
            other => Err(other).debug_unwrap(),
        };
        rest.get(length..)
    })
}

/// The length of the name at the start of `data`, if it has no compression pointer.
fn plain_name_length(data: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        match usize::from(*data.get(at)?) {
            0 => return (at < MAX_NAME).then_some(at + 1),
            length @ ..=MAX_LABEL => at += 1 + length,
            _ => return None,
        }
    }
}

fn encode_field(field: Field, words: &mut Words<'_, '_>, origin: &[u8], out: &mut Vec<u8>) -> Result<(), LineError> {
    match field {
        Field::U8 => out.push(words.parse("a number up to 255")?),
        Field::U16 => out.extend(words.parse::<u16>("a number up to 65535")?.to_be_bytes()),
        Field::U32 => out.extend(words.parse::<u32>("a number up to 4294967295")?.to_be_bytes()),
        Field::Duration => {
            let word = words.next("a duration")?;
            let wrong = || words.error(format!("{:?} is not a duration such as 3600 or 1h30m", lossy(word.text)));
            out.extend(duration(word.text).ok_or_else(wrong)?.to_be_bytes());
        }
        Field::Time => {
            let word = words.next("a time")?;
            let wrong = || words.error(format!("{:?} is not a time such as 20260131235959", lossy(word.text)));
            out.extend(time(word.text).ok_or_else(wrong)?.to_be_bytes());
        }
        Field::Keyword8(keywords) => out.push(keyword(keywords, words)?),
        Field::Keyword16(keywords) => out.extend(keyword(keywords, words)?.to_be_bytes()),
        Field::Type => {
            let word = words.next("a record type")?;
            out.extend(record_type(word.text, words)?.to_be_bytes());
        }
        Field::Types => types(words, out)?,
        Field::Name => words.name(origin, out)?,
        Field::Ipv4 => out.extend(words.parse::<Ipv4Addr>("an IPv4 address such as 192.0.2.1")?.octets()),
        Field::Ipv6 => out.extend(words.parse::<Ipv6Addr>("an IPv6 address such as 2001:db8::1")?.octets()),
        Field::Text => words.string(out)?,
        Field::Texts => {
            words.string(out)?;
            while !words.is_empty() {
                words.string(out)?;
            }
        }
        Field::LongText => {
            let word = words.next("a string")?;
            words.unescape(word.text, out)?;
        }
        Field::Tag => {
            let word = words.next("a tag such as issue")?;
            if word.text.is_empty() || !word.text.iter().all(u8::is_ascii_alphanumeric) {
                return Err(words.error(format!("{:?} is not a tag such as issue or iodef", lossy(word.text))));
            }
            string_of(word.text, words, out)?;
        }
        Field::Hex => {
            let digits = words.joined("the data in hexadecimal digits")?;
            words.hex(&digits, out)?;
        }
        Field::Salt => {
            let word = words.next("a salt, or - for none")?;
            let mut salt = Vec::new();
            if word.text != b"-" {
                words.hex(word.text, &mut salt)?;
            }
            string_of(&salt, words, out)?;
        }
        Field::Hash => {
            let word = words.next("a hash")?;
            let wrong = |_| words.error(format!("{:?} is not base32 (0-9, a-v)", lossy(word.text)));
            string_of(&data_encoding::BASE32_DNSSEC.decode(word.text).map_err(wrong)?, words, out)?;
        }
        Field::Base64 => base64(words, out)?,
        Field::Groups(bytes, separator, count) => groups(bytes, separator, count, words, out)?,
        Field::Gateway => gateway(words, origin, out)?,
        Field::Prefixes => {
            while let Some(word) = words.next_if_any() {
                let wrong = || words.error(format!("{:?} is not a prefix such as 1:192.0.2.0/24", lossy(word.text)));
                prefix(word.text, out).ok_or_else(wrong)?;
            }
        }
        Field::Location => location::encode(words, out)?,
        Field::ServiceParams => service_params::encode(words, out)?,
    }
    Ok(())
}

fn lossy(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}

/// A length byte and these bytes.
fn string_of(bytes: &[u8], words: &Words<'_, '_>, out: &mut Vec<u8>) -> Result<(), LineError> {
    let length = out.len();
    out.push(0);
    out.extend_from_slice(bytes);
    words.end_string(length, out)
}

fn keyword<T: Copy + std::str::FromStr>(keywords: &[(&str, T)], words: &mut Words<'_, '_>) -> Result<T, LineError> {
    let word = words.next("a number or keyword")?;
    let known = keywords.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(word.text));
    match known {
        Some((_, value)) => Ok(*value),
        None => words.parse_word(word.text, "a number or keyword that belongs here"),
    }
}

fn record_type(text: &[u8], words: &Words<'_, '_>) -> Result<u16, LineError> {
    code_of(text).ok_or_else(|| words.error(format!("{:?} is not a record type", lossy(text))))
}

/// The record types that are left, as a bitmap.
fn types(words: &mut Words<'_, '_>, out: &mut Vec<u8>) -> Result<(), LineError> {
    let mut codes = Vec::new();
    while let Some(word) = words.next_if_any() {
        codes.push(record_type(word.text, words)?);
    }
    add_type_bitmap(codes.iter().copied(), out);
    Ok(())
}

/// `20260131235959` in UTC, or seconds, as a 32-bit number that wraps around (RFC 4034 section 3.2).
fn time(text: &[u8]) -> Option<u32> {
    let text = from_utf8(text).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?;
    if text.len() != 14 {
        return text.parse().ok();
    }
    let part = |from: usize, to: usize| text.get(from..to)?.parse::<i64>().ok();
    let year = part(0, 4)?;
    let month = part(4, 6)?;
    let day = part(6, 8)?;
    let hour = part(8, 10)?;
    let minute = part(10, 12)?;
    let second = part(12, 14)?;
    let is_valid = (1970..=9999).contains(&year)
        && (1..=12).contains(&month)
        && (1..=31).contains(&day)
        && hour < 24
        && minute < 60
        && second <= 60;
    // Years begin in March, so that the day that some years have more is their last.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 1 - 719_468;
    let seconds = ((days * 24 + hour) * 60 + minute) * 60 + second;
    u32::try_from(seconds & i64::from(u32::MAX)).ok().filter(|_| is_valid)
}

fn base64(words: &mut Words<'_, '_>, out: &mut Vec<u8>) -> Result<(), LineError> {
    let text = words.joined("the data in base64")?;
    let data = STANDARD.decode(&text).map_err(|error| words.error(format!("the data is not base64: {error}")))?;
    out.extend(data);
    Ok(())
}

/// `0014:4fff:ff20:ee64` or `00-00-5e-00-53-2a`.
fn groups(
    bytes: u8,
    separator: char,
    count: usize,
    words: &mut Words<'_, '_>,
    out: &mut Vec<u8>,
) -> Result<(), LineError> {
    let word = words.next("an identifier")?;
    let text = lossy(word.text);
    let parts: Vec<&str> = text.split(separator).collect();
    let digits = usize::from(bytes) * 2;
    let value = |part: &&str| u16::from_str_radix(part, 16).ok().filter(|_| part.len() <= digits);
    let values: Option<Vec<u16>> = parts.iter().map(value).collect();
    let Some(values) = values.filter(|values| values.len() == count) else {
        let text = format!("{text:?} does not have {count} groups of {digits} hexadecimal digits with {separator:?}");
        return Err(words.error(text));
    };
    for value in values {
        let [high, low] = value.to_be_bytes();
        if bytes == 2 {
            out.push(high);
        }
        out.push(low);
    }
    Ok(())
}

/// The type of the gateway, an algorithm, the gateway, and the key if there is one (RFC 4025 section 3.1).
fn gateway(words: &mut Words<'_, '_>, origin: &[u8], out: &mut Vec<u8>) -> Result<(), LineError> {
    let (kind, algorithm): (u8, u8) = (words.parse("the type of the gateway")?, words.parse("the algorithm")?);
    out.extend([kind, algorithm]);
    match kind {
        0 => _ = words.next("the gateway")?,
        1 => encode_field(Field::Ipv4, words, origin, out)?,
        2 => encode_field(Field::Ipv6, words, origin, out)?,
        3 => words.name(origin, out)?,
        _ => return Err(words.error(format!("{kind} is not a type of gateway: 0 none, 1 IPv4, 2 IPv6, 3 name"))),
    }
    if words.is_empty() { Ok(()) } else { base64(words, out) }
}

/// `1:192.0.2.0/24`, or `!` before it (RFC 3123 section 5). Zeros at the end of the address are left out.
fn prefix(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let text = from_utf8(text).ok()?;
    let (negation, text) = text.strip_prefix('!').map_or((0, text), |rest| (0x80, rest));
    let (family, rest) = text.split_once(':')?;
    let (address, len) = rest.split_once('/')?;
    let (address, len): (IpAddr, u8) = (address.parse().ok()?, len.parse().ok()?);
    let (number, mut bytes) = match address {
        IpAddr::V4(address) => (1_u16, address.octets().to_vec()),
        IpAddr::V6(address) => (2, address.octets().to_vec()),
    };
    if family.parse() != Ok(number) || usize::from(len) > bytes.len() * 8 {
        return None;
    }
    while bytes.last() == Some(&0) {
        bytes.pop();
    }
    out.extend(number.to_be_bytes());
    out.extend([len, negation | u8::try_from(bytes.len()).ok()?]);
    out.extend(bytes);
    Some(())
}

/// Whether the RDATA of a type is one domain name and no more.
pub(super) fn is_one_name(code: u16) -> bool {
    by_code(code).is_some_and(|entry| matches!(entry.fields, [Field::Name]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_every_type_are_found() {
        for entry in (0..=u16::MAX).filter_map(by_code) {
            assert!(after_names(entry.fields, &[0; 32]).is_some(), "{}", entry.name);
        }
        let fields = |name: &str| by_code(code_of(name.as_bytes()).unwrap()).unwrap().fields;
        assert_eq!(
            after_names(fields("NAPTR"), b"\xff\xff\xff\xff\x01\xff\0\x02\xff\xff\x01a\0rest"),
            Some(&b"rest"[..])
        );
        assert_eq!(after_names(fields("RRSIG"), &[&[0xff; 18][..], b"\x01a\0rest"].concat()), Some(&b"rest"[..]));
    }
}
