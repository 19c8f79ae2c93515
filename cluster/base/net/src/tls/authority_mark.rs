//! Server certificates that are marked as an authority's, as `openssl req -x509` makes them. Go and OpenSSL accept them,
//! webpki does not. So webpki gets a copy without the mark, and the issuer's signature is verified for the original.

use rustls::{
    Error, RootCertStore,
    client::verify_server_cert_signed_by_trust_anchor,
    pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime},
    server::ParsedCertificate,
};
use x509_parser::{oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS, parse_x509_certificate};

/// `BOOLEAN TRUE` in DER.
const MARK: [u8; 3] = [1, 1, 0xff];

/// Verifies the chain of a certificate with the mark.
pub(super) fn verify_marked(
    certificate: &CertificateDer<'_>,
    roots: &RootCertStore,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Result<(), Error> {
    let bad_encoding = || Error::from(rustls::CertificateError::BadEncoding);
    let copy = CertificateDer::from(without_mark(certificate).ok_or_else(bad_encoding)?);
    let signed_part = |der| parse_x509_certificate(der).map(|(_, parsed)| parsed.tbs_certificate.as_ref().to_vec());
    let (Ok(original), Ok(changed)) = (signed_part(certificate), signed_part(&copy)) else {
        return Err(bad_encoding());
    };
    let verifiers =
        algorithms.iter().map(|inner| OriginalVerifier { inner: *inner, original: &original, changed: &changed });
    let verifiers: Vec<_> = verifiers.collect();
    let algorithms: Vec<&dyn SignatureVerificationAlgorithm> = verifiers.iter().map(|it| it as _).collect();
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(&copy)?,
        roots,
        intermediates,
        now,
        &algorithms,
    )
}

/// A copy in which the one byte differs that says `CA:TRUE`.
fn without_mark(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let constraints = parsed.get_extension_unique(&OID_X509_EXT_BASIC_CONSTRAINTS).ok()??.value;
    // The mark is the first value of a short sequence.
    let start = certificate.subslice_range(constraints)?.start + 2;
    let mut copy = certificate.to_vec();
    *copy.get_mut(start..start + MARK.len()).filter(|found| **found == MARK)?.last_mut()? = 0;
    Some(copy)
}

/// Verifies a signature for the original, where webpki asks for the copy.
#[derive(Debug)]
struct OriginalVerifier<'a> {
    inner: &'a dyn SignatureVerificationAlgorithm,
    original: &'a [u8],
    changed: &'a [u8],
}

impl SignatureVerificationAlgorithm for OriginalVerifier<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.inner.verify_signature(
            public_key,
            if message == self.changed { self.original } else { message },
            signature,
        )
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
