//! Parameters of SVCB and HTTPS records: `alpn="h2,h3" port=8443` (RFC 9460 section 2.1). Pure.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    str::{FromStr, from_utf8},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use usher_invariant::DebugUnwrap as _;

use super::{
    LineError,
    words::{Words, unescape},
};

const MANDATORY: u16 = 0;
const ALPN: u16 = 1;
const NO_DEFAULT_ALPN: u16 = 2;
const PORT: u16 = 3;
const IPV4HINT: u16 = 4;
const ECH: u16 = 5;
const IPV6HINT: u16 = 6;
const OHTTP: u16 = 8;

/// The parameters that have names, with their numbers. Others are written as `key65000=text`.
const KEYS: [(&str, u16); 9] = [
    ("mandatory", MANDATORY),
    ("alpn", ALPN),
    ("no-default-alpn", NO_DEFAULT_ALPN),
    ("port", PORT),
    ("ipv4hint", IPV4HINT),
    ("ech", ECH),
    ("ipv6hint", IPV6HINT),
    ("dohpath", 7),
    ("ohttp", OHTTP),
];

/// Appends all values that are left.
pub(super) fn encode(words: &mut Words<'_, '_>, out: &mut Vec<u8>) -> Result<(), LineError> {
    let mut params: Vec<(u16, Vec<u8>)> = Vec::new();
    while let Some(word) = words.next_if_any() {
        let at = word.text.iter().position(|byte| *byte == b'=');
        let (name, value) = word.text.split_at_checked(at.unwrap_or(word.text.len())).debug_unwrap();
        let name = String::from_utf8_lossy(name).to_lowercase();
        let key = key(&name).ok_or_else(|| {
            let known = KEYS.map(|(name, _)| name).join(", ");
            words.error(format!("{name:?} is not a parameter: these are {known}, and others are key65000=text"))
        })?;
        let value = match value {
            [] => None,
            b"=" => Some(words.next_if(|next| next.is_joined && next.is_quoted).map_or(&b""[..], |next| next.text)),
            [_, value @ ..] => Some(value),
        };
        let value = encode_value(key, value).map_err(|text| words.error(format!("{name}: {text}")))?;
        params.push((key, value));
    }
    params.sort_unstable();
    if let Some([(key, _), _, ..]) = params.chunk_by(|(key, _), (next, _)| key == next).find(|same| same.len() > 1) {
        return Err(words.error(format!("the parameter {} is repeated", key_name(*key))));
    }
    check_references(&params).map_err(|text| words.error(text))?;
    for (key, value) in params {
        let len = u16::try_from(value.len()).map_err(|_| words.error("a parameter has more than 65535 bytes"))?;
        out.extend(key.to_be_bytes());
        out.extend(len.to_be_bytes());
        out.extend(value);
    }
    Ok(())
}

fn key(name: &str) -> Option<u16> {
    let known = KEYS.iter().find(|(known, _)| *known == name).map(|(_, key)| *key);
    // `keyNNNNN` is only for unnamed keys, and 65535 is reserved (RFC 9460 section 14.3.2).
    let is_free = |key: &u16| *key != u16::MAX && !KEYS.iter().any(|(_, known)| known == key);
    known.or_else(|| name.strip_prefix("key")?.parse().ok().filter(is_free))
}

fn key_name(key: u16) -> String {
    let known = KEYS.iter().find(|(_, known)| *known == key).map(|(name, _)| (*name).to_owned());
    known.unwrap_or_else(|| format!("key{key}"))
}

/// Parameters that name or need others. Clients refuse the whole record if one is missing (RFC 9460 sections 7.1, 8).
fn check_references(params: &[(u16, Vec<u8>)]) -> Result<(), String> {
    let has = |key: u16| params.iter().any(|(other, _)| *other == key);
    if has(NO_DEFAULT_ALPN) && !has(ALPN) {
        return Err("no-default-alpn needs alpn".into());
    }
    let mandatory = params.first().filter(|(key, _)| *key == MANDATORY).map_or(&[][..], |(_, keys)| keys);
    let mut keys = mandatory.as_chunks::<2>().0.iter().map(|key| u16::from_be_bytes(*key));
    match keys.find(|key| !has(*key) || *key == MANDATORY) {
        Some(key) => Err(format!("mandatory names {}, which the record does not have", key_name(key))),
        None => Ok(()),
    }
}

fn encode_value(key: u16, value: Option<&[u8]>) -> Result<Vec<u8>, String> {
    if key == NO_DEFAULT_ALPN || key == OHTTP {
        return if value.is_none_or(<[u8]>::is_empty) { Ok(Vec::new()) } else { Err("it has no value".into()) };
    }
    let mut text = Vec::new();
    unescape(value.unwrap_or_default(), &mut text)?;
    let needs_value = key <= IPV6HINT;
    if needs_value && text.is_empty() {
        return Err("its value is missing".into());
    }
    let parts = || from_utf8(&text).unwrap_or_default().split(',');
    match key {
        MANDATORY => {
            let mut keys: Vec<u16> =
                parts().map(|name| self::key(name).ok_or_else(|| unfit(name))).collect::<Result<_, _>>()?;
            keys.sort_unstable();
            if let Some([key, _]) = keys.array_windows().find(|[key, next]| key == next) {
                return Err(format!("it names {} twice", key_name(*key)));
            }
            Ok(keys.into_iter().flat_map(u16::to_be_bytes).collect())
        }
        ALPN => protocols(&text),
        PORT => {
            let port = from_utf8(&text).unwrap_or_default();
            let number = port.parse::<u16>().ok().filter(|_| port.bytes().all(|byte| byte.is_ascii_digit()));
            Ok(number.ok_or_else(|| unfit(port))?.to_be_bytes().to_vec())
        }
        IPV4HINT => addresses(parts(), |address: Ipv4Addr| address.octets()),
        IPV6HINT => addresses(parts(), |address: Ipv6Addr| address.octets()),
        ECH => STANDARD.decode(&text).map_err(|error| format!("it is not base64: {error}")),
        _ => Ok(text),
    }
}

fn addresses<'t, A: FromStr, const N: usize>(
    parts: impl Iterator<Item = &'t str>,
    octets: fn(A) -> [u8; N],
) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    for part in parts {
        bytes.extend(octets(part.parse().map_err(|_| unfit(part))?));
    }
    Ok(bytes)
}

fn unfit(value: &str) -> String {
    format!("{value:?} is not a valid value")
}

/// Protocols, each after its length. A backslash escapes commas and itself (RFC 9460 appendix A.1).
fn protocols(text: &[u8]) -> Result<Vec<u8>, String> {
    let mut protocols = vec![Vec::new()];
    let mut is_escaped = false;
    for byte in text {
        match byte {
            b'\\' if !is_escaped => {
                is_escaped = true;
                continue;
            }
            b',' if !is_escaped => protocols.push(Vec::new()),
            _ => protocols.last_mut().into_iter().for_each(|protocol| protocol.push(*byte)),
        }
        is_escaped = false;
    }
    let mut encoded = Vec::new();
    for protocol in protocols {
        let len = u8::try_from(protocol.len()).ok().filter(|len| *len > 0);
        encoded.push(len.ok_or("a protocol has 1 to 255 bytes")?);
        encoded.extend(protocol);
    }
    Ok(encoded)
}
