//! Fuzz target: takes any text as metadata. Everything that becomes RDATA must be valid for another parser, and
//! everything else must be reported.
//!
//! Here because the parser is private. Compiled for tests and for `tests/fuzz`.

use hickory_proto::{
    op::Message,
    rr::{
        RData,
        rdata::svcb::{SvcParamKey, SvcParamValue},
    },
};

use super::{
    ALPN_KEY, MetadataMap, SVC_PARAMS_KEY, SvcParams, describe_errors, parse_records, parse_svc_params,
    types_from_metadata,
};
use crate::wire::{IN, rtype};

/// Takes one line for each metadata key.
pub fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let pair = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let keys = [ALPN_KEY, SVC_PARAMS_KEY].into_iter().chain(types_from_metadata().map(|(_, key)| key));
    let meta: MetadataMap = keys.zip(text.split('\n')).map(pair).collect();
    let params = parse_svc_params(&meta).into_iter();
    let records =
        || types_from_metadata().flat_map(|source| parse_records(&meta, source).map(move |it| (source.0, it)));
    let errors = params.clone().filter(Result::is_err).count() + records().filter(|(_, data)| data.is_err()).count();
    assert_eq!(describe_errors(&meta).len(), errors, "what makes no record is reported");
    for SvcParams { port, before_port, after_port } in params.flatten() {
        let port = port.map_or_else(Vec::new, |port| [[0, 3, 0, 2].as_slice(), &port.to_be_bytes()].concat());
        let data = [&[0, 1, 0][..], &before_port, &port, &after_port].concat();
        let RData::SVCB(read) = read(rtype::SVCB, &data) else { panic!("another type") };
        let has = |wanted: &SvcParamKey| read.svc_params.iter().any(|(key, _)| key == wanted);
        if let Some((_, SvcParamValue::Mandatory(keys))) = read.svc_params.first() {
            assert!(keys.0.is_sorted_by(|one, next| one < next) && keys.0.iter().all(has), "{keys:?}");
        }
    }
    for (entry, data) in records() {
        data.iter().for_each(|data| assert_eq!(read(entry.code, data).record_type(), entry.code.into()));
    }
}

/// The RDATA as parsed from a message by hickory-proto, which must encode it in the same way.
fn read(qtype: u16, data: &[u8]) -> RData {
    let length = u16::try_from(data.len()).unwrap_or(u16::MAX);
    let mut packet = [0, 0, 0x84, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0].to_vec();
    for word in [qtype, IN, 0, 0, length] {
        packet.extend(word.to_be_bytes());
    }
    packet.extend(data);
    let message = Message::from_vec(&packet).unwrap_or_else(|error| panic!("{error}: {packet:02x?}"));
    assert_eq!(message.to_vec().ok().as_ref(), Some(&packet), "written again");
    let [record] = message.answers.as_slice() else { panic!("one record is one: {packet:02x?}") };
    record.data.clone()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn metadata_like_texts_pass(
            alpn in "(h2|h3|http/1.1|,| |.){0,4}",
            params in "((port|mandatory|ipv4hint|ipv6hint|ech|key[0-9]{1,5}|dohpath|ohttp|no-default-alpn|alpn)(=(443|h2|alpn,port|1\\.2\\.3\\.4|::1|AAAA|/q|.){0,2})? ?){0,3}",
            tlsa in "([0-4] [0-2] [0-3] ([0-9a-f]{64}|[0-9a-fA-F ]{0,8});?){0,3}",
            sshfp in "([0-9]{1,3} [0-3] ([0-9a-f]{40}|[0-9a-f]{64}|.{0,4});?){0,3}",
        ) {
            super::run(format!("{alpn}\n{params}\n{tlsa}\n{sshfp}").as_bytes());
        }
    }
}
