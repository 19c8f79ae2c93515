//! Says why a name outside the agent's domains has no address.

use hickory_proto::op::{Message, ResponseCode};

use crate::{
    answer::{AnswerContext, ExternalRecord},
    record_types::TypeName,
    wire::{name::display_name, rcode},
};

const CACHED: &str = "cached until its TTL ends, or usher reload";

/// The host names that the answer has looked up in vain: each in lower case, with the reason.
pub(super) fn failed_lookups(context: &AnswerContext<'_>) -> Vec<(String, String)> {
    let failure = |(labels, qtype, records, code): (&[u8], u16, &[ExternalRecord], u8)| {
        let has_recursors = context.config.has_recursors_for(labels);
        let servers = if has_recursors { "the recursors" } else { "this host's resolvers" };
        let reason = if !has_recursors && records.iter().any(ExternalRecord::is_loopback) {
            format!("{servers} return a loopback address, which is not passed on")
        } else if records.iter().any(|record| record.address().is_some()) {
            return None;
        } else {
            describe_denial(servers, code, qtype)
        };
        let name = display_name(labels).trim_end_matches('.').to_owned();
        let reason = format!("the host name {name} has no address: {reason}");
        Some((name, reason))
    };
    let mut failures: Vec<_> = context.external_names.results().filter_map(failure).collect();
    failures.sort_unstable();
    failures
}

/// The reason why the reply of the recursors has no record of the query's type.
pub(super) fn failed_forwarding(reply: &Message, qtype: u16) -> Option<String> {
    let code = match reply.metadata.response_code {
        ResponseCode::NoError if reply.answers.is_empty() => rcode::NOERROR,
        ResponseCode::NXDomain => rcode::NXDOMAIN,
        ResponseCode::ServFail => rcode::SERVFAIL,
        _ => return None,
    };
    Some(describe_denial("the recursors", code, qtype))
}

fn describe_denial(servers: &str, code: u8, qtype: u16) -> String {
    match code {
        rcode::NOERROR => format!("{servers} have no {} record for it ({CACHED})", TypeName(qtype)),
        rcode::NXDOMAIN => format!("{servers} say that it does not exist ({CACHED})"),
        _ => format!("{servers} fail, or do not respond in time"),
    }
}
