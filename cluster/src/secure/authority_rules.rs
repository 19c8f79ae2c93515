//! Compares the authorities that a host trusts with those of a server or a ticket. All texts are PEM. Pure.

use std::{collections::BTreeSet, time::SystemTime};

use usher_net::tls::{AuthorityIdentity, ValidityPeriod, pem, renewal};

/// The authorities in a text; none if it is damaged.
pub(super) fn identities(authorities: &str) -> BTreeSet<AuthorityIdentity> {
    pem::certificates_in(authorities).iter().flatten().map(AuthorityIdentity::of).collect()
}

/// Whether the servers sign with another authority than the only trusted one.
pub(super) fn is_other(authority: &str, trusted: &str) -> bool {
    !authority.is_empty() && identities(authority) != identities(trusted)
}

/// Whether it is a certificate of the trusted authority that is current, while the trusted one is due for renewal.
pub(super) fn is_renewed(authority: &str, trusted: &str, now: SystemTime) -> bool {
    let is_due = |authorities| newest(authorities).is_none_or(|validity| renewal::is_due(validity, now));
    !is_other(authority, trusted) && is_due(trusted) && !is_due(authority)
}

/// Whether a ticket is of a trusted authority or of a later one. Others may have the key of a former one.
pub(super) fn is_current_or_later(of_ticket: &str, trusted: &str) -> bool {
    let end = |authorities| newest(authorities).map(|validity| validity.end);
    !identities(of_ticket).is_disjoint(&identities(trusted)) || end(of_ticket) > end(trusted)
}

fn newest(authorities: &str) -> Option<ValidityPeriod> {
    pem::certificates_in(authorities).iter().flatten().filter_map(ValidityPeriod::of).max_by_key(|it| it.end)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use usher_net::tls::{
        issuing::{create_authority, create_successor},
        renewal::renew_authority,
    };

    use super::*;

    #[test]
    fn a_renewed_authority_is_the_same_one_and_precedes_its_successor() {
        let first = create_authority(1, &[]).unwrap();
        let later = SystemTime::now() + Duration::from_secs(86_400);
        let renewed = &renew_authority(&first.certificate, &first.key, later).unwrap().unwrap();
        let (second, _) = create_successor(renewed, &first.key).unwrap();
        let from_1970 = renew_authority(&second.certificate, &second.key, SystemTime::UNIX_EPOCH).unwrap().unwrap();
        assert!(is_current_or_later(&from_1970, renewed));
        let (first, second) = (&first.certificate, &second.certificate);
        assert!(!is_other(renewed, first) && is_other(renewed, second));
        let is_renewed = |authority, trusted| is_renewed(authority, trusted, later);
        assert!(is_renewed(renewed, first) && !is_renewed(first, renewed) && !is_renewed(renewed, second));
        assert!(is_current_or_later(first, renewed) && !is_current_or_later(renewed, second));
    }
}
