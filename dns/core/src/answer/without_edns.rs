//! Limits for clients without EDNS over UDP: 512 bytes, and few answers.

use super::response::Answer;
use crate::{
    answer_config::AnswerConfig,
    policy::DnsPolicy,
    wire::{
        HEADER,
        record::{RecordData, ResourceRecord},
        rtype,
    },
};

/// The UDP message size that every client accepts (RFC 1035 2.3.4).
pub(crate) const UDP_MIN: usize = 512;
/// Bytes of a UDP message that Consul leaves free.
pub(crate) const UDP_FREE: usize = 7;
/// Maximum number of answers over UDP without EDNS, whatever the settings.
const MAX_UDP_ANSWERS: usize = 8;
/// Maximum number of a service's answers over UDP without EDNS. In RFC mode `a_record_limit` replaces this limit if it
/// is set.
pub(crate) fn answers_max_without_edns(qtype: u16, config: &AnswerConfig) -> usize {
    let DnsPolicy { a_record_limit, udp_answer_limit, .. } = config.policy;
    if config.policy.is_rfc_mode() && a_record_limit > 0 && matches!(qtype, rtype::A | rtype::AAAA | rtype::ANY) {
        return a_record_limit;
    }
    udp_answer_limit.min(MAX_UDP_ANSWERS)
}

/// The number of answers that limits do not count. These are meant for instances, and an alias alone leads nowhere.
pub(crate) fn uncounted_aliases(answer: &Answer<'_>, config: &AnswerConfig) -> usize {
    let aliases = answer.answers.iter().take_while(|record| matches!(record.data, RecordData::Cname(_)));
    if config.policy.is_rfc_mode() { aliases.count() } else { 0 }
}

/// Truncates the answer to an internal query, as for a client without EDNS.
pub(super) fn truncate_inner(answer: &mut Answer<'_>, question: &[u8], config: &AnswerConfig) {
    answer.answers.truncate(answers_max_without_edns(rtype::ANY, config) + uncounted_aliases(answer, config));
    let mut length = HEADER + question.len() + 5;
    let fits = answer.answers.iter().take_while(|record| {
        length += 2 + ResourceRecord::FIXED + record.data.len(question, &answer.buffer);
        length <= UDP_MIN - UDP_FREE
    });
    let count = fits.count().max(1);
    answer.answers.truncate(count);
}
