//! Decides which records go into the message, by the transport, the client's UDP payload size and Consul's rules.
//!
//! The whole answer is written first and measured; only if it is too large is it truncated. Pure: the caller writes
//! each plan and returns its length.
//!
//! | rule | here |
//! |---|---|
//! | UDP: at most `udp_payload_size` bytes, whatever the client accepts | [`MessageLimit`] |
//! | UDP without EDNS, or with at most 512 bytes: at most `min(8, udp_answer_limit)` answers of a service | `answers_max_without_edns` |
//! | RFC mode: that limit counts no aliases, and does not apply to SRV records | `uncounted_aliases`, [`MessageLimit`] |
//! | if that limit truncates, the length is computed with uncompressed names, otherwise with compressed ones | [`truncate`] |
//! | a truncated answer keeps one address for each of its targets, and no other additional record | `pick_additional` |
//! | Consul leaves 7 bytes free and ignores its own OPT record; in RFC mode the whole message is within the size | [`MessageLimit`] |
//! | TC follows the settings, and is always set if no answer fits | [`TcPolicy`] |
//! | other answers, which Consul sends at any length: additional records go first, then answers with TC, then all | [`TruncationStyle::Generic`] |
//! | stable names: the same, and TC also over a stream, since a part of the members would pass for all | [`TruncationStyle::Complete`] |
//! | TCP and the other streams: 65,523 bytes, 4,096 answers, 1,024 of SRV | [`MessageLimit`] |
//! | resolvers, which set DO, get no more records of a type than they take | [`DnsPolicy::rrset_max`] |
//! | otherwise TC is never set over a stream: there is no larger transport to retry with, and resolvers answer SERVFAIL | [`TruncationPlan`] |
//!
//! [`DnsPolicy::rrset_max`]: crate::policy::DnsPolicy::rrset_max
//!
//! Answers without EDNS have few addresses because glibc prefers those nearest to its own. Among 20 instances in the
//! client's subnet, the busiest gets 15 % of the connections with three addresses, 40 % with eight, and all with 20.

use usher_invariant::DebugUnwrap as _;

use crate::{
    answer::{
        Answer, AnswerLimit, TruncationStyle,
        without_edns::{UDP_FREE, UDP_MIN, answers_max_without_edns, uncounted_aliases},
    },
    answer_config::AnswerConfig,
    client::{DnsClient, DnsTransport},
    policy::TcPolicy,
    wire::{
        HEADER,
        edns::Edns,
        record::{RecordData, ResourceRecord},
        rtype,
    },
};

/// The maximum size of a message over a stream, in bytes.
const MAX_TCP: usize = 65_535;
/// The part of it that Consul fills.
const TCP_FILL: usize = 65_523;
/// Maximum number of answers over a stream.
const MAX_TCP_ANSWERS: usize = 4096;
/// Maximum number of SRV answers over a stream.
const MAX_TCP_SRV: usize = 1024;
/// Bytes of the smallest answer: a compression pointer, the fixed fields and an IPv4 address.
const ANSWER_MIN: usize = 16;
/// The highest offset of a compression pointer. Lengths of smaller messages can be computed without writing them.
const REACH: usize = 0x3fff;
/// Number of guesses at how many records fit, before the binary search.
const GUESSES: usize = 4;
/// If the message exceeds the limit by more than this, Consul searches for the best cut, else it drops one answer after
/// another.
const FAR_OVER: usize = 100;

/// The limits of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageLimit {
    /// Maximum size in bytes.
    max: usize,
    /// Maximum size without the OPT record.
    max_without_opt: usize,
    opt: usize,
    /// Maximum number of a service's answers.
    pub answers_max: usize,
    /// Whether the limits are those of plain DNS: 512 bytes, and few answers.
    is_plain_dns: bool,
    /// Whether `answers_max` follows from what resolvers take, not from the size. Further answers are then left out
    /// over every transport.
    is_for_resolver: bool,
    /// Whether the message goes over a stream. What does not fit is then lost: there is no larger transport to retry
    /// with.
    is_stream: bool,
}

impl MessageLimit {
    /// The limits of the response to a query with this EDNS record and type.
    pub fn new(client: &DnsClient, edns: Option<&Edns>, qtype: u16, config: &AnswerConfig) -> Self {
        // Applications that want all instances, such as load balancers, do not set DO.
        let is_resolver = config.policy.is_rfc_mode() && edns.is_some_and(|edns| edns.dnssec_ok);
        let rrset_max = if is_resolver { config.policy.rrset_max() } else { usize::MAX };
        if client.transport != DnsTransport::Udp {
            let answers_max = if qtype == rtype::SRV { MAX_TCP_SRV } else { MAX_TCP_ANSWERS };
            let signature = client.signature_len();
            return Self {
                max: MAX_TCP - signature,
                max_without_opt: TCP_FILL - signature,
                opt: 0,
                answers_max: answers_max.min(rrset_max),
                is_plain_dns: false,
                is_for_resolver: rrset_max < answers_max,
                is_stream: true,
            };
        }
        let most_bytes = usize::from(config.policy.udp_payload_to(client.address)).max(UDP_MIN);
        let max = edns.map_or(UDP_MIN, |edns| usize::from(edns.udp_size).clamp(UDP_MIN, most_bytes));
        // Clients of SRV records balance the load themselves, so they get all instances, or TC.
        let is_plain_dns = max == UDP_MIN && !(qtype == rtype::SRV && config.policy.is_rfc_mode());
        let answers_max = if is_plain_dns { answers_max_without_edns(qtype, config) } else { max / ANSWER_MIN };
        let max = max.saturating_sub(client.signature_len());
        let max_without_opt = if config.policy.is_rfc_mode() { max } else { max.saturating_sub(UDP_FREE) };
        Self {
            max,
            max_without_opt,
            opt: 0,
            answers_max: answers_max.min(rrset_max),
            is_plain_dns,
            is_for_resolver: rrset_max < answers_max,
            is_stream: false,
        }
    }

    /// The limits with an OPT record of `opt` bytes (0 for none).
    pub fn with_opt(self, opt: usize) -> Self {
        Self { opt, max_without_opt: self.max_without_opt.min(self.max.saturating_sub(opt)), ..self }
    }

    pub(crate) fn of_answers(&self, truncation: TcPolicy) -> AnswerLimit {
        let is_sample = !self.is_stream && truncation.allows_samples();
        AnswerLimit { answers_max: self.answers_max, records_max: self.max / ANSWER_MIN, is_sample }
    }

    /// Whether a message of `length` bytes before its OPT record is sent as it is.
    pub(crate) fn has_room_for(&self, length: usize) -> bool {
        length <= self.max_without_opt
    }

    /// Whether the message goes over a stream.
    pub(crate) fn is_stream(&self) -> bool {
        self.is_stream
    }

    /// Maximum size of the message.
    pub fn max_bytes(&self) -> usize {
        self.max
    }
}

/// The records that go into the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TruncationPlan {
    pub answers: usize,
    /// Whether the authority section is kept.
    pub authority: bool,
    pub additional: AdditionalPlan,
    /// Whether TC is set.
    pub truncated: bool,
}

/// The additional records that go into the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdditionalPlan {
    /// The first ones.
    First(usize),
    /// The first ones of [`TruncationScratch::picked`].
    Picked(usize),
}

impl TruncationPlan {
    /// All records.
    fn all(answer: &Answer<'_>) -> Self {
        Self {
            answers: answer.answers.len(),
            authority: true,
            additional: AdditionalPlan::First(answer.additional.len()),
            truncated: answer.needs_stream
                || (answer.is_incomplete && answer.truncation_style == TruncationStyle::Complete),
        }
    }

    /// The additional records of the plan.
    pub fn additional<'s, 'a>(
        &self,
        answer: &'s Answer<'a>,
        scratch: &'s TruncationScratch,
    ) -> impl Iterator<Item = &'s ResourceRecord<'a>> + use<'s, 'a> {
        let (first, picked) = match self.additional {
            AdditionalPlan::First(count) => (answer.additional.get(..count).debug_unwrap(), &[][..]),
            AdditionalPlan::Picked(count) => (&[][..], scratch.picked.get(..count).debug_unwrap()),
        };
        first.iter().chain(picked.iter().filter_map(|at| answer.additional.get(*at as usize)))
    }

    /// The answers of the plan.
    pub fn answers<'s, 'a>(&self, answer: &'s Answer<'a>) -> &'s [ResourceRecord<'a>] {
        answer.answers.get(..self.answers).debug_unwrap()
    }
}

/// Buffers kept between messages.
#[derive(Debug, Default)]
pub struct TruncationScratch {
    /// Indexes of the additional records that belong to targets.
    pub picked: Vec<u32>,
    /// For each answer, the bytes up to its end and the number of picked records.
    steps: Vec<(usize, usize)>,
    /// The hash of each answer's target, 0 without one. Saves comparing thousands of names with each other.
    targets: Vec<u32>,
}

/// Plans the message. `measure` writes a plan and returns its length. The plan returned is the one written last.
pub fn truncate(
    answer: &Answer<'_>,
    question: &[u8],
    limit: &MessageLimit,
    config: &AnswerConfig,
    scratch: &mut TruncationScratch,
    mut measure: impl FnMut(&TruncationPlan, &TruncationScratch) -> usize,
) -> TruncationPlan {
    let limit =
        &MessageLimit { answers_max: limit.answers_max.saturating_add(uncounted_aliases(answer, config)), ..*limit };
    let truncator = Truncator { answer, question, limit, config };
    match answer.truncation_style {
        TruncationStyle::Service => truncator.truncate_service(scratch, &mut measure),
        TruncationStyle::Whole if !limit.is_stream => truncator.all_or_nothing(|plan| measure(plan, scratch)),
        TruncationStyle::Whole | TruncationStyle::Complete | TruncationStyle::Generic => {
            truncator.truncate_generic(scratch, &mut measure)
        }
    }
}

struct Truncator<'f, 'a> {
    answer: &'f Answer<'a>,
    question: &'f [u8],
    limit: &'f MessageLimit,
    config: &'f AnswerConfig,
}

impl Truncator<'_, '_> {
    fn truncate_service(
        &self,
        scratch: &mut TruncationScratch,
        measure: &mut impl FnMut(&TruncationPlan, &TruncationScratch) -> usize,
    ) -> TruncationPlan {
        let MessageLimit { max, max_without_opt, opt, .. } = *self.limit;
        let count = self.answer.answers.len();
        if self.limit.is_plain_dns && (self.answer.is_incomplete || count > self.limit.answers_max) {
            self.pick_additional(scratch, false);
            let kept = self.fitting_answers(scratch, count, self.limit.answers_max);
            return self.write_fitting(kept, scratch, measure);
        }
        let all = TruncationPlan::all(self.answer);
        if !self.answer.is_incomplete {
            let length = measure(&all, scratch);
            if length <= max_without_opt + opt || (count <= 1 && length <= max) {
                return all;
            }
            self.pick_additional(scratch, !self.config.policy.disable_compression);
            let is_far_over = length.saturating_sub(opt) > max + FAR_OVER;
            let from = if is_far_over { count } else { count.saturating_sub(1) };
            return self.write_fitting(self.fitting_answers(scratch, count, from), scratch, measure);
        }
        self.pick_additional(scratch, !self.config.policy.disable_compression);
        self.write_fitting(self.fitting_answers(scratch, count, count), scratch, measure)
    }

    /// The number of answers whose computed length fits: at least one, at most `from`.
    fn fitting_answers(&self, scratch: &TruncationScratch, count: usize, from: usize) -> usize {
        let base = HEADER + self.question.len() + 5;
        let fitting = scratch
            .steps
            .iter()
            .take(from.min(count))
            .take_while(|(bytes, _)| base + bytes <= self.limit.max_without_opt);
        fitting.count().max(usize::from(count > 0))
    }

    /// Writes the first `kept` answers with their addresses, or fewer if these are too long.
    fn write_fitting(
        &self,
        kept: usize,
        scratch: &TruncationScratch,
        measure: &mut impl FnMut(&TruncationPlan, &TruncationScratch) -> usize,
    ) -> TruncationPlan {
        let max_without_opt = self.limit.max_without_opt + self.limit.opt;
        let mut kept = kept;
        if self.limit.max > REACH {
            // Lengths beyond the reach of compression pointers cannot be computed: search by writing.
            let cut = |kept| self.plan_of(kept, scratch);
            let best = write_largest(self.answer.answers.len(), max_without_opt, cut, |plan| measure(plan, scratch));
            if best.answers > 0 {
                return best;
            }
            kept = 1;
        }
        loop {
            let plan = self.plan_of(kept, scratch);
            if measure(&plan, scratch) <= self.limit.max {
                return plan;
            }
            let bare = TruncationPlan { additional: AdditionalPlan::Picked(0), ..plan };
            if kept == 1 && measure(&bare, scratch) <= self.limit.max {
                return bare;
            }
            let Some(fewer) = kept.checked_sub(1).filter(|fewer| *fewer > 0) else {
                return self.truncated_empty(|plan| measure(plan, scratch));
            };
            kept = fewer;
        }
    }

    fn plan_of(&self, kept: usize, scratch: &TruncationScratch) -> TruncationPlan {
        let picked = kept.checked_sub(1).and_then(|last| scratch.steps.get(last)).map_or(0, |(_, picked)| *picked);
        let is_cut = kept < self.answer.answers.len() || self.answer.is_incomplete;
        let has_count_limit = self.limit.is_plain_dns || self.limit.is_for_resolver;
        let by_size =
            if has_count_limit { kept < self.answer.answers.len().min(self.limit.answers_max) } else { is_cut };
        let truncated = match self.config.policy.truncation {
            TcPolicy::Never => false,
            _ if self.limit.is_stream && self.config.policy.is_rfc_mode() => false,
            TcPolicy::BySize => by_size || (is_cut && kept == 0),
            TcPolicy::Always => is_cut,
        };
        TruncationPlan { answers: kept, authority: true, additional: AdditionalPlan::Picked(picked), truncated }
    }

    fn truncate_generic(
        &self,
        scratch: &TruncationScratch,
        measure: &mut impl FnMut(&TruncationPlan, &TruncationScratch) -> usize,
    ) -> TruncationPlan {
        let all = TruncationPlan::all(self.answer);
        let max = self.limit.max;
        if measure(&all, scratch) <= max {
            return all;
        }
        let bare = TruncationPlan { additional: AdditionalPlan::First(0), ..all };
        if measure(&bare, scratch) <= max {
            let plan = |count| TruncationPlan { additional: AdditionalPlan::First(count), ..all };
            return write_largest(self.answer.additional.len(), max, plan, |plan| measure(plan, scratch));
        }
        let truncated = !self.limit.is_stream || self.answer.truncation_style == TruncationStyle::Complete;
        let plan = |count| TruncationPlan { answers: count, truncated, ..bare };
        let best = write_largest(self.answer.answers.len(), max, plan, |plan| measure(plan, scratch));
        if best.answers > 0 { best } else { self.truncated_empty(|plan| measure(plan, scratch)) }
    }

    fn all_or_nothing(&self, mut measure: impl FnMut(&TruncationPlan) -> usize) -> TruncationPlan {
        let all = TruncationPlan::all(self.answer);
        if measure(&all) <= self.limit.max {
            return all;
        }
        let nothing =
            TruncationPlan { answers: 0, authority: false, additional: AdditionalPlan::First(0), truncated: true };
        measure(&nothing);
        nothing
    }

    /// No answers, with TC. The authority section is kept if it fits.
    fn truncated_empty(&self, mut measure: impl FnMut(&TruncationPlan) -> usize) -> TruncationPlan {
        let plan =
            TruncationPlan { answers: 0, authority: true, additional: AdditionalPlan::First(0), truncated: true };
        if measure(&plan) <= self.limit.max {
            return plan;
        }
        let bare = TruncationPlan { authority: false, ..plan };
        measure(&bare);
        bare
    }

    /// Picks the first address record of each target, following aliases, and computes lengths with compressed owners
    /// (`tight`) or uncompressed ones. Stops at the first answer that exceeds the limit in any case.
    fn pick_additional(&self, scratch: &mut TruncationScratch, tight: bool) {
        let Answer { answers, additional, buffer, .. } = self.answer;
        let TruncationScratch { picked, steps, targets } = scratch;
        picked.clear();
        steps.clear();
        targets.clear();
        let mut bytes = 0;
        let mut from = 0;
        for (index, record) in answers.iter().enumerate() {
            if bytes > self.limit.max && self.limit.max <= REACH {
                return;
            }
            bytes += self.length(record, tight);
            let before = answers.get(..index).debug_unwrap();
            let RecordData::Srv(srv) = &record.data else {
                steps.push((bytes, picked.len()));
                targets.push(0);
                continue;
            };
            let mut target = srv.target;
            let hash = target.hash(self.question, buffer);
            let mut is_picked = targets.iter().zip(before).any(|(known, earlier)| match &earlier.data {
                RecordData::Srv(earlier) if *known == hash => earlier.target.same(&target, self.question, buffer),
                _ => false,
            });
            targets.push(hash);
            while !is_picked {
                let is_target = |record: &ResourceRecord<'_>| record.owner.same(&target, self.question, buffer);
                let found = (from..additional.len()).find(|at| additional.get(*at).is_some_and(is_target));
                let Some((at, found)) = found.and_then(|at| Some((at, additional.get(at)?))) else { break };
                let number = u32::try_from(at).debug_unwrap_or(u32::MAX);
                is_picked = picked.contains(&number);
                if !is_picked {
                    from = from.max(at);
                    picked.push(number);
                    bytes += self.length(found, tight);
                }
                let RecordData::Cname(next) = found.data else { break };
                target = next;
            }
            steps.push((bytes, picked.len()));
        }
    }

    /// The record's length in bytes. With `tight` its owner is a compression pointer.
    fn length(&self, record: &ResourceRecord<'_>, tight: bool) -> usize {
        let buffer = &self.answer.buffer;
        if tight {
            return 2 + ResourceRecord::FIXED + record.data.len(self.question, buffer);
        }
        record.len(self.question, buffer)
    }
}

/// The plan with the most records, of `0..=all`, that takes at most `max` bytes; if there is none, the one without
/// records. It is the one written last.
fn write_largest(
    all: usize,
    max: usize,
    plan: impl Fn(usize) -> TruncationPlan,
    mut measure: impl FnMut(&TruncationPlan) -> usize,
) -> TruncationPlan {
    let mut good = 0;
    let mut over = all + 1;
    let mut next = all;
    let mut written = None;
    let mut guesses = 0..GUESSES;
    while over - good > 1 {
        let length = measure(&plan(next));
        written = Some(next);
        if length <= max {
            good = next
        } else {
            over = next
        }
        // Records are mostly of similar length, so a few proportional guesses get closer than a binary search does.
        next = guesses.next().map_or(good.midpoint(over), |_| next * max / length.max(1));
        next = next.clamp(good + 1, over.max(good + 2) - 1);
    }
    let best = plan(good);
    if written != Some(good) {
        measure(&best);
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_fitting_plan_is_found_in_few_writes() {
        let plan = |answers| TruncationPlan {
            answers,
            authority: true,
            additional: AdditionalPlan::First(0),
            truncated: true,
        };
        let even: fn(usize) -> usize = |count| 40 + 65 * count;
        let growing: fn(usize) -> usize = |count| count * count;
        let sudden: fn(usize) -> usize = |count| if count < 700 { count } else { 100_000 + count };
        for (length, writes) in [(even, 5), (growing, 16), (sudden, 16)] {
            for max in [0, 39, 40, 105, 1000, 65_000, 200_000] {
                let mut written = Vec::new();
                let best = write_largest(1000, max, plan, |plan| {
                    written.push(plan.answers);
                    length(plan.answers)
                });
                let want = (0..=1000).rev().find(|count| length(*count) <= max).unwrap_or(0);
                assert_eq!(best.answers, want, "of {max} bytes");
                assert_eq!(written.last(), Some(&want));
                assert!(written.len() <= writes, "of {max} bytes: {written:?}");
            }
        }
    }
}
