//! The things that expire, and the time from which each is announced. Pure.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use usher_catalog::CatalogState;
use usher_model::api::format_time;
use usher_net::tls::{DatedCertificate, ValidityPeriod};
use usher_platform::conditions::ConditionKind;

/// Time before an expiry from which it is announced, unless a third of the lifetime is shorter.
pub const EXPIRY_NOTICE: Duration = Duration::from_hours(30 * 24);

/// Something that stops working at a date.
#[derive(Clone, Debug)]
pub(super) struct ExpiringItem {
    /// The condition that announces the date.
    kind: ConditionKind,
    name: String,
    /// The file of a certificate.
    path: Option<PathBuf>,
    pub(super) validity: ValidityPeriod,
}

/// A condition with its detail.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ExpiryNotice {
    pub(super) kind: ConditionKind,
    pub(super) detail: String,
    /// The file and the end of a certificate.
    pub(super) certificate: Option<(PathBuf, SystemTime)>,
}

impl ExpiringItem {
    pub(super) fn of_certificate(certificate: &DatedCertificate) -> Self {
        let noun = if certificate.is_authority { "CA certificate" } else { "certificate" };
        let name = format!("the {noun} in {}", certificate.path.display());
        Self {
            kind: ConditionKind::CertificateExpiring,
            name,
            path: Some(certificate.path.clone()),
            validity: certificate.validity,
        }
    }

    /// The token `acl.tokens.SETTING`. Times are in milliseconds since 1970.
    pub(super) fn of_token(setting: &str, created: u64, until: u64) -> Self {
        Self::new(
            ConditionKind::TokenExpiring,
            format!("acl.tokens.{setting}"),
            [created, until].map(Duration::from_millis),
        )
    }

    fn new(kind: ConditionKind, name: String, [start, end]: [Duration; 2]) -> Self {
        Self { kind, name, path: None, validity: ValidityPeriod { start: UNIX_EPOCH + start, end: UNIX_EPOCH + end } }
    }

    /// `None` while there is nothing to announce.
    pub(super) fn notice(&self, now: SystemTime) -> Option<ExpiryNotice> {
        let ValidityPeriod { start, end } = self.validity;
        let notice_time = EXPIRY_NOTICE.min(end.duration_since(start).unwrap_or_default() / 3);
        let is_certificate = self.kind == ConditionKind::CertificateExpiring;
        let (kind, verb, date) = if is_certificate && end <= now {
            (ConditionKind::CertificateInvalid, "expired on", end)
        } else if is_certificate && now < start {
            (ConditionKind::CertificateInvalid, "is not valid before", start)
        } else if (end - notice_time..end).contains(&now) {
            (self.kind, "expires on", end)
        } else {
            return None;
        };
        Some(ExpiryNotice {
            kind,
            detail: format!("{} {verb} {}", self.name, format_time(date)),
            certificate: self.path.clone().map(|path| (path, end)),
        })
    }
}

/// The items of a server's catalog that need an operator: reusable tickets, and KSKs that a rollover removes.
pub(super) fn items_in(state: &CatalogState) -> Vec<ExpiringItem> {
    let mut tickets: Vec<_> = state.reusable_tickets().collect();
    tickets.sort_by_key(|ticket| ticket.until);
    // A later ticket with the same permissions is the successor.
    let mut latest = BTreeMap::new();
    for ticket in &tickets {
        let mut services: Vec<&String> = ticket.services.iter().map(|service| &service.name).collect();
        services.sort_unstable();
        latest.insert((services, &ticket.policies, &ticket.roles), ticket);
    }
    let tickets = latest.into_values().filter_map(|ticket| {
        let times = [ticket.created, ticket.until?].map(Duration::from_millis);
        Some(ExpiringItem::new(ConditionKind::TicketExpiring, format!("the ticket {}", ticket.accessor), times))
    });
    let keys = state.signing_keys().into_iter().flat_map(|signing| &signing.keys);
    let anchors = keys.filter(|key| key.signs_keys).filter_map(|key| {
        let times = [key.published, key.removed?].map(Duration::from_secs);
        Some(ExpiringItem::new(ConditionKind::TrustAnchorExpiring, "the former KSK".to_owned(), times))
    });
    tickets.chain(anchors).collect()
}

#[cfg(test)]
mod tests {
    use super::{ConditionKind::*, *};

    #[test]
    fn an_expiry_is_announced_30_days_or_a_third_of_the_lifetime_ahead() {
        let days = |days: u64| Duration::from_secs(days * 86_400);
        for (kind, lifetime, today, expected) in [
            (CertificateExpiring, [0, 365], 334, None),
            (CertificateExpiring, [0, 365], 335, Some(CertificateExpiring)),
            (CertificateExpiring, [0, 365], 365, Some(CertificateInvalid)),
            (CertificateExpiring, [9, 365], 8, Some(CertificateInvalid)),
            (TicketExpiring, [100, 130], 99, None),
            (TicketExpiring, [100, 130], 119, None),
            (TicketExpiring, [100, 130], 120, Some(TicketExpiring)),
            (TicketExpiring, [100, 130], 130, None),
        ] {
            let notice = ExpiringItem::new(kind, String::new(), lifetime.map(days)).notice(UNIX_EPOCH + days(today));
            assert_eq!(notice.map(|it| it.kind), expected, "{kind:?} {lifetime:?} {today}");
        }
    }
}
