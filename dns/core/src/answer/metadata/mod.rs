//! Parses the metadata of services and nodes into the RDATA of records.
//!
//! | key | of | record | format |
//! |---|---|---|---|
//! | `dns-alpn`, `dns-svcparams` | an instance | SVCB, HTTPS (RFC 9460) | `h2,h3`; parameters separated by spaces |
//! | the keys in `record_types` | an instance or a node | the type with the key | as in a zone file, several separated by `;` |
//!
//! Invalid values make no record. [`describe_errors`] reports them. Pure.

mod cache;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;

use std::collections::BTreeMap;

use usher_invariant::DebugUnwrap as _;

pub(super) use self::cache::{InstanceMetadataRecords, MetadataRecordCache};
use crate::{
    record_types::{RecordSource, TYPES, TypeEntry, by_code},
    wire::rtype,
    zone_file::encode_values,
};

/// The ALPN protocols of a service.
pub(crate) const ALPN_KEY: &str = "dns-alpn";
/// Further parameters of SVCB and HTTPS records.
pub(crate) const SVC_PARAMS_KEY: &str = "dns-svcparams";

/// Metadata of an instance or node.
pub(crate) type MetadataMap = BTreeMap<String, String>;

/// The encoded parameters of an SVCB or HTTPS record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SvcParams {
    /// The port, if it differs from the instance's.
    pub port: Option<u16>,
    /// Parameters with keys below that of the port.
    pub before_port: Vec<u8>,
    /// Parameters with keys above that of the port.
    pub after_port: Vec<u8>,
}

/// The number of the parameter with the port.
const PORT: u16 = 3;
/// Priority and target of an SVCB record: 1 and the owner.
const PRIORITY_AND_TARGET: [&str; 2] = ["1", "."];
/// Their length in RDATA.
const BEFORE_PARAMS: usize = 3;

/// Whether the names of services and nodes may have records of this type from metadata.
pub(super) fn has_metadata_at_names(qtype: u16) -> bool {
    matches!(qtype, rtype::SVCB | rtype::HTTPS) || metadata_key_at_names(qtype).is_some()
}

/// The metadata key of a type whose records are at the names of services and nodes.
pub(crate) fn metadata_key_at_names(qtype: u16) -> Option<&'static str> {
    match by_code(qtype)?.source {
        RecordSource::Metadata(key) => Some(key),
        _ => None,
    }
}

/// The types whose records are made from the value of a metadata key, with this key.
pub(super) fn types_from_metadata() -> impl Iterator<Item = (&'static TypeEntry, &'static str)> {
    TYPES.iter().filter_map(|entry| Some((entry, entry.metadata_key()?)))
}

/// The parameters in an instance's metadata; `None` if it has neither key.
pub(crate) fn parse_svc_params(meta: &MetadataMap) -> Option<Result<SvcParams, String>> {
    let alpn = meta.get(ALPN_KEY);
    let more = meta.get(SVC_PARAMS_KEY);
    if alpn.is_none() && more.is_none() {
        return None;
    }
    Some(parse_params(alpn.map(String::as_str), more.map_or("", String::as_str)))
}

fn parse_params(alpn: Option<&str>, more: &str) -> Result<SvcParams, String> {
    let entry = by_code(rtype::SVCB).ok_or("SVCB is unknown")?;
    if alpn.is_some_and(|alpn| alpn.contains('\\')) {
        return Err("metadata dns-alpn: protocols have no escapes, as in h2,h3".into());
    }
    let alpn = alpn.map(|alpn| format!("alpn={}", alpn.split(',').map(str::trim).collect::<Vec<_>>().join(",")));
    let encode = |more: &str, place| {
        let values = PRIORITY_AND_TARGET.into_iter().chain(alpn.as_deref()).chain(more.split_ascii_whitespace());
        encode_values(entry, values, place)
    };
    encode("", "metadata dns-alpn")?;
    if more.contains(['"', '\\']) {
        return Err("metadata dns-svcparams: values have no quotes and no escapes, as in port=8443".into());
    }
    let data = encode(more, "metadata dns-svcparams")?;
    let mut params = SvcParams::default();
    let mut rest = data.get(BEFORE_PARAMS..).debug_unwrap();
    while let Some(([key @ .., high, low], value)) = rest.split_first_chunk::<4>() {
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        let (param, after) = rest.split_at_checked(4 + length).debug_unwrap_or((rest, &[]));
        match u16::from_be_bytes(*key) {
            PORT => params.port = value.first_chunk().map(|port| u16::from_be_bytes(*port)),
            ..PORT => params.before_port.extend(param),
            _ => params.after_port.extend(param),
        }
        rest = after;
    }
    Ok(params)
}

/// The RDATA of the records of a type that the values of `key` are.
pub(crate) fn parse_records<'m>(
    meta: &'m MetadataMap,
    (entry, key): (&'static TypeEntry, &'static str),
) -> impl Iterator<Item = Result<Vec<u8>, String>> + use<'m> {
    let texts = meta.get(key).into_iter().flat_map(|text| text.split(';')).filter(|text| !text.trim().is_empty());
    texts.map(move |text| {
        let place = format!("metadata {key}");
        let data = encode_values(entry, text.split_whitespace(), &place)?;
        check_digest(entry.code, &data).map_err(|error| format!("{place}: {error}")).map(|()| data)
    })
}

/// Clients reject servers by records of these types, so wrong ones must not be sent.
fn check_digest(rtype: u16, data: &[u8]) -> Result<(), &'static str> {
    let is_valid = match (rtype, data) {
        (rtype::TLSA, [0..=3, 0..=1, 0, _, ..]) => true,
        (rtype::TLSA, [0..=3, 0..=1, 1, digest @ ..]) => digest.len() == 32,
        (rtype::TLSA, [0..=3, 0..=1, 2, digest @ ..]) => digest.len() == 64,
        (rtype::SSHFP, [1..=u8::MAX, 1, digest @ ..]) => digest.len() == 20,
        (rtype::SSHFP, [1..=u8::MAX, 2, digest @ ..]) => digest.len() == 32,
        (rtype::TLSA | rtype::SSHFP, _) => false,
        _ => true,
    };
    let expected = match rtype {
        rtype::TLSA => "needs usage 0 to 3, selector 0 or 1, type 0 to 2, and 32 bytes for type 1, 64 for type 2",
        _ => "needs an algorithm from 1 and type 1 or 2, with 20 bytes for type 1 and 32 for type 2",
    };
    is_valid.ok_or(expected)
}

/// Describes the errors in an instance's or node's metadata.
pub(crate) fn describe_errors(meta: &MetadataMap) -> Vec<String> {
    let param_errors = parse_svc_params(meta).and_then(Result::err);
    let record_errors = types_from_metadata().flat_map(|source| parse_records(meta, source)).filter_map(Result::err);
    param_errors.into_iter().chain(record_errors).map(|error| format!("{error}: it is ignored")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn parameters_are_sorted_and_validated() {
        let parse = |alpn, more| match parse_params(alpn, more) {
            Ok(SvcParams { port, before_port, after_port }) => {
                format!("{} {port:?} {}", hex(&before_port), hex(&after_port))
            }
            Err(error) => error,
        };
        let cases = [
            (Some("h2, h3"), "", "00010006026832026833 None "),
            (None, "port=8443", " Some(8443) "),
            (
                None,
                "ipv6hint=::1 ipv4hint=1.2.3.4,5.6.7.8",
                " None 00040008010203040506070800060010 00000000000000000000000000000001",
            ),
            (Some("h2"), "no-default-alpn ech=AAE=", "000100030268320002 0000 None 000500020001"),
            (Some("h2"), "mandatory=port,alpn port=1", "0000000400010003000100030268 32 Some(1) "),
            (None, "dohpath=/q ohttp key667=hi", " None 000700022f71000800000 29b00026869"),
        ];
        for (alpn, more, want) in cases {
            assert_eq!(parse(alpn, more).replace(' ', ""), want.replace(' ', ""), "{alpn:?} {more:?}");
        }
        for (alpn, more, part) in [
            (Some(""), "", "metadata dns-alpn: alpn: "),
            (Some("h2,"), "port=1", "metadata dns-alpn: alpn: "),
            (Some("h2"), "alpn=h3", "parameter alpn is repeated"),
            (None, "port=1 port=2", "parameter port is repeated"),
            (None, "port=+1", "metadata dns-svcparams: port: "),
            (None, "port", "port: its value is missing"),
            (None, "ipv4hint=::1", "ipv4hint: "),
            (None, "ech=%", "ech: "),
            (None, "dohpath=\"/q\"", "no quotes"),
            (None, "mandatory=port,port port=1", "names port twice"),
            (None, "mandatory=mandatory", "mandatory names"),
            (None, "mandatory=ech port=1", "mandatory names ech"),
            (None, "no-default-alpn", "needs alpn"),
            (None, "key1=h2", "\"key1\" is not a parameter"),
            (None, "key65535=x", "\"key65535\" is not a parameter"),
        ] {
            let error = parse(alpn, more);
            assert!(error.contains(part), "{alpn:?} {more:?}: {error}");
        }
    }

    #[test]
    fn digests_have_the_length_of_their_type() {
        let (sha1, sha256, sha512) = ("ab".repeat(20), "CD".repeat(32), "ef".repeat(64));
        let parse = |key: &str, text: &str| {
            let meta = MetadataMap::from([(key.to_owned(), text.to_owned())]);
            let source = types_from_metadata().find(|(_, own)| *own == key).unwrap();
            parse_records(&meta, source).next().unwrap().map(|data| hex(&data))
        };
        for (key, text, want) in [
            ("dns-tlsa", format!("3 1 1 {sha256}"), format!("030101{}", sha256.to_lowercase())),
            ("dns-tlsa", format!(" 2 0 2  {} {}", &sha512[..56], &sha512[56..]), format!("020002{sha512}")),
            ("dns-tlsa", "0 0 0 3082".into(), "0000003082".into()),
            ("dns-sshfp", format!("4 2 {sha256}"), format!("0402{}", sha256.to_lowercase())),
            ("dns-sshfp", format!("1 1 {sha1}"), format!("0101{sha1}")),
        ] {
            assert_eq!(parse(key, &text), Ok(want), "{text}");
        }
        for (key, text) in [
            ("dns-tlsa", "3 0 0".into()),
            ("dns-tlsa", format!("3 1 1 {sha1}")),
            ("dns-tlsa", format!("4 1 1 {sha256}")),
            ("dns-tlsa", format!("3 1 3 {sha256}")),
            ("dns-tlsa", "3 1".into()),
            ("dns-tlsa", "3 1 1 abc".into()),
            ("dns-tlsa", "3 1 1 xy".into()),
            ("dns-tlsa", "256 1 1 ab".into()),
            ("dns-sshfp", format!("1 2 {sha1}")),
            ("dns-sshfp", format!("0 1 {sha1}")),
            ("dns-sshfp", format!("4 3 {sha256}")),
            ("dns-sshfp", "4".into()),
        ] {
            let error = parse(key, &text).unwrap_err();
            assert!(error.starts_with(&format!("metadata {key}: ")), "{text}: {error}");
        }
    }
}
