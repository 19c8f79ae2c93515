//! The dates of certificates, and the certificates whose dates matter for a connection. Pure.

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustls_pki_types::CertificateDer;
use x509_parser::{certificate::X509Certificate, parse_x509_certificate, time::ASN1Time};

/// The time in which a certificate, a token or a key is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValidityPeriod {
    pub start: SystemTime,
    pub end: SystemTime,
}

/// A certificate that is in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatedCertificate {
    /// The file or the directory that has it.
    pub path: PathBuf,
    pub is_authority: bool,
    pub validity: ValidityPeriod,
}

/// The name and the key of an authority. They stay when its certificate is renewed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuthorityIdentity(Vec<u8>);

/// Certificates, with the file or the directory that has them.
pub(super) type StoredCertificates<'a> = (&'a Path, &'a [CertificateDer<'static>]);

impl ValidityPeriod {
    /// `None` if the certificate cannot be parsed.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        parse(certificate).as_ref().map(Self::of_parsed)
    }

    pub(super) fn of_parsed(certificate: &X509Certificate<'_>) -> Self {
        let time = |time: ASN1Time| UNIX_EPOCH + Duration::from_secs(time.timestamp().try_into().unwrap_or(0));
        Self { start: time(certificate.validity().not_before), end: time(certificate.validity().not_after) }
    }
}

impl AuthorityIdentity {
    pub fn of(certificate: &CertificateDer<'_>) -> Self {
        Self(match parse(certificate) {
            Some(parsed) => [parsed.subject().as_raw(), parsed.public_key().raw].concat(),
            None => certificate.to_vec(),
        })
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

pub(super) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    parse_x509_certificate(certificate).ok().map(|(_, parsed)| parsed)
}

/// The certificates that a peer with the same `authorities` verifies: the first of `chain`, and its issuers up to a root.
/// Cross certificates and unrelated authorities do not count. Without a chain, the authority that lasts longest does.
pub(super) fn verified_path(
    chain: Option<StoredCertificates<'_>>,
    authorities: Option<StoredCertificates<'_>>,
) -> Vec<DatedCertificate> {
    let mut chain = parse_stored(chain).into_iter();
    let mut issuers = parse_stored(authorities);
    issuers.sort_by_key(|(_, issuer)| std::cmp::Reverse(issuer.validity().not_after));
    let own = chain.next();
    let has_own = own.is_some();
    let mut next = own.or_else(|| issuers.first().cloned());
    issuers.extend(chain);
    let mut path = Vec::new();
    while let Some((file, certificate)) = next {
        let is_authority = !has_own || !path.is_empty();
        let validity = ValidityPeriod::of_parsed(&certificate);
        path.push(DatedCertificate { path: file.to_owned(), is_authority, validity });
        // This ends the path at a root, and in a cycle.
        issuers.retain(|(_, issuer)| issuer.subject() != certificate.subject());
        next = issuers.iter().find(|(_, issuer)| issuer.subject() == certificate.issuer()).cloned();
    }
    path
}

fn parse_stored(stored: Option<StoredCertificates<'_>>) -> Vec<(&Path, X509Certificate<'_>)> {
    let Some((path, certificates)) = stored else { return Vec::new() };
    certificates.iter().filter_map(|certificate| Some((path, parse(certificate)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::{issuing, pem};

    #[test]
    fn only_certificates_on_the_way_to_a_trusted_root_count() {
        let [former, unrelated] = [10, 5].map(|days| issuing::create_authority(days, &[]).unwrap());
        let (current, cross) = issuing::create_successor(&former.certificate, &former.key).unwrap();
        let own = issuing::create_server_certificate(&current.certificate, &current.key, "dc1", "consul").unwrap();
        let chain = pem::certificates_in(&(own.certificate + &cross)).unwrap();
        let days_left = |chain: &[CertificateDer<'static>], trusted: &str| {
            let trusted = pem::certificates_in(&format!("{}{trusted}", unrelated.certificate)).unwrap();
            let path = verified_path(Some((Path::new("own"), chain)), Some((Path::new("ca"), &trusted)));
            let days = |end: SystemTime| end.duration_since(SystemTime::now()).unwrap().as_secs().div_ceil(86_400);
            Vec::from_iter(path.iter().map(|it| format!("{} {}", it.path.display(), days(it.validity.end))))
        };
        assert_eq!(days_left(&chain, &(current.certificate + &former.certificate)), ["own 1825", "ca 1825"]);
        assert_eq!(days_left(&chain, &former.certificate), ["own 1825", "own 1825", "ca 10"]);
        assert_eq!(days_left(&[], &former.certificate), ["ca 10"]);
    }
}
