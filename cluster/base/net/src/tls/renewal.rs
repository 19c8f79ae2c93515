//! Renews the certificates of a secured cluster: the same keys get a longer validity, and further names.
//!
//! Agents know an authority by its name and key, whatever its dates. So each server renews its certificates alone, without
//! a leader, and also after they have expired. A renewal never shortens a validity, so one with a wrong clock does no harm.
//!
//! A server's certificate keeps its former names. An operator may have issued it with further names. Every server has
//! the CA key, so a former name grants nothing.

use std::{net::IpAddr, time::SystemTime};

use rcgen::{DnType, KeyPair};
use rustls_pki_types::ServerName;
use x509_parser::{certificate::X509Certificate, extensions::GeneralName};

use super::{
    issuing::{self, CLOCK_TOLERANCE, CertificateSubject, DEFAULT_LIFETIME, IssueError},
    validity::{self, AuthorityIdentity, ValidityPeriod},
};

/// Number of DNS names, and of addresses, that a certificate keeps when it gets further ones. The oldest stay, since an
/// operator may have issued them.
const MAX_KEPT_NAMES: usize = 100;

/// Whether a certificate is not valid yet, or has less than half of the default lifetime left.
pub fn is_due(validity: ValidityPeriod, now: SystemTime) -> bool {
    validity.start > now || validity.end < now + DEFAULT_LIFETIME / 2
}

/// The next certificate of an authority. All texts are PEM. `None` if it is not due, or if it has properties that a renewal
/// would lose, as that of an operator's own CA may.
pub fn renew_authority(ca: &str, ca_key: &str, now: SystemTime) -> Result<Option<String>, IssueError> {
    let (current, validity) = issuing::first_certificate(ca)?;
    let parsed = validity::parse(&current).ok_or(rcgen::Error::CouldNotParseCertificate)?;
    // Its start is by the clock of another server.
    if !is_due(validity, now + CLOCK_TOLERANCE) || !is_plain_root(&parsed) {
        return Ok(None);
    }
    let mut params = issuing::authority_params(issuing::extend(validity, now), &[]);
    params.distinguished_name.push(DnType::CommonName, common_name(&parsed));
    let renewed = params.self_signed(&KeyPair::from_pem(ca_key)?)?;
    Ok((AuthorityIdentity::of(renewed.der()) == AuthorityIdentity::of(&current)).then(|| renewed.pem()))
}

/// The successor of the first certificate in an agent's `chain`, which also has these `names` and addresses. `None` if it is
/// not due and has them all, or if it is of another authority. Texts that are no host names are left out.
pub fn renew_certificate(
    (chain, key): (&str, &str),
    (ca, ca_key): (&str, &str),
    names: &[String],
    now: SystemTime,
) -> Result<Option<String>, IssueError> {
    let (current, validity) = issuing::first_certificate(chain)?;
    let (authority, _) = issuing::first_certificate(ca)?;
    let parsed = validity::parse(&current).ok_or(rcgen::Error::CouldNotParseCertificate)?;
    let Some(authority) = validity::parse(&authority).filter(|it| it.subject() == parsed.issuer()) else {
        return Ok(None);
    };
    let mut subject = subject_of(&parsed);
    // A single name outside the constraints of an authority makes the whole certificate invalid.
    let has_new_names = is_plain_root(&authority) && add_names(&mut subject, names);
    if !has_new_names && !is_due(validity, now) {
        return Ok(None);
    }
    let params = issuing::certificate_params(subject, issuing::extend(validity, now))?;
    Ok(Some(params.signed_by(&KeyPair::from_pem(key)?, &issuing::issuer_in_pem(ca, ca_key)?)?.pem()))
}

/// The DNS names and addresses of the first certificate in a `chain`; none if it is damaged.
pub fn names_in(chain: &str) -> Vec<String> {
    let Ok((certificate, _)) = issuing::first_certificate(chain) else { return Vec::new() };
    let subject = validity::parse(&certificate).as_ref().map_or_default(subject_of);
    subject.names.into_iter().chain(subject.addresses.iter().map(IpAddr::to_string)).collect()
}

/// Whether a text is a single host name or IP address, as a certificate can have it.
pub fn is_usable_name(name: &str) -> bool {
    ServerName::try_from(name).is_ok()
}

/// Returns whether the subject lacked one of them.
fn add_names(subject: &mut CertificateSubject, names: &[String]) -> bool {
    let (mut dns_names, mut addresses) = (Vec::new(), Vec::new());
    for name in names.iter().map(|name| name.trim_end_matches('.').to_ascii_lowercase()) {
        match name.parse::<IpAddr>() {
            Ok(address) => addresses.push(address),
            Err(_) if is_usable_name(&name) => dns_names.push(name),
            Err(_) => {}
        }
    }
    add_missing(&mut subject.names, dns_names) | add_missing(&mut subject.addresses, addresses)
}

fn add_missing<T: PartialEq>(present: &mut Vec<T>, wanted: Vec<T>) -> bool {
    let lacks_one = wanted.iter().any(|it| !present.contains(it));
    if lacks_one {
        present.truncate(MAX_KEPT_NAMES);
        present.extend(wanted);
    }
    lacks_one
}

fn is_plain_root(authority: &X509Certificate<'_>) -> bool {
    authority.issuer() == authority.subject() && matches!(authority.name_constraints(), Ok(None))
}

fn common_name(certificate: &X509Certificate<'_>) -> String {
    certificate.subject().iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default().to_owned()
}

fn subject_of(certificate: &X509Certificate<'_>) -> CertificateSubject {
    let mut subject =
        CertificateSubject { common_name: common_name(certificate), is_agent: true, ..CertificateSubject::default() };
    let extension = certificate.subject_alternative_name().into_iter().flatten();
    for name in extension.flat_map(|names| &names.value.general_names) {
        match *name {
            GeneralName::DNSName(name) => subject.names.push(name.to_owned()),
            GeneralName::IPAddress(bytes) => {
                subject.addresses.extend(<[u8; 4]>::try_from(bytes).map(IpAddr::from));
                subject.addresses.extend(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
            }
            _ => {}
        }
    }
    subject
}

#[cfg(test)]
mod tests {
    use std::{
        sync::Arc,
        time::{Duration, UNIX_EPOCH},
    };

    use rustls::{client::danger::ServerCertVerifier as _, pki_types::UnixTime};

    use super::*;
    use crate::tls::{ServerVerifier, TrustedRoots, certificate::dns_names};

    const YEAR: Duration = Duration::from_secs(365 * 86_400);

    fn is_accepted(certificate: &str, ca: &str, name: &'static str, time: SystemTime) -> bool {
        let verifier = ServerVerifier::new(Arc::new(TrustedRoots::parse(ca).unwrap().roots), true).unwrap();
        let (certificate, _) = issuing::first_certificate(certificate).unwrap();
        let time = UnixTime::since_unix_epoch(time.duration_since(UNIX_EPOCH).unwrap());
        verifier.verify_server_cert(&certificate, &[], &name.try_into().unwrap(), &[], time).is_ok()
    }

    #[test]
    fn a_renewal_at_any_date_is_accepted_by_peers_with_either_date_and_either_ca_certificate() {
        let ca = issuing::create_authority(issuing::DEFAULT_DAYS, &[]).unwrap();
        let subject = CertificateSubject {
            common_name: "server.dc1.consul".to_owned(),
            names: vec!["usher.example".to_owned()],
            addresses: vec!["fd00::1".parse().unwrap(), "10.0.0.1".parse().unwrap()],
            is_agent: true,
        };
        let issuer = issuing::issuer_in_pem(&ca.certificate, &ca.key).unwrap();
        let own = issuing::create_certificate(subject, issuing::DEFAULT_DAYS, &issuer).unwrap();
        let names = |pem: &str| dns_names(&issuing::first_certificate(pem).unwrap().0);
        let renew =
            |chain: &str, now| renew_certificate((chain, &own.key), (&ca.certificate, &ca.key), &[], now).unwrap();
        let today = SystemTime::now();
        assert_eq!(renew(&own.certificate, today + 2 * YEAR), None);
        for now in [today + 3 * YEAR, today + 40 * YEAR, today - YEAR, UNIX_EPOCH] {
            let next_ca = renew_authority(&ca.certificate, &ca.key, now).unwrap().unwrap();
            let next = renew(&own.certificate, now).unwrap();
            for name in ["server.dc1.consul", "usher.example", "fd00::1", "10.0.0.1"] {
                assert!(is_accepted(&next, &ca.certificate, name, now) && is_accepted(&next, &next_ca, name, today));
            }
            assert_eq!(names(&next), names(&own.certificate));
            assert_eq!((renew(&next, now), renew_authority(&next_ca, &ca.key, now).unwrap()), (None, None));
        }
    }

    #[test]
    fn certificates_of_the_operator_stay() {
        let [ca, limited] = [&[][..], &["consul"]].map(|names| issuing::create_authority(1, names).unwrap());
        let own = issuing::create_server_certificate(&limited.certificate, &limited.key, "dc1", "consul").unwrap();
        let later = SystemTime::now() + 4 * YEAR;
        assert_eq!(renew_authority(&limited.certificate, &limited.key, later).unwrap(), None);
        assert_eq!(renew_authority(&ca.certificate, &limited.key, later).unwrap(), None);
        let own = (own.certificate.as_str(), own.key.as_str());
        assert_eq!(renew_certificate(own, (&ca.certificate, &ca.key), &[], later).unwrap(), None);
        let forbidden = ["usher.example".to_owned()];
        let renewed = renew_certificate(own, (&limited.certificate, &limited.key), &forbidden, SystemTime::now());
        assert_eq!(renewed.unwrap(), None);
    }

    #[test]
    fn names_are_added_once_and_former_ones_are_bounded() {
        let ca = issuing::create_authority(issuing::DEFAULT_DAYS, &[]).unwrap();
        let own = issuing::create_server_certificate(&ca.certificate, &ca.key, "dc1", "consul").unwrap();
        let now = SystemTime::now();
        let add = |chain: &str, names: &[String]| {
            renew_certificate((chain, &own.key), (&ca.certificate, &ca.key), names, now).unwrap()
        };
        let names = ["Usher.Example.", "fd00::1", "no name", "bücher", ""].map(String::from);
        let mut chain = add(&own.certificate, &names).unwrap();
        assert_eq!(names_in(&chain), ["server.dc1.consul", "localhost", "usher.example", "127.0.0.1", "fd00::1"]);
        assert_eq!(add(&chain, &names), None);
        for host in 0..=120 {
            chain = add(&chain, &[format!("10.0.0.{host}")]).unwrap();
        }
        let accepts = |name| is_accepted(&chain, &ca.certificate, name, now);
        assert_eq!(["usher.example", "fd00::1", "10.0.0.120", "10.0.0.119"].map(accepts), [true, true, true, false]);
    }
}
