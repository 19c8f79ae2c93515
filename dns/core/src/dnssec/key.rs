//! A DNSSEC key: its DNSKEY and DS records, and its signatures.

use aws_lc_rs::{
    digest::{SHA256, digest},
    encoding::{AsBigEndian as _, EcPrivateKeyBin},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use p256::ecdsa::{Signature, SigningKey as DeterministicKeyPair, signature::Signer as _};
use usher_catalog::signing_keys::SigningKey;

/// Bytes of a signature, the same for both algorithms.
pub(crate) const SIGNATURE: usize = 64;
/// ECDSA with curve P-256 and SHA-256 (RFC 6605).
const P256: u8 = 13;
/// Ed25519 (RFC 8080).
const ED25519: u8 = 15;
/// The Zone Key flag (RFC 4034 2.1.1).
const ZONE: u16 = 256;
/// The Secure Entry Point flag of a key-signing key.
const ENTRY_POINT: u16 = 1;
/// The protocol field, which has no other value (RFC 4034 2.1.2).
const PROTOCOL: u8 = 3;
/// The digest type of DS records: SHA-256 (RFC 4509).
const DIGEST: u8 = 2;

/// A key pair ready to sign.
pub(crate) struct DnssecKey {
    pair: SigningKeyPair,
    pub(crate) record: Vec<u8>,
    pub(crate) algorithm: u8,
    /// The key tag (RFC 4034 appendix B).
    pub(crate) tag: u16,
}

/// The source of the secret number that each ECDSA signature needs. Ed25519 always derives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EcdsaNonce {
    /// The random number generator. This is several times as fast.
    Random,
    /// The key and the signed data (RFC 6979), so that every server makes the same signature.
    Derived,
}

enum SigningKeyPair {
    P256(EcdsaKeyPair),
    DeterministicP256(Box<DeterministicKeyPair>),
    Ed25519(Ed25519KeyPair),
}

impl DnssecKey {
    /// `None` if the algorithm is unknown or the secret is malformed.
    pub(crate) fn new(key: &SigningKey, nonce: EcdsaNonce) -> Option<Self> {
        let secret = STANDARD.decode(key.secret.reveal()).ok()?;
        let (pair, public) = match key.algorithm {
            P256 => {
                let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &secret).ok()?;
                // Without the leading byte that marks an uncompressed point (RFC 6605 section 4).
                let public = pair.public_key().as_ref().get(1..)?.to_vec();
                let pair = match nonce {
                    EcdsaNonce::Random => SigningKeyPair::P256(pair),
                    EcdsaNonce::Derived => {
                        let secret: EcPrivateKeyBin<'_> = pair.private_key().as_be_bytes().ok()?;
                        let pair = DeterministicKeyPair::from_slice(secret.as_ref()).ok()?;
                        SigningKeyPair::DeterministicP256(Box::new(pair))
                    }
                };
                (pair, public)
            }
            ED25519 => {
                let pair = Ed25519KeyPair::from_pkcs8(&secret).ok()?;
                let public = pair.public_key().as_ref().to_vec();
                (SigningKeyPair::Ed25519(pair), public)
            }
            _ => return None,
        };
        let flags = ZONE | if key.signs_keys { ENTRY_POINT } else { 0 };
        let mut record = flags.to_be_bytes().to_vec();
        record.extend([PROTOCOL, key.algorithm]);
        record.extend(public);
        Some(Self { pair, algorithm: key.algorithm, tag: tag(&record), record })
    }

    /// Signs `bytes`.
    pub(crate) fn sign(&self, bytes: &[u8]) -> Option<[u8; SIGNATURE]> {
        let signature = match &self.pair {
            SigningKeyPair::DeterministicP256(pair) => {
                let signature: Signature = pair.try_sign(bytes).ok()?;
                return signature.to_bytes().as_slice().try_into().ok();
            }
            SigningKeyPair::P256(pair) => pair.sign(&SystemRandom::new(), bytes).ok()?,
            SigningKeyPair::Ed25519(pair) => pair.sign(bytes),
        };
        signature.as_ref().try_into().ok()
    }

    /// The RDATA of the DS record for the zone above `zone` (labels) (RFC 4034 section 5).
    pub(crate) fn ds_rdata(&self, zone: &[u8]) -> Vec<u8> {
        let mut digest_input = zone.to_ascii_lowercase();
        digest_input.push(0);
        digest_input.extend(&self.record);
        let mut data = self.tag.to_be_bytes().to_vec();
        data.extend([self.algorithm, DIGEST]);
        data.extend(digest(&SHA256, &digest_input).as_ref());
        data
    }
}

fn tag(record: &[u8]) -> u16 {
    let words = record.chunks(2).map(|pair| match pair {
        [high, low] => u32::from(u16::from_be_bytes([*high, *low])),
        [high] => u32::from(*high) << 8,
        _ => 0,
    });
    let sum: u32 = words.sum();
    (sum + (sum >> 16)) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    // The key of RFC 4034 5.4. Its DS record there has the tag.
    #[test]
    fn tags_are_those_of_the_rfc() {
        let public = "AQOeiiR0GOMYkDshWoSKz9XzfwJr1AYtsmx3TGkJaNXVbfi/2pHm822aJ5iI9BMzNXxeYCmZDRD99WYwYqUSdjMmmAph\
                      XdvxegXd/M5+X7OrzKBaMbCVdFLUUh6DhweJBjEVv5f2wwjM9XzcnOf+EPbtG9DMBmADjFDc2w/rljwvFw==";
        let mut record = vec![1, 0, 3, 5];
        record.extend(STANDARD.decode(public).unwrap());
        assert_eq!(tag(&record), 60485);
    }
}
