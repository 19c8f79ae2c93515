//! Everything the writer produces is parsed by hickory-proto, an independent implementation: names, their case, RDATA,
//! counts.

use std::net::{Ipv4Addr, Ipv6Addr};

use hickory_proto::op::Message;
use proptest::{collection::vec, prelude::*};
use usher_dns_core::{
    policy::CompatMode,
    wire::{
        flag,
        name::{RecordBytes, RecordName, display_name, encoded_name},
        record::{RecordData, ResourceRecord, Soa, Srv},
        request::{DnsRequest, RequestVerdict},
        writer::{CompressionState, MessageSection, MessageWriter, NameStyle},
    },
};
use usher_tests::size::small_or_full;

use crate::common::query;

/// A random record. Names are indexes into the list of names.
#[derive(Clone, Debug)]
enum AnyRecord {
    A(u32),
    Aaaa(u128),
    Cname(usize),
    Ns(usize),
    Ptr(usize),
    Soa(usize, usize),
    Srv(u16, usize),
    Txt(Vec<u8>),
}

/// Names of few different labels and cases, so that they share many suffixes.
fn name() -> impl Strategy<Value = String> {
    let label = prop_oneof![
        Just("a"),
        Just("A"),
        Just("node"),
        Just("dc1"),
        Just("consul"),
        Just("a-rather-long-label-of-some-service")
    ];
    vec(label, 1..8).prop_map(|labels| labels.join("."))
}

fn any_record() -> impl Strategy<Value = AnyRecord> {
    let name = || 0..8_usize;
    prop_oneof![
        1 => any::<u32>().prop_map(AnyRecord::A),
        1 => any::<u128>().prop_map(AnyRecord::Aaaa),
        1 => name().prop_map(AnyRecord::Cname),
        1 => name().prop_map(AnyRecord::Ns),
        1 => name().prop_map(AnyRecord::Ptr),
        1 => (name(), name()).prop_map(|(mname, rname)| AnyRecord::Soa(mname, rname)),
        3 => (any::<u16>(), name()).prop_map(|(port, target)| AnyRecord::Srv(port, target)),
        1 => vec(97..123_u8, 0..200).prop_map(AnyRecord::Txt),
    ]
}

fn data<'a>(record: &AnyRecord, names: &[RecordName<'a>], text: &'a [u8]) -> RecordData<'a> {
    match record {
        AnyRecord::A(bits) => RecordData::A(Ipv4Addr::from(*bits)),
        AnyRecord::Aaaa(bits) => RecordData::Aaaa(Ipv6Addr::from(*bits)),
        AnyRecord::Cname(name) => RecordData::Cname(names[*name]),
        AnyRecord::Ns(name) => RecordData::Ns(names[*name]),
        AnyRecord::Ptr(name) => RecordData::Ptr(names[*name]),
        AnyRecord::Soa(mname, rname) => {
            RecordData::Soa(Soa { mname: names[*mname], rname: names[*rname], serial: 7, timers: [1, 2, 3, 4] })
        }
        AnyRecord::Srv(port, target) => {
            RecordData::Srv(Srv { priority: 1, weight: 2, port: *port, target: names[*target] })
        }
        AnyRecord::Txt(_) => RecordData::Txt(RecordBytes::Borrowed(text)),
    }
}

fn render_rdata(record: &AnyRecord, names: &[String]) -> String {
    let dotted = |at: &usize| format!("{}.", names[*at]);
    match record {
        AnyRecord::A(bits) => Ipv4Addr::from(*bits).to_string(),
        AnyRecord::Aaaa(bits) => Ipv6Addr::from(*bits).to_string(),
        AnyRecord::Cname(name) | AnyRecord::Ns(name) | AnyRecord::Ptr(name) => dotted(name),
        AnyRecord::Soa(mname, rname) => format!("{} {} 7 1 2 3 4", dotted(mname), dotted(rname)),
        AnyRecord::Srv(port, target) => format!("1 2 {port} {}", dotted(target)),
        AnyRecord::Txt(text) => String::from_utf8(text.clone()).unwrap(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(small_or_full(100, 500)))]

    #[test]
    fn written_messages_can_be_parsed(
        qname in name(),
        names in proptest::array::uniform8(name()),
        splits in proptest::array::uniform8(0..4_usize),
        records in vec((0..9_usize, any_record()), 0..40),
        compress in any::<bool>(),
        share_targets in any::<bool>(),
    ) {
        let mut request = DnsRequest::default();
        let (packet, _) = query(&format!("{qname} A"));
        prop_assert_eq!(request.read(&packet, CompatMode::Consul), RequestVerdict::Answer);
        let labels: Vec<Vec<u8>> = names.iter().map(|name| encoded_name(name).unwrap()).collect();
        // Splits names between labels, like heads and tails.
        let split_names: Vec<RecordName<'_>> = labels.iter().zip(splits).map(|(labels, split)| {
            let mut at = 0;
            for _ in 0..split {
                at += labels.get(at).map_or(0, |len| usize::from(*len) + 1);
            }
            RecordName::lent(&labels[..at], &labels[at..])
        }).collect();
        let texts: Vec<Vec<u8>> = records.iter().map(|(_, record)| match record {
            AnyRecord::Txt(text) => [&[u8::try_from(text.len()).unwrap()][..], text].concat(),
            _ => Vec::new(),
        }).collect();

        let (mut out, mut compression) = (Vec::new(), CompressionState::default());
        let style = NameStyle { compress, share_targets };
        let mut writer = MessageWriter::begin(&mut out, &mut compression, &request, &[], flag::QR | flag::AA, style);
        writer.question(&request);
        let mut uncompressed_len = 12 + request.qname.wire().len() + 5;
        for ((owner, record), text) in records.iter().zip(&texts) {
            let owner = split_names.get(*owner).copied().unwrap_or(RecordName::Qname);
            let record = ResourceRecord { owner, ttl: 5, data: data(record, &split_names, text) };
            uncompressed_len += record.len(request.qname.wire(), &[]);
            writer.record(MessageSection::Answer, &record);
        }
        let length = writer.finish();
        prop_assert_eq!(length, out.len());
        prop_assert!(if compress { length <= uncompressed_len } else { length == uncompressed_len }, "{} of {}", length, uncompressed_len);

        let message = Message::from_vec(&out).unwrap();
        prop_assert_eq!(message.queries[0].name.to_ascii(), format!("{qname}."));
        let want: Vec<String> = records.iter().map(|(owner, record)| {
            format!("{}. {}", names.get(*owner).unwrap_or(&qname), render_rdata(record, &names))
        }).collect();
        let got: Vec<String> = message.answers.iter().map(|record| format!("{} {}", record.name.to_ascii(), record.data)).collect();
        prop_assert_eq!(got, want);
    }
}

#[test]
fn names_are_compressed_except_srv_targets() {
    let mut request = DnsRequest::default();
    request.read(&query("web.service.consul SRV").0, CompatMode::Consul);
    let target = encoded_name("h1.node.dc1.consul").unwrap();
    let target = RecordName::lent(&target, &[]);
    let (mut out, mut compression) = (Vec::new(), CompressionState::default());
    let style = NameStyle { compress: true, share_targets: true };
    let mut writer = MessageWriter::begin(&mut out, &mut compression, &request, &[], flag::QR, style);
    writer.question(&request);
    let srv = RecordData::Srv(Srv { priority: 1, weight: 1, port: 80, target });
    writer.record(MessageSection::Answer, &ResourceRecord { owner: RecordName::Qname, ttl: 0, data: srv });
    let address = RecordData::A(Ipv4Addr::new(10, 0, 0, 1));
    writer.record(MessageSection::Additional, &ResourceRecord { owner: target, ttl: 0, data: address });
    writer.finish();
    let bytes_at = |range: std::ops::Range<usize>| out[range].to_vec();
    assert_eq!(bytes_at(36..38), [0xc0, 12], "the owner is the question");
    assert_eq!(display_name(&out[54..73]), "h1.node.dc1.consul.", "in full: RFC 2782");
    assert_eq!(bytes_at(74..76), [0xc0, 54], "and pointed to");
}
