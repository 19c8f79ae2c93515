//! The questions that clients on every host ask their agent. Pure.

use std::{fmt, time::Duration};

use hickory_proto::rr::RecordType;

use super::program::ProgramRole::{self, Api, Db, Job, Pg, Report, Shop, Web};
use crate::faults::Host;

/// Each is asked every second.
const DNS_QUESTIONS: [(&str, RecordType, ClientInterest); 12] = [
    ("web.service.consul", RecordType::SRV, ClientInterest::Usable(Web)),
    ("metrics.service.consul", RecordType::A, ClientInterest::Usable(Web)),
    ("api.service.consul", RecordType::A, ClientInterest::Usable(Api)),
    ("_api._tcp.service.consul", RecordType::SRV, ClientInterest::Usable(Api)),
    ("db.service.consul", RecordType::A, ClientInterest::Usable(Db)),
    ("primary.db.service.consul", RecordType::A, ClientInterest::Primary(Db)),
    ("db.instance.consul", RecordType::SRV, ClientInterest::Members(Db)),
    ("pool.service.consul", RecordType::A, ClientInterest::Usable(Db)),
    ("pg.service.consul", RecordType::A, ClientInterest::Primary(Pg)),
    ("shop.service.consul", RecordType::A, ClientInterest::Usable(Shop)),
    ("job.service.consul", RecordType::A, ClientInterest::Usable(Job)),
    ("report.service.consul", RecordType::A, ClientInterest::Usable(Report)),
];

/// Each is asked every [`HTTP_INTERVAL`], with `?stale` and without.
const HTTP_QUESTIONS: [(&str, ClientInterest); 7] = [
    ("/v1/health/service/web?passing", ClientInterest::Usable(Web)),
    ("/v1/health/service/api?passing", ClientInterest::Usable(Api)),
    ("/v1/health/service/db?passing&tag=primary", ClientInterest::Primary(Db)),
    ("/v1/health/service/pg?passing", ClientInterest::Primary(Pg)),
    ("/v1/health/service/report?passing", ClientInterest::Usable(Report)),
    ("/v1/catalog/service/db", ClientInterest::Members(Db)),
    ("/v1/catalog/services", ClientInterest::ServiceNames),
];
/// In seconds.
const HTTP_INTERVAL: u64 = 3;

/// The way in which a client asks. Each has its own budgets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LookupChannel {
    Dns,
    /// HTTP without a consistency mode.
    Http,
    /// HTTP with `?stale`.
    Stale,
}

/// The subject of a client's lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientInterest {
    /// The programs to which it should send requests.
    Usable(ProgramRole),
    /// Those of them that take writes.
    Primary(ProgramRole),
    /// All programs that are deployed, whatever their health.
    Members(ProgramRole),
    ServiceNames,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Question {
    pub(crate) channel: LookupChannel,
    /// A DNS name, or the path of an HTTP request.
    pub(crate) name: &'static str,
    /// `None` for HTTP.
    pub(crate) record_type: Option<RecordType>,
    pub(crate) interest: ClientInterest,
}

impl Question {
    /// The seconds until it is asked again, for which its answer stands.
    pub(crate) fn interval(self) -> u64 {
        if self.channel == LookupChannel::Dns { 1 } else { HTTP_INTERVAL }
    }
}

/// The questions of a host's clients in this second. Nobody asks for `report` before the first outage, so no cache has it.
pub(super) fn due(host: Host, now: Duration, has_had_outage: bool) -> impl Iterator<Item = Question> {
    let by_dns = DNS_QUESTIONS.map(|(name, record_type, interest)| Question {
        channel: LookupChannel::Dns,
        name,
        record_type: Some(record_type),
        interest,
    });
    let by_http =
        |channel| HTTP_QUESTIONS.map(|(name, interest)| Question { channel, name, record_type: None, interest });
    let all = by_dns.into_iter().chain(by_http(LookupChannel::Http)).chain(by_http(LookupChannel::Stale));
    // Hosts take turns, so that each second is covered.
    let turn = now.as_secs() + host as u64;
    all.filter(move |question| turn.is_multiple_of(question.interval()))
        .filter(move |question| has_had_outage || question.interest != ClientInterest::Usable(Report))
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)?;
        match (self.channel, self.record_type) {
            (_, Some(record_type)) => write!(f, " {record_type}"),
            (LookupChannel::Stale, _) if self.name.contains('?') => f.write_str("&stale"),
            (LookupChannel::Stale, _) => f.write_str("?stale"),
            _ => Ok(()),
        }
    }
}
