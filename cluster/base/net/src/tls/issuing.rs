//! Creates certificate authorities, and the certificates of agents and commands.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, SanType,
};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::x509::AttributeTypeAndValue;

use super::validity::ValidityPeriod;

/// Default validity of an authority in days. It also applies to the certificates of a secured agent.
pub const DEFAULT_DAYS: u32 = 1825;
/// Certificates cannot have dates after the year 9999.
const MAX_DAYS: u32 = 365 * 1000;
const DAY: Duration = Duration::from_hours(24);
pub(super) const DEFAULT_LIFETIME: Duration = DAY.saturating_mul(DEFAULT_DAYS);
/// A server's certificate starts this long before it is issued, for peers whose clocks are behind.
pub(super) const CLOCK_TOLERANCE: Duration = Duration::from_secs(3600);

#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    #[error("-days={0} is not between 1 and {MAX_DAYS}")]
    Validity(u32),
    #[error("Error creating the certificate: {0}")]
    Unusable(#[from] rcgen::Error),
}

/// A certificate and its private key, in PEM.
pub struct IssuedCertificate {
    pub certificate: String,
    pub key: String,
}

/// The holder of a certificate.
#[derive(Default)]
pub struct CertificateSubject {
    /// `KIND.DATACENTER.DOMAIN`.
    pub common_name: String,
    /// Names besides the common one and `localhost`.
    pub names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// Whether it accepts connections, as agents do and commands do not.
    pub is_agent: bool,
}

/// Creates an authority that may sign the `permitted` names and those below them; without any, all names.
pub fn create_authority(days: u32, permitted: &[&str]) -> Result<IssuedCertificate, IssueError> {
    let key = KeyPair::generate()?;
    Ok(IssuedCertificate {
        certificate: authority_params(valid_for(days)?, permitted).self_signed(&key)?.pem(),
        key: key.serialize_pem(),
    })
}

/// Creates the authority that follows a former one. Returns it with its certificate as signed by the former, by which agents
/// that trust only that one accept it.
pub fn create_successor(former: &str, former_key: &str) -> Result<(IssuedCertificate, String), IssueError> {
    let (_, of_former) = first_certificate(former)?;
    let mut validity = valid_for(DEFAULT_DAYS)?;
    // Hosts take the authority that ends later for the successor.
    validity.end = validity.end.max(of_former.end + Duration::from_secs(1));
    let mut params = authority_params(validity, &[]);
    let key = KeyPair::generate()?;
    let successor = IssuedCertificate { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
    // Nobody can renew it without the former key, so it has to be valid even if this clock is wrong.
    let validity = extend(of_former, SystemTime::now());
    (params.not_before, params.not_after) = (validity.start.into(), validity.end.into());
    Ok((successor, params.signed_by(&key, &issuer_in_pem(former, former_key)?)?.pem()))
}

/// Creates the certificate of a server, from an authority in PEM.
pub fn create_server_certificate(
    ca: &str,
    ca_key: &str,
    datacenter: &str,
    domain: &str,
) -> Result<IssuedCertificate, IssueError> {
    let issuer = issuer_in_pem(ca, ca_key)?;
    let common_name = format!("server.{datacenter}.{}", domain.trim_matches('.'));
    let subject = CertificateSubject { common_name, is_agent: true, ..CertificateSubject::default() };
    sign_new_key(&certificate_params(subject, extend(first_certificate(ca)?.1, SystemTime::now()))?, &issuer)
}

pub fn create_certificate(
    subject: CertificateSubject,
    days: u32,
    issuer: &Issuer<'_, KeyPair>,
) -> Result<IssuedCertificate, IssueError> {
    sign_new_key(&certificate_params(subject, valid_for(days)?)?, issuer)
}

fn sign_new_key(params: &CertificateParams, issuer: &Issuer<'_, KeyPair>) -> Result<IssuedCertificate, IssueError> {
    let key = KeyPair::generate()?;
    Ok(IssuedCertificate { certificate: params.signed_by(&key, issuer)?.pem(), key: key.serialize_pem() })
}

pub(super) fn certificate_params(
    subject: CertificateSubject,
    validity: ValidityPeriod,
) -> Result<CertificateParams, rcgen::Error> {
    let CertificateSubject { common_name, names, addresses, is_agent } = subject;
    let mut params = params_for(validity);
    let names = names.iter().map(String::as_str).chain([&common_name, "localhost"]);
    let addresses = addresses.into_iter().chain(is_agent.then_some(Ipv4Addr::LOCALHOST.into()));
    for name in names.map(|name| name.try_into().map(SanType::DnsName)).chain(addresses.map(SanType::IpAddress).map(Ok))
    {
        let name = name?;
        if !params.subject_alt_names.contains(&name) {
            params.subject_alt_names.push(name);
        }
    }
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.extended_key_usages.extend(is_agent.then_some(ExtendedKeyUsagePurpose::ServerAuth));
    Ok(params)
}

/// Prepares an authority for signing.
pub fn issuer(authority: &CertificateDer<'_>, key: KeyPair) -> Result<Issuer<'static, KeyPair>, rcgen::Error> {
    // `rcgen` panics on an empty part of a name, and on the identifier of an attribute that it cannot write again.
    let is_writable = |attribute: &AttributeTypeAndValue<'_>| {
        let arcs: Vec<u64> = attribute.attr_type().iter().into_iter().flatten().collect();
        matches!(arcs[..], [0..=2, 0..40, ..])
    };
    let is_usable = x509_parser::parse_x509_certificate(authority).is_ok_and(|(_, certificate)| {
        certificate.subject().iter().all(|part| part.iter().next().is_some_and(is_writable))
    });
    if is_usable { Issuer::from_ca_cert_der(authority, key) } else { Err(rcgen::Error::CouldNotParseCertificate) }
}

pub(super) fn issuer_in_pem(authority: &str, key: &str) -> Result<Issuer<'static, KeyPair>, rcgen::Error> {
    issuer(&first_certificate(authority)?.0, KeyPair::from_pem(key)?)
}

/// The first certificate of a text in PEM, with its dates.
pub fn first_certificate(pem: &str) -> Result<(CertificateDer<'static>, ValidityPeriod), rcgen::Error> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes());
    let certificate = certificate.map_err(|_| rcgen::Error::CouldNotParseCertificate)?;
    let validity = ValidityPeriod::of(&certificate).ok_or(rcgen::Error::CouldNotParseCertificate)?;
    Ok((certificate, validity))
}

pub(super) fn authority_params(validity: ValidityPeriod, permitted: &[&str]) -> CertificateParams {
    let mut params = params_for(validity);
    // A unique name distinguishes authorities that are trusted at the same time.
    params.distinguished_name.push(DnType::CommonName, format!("Usher Agent CA {:016x}", rand::random::<u64>()));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    if !permitted.is_empty() {
        let permitted_subtrees = permitted.iter().map(|name| GeneralSubtree::DnsName((*name).to_owned())).collect();
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }
    params
}

fn params_for(validity: ValidityPeriod) -> CertificateParams {
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (validity.start.into(), validity.end.into());
    // By default it follows from the key, which a renewal keeps. Browsers refuse a second certificate with the same number.
    params.serial_number = Some(rand::random::<[u8; 16]>().to_vec().into());
    params
}

fn valid_for(days: u32) -> Result<ValidityPeriod, IssueError> {
    if !(1..=MAX_DAYS).contains(&days) {
        return Err(IssueError::Validity(days));
    }
    let now = SystemTime::now();
    Ok(ValidityPeriod { start: now, end: now + DAY * days })
}

/// The shortest period that contains `validity` and the default lifetime from `now` on.
pub(super) fn extend(validity: ValidityPeriod, now: SystemTime) -> ValidityPeriod {
    // Verifiers refuse dates before 1970, where a host without a clock starts.
    let start = validity.start.min(now - CLOCK_TOLERANCE).max(UNIX_EPOCH);
    ValidityPeriod { start, end: validity.end.max(now + DEFAULT_LIFETIME) }
}
