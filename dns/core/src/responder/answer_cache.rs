//! Frequent answers in wire format: a query for one takes one lookup, and a copy of its records in a new random order.
//!
//! The cache has no rules of its own. `answer` says which answers are just instances in any order, and `truncation` how
//! many of them are sent. An answer is used only while its catalog entry, the settings and the permissions are
//! unchanged, so it is never stale.

use std::{
    hash::{BuildHasher, Hasher},
    sync::{Arc, Weak},
};

use hashbrown::DefaultHashBuilder;
use usher_catalog::{CatalogState, Lookup, ServiceEntry};
use usher_invariant::DebugUnwrap as _;

use super::reply::{WriteBuffers, name_style, reply_opt};
use crate::{
    answer::{Answer, AnswerContext, InstancePicker, ShuffledInstances, read_scope::ReadScope},
    client::DnsClient,
    clock_cache::ClockCache,
    truncation::MessageLimit,
    wire::{
        HEADER, IN, flag, rcode, read_u16, record_groups::RecordGroups, request::DnsRequest, rtype,
        writer::MessageWriter,
    },
};

/// Maximum size of the answers in bytes.
const MAX_BYTES: usize = 2 << 20;
/// Only one in this many cache misses inserts an entry, so that rare or frequently changing names cost little.
const MISSES_PER_INSERT: u32 = 16;

/// The cached answers of one responder.
pub(super) struct AnswerCache {
    answers: ClockCache<CachedAnswer>,
    hasher: DefaultHashBuilder,
    misses: u32,
    /// The state of the catalog and the second that `period` stands for. While these last, an answer is checked only once.
    followed: (Weak<CatalogState>, u32),
    period: u64,
}

/// What an answer depends on, besides the query's name and the service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct CacheKey {
    /// The hash of the other fields and of the name.
    hash: u64,
    config: u64,
    rules: u64,
    limit: MessageLimit,
    qtype: u16,
}

pub(super) struct CachedAnswer {
    key: CacheKey,
    /// The weak reference prevents in-place mutation and address reuse, so pointer equality proves that the entry is
    /// unchanged.
    entry: Weak<ServiceEntry>,
    /// The query's name and that of the service in lower case, and then the service's name as it is registered.
    names: Box<str>,
    qname_len: u8,
    /// The period in which it was last validated.
    checked_in: Option<u64>,
    groups: RecordGroups,
    may_fail_open: bool,
    /// The flags that do not come from the query.
    flags: u16,
    /// The number of instances that are sent, and the size of the OPT record that left room for so many.
    sent: u16,
    opt_len: u16,
}

impl Default for AnswerCache {
    fn default() -> Self {
        Self {
            answers: ClockCache::new(MAX_BYTES),
            hasher: DefaultHashBuilder::default(),
            misses: 0,
            followed: Default::default(),
            period: 0,
        }
    }
}

impl AnswerCache {
    /// The key for a query; `None` if its answer is never cached.
    pub(super) fn key(
        &self,
        request: &DnsRequest,
        limit: MessageLimit,
        context: &AnswerContext<'_>,
    ) -> Option<CacheKey> {
        let is_plain_query = matches!(request.qtype, rtype::A | rtype::AAAA | rtype::SRV)
            && request.qclass == IN
            && request.tsig.is_none()
            && !request.qname.has_escapes();
        let is_signed = context.signer.is_some() && request.edns.is_some_and(|edns| edns.dnssec_ok);
        let is_plain_context = context.stale_seconds.is_none() && !context.config.policy.disable_compression;
        let rules = match context.read_scope {
            _ if !is_plain_query || is_signed || !is_plain_context => return None,
            ReadScope::All => 0,
            ReadScope::Rules(rules) => rules.id(),
            ReadScope::Permissive(_) | ReadScope::UnknownToken | ReadScope::NeedsSubscription(_) => return None,
        };
        let config = context.config.id();
        let qtype = request.qtype;
        let mut hasher = self.hasher.build_hasher();
        hasher.write(request.qname.text());
        hasher.write_u64((config + rules) << 32 | (limit.max_bytes() as u64) << 16 | u64::from(qtype));
        Some(CacheKey { hash: hasher.finish(), config, rules, limit, qtype })
    }

    /// Notes the state of the catalog that the next queries are answered from, in the second `now`.
    pub(super) fn follow(&mut self, catalog: &Arc<CatalogState>, now: u32) {
        if (self.followed.0.as_ptr(), self.followed.1) != (Arc::as_ptr(catalog), now) {
            self.followed = (Arc::downgrade(catalog), now);
            self.period += 1;
        }
    }

    /// The answer to a query, if it is cached and still valid.
    pub(super) fn get(
        &mut self,
        key: &CacheKey,
        request: &DnsRequest,
        context: &AnswerContext<'_>,
    ) -> Option<&CachedAnswer> {
        let cached = self.answers.get_mut(key.hash, |cached| cached.is_for(key, request))?;
        let is_followed =
            (self.followed.0.as_ptr(), self.followed.1) == (Arc::as_ptr(context.catalog.shared_state()), context.now);
        let period = is_followed.then_some(self.period);
        if !is_followed || cached.checked_in != period {
            cached.is_right(context).then_some(())?;
            cached.checked_in = period;
        }
        Some(cached)
    }

    /// Counts a query that was answered with `reply`, and not from the cache. Returns whether to insert its answer.
    pub(super) fn admits(&mut self, answer: &Answer<'_>, reply: &[u8]) -> bool {
        // Addresses have one size, so the same number of them fits in every order.
        let is_whole = !answer.is_incomplete && read_u16(reply, 6).map(usize::from) == Some(answer.answers.len());
        if answer.shuffled.is_none() || answer.is_stale || !(is_whole || answer.additional.is_empty()) {
            return false;
        }
        self.misses = self.misses.wrapping_add(1);
        self.misses.is_multiple_of(MISSES_PER_INSERT)
    }

    /// Inserts the answer, or replaces the former one to the same query.
    pub(super) fn insert(&mut self, cached: CachedAnswer, request: &DnsRequest) {
        self.answers.remove(cached.key.hash, |former| former.is_for(&cached.key, request));
        self.answers.insert(cached.key.hash, cached.heap_bytes(), cached);
    }
}

impl CachedAnswer {
    /// Encodes an answer with `all` instances. `reply` has those that were sent.
    pub(super) fn new(
        key: CacheKey,
        request: &DnsRequest,
        all: &Answer<'_>,
        reply: &[u8],
        opt_len: usize,
        write_buffers: &mut WriteBuffers,
    ) -> Option<Self> {
        let ShuffledInstances { entry, may_fail_open } = all.shuffled.filter(|_| !all.is_incomplete)?;
        let qname = str::from_utf8(request.qname.text()).ok()?;
        let service = entry.name();
        Some(Self {
            key,
            entry: Arc::downgrade(entry),
            names: [qname, &service.to_ascii_lowercase(), service].concat().into(),
            qname_len: u8::try_from(qname.len()).ok()?,
            checked_in: None,
            groups: RecordGroups::new(all.answers_with_additional(), &all.buffer, &mut write_buffers.compression)?,
            may_fail_open,
            flags: read_u16(reply, 2)? & (flag::AA | flag::RA | flag::TC),
            sent: read_u16(reply, 6).filter(|sent| *sent > 0)?,
            opt_len: u16::try_from(opt_len).ok()?,
        })
    }

    /// The name of the service, as it is registered.
    pub(super) fn service(&self) -> &str {
        self.service_names().1
    }

    /// Writes the response. Returns false, and writes nothing, if this query leaves room for other records.
    pub(super) fn write(
        &self,
        request: &DnsRequest,
        client: &DnsClient,
        picker: &mut InstancePicker,
        write_buffers: &mut WriteBuffers,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> bool {
        let opt = request.edns.and_then(|edns| reply_opt(Some(edns), rcode::NOERROR, None, client, context));
        let opt_len = opt.as_ref().map_or(0, |opt| opt.encoded_len());
        let fits = if usize::from(self.sent) == self.groups.len() {
            let length = HEADER + request.qname.wire().len() + 5 + self.groups.encoded_len();
            self.key.limit.with_opt(opt_len).has_room_for(length)
        } else {
            opt_len == usize::from(self.opt_len)
        };
        if !fits {
            return false;
        }
        let flags = request.reply_flags() | self.flags;
        let mut writer =
            MessageWriter::begin(out, &mut write_buffers.compression, request, &[], flags, name_style(context));
        writer.question(request);
        self.groups.write(picker.choose(self.sent.into(), self.groups.len()), &mut writer);
        if let Some(opt) = &opt {
            writer.opt(opt, self.key.limit.max_bytes());
        }
        writer.finish();
        true
    }

    /// Whether the service has the same entry, and neither an outage nor a rule affects its answers. A
    /// partial catalog counts this as a use of the service.
    fn is_right(&self, context: &AnswerContext<'_>) -> bool {
        let (catalog, (name, _)) = (context.catalog, self.service_names());
        let Lookup::Found(entry) = catalog.service_entry(name) else { return false };
        let has_rule = (self.may_fail_open && catalog.fail_open_rule(name, context.now.into()).is_some())
            || catalog.traffic_rule(name, context.now.into()).is_some();
        Arc::as_ptr(entry) == self.entry.as_ptr() && !has_rule && !catalog.is_held_back() && !catalog.is_overruled(name)
    }

    fn is_for(&self, key: &CacheKey, request: &DnsRequest) -> bool {
        self.key == *key && self.names.as_bytes().get(..self.qname_len.into()) == Some(request.qname.text())
    }

    /// The name of the service in lower case, and as it is registered.
    fn service_names(&self) -> (&str, &str) {
        let both = self.names.get(self.qname_len.into()..).debug_unwrap();
        both.split_at_checked(both.len() / 2).debug_unwrap()
    }

    fn heap_bytes(&self) -> usize {
        self.names.len() + self.groups.encoded_len() + 8 * self.groups.len()
    }
}
