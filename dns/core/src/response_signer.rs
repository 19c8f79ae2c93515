//! Adds DNSSEC to a response: signatures, proofs of nonexistence, and the records only a signed zone has.

use std::hash::Hasher as _;

use siphasher::sip128::{Hasher128 as _, SipHasher13};

use crate::{
    answer::{Answer, AnswerContext, TruncationStyle, buffered},
    answer_config::AnswerConfig,
    dnssec::{
        canonical,
        denial::{self, Nonexistent},
        signature_cache::SignatureCache,
        signer::{KEYS_TTL, SignatureValidity, UnsignedRrset, ZoneSigner, signature_length},
    },
    policy::TcPolicy,
    truncation::MessageLimit,
    wire::{
        HEADER, IN,
        name::{RecordBytes, RecordName, split_label},
        rcode,
        record::{RecordData, ResourceRecord},
        request::DnsRequest,
        rtype,
    },
};

/// The info code Invalid Query Type (RFC 8914, RFC 9824 section 9).
const INVALID_TYPE: u16 = 30;
/// Bytes of a message reserved for the OPT record.
const MAX_OPT: usize = 64;
/// Bytes of a record without its RDATA, if the owner is a compression pointer.
const RECORD_MIN: usize = 2 + ResourceRecord::FIXED;

/// Signs responses. Each responder has its own, with its own cache.
#[derive(Default)]
pub(crate) struct ResponseSigner {
    signatures: SignatureCache,
    data: Vec<u8>,
    owner: Vec<u8>,
    types: Vec<u16>,
    /// Signatures made since the last [`Self::take_signatures_made`].
    signatures_made: u64,
}

/// A section whose records are signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SignedSection {
    Answers,
    Authority,
}

impl SignedSection {
    fn records<'s, 'a>(self, answer: &'s Answer<'a>) -> &'s [ResourceRecord<'a>] {
        if self == Self::Answers { &answer.answers } else { &answer.authority }
    }
}

impl ResponseSigner {
    /// Returns the number of signatures made since the last call, and resets it.
    pub(crate) fn take_signatures_made(&mut self) -> u64 {
        std::mem::take(&mut self.signatures_made)
    }

    /// Completes the answer: with the zone's keys if the query is for them, and with signatures and proofs if the
    /// client sets DO.
    pub(crate) fn sign_response<'a>(
        &mut self,
        request: &DnsRequest,
        signer: &ZoneSigner,
        context: &AnswerContext<'a>,
        limit: &MessageLimit,
        answer: &mut Answer<'a>,
    ) {
        let is_authoritative = answer.authoritative && request.qclass == IN;
        let Some(zone) = signing_zone(request, context.config).filter(|_| is_authoritative) else { return };
        add_dnssec_records(request, signer, context.config, answer);
        let is_answer = matches!(answer.rcode, rcode::NOERROR | rcode::NXDOMAIN);
        let Some(edns) = request.edns.filter(|edns| edns.dnssec_ok && is_answer) else { return };
        answer.additional.clear();
        let is_service = answer.truncation_style == TruncationStyle::Service;
        if answer.truncation_style != TruncationStyle::Complete {
            answer.truncation_style = TruncationStyle::Generic;
        }
        if answer.answers.is_empty() {
            prepare_denial(request, context.config, edns.compact_ok, answer);
        } else {
            prepare_positive(request, answer);
            // Only a service's RRset may be a subset of its instances. All other RRsets are sent whole or not at all.
            if is_service {
                fit_with_signatures(request, signer, zone, limit, context.config.policy.truncation, answer);
            }
        }
        if answer.needs_stream {
            // The client ignores the records of a response with TC.
            return;
        }
        self.signatures.reset_if_outdated(signer, context.now);
        let question = request.qname.wire();
        let mut types = std::mem::take(&mut self.types);
        for section in [SignedSection::Answers, SignedSection::Authority] {
            types.clear();
            types.extend(section.records(answer).iter().map(|record| record.data.rtype()));
            // Most sections have records of one type.
            types.dedup();
            types.sort_unstable();
            types.dedup();
            for rtype in &types {
                // Each NSEC record has an owner of its own.
                let rrsets = if *rtype == rtype::NSEC { section.records(answer).len() } else { 1 };
                for at in 0..rrsets {
                    let only = (*rtype == rtype::NSEC).then_some(at);
                    self.sign_rrset(signer, context.now, section, (*rtype, only), question, zone, answer);
                }
            }
        }
        self.types = types;
    }

    /// Signs the RRset of type `rtype` in a section, where all records of a type have one owner; or only the record at
    /// the index `only`, if it has this type.
    #[expect(clippy::too_many_arguments, reason = "a step of the one above")]
    fn sign_rrset(
        &mut self,
        signer: &ZoneSigner,
        now: u32,
        section: SignedSection,
        (rtype, only): (u16, Option<usize>),
        question: &[u8],
        zone: &[u8],
        answer: &mut Answer<'_>,
    ) {
        let Self { signatures: cache, data, owner, signatures_made, .. } = self;
        let Answer { answers, authority, buffer, .. } = answer;
        let records = if section == SignedSection::Answers { answers } else { authority };
        let rrset = only.map_or(0..records.len(), |at| at..at + 1);
        let in_rrset = |record: &&mut ResourceRecord<'_>| record.data.rtype() == rtype;
        let Some(covered) = records.get_mut(rrset.clone()) else { return };
        let Some(ttl) = covered.iter_mut().filter(in_rrset).map(|record| record.ttl).min() else { return };
        let Some(rrset_owner) = covered.iter().find(|record| record.data.rtype() == rtype).map(|record| record.owner)
        else {
            return;
        };
        owner.clear();
        canonical::add_labels(&rrset_owner, question, buffer, owner);
        let hash = |parts: &[&[u8]]| {
            let mut hasher = SipHasher13::new_with_key(&signer.fingerprint_key);
            parts.iter().for_each(|part| hasher.write(part));
            hasher.finish128().as_u128()
        };
        let mut fingerprint = hash(&[&rtype.to_be_bytes(), &ttl.to_be_bytes(), zone, &[0], owner]);
        for record in covered.iter_mut().filter(in_rrset) {
            record.ttl = ttl;
            data.clear();
            canonical::add_rdata(&record.data, question, buffer, data);
            // The sum does not depend on the order of the records.
            fingerprint = fingerprint.wrapping_add(hash(&[data]));
        }
        let signed = cache.get_or_sign(fingerprint, || {
            let rdata = |record: &ResourceRecord<'_>| {
                let mut data = Vec::new();
                canonical::add_rdata(&record.data, question, buffer, &mut data);
                data
            };
            let mut all: Vec<_> = covered.iter().filter(|record| record.data.rtype() == rtype).map(rdata).collect();
            all.sort_unstable();
            all.dedup();
            let data: Vec<_> = all.iter().map(Vec::as_slice).collect();
            *signatures_made += 1;
            signer.sign(&UnsignedRrset { zone, owner, rtype, ttl, data: &data }, SignatureValidity::of_period(now))
        });
        for signature in signed.chunks(signature_length(zone)) {
            let start = buffer.len();
            buffer.extend_from_slice(signature);
            records.push(ResourceRecord {
                owner: rrset_owner,
                ttl,
                data: RecordData::Raw(rtype::RRSIG, buffered(start, buffer.len())),
            });
        }
    }
}

/// The labels of the zone that the answer is in. The DS record of a zone is in its parent zone.
fn signing_zone<'z>(request: &DnsRequest, config: &'z AnswerConfig) -> Option<&'z [u8]> {
    let in_parent = request.qtype == rtype::DS && config.is_apex(&request.qname);
    if in_parent { config.parent_zone_of(&request.qname) } else { config.origin_of(request.qname.wire()) }
}

/// Answers queries for the zone's keys and DS records, and refuses those for NXNAME.
fn add_dnssec_records(request: &DnsRequest, signer: &ZoneSigner, config: &AnswerConfig, answer: &mut Answer<'_>) {
    if request.qtype == rtype::NXNAME {
        answer.authority.clear();
        (answer.rcode, answer.authoritative) = (rcode::FORMERR, false);
        answer.ede = Some((INVALID_TYPE, RecordBytes::Borrowed(b"this type exists only in denials of existence")));
        return;
    }
    if !config.is_apex(&request.qname) {
        return;
    }
    let data: Vec<Vec<u8>> = match request.qtype {
        rtype::DNSKEY => signer.dnskeys(false).map(<[u8]>::to_vec).collect(),
        rtype::CDNSKEY => signer.dnskeys(true).map(<[u8]>::to_vec).collect(),
        rtype::CDS | rtype::DS => signer.ds_records(request.qname.wire()).collect(),
        _ => return,
    };
    answer.answers.clear();
    answer.authority.clear();
    (answer.rcode, answer.ede) = (rcode::NOERROR, None);
    for data in data {
        let start = answer.buffer.len();
        answer.buffer.extend(data);
        let data = RecordData::Raw(request.qtype, buffered(start, answer.buffer.len()));
        answer.answers.push(ResourceRecord { owner: RecordName::Qname, ttl: KEYS_TTL, data });
    }
}

/// Keeps the answers at the query's name. Validators look up the targets of aliases themselves.
fn prepare_positive(request: &DnsRequest, answer: &mut Answer<'_>) {
    let question = request.qname.wire();
    let Answer { answers, authority, buffer, .. } = answer;
    authority.clear();
    answers.retain(|record| record.owner.same(&RecordName::Qname, question, buffer));
    answer.rcode = rcode::NOERROR;
}

/// Leaves out instances for which there is no room beside the signatures, before anything is signed. If the client is
/// to retry over a stream, nothing has to be signed.
fn fit_with_signatures(
    request: &DnsRequest,
    signer: &ZoneSigner,
    zone: &[u8],
    limit: &MessageLimit,
    truncation: TcPolicy,
    answer: &mut Answer<'_>,
) {
    let question = request.qname.wire();
    let Answer { answers, buffer, .. } = answer;
    answers.truncate(limit.answers_max);
    let signatures = signer.signatures_of_data() * (RECORD_MIN + signature_length(zone));
    let mut length = HEADER + question.len() + 5 + MAX_OPT + signatures;
    let fitting = answers.iter().take_while(|record| {
        length += RECORD_MIN + record.data.len(question, buffer);
        length <= limit.max_bytes()
    });
    let fitting = fitting.count();
    if fitting == answers.len() {
        return;
    }
    answer.needs_stream = !limit.is_stream() && truncation != TcPolicy::Never;
    answer.answers.truncate(fitting.max(1));
}

/// Turns the answer into a negative one with its NSEC record.
fn prepare_denial(request: &DnsRequest, config: &AnswerConfig, compact_ok: bool, answer: &mut Answer<'_>) {
    answer.authority.retain(|record| record.data.rtype() == rtype::SOA);
    let Some(ttl) = answer.authority.first().map(|record| record.ttl) else { return };
    let missing = match request.qtype {
        _ if answer.rcode == rcode::NXDOMAIN => Nonexistent::Name,
        qtype if config.is_apex(&request.qname) => Nonexistent::TypeAtApex(qtype),
        qtype => Nonexistent::Type(qtype),
    };
    // Only resolvers ask for NS, about the last labels of a longer name (RFC 9156). BIND would answer for that one
    // without an SOA record, if this one were denied.
    let gets_nxdomain = missing == Nonexistent::Name && !compact_ok && request.qtype != rtype::NS;
    if gets_nxdomain && add_covering_nsecs(request.qname.wire(), ttl, answer).is_some() {
        return;
    }
    let start = answer.buffer.len();
    if denial::add_nsec(request.qname.wire(), missing, &mut answer.buffer).is_none() {
        return;
    }
    let data = RecordData::Raw(rtype::NSEC, buffered(start, answer.buffer.len()));
    let record = ResourceRecord { owner: RecordName::Qname, ttl, data };
    if request.qtype == rtype::NSEC && missing != Nonexistent::Name {
        answer.authority.clear();
        return answer.answers.push(record);
    }
    answer.authority.push(record);
    // Clients without CO would take NXDOMAIN to contradict the proof (RFC 9824 section 5).
    if !compact_ok {
        answer.rcode = rcode::NOERROR;
    }
}

/// Adds the NSEC records that cover the name, and the wildcard beside it. `None` if there is no room for that.
fn add_covering_nsecs(name: &[u8], ttl: u32, answer: &mut Answer<'_>) -> Option<()> {
    const WILDCARD: &[u8] = b"*";
    let (label, parent) = split_label(name);
    let first = answer.authority.len();
    for covered in [WILDCARD, label].into_iter().skip(usize::from(label == WILDCARD)) {
        let owner = answer.buffer.len();
        let Some(rdata) = denial::add_covering_nsec(covered, parent, &mut answer.buffer) else {
            answer.authority.truncate(first);
            return None;
        };
        answer.authority.push(ResourceRecord {
            owner: RecordName::Parts(buffered(owner, rdata), &[]),
            ttl,
            data: RecordData::Raw(rtype::NSEC, buffered(rdata, answer.buffer.len())),
        });
    }
    Some(())
}
