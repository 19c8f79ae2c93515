//! Makes a recorded certificate valid today, so that tests with stored certificates pass on any date.

use std::{fs, path::Path};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use jiff::{SignedDuration, Timestamp};
use rcgen::{KeyPair, SigningKey as _};

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
/// The DER of a validity period up to its first time, which is a `UTCTime` of 13 bytes (RFC 5280 section 4.1.2.5).
const VALIDITY_START: [u8; 4] = [SEQUENCE, 30, 0x17, 13];
const TIME_BYTES: usize = 13;

/// Replaces the validity period of the certificate in a PEM file, and signs it again. All its other fields stay as they are.
pub fn reissue(certificate: &Path, issuer_key: &Path) {
    let pem = fs::read(certificate).expect("the certificate can be read");
    let der = x509_parser::pem::parse_x509_pem(&pem).expect("the file is PEM").1.contents;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).expect("the file has a certificate");
    let mut signed_part = parsed.tbs_certificate.as_ref().to_vec();
    let algorithm = &der[position(&der, &signed_part) + signed_part.len()..];
    let algorithm = &algorithm[..2 + usize::from(algorithm[1])];

    let not_before = position(&signed_part, &VALIDITY_START) + VALIDITY_START.len();
    let not_after = not_before + TIME_BYTES + 2;
    for (offset, days) in [(not_before, -1), (not_after, 365)] {
        let time = (Timestamp::now() + SignedDuration::from_hours(24 * days)).strftime("%Y%m%d%H%M%SZ").to_string();
        signed_part[offset..offset + TIME_BYTES].copy_from_slice(&time.as_bytes()[2..]);
    }

    let key =
        KeyPair::from_pem(&fs::read_to_string(issuer_key).expect("the key can be read")).expect("the file has a key");
    let signature = [&[0], &*key.sign(&signed_part).expect("the key signs")].concat();
    let reissued = der_element(SEQUENCE, &[&signed_part, algorithm, &der_element(BIT_STRING, &signature)].concat());
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(reissued));
    fs::write(certificate, pem).expect("the certificate can be written");
}

fn position(bytes: &[u8], part: &[u8]) -> usize {
    bytes.windows(part.len()).position(|window| window == part).expect("the certificate has this part")
}

fn der_element(tag: u8, content: &[u8]) -> Vec<u8> {
    let header = match u16::try_from(content.len()).expect("a certificate is below 64 KiB").to_be_bytes() {
        [0, short @ ..0x80] => vec![tag, short],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header, content].concat()
}
