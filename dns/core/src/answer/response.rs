//! The content of a response, and the buffers that it is made in.

use std::sync::Arc;

use usher_catalog::{ServiceEntry, SubscriptionKey};
use usher_invariant::DebugUnwrap as _;

use crate::{
    lookup::{AsyncLookup, LookupFailure, MissingData},
    wire::{name::RecordBytes, record::ResourceRecord},
};

/// How an answer that is too large is truncated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TruncationStyle {
    /// For services: few answers over plain UDP, each with its address.
    Service,
    /// For zone files: over UDP all records, or none with TC. A delegation is of no use without its addresses (RFC 9471).
    Whole,
    /// For stable names: as [`Self::Generic`], but with TC over every transport if an answer is missing.
    Complete,
    /// For all others: additional records are removed first.
    #[default]
    Generic,
}

/// An answer that is one record for each of some instances, in an order where each has the same chance. It depends on no
/// other entry of the catalog.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShuffledInstances<'a> {
    pub(crate) entry: &'a Arc<ServiceEntry>,
    /// Whether the service has further instances, which a rule to fail open could add.
    pub(crate) may_fail_open: bool,
}

/// A host name of instances that has not resolved for this answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct DeadHost<'a> {
    /// The version of the rendered service that has the instances. In another datacenter the name may resolve.
    pub(super) service_version: u64,
    /// Its labels.
    pub(super) host: &'a [u8],
    /// Whether it does not exist. Otherwise its lookup has failed.
    pub(super) is_denied: bool,
}

/// The records of a response, and how to send them.
#[derive(Debug, Default)]
pub struct Answer<'a> {
    pub rcode: u8,
    pub authoritative: bool,
    pub recursion: bool,
    /// Whether the response has EDNS if the request has.
    pub edns: bool,
    pub answers: Vec<ResourceRecord<'a>>,
    pub authority: Vec<ResourceRecord<'a>>,
    /// Additional section, without OPT.
    pub additional: Vec<ResourceRecord<'a>>,
    /// For each SRV record of a service, the end of its records in `additional`.
    pub(super) additional_ends: Vec<usize>,
    pub(crate) shuffled: Option<ShuffledInstances<'a>>,
    /// Bytes that names and texts of the records refer to.
    pub buffer: Vec<u8>,
    pub truncation_style: TruncationStyle,
    /// Whether there are more answers than were collected.
    pub is_incomplete: bool,
    /// Whether the answer fits only over a stream, because of the size of its signatures. The response then has TC.
    pub needs_stream: bool,
    /// Whether the query's name stands for instances, even if none has a record of the query's type.
    pub has_instances: bool,
    /// Whether the name is registered, but has no instance that may be returned.
    pub(crate) is_unavailable: bool,
    /// Whether failing instances are among them.
    pub(crate) fails_open: bool,
    /// Whether the answer is based on stale or locally corrected data.
    pub(crate) is_stale: bool,
    /// The service that the query is for, if it exists.
    pub service: Option<&'a str>,
    /// Whether the response can carry an extended DNS error.
    pub(super) wants_ede: bool,
    /// The extended DNS error (RFC 8914): info code and text.
    pub ede: Option<(u16, RecordBytes<'a>)>,
    /// Whether the query is to be forwarded to the recursors.
    pub forward: bool,
    /// The name (labels) that an alias of a zone file leads to, while its records are not known.
    pub alias_target: Option<Vec<u8>>,
    /// External names (labels) and types that the answer needs and that are not resolved yet.
    pub unresolved_names: Vec<(&'a [u8], u16)>,
    /// The shortest TTL of the external records that the answer was made from.
    pub(super) external_ttl: Option<u32>,
    /// Whether the answer is valid only for the client's subnet.
    pub is_for_subnet: bool,
    /// Whether the instances are sorted by distance, the nearest first.
    pub(crate) is_nearest_first: bool,
    /// The number of names followed.
    pub chased_names: usize,
    /// Those that are names of our own (labels), for the content of a zone: its records depend on their entries.
    pub(crate) followed_own_names: Vec<&'a [u8]>,
    pub(super) dead_hosts: Vec<DeadHost<'a>>,
    /// Whether the nearest instances have not been enough for it.
    pub(super) needs_distant_instances: bool,
    /// Parts of the catalog that the answer needs and that are not held here. Until they are, the answer is not valid.
    pub(super) missing_data: Vec<MissingData>,
    /// Whether it needs the list of datacenters.
    pub(super) needs_datacenters: bool,
    /// The reason why there is no answer. It replaces all records.
    pub(crate) failure: Option<LookupFailure>,
}

impl<'a> Answer<'a> {
    /// The answers for [`ShuffledInstances`], each with its additional records.
    pub(crate) fn answers_with_additional(&self) -> impl Iterator<Item = (&ResourceRecord<'a>, &[ResourceRecord<'a>])> {
        let mut start = 0;
        self.answers.iter().enumerate().map(move |(index, record)| {
            let end = self.additional_ends.get(index).copied().unwrap_or(start);
            (record, self.additional.get(std::mem::replace(&mut start, end)..end).debug_unwrap())
        })
    }

    /// Discards the records and the response code, for another selection.
    pub(super) fn discard_records(&mut self) {
        self.answers.clear();
        self.authority.clear();
        self.additional.clear();
        self.additional_ends.clear();
        self.rcode = crate::wire::rcode::NOERROR;
        self.ede = None;
        self.is_incomplete = false;
        self.fails_open = false;
        self.chased_names = 0;
    }

    /// Notes that the permissions of a token are not held here. They are in the agent's own datacenter.
    pub(super) fn need_permissions(&mut self, key: &SubscriptionKey) {
        self.add_missing(MissingData { datacenter: None, key: key.clone(), is_optional: false });
    }

    /// Notes what the answer for another name lacks.
    pub(super) fn take_needs_of(&mut self, other: &mut Answer<'_>) {
        other.missing_data.drain(..).for_each(|missing| self.add_missing(missing));
        self.needs_datacenters |= other.needs_datacenters;
    }

    pub(super) fn add_missing(&mut self, missing: MissingData) {
        if !self.missing_data.contains(&missing) {
            self.missing_data.push(missing);
        }
    }

    /// Whether catalog data is missing or unavailable.
    pub(super) fn is_unresolved(&self) -> bool {
        self.needs_datacenters || !self.missing_data.is_empty() || self.failure.is_some()
    }

    /// The lookup that the answer needs, if it is not complete and has not failed.
    pub(crate) fn take_needed_lookup(&mut self) -> Option<AsyncLookup> {
        if self.failure.is_some() {
            return None;
        }
        if self.needs_datacenters {
            return Some(AsyncLookup::DiscoverDatacenters);
        }
        if !self.missing_data.is_empty() {
            return Some(AsyncLookup::Subscribe(std::mem::take(&mut self.missing_data)));
        }
        if let Some(target) = self.alias_target.take() {
            return Some(AsyncLookup::FollowAlias(target));
        }
        if self.forward {
            return Some(AsyncLookup::Forward);
        }
        if self.unresolved_names.is_empty() {
            return None;
        }
        let names = self.unresolved_names.iter().map(|(name, qtype)| (name.to_vec(), *qtype));
        Some(AsyncLookup::ResolveNames(names.collect()))
    }
}

/// The buffers of an answer, kept between answers.
#[derive(Debug, Default)]
pub struct AnswerBuffer(Answer<'static>);

impl AnswerBuffer {
    /// An empty answer with the buffers of the previous one.
    pub fn take<'a>(&mut self) -> Answer<'a> {
        std::mem::take(&mut self.0)
    }

    /// Takes the buffers back.
    pub fn put_back(&mut self, answer: Answer<'_>) {
        let Answer { answers, authority, additional, mut additional_ends, mut buffer, .. } = answer;
        additional_ends.clear();
        buffer.clear();
        self.0 = Answer {
            answers: emptied(answers),
            authority: emptied(authority),
            additional: emptied(additional),
            additional_ends,
            buffer,
            ..Answer::default()
        };
    }
}

/// Empties the vector and changes its lifetime. Collecting in place keeps the allocation.
fn emptied<'b>(records: Vec<ResourceRecord<'_>>) -> Vec<ResourceRecord<'b>> {
    records.into_iter().map_while(|_| None).collect()
}

/// The bytes from `start` to `end` of the answer's buffer.
pub(crate) fn buffered<'a>(start: usize, end: usize) -> RecordBytes<'a> {
    match (u32::try_from(start), u16::try_from(end.saturating_sub(start))) {
        (Ok(start), Ok(len)) => RecordBytes::InBuffer(start, len),
        _ => RecordBytes::Borrowed(&[]),
    }
}
