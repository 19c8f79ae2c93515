//! Metadata as TXT data: `key=value` (RFC 1464), or only the value if the key begins with `rfc1035-`.

use std::collections::BTreeMap;

use usher_invariant::DebugUnwrap as _;
use usher_model::Service;

/// Maximum length of a character string in bytes (RFC 1035 3.3.14). Longer texts are split.
const MAX_STRING: usize = 255;
/// Maximum length of RDATA in bytes.
const MAX_RECORD: usize = 65_535;
/// Keys with this prefix, in any case, are left out of the text.
const BARE: &str = "rfc1035-";

/// The options that MongoDB's drivers accept in a TXT record. They refuse a name that has others.
const MONGODB_OPTIONS: [&str; 3] = ["authSource", "replicaSet", "loadBalanced"];

/// Whether the tag gives a service the SRV name of `mongodb+srv://`.
pub(super) fn is_mongodb_tag(tag: &str) -> bool {
    let mut labels = tag.split('.');
    ["_mongodb", "_tcp"].iter().all(|wanted| labels.next().is_some_and(|label| label.eq_ignore_ascii_case(wanted)))
}

/// The metadata that is meant for MongoDB's drivers, as one pair in the form that they read. Bare texts count as options.
pub(super) fn mongodb_options(meta: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let option = |(key, value): (&String, &String)| match MONGODB_OPTIONS.iter().any(|it| it.eq_ignore_ascii_case(key))
    {
        true => Some(format!("{key}={value}")),
        false => is_bare(key).then(|| value.clone()),
    };
    let options = meta.iter().filter_map(option).collect::<Vec<_>>().join("&");
    (!options.is_empty()).then(|| (BARE.to_owned(), options)).into_iter().collect()
}

/// Appends TXT data with those options in the TXT data `encoded` that the drivers accept, if there are any.
pub(super) fn encode_accepted_options(mut encoded: &[u8], out: &mut Vec<u8>) {
    let mut text = Vec::new();
    while let Some((length, rest)) = encoded.split_first() {
        let Some((string, rest)) = rest.split_at_checked(usize::from(*length)) else { break };
        text.extend_from_slice(string);
        encoded = rest;
    }
    let is_accepted = |option: &&str| {
        let (key, value) = option.split_once('=').unwrap_or_default();
        !value.is_empty() && MONGODB_OPTIONS.iter().any(|it| it.eq_ignore_ascii_case(key))
    };
    let accepted = String::from_utf8_lossy(&text).split('&').filter(is_accepted).collect::<Vec<_>>().join("&");
    if !accepted.is_empty() {
        encode(&accepted, out);
    }
}

/// The pairs of `meta` that the service has for the purpose of a TXT record.
pub(super) fn published_pairs(service: &Service, meta: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let published = meta.iter().filter(|(key, _)| is_bare(key) || service.publishes_meta(key));
    published.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn is_bare(key: &str) -> bool {
    key.get(..BARE.len()).is_some_and(|start| start.eq_ignore_ascii_case(BARE))
}

/// Appends the TXT data of each pair to `out`, each after its length in two bytes.
pub fn encode_records(meta: &BTreeMap<String, String>, out: &mut Vec<u8>) {
    let mut text = String::new();
    for (key, value) in meta {
        text.clear();
        pair(key, value, &mut text);
        let Ok(length) = u16::try_from(encoded_len(&text)) else { continue };
        out.extend_from_slice(&length.to_be_bytes());
        encode(&text, out);
    }
}

/// Appends the data of one TXT record with one string for each pair. Pairs that do not fit are left out. Appends
/// nothing if there are none.
pub fn encode_one_record(meta: &BTreeMap<String, String>, out: &mut Vec<u8>) {
    let start = out.len();
    let mut text = String::new();
    for (key, value) in meta {
        text.clear();
        pair(key, value, &mut text);
        if out.len() - start + encoded_len(&text) <= MAX_RECORD {
            encode(&text, out);
        }
    }
}

fn encoded_len(text: &str) -> usize {
    text.len() + text.len().div_ceil(MAX_STRING).max(1)
}

fn encode(text: &str, out: &mut Vec<u8>) {
    let mut rest = text.as_bytes();
    loop {
        let (string, after) = rest.split_at(rest.len().min(MAX_STRING));
        out.push(u8::try_from(string.len()).debug_unwrap_or(u8::MAX));
        out.extend_from_slice(string);
        rest = after;
        if rest.is_empty() {
            return;
        }
    }
}

/// Splits the output of [`encode_records`] into the data of each record.
pub fn split_records(encoded: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = encoded;
    std::iter::from_fn(move || {
        let (length, after) = rest.split_first_chunk::<2>()?;
        let (data, after) = after.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        rest = after;
        Some(data)
    })
}

fn pair(key: &str, value: &str, out: &mut String) {
    if is_bare(key) {
        out.push_str(value);
        return;
    }
    let inner = key.trim_start_matches(' ');
    let leading = key.len() - inner.len();
    let inner = inner.trim_end_matches(' ');
    let trailing = key.len() - leading - inner.len();
    (0..leading).for_each(|_| out.push_str("` "));
    for character in inner.chars() {
        if matches!(character, '`' | '=') {
            out.push('`');
        }
        out.push(character);
    }
    (0..trailing).for_each(|_| out.push_str("` "));
    out.push('=');
    for character in value.chars() {
        if character == '`' {
            out.push('`');
        }
        out.push(character);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(key: &str, value: &str) -> String {
        let mut out = String::new();
        pair(key, value, &mut out);
        out
    }

    #[test]
    fn keys_and_values_are_quoted_as_rfc_1464_says() {
        let cases = [
            ("color", "blue", "color=blue"),
            ("equation", "a=4", "equation=a=4"),
            ("a=a", "true", "a`=a=true"),
            ("a\\=a", "false", "a\\`=a=false"),
            ("=", "\\=", "`==\\="),
            ("string", "\"Cat\"", "string=\"Cat\""),
            ("string2", "`abc`", "string2=``abc``"),
            ("novalue", "", "novalue="),
            ("a b", "c d", "a b=c d"),
            ("abc ", "123 ", "abc` =123 "),
            (" abc", " 321", "` abc= 321"),
            ("  a  ", "1", "` ` a` ` =1"),
            ("`a", "b", "``a=b"),
            ("rfc1035-spf", "v=spf1 -all", "v=spf1 -all"),
            ("RFC1035-", "`", "`"),
        ];
        for (key, value, want) in cases {
            assert_eq!(text(key, value), want, "{key:?}");
        }
    }

    #[test]
    fn long_texts_go_into_several_strings() {
        let meta = BTreeMap::from([("a".to_owned(), "v".repeat(300)), ("b".to_owned(), "w".to_owned())]);
        let mut out = Vec::new();
        encode_records(&meta, &mut out);
        let records: Vec<&[u8]> = split_records(&out).collect();
        assert_eq!(records.len(), 2);
        assert_eq!((records[0].len(), records[0][0], records[0][256]), (304, 255, 47));
        assert_eq!(records[1], b"\x03b=w");
        assert_eq!(split_records(b"\0\x05short").count(), 1);
        assert_eq!(split_records(b"\0\x09short").count(), 0, "never more than is there");
    }

    #[test]
    fn an_empty_text_is_one_empty_string() {
        let mut out = Vec::new();
        encode_records(&BTreeMap::from([("rfc1035-x".to_owned(), String::new())]), &mut out);
        assert_eq!(out, [0, 1, 0]);
    }
}
