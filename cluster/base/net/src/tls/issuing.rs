//! Creates certificate authorities, and the certificates of agents and commands.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, SanType,
};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::x509::AttributeTypeAndValue;

/// Default validity of an authority in days. It also applies to the certificates of a secured agent.
pub const DEFAULT_DAYS: u32 = 1825;
/// Certificates cannot have dates after the year 9999.
const MAX_DAYS: u32 = 365 * 1000;
const DAY: Duration = Duration::from_secs(24 * 3600);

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
        certificate: authority_params(days, permitted)?.self_signed(&key)?.pem(),
        key: key.serialize_pem(),
    })
}

/// Creates the authority that follows a former one. Returns it with its certificate as signed by the former, by which agents
/// that trust only that one accept it.
pub fn create_successor(former: &str, former_key: &str) -> Result<(IssuedCertificate, String), IssueError> {
    let former = issuer_in_pem(former, former_key)?;
    let params = authority_params(DEFAULT_DAYS, &[])?;
    let key = KeyPair::generate()?;
    let successor = IssuedCertificate { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
    Ok((successor, params.signed_by(&key, &former)?.pem()))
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
    create_certificate(
        CertificateSubject { common_name, is_agent: true, ..CertificateSubject::default() },
        DEFAULT_DAYS,
        &issuer,
    )
}

pub fn create_certificate(
    subject: CertificateSubject,
    days: u32,
    issuer: &Issuer<'_, KeyPair>,
) -> Result<IssuedCertificate, IssueError> {
    let CertificateSubject { common_name, names, addresses, is_agent } = subject;
    let mut params = valid_for(days)?;
    for name in names.iter().map(String::as_str).chain([&common_name, "localhost"]) {
        params.subject_alt_names.push(SanType::DnsName(name.try_into()?));
    }
    let addresses = addresses.into_iter().chain(is_agent.then_some(Ipv4Addr::LOCALHOST.into()));
    params.subject_alt_names.extend(addresses.map(SanType::IpAddress));
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.extended_key_usages.extend(is_agent.then_some(ExtendedKeyUsagePurpose::ServerAuth));
    let key = KeyPair::generate()?;
    Ok(IssuedCertificate { certificate: params.signed_by(&key, issuer)?.pem(), key: key.serialize_pem() })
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

fn issuer_in_pem(authority: &str, key: &str) -> Result<Issuer<'static, KeyPair>, rcgen::Error> {
    let authority = CertificateDer::from_pem_slice(authority.as_bytes());
    issuer(&authority.map_err(|_| rcgen::Error::CouldNotParseCertificate)?, KeyPair::from_pem(key)?)
}

fn authority_params(days: u32, permitted: &[&str]) -> Result<CertificateParams, IssueError> {
    let mut params = valid_for(days)?;
    // A unique name distinguishes authorities that are trusted at the same time.
    params.distinguished_name.push(DnType::CommonName, format!("Usher Agent CA {:016x}", rand::random::<u64>()));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    if !permitted.is_empty() {
        let permitted_subtrees = permitted.iter().map(|name| GeneralSubtree::DnsName((*name).to_owned())).collect();
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }
    Ok(params)
}

fn valid_for(days: u32) -> Result<CertificateParams, IssueError> {
    if !(1..=MAX_DAYS).contains(&days) {
        return Err(IssueError::Validity(days));
    }
    let mut params = CertificateParams::default();
    let now = SystemTime::now();
    (params.not_before, params.not_after) = (now.into(), (now + DAY * days).into());
    Ok(params)
}
