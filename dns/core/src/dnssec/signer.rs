//! The active keys of a zone at a point in time, and the signatures they make.

use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::digest::{SHA256, digest};
use usher_catalog::signing_keys::SigningKey;

use super::key::{DnssecKey, EcdsaNonce, SIGNATURE};
use crate::wire::rtype;

/// Time between a key's DNSKEY record leaving the zone and the key's removal, in seconds: as long as resolvers cache
/// these records. Until then the key still signs, where its algorithm would otherwise be missing.
pub(crate) const KEYS_TTL: u32 = 3600;
/// Seconds in which a signature is reused: one day.
pub(crate) const PERIOD: u32 = 24 * 60 * 60;
/// Bytes of RRSIG data before the signer's name.
const FIXED: usize = 18;

/// Signs RRsets until the state of a key changes.
pub struct ZoneSigner {
    /// Unique in this process.
    pub(crate) id: u64,
    /// Key of the hash of RRsets, derived from the private keys. Without it nobody can construct two with the same hash.
    pub(crate) fingerprint_key: [u8; 16],
    /// Key-signing keys (KSK).
    key_signing_keys: Vec<(DnssecKey, IsActive)>,
    /// Zone-signing keys (ZSK).
    zone_signing_keys: Vec<(DnssecKey, IsActive)>,
    /// Keys that sign because no active ZSK has their algorithm: every RRset has a signature of each algorithm in the
    /// DNSKEY RRset (RFC 4035 2.2). After a change of algorithm this is the old KSK, while validators trust it.
    other_algorithm_keys: Vec<DnssecKey>,
    /// The time of the next key state change, in seconds since 1970.
    expires_at: Option<u64>,
}

/// Whether a ZSK signs, or a KSK has a DS record in the parent zone. Inactive keys are only published.
type IsActive = bool;

/// An RRset to sign.
pub(crate) struct UnsignedRrset<'c> {
    /// The zone's labels, lower case.
    pub(crate) zone: &'c [u8],
    /// The owner's labels, lower case.
    pub(crate) owner: &'c [u8],
    pub(crate) rtype: u16,
    pub(crate) ttl: u32,
    /// The RDATA of each record, sorted and without duplicates.
    pub(crate) data: &'c [&'c [u8]],
}

/// The time in which a signature is valid, in seconds since 1970 (RFC 4034 3.1.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SignatureValidity {
    pub(crate) inception: u32,
    pub(crate) expiration: u32,
}

impl SignatureValidity {
    /// From a day before the current period until a day after it. So clocks may be off by a day, and a recorded answer
    /// can be replayed no longer than that.
    pub(crate) fn of_period(now: u32) -> Self {
        let period_start = now - now % PERIOD;
        let [inception, expiration] = [period_start.wrapping_sub(PERIOD), period_start.wrapping_add(2 * PERIOD)];
        Self { inception, expiration }
    }
}

impl ZoneSigner {
    /// The state of each key at `now`, in seconds since 1970, or at the start of the earliest keys if that is later.
    /// `None` without a published KSK or an active ZSK.
    pub fn new(keys: &[SigningKey], now: u64) -> Option<Self> {
        Self::with_nonce(keys, now, EcdsaNonce::Random)
    }

    /// A signer that makes the same signatures on every server.
    pub(crate) fn deterministic(keys: &[SigningKey], now: u64) -> Option<Self> {
        Self::with_nonce(keys, now, EcdsaNonce::Derived)
    }

    fn with_nonce(keys: &[SigningKey], now: u64, nonce: EcdsaNonce) -> Option<Self> {
        static SIGNERS: AtomicU64 = AtomicU64::new(0);
        // Keys that were made while the leader's clock was ahead begin in the future. No others can sign until then.
        let first_active =
            |is_ksk: bool| keys.iter().filter(|key| key.signs_keys == is_ksk).map(|key| key.active).min();
        let now = now.max(first_active(true)?).max(first_active(false)?);
        let mut key_signing = Vec::new();
        let mut zone_signing = Vec::new();
        let mut other_algorithm_keys: Vec<DnssecKey> = Vec::new();
        let is_past = |time: Option<u64>| time.is_some_and(|time| time <= now);
        let is_signing = |key: &SigningKey| key.published <= now && !is_past(key.removed);
        let is_active = |key: &SigningKey| key.active <= now && !is_past(key.retired);
        let has_active_key = |algorithm: u8| {
            keys.iter().any(|key| !key.signs_keys && key.algorithm == algorithm && is_signing(key) && is_active(key))
        };
        let leaves_zone = |key: &SigningKey| key.removed.map(|removed| removed.saturating_sub(KEYS_TTL.into()));
        for stored in keys.iter().filter(|key| is_signing(key)) {
            let Some(key) = DnssecKey::new(stored, nonce) else {
                tracing::error!(algorithm = stored.algorithm, "a DNSSEC key is not supported by this version");
                continue;
            };
            let signs_algorithm = other_algorithm_keys.iter().any(|other| other.algorithm == key.algorithm);
            if !has_active_key(stored.algorithm) && !signs_algorithm {
                other_algorithm_keys.extend(DnssecKey::new(stored, nonce));
            }
            if !is_past(leaves_zone(stored)) {
                if stored.signs_keys { &mut key_signing } else { &mut zone_signing }.push((key, is_active(stored)));
            }
        }
        let times =
            keys.iter().flat_map(|it| [Some(it.published), Some(it.active), it.retired, leaves_zone(it), it.removed]);
        let expires_at = times.flatten().filter(|time| *time > now).min();
        let signs = !key_signing.is_empty() && zone_signing.iter().any(|(_, active)| *active);
        let secrets: String = keys.iter().map(|key| key.secret.reveal()).collect();
        let fingerprint_key = *digest(&SHA256, secrets.as_bytes()).as_ref().first_chunk()?;
        signs.then(|| Self {
            fingerprint_key,
            id: SIGNERS.fetch_add(1, Ordering::Relaxed),
            key_signing_keys: key_signing,
            zone_signing_keys: zone_signing,
            other_algorithm_keys,
            expires_at,
        })
    }

    /// The time at which a new signer is needed, in seconds since 1970.
    pub fn expires_at(&self) -> Option<u64> {
        self.expires_at
    }

    /// The RDATA of the DNSKEY records, or with `active_ksks_only` of the CDNSKEY records.
    pub(crate) fn dnskeys(&self, active_ksks_only: bool) -> impl Iterator<Item = &[u8]> {
        let zone_signing = self.zone_signing_keys.iter().filter(move |_| !active_ksks_only);
        let key_signing = self.key_signing_keys.iter().filter(move |(_, active)| *active || !active_ksks_only);
        key_signing.chain(zone_signing).map(|(key, _)| key.record.as_slice())
    }

    /// The RDATA of the DS records for `zone` (labels).
    pub(crate) fn ds_records(&self, zone: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        self.key_signing_keys.iter().filter(|(_, active)| *active).map(move |(key, _)| key.ds_rdata(zone))
    }

    /// The RDATA of the RRset's signatures, concatenated. All have the same length.
    pub(crate) fn sign(&self, covered: &UnsignedRrset<'_>, validity: SignatureValidity) -> Vec<u8> {
        self.keys_of_type(covered.rtype).filter_map(|key| signature(key, covered, validity)).flatten().collect()
    }

    /// The keys that sign RRsets of a type.
    pub(crate) fn keys_of_type(&self, rtype: u16) -> impl Iterator<Item = &DnssecKey> {
        let signs_keys = matches!(rtype, rtype::DNSKEY | rtype::CDS | rtype::CDNSKEY);
        let key_signing = self.key_signing_keys.iter().filter(move |_| signs_keys).map(|(key, _)| key);
        key_signing.chain(self.keys_of_data().filter(move |_| !signs_keys))
    }

    /// The keys that sign all RRsets but those of the keys.
    fn keys_of_data(&self) -> impl Iterator<Item = &DnssecKey> {
        let active = self.zone_signing_keys.iter().filter(|(_, active)| *active).map(|(key, _)| key);
        active.chain(&self.other_algorithm_keys)
    }

    /// The number of signatures of an RRset that is not one of keys.
    pub(crate) fn signatures_of_data(&self) -> usize {
        self.keys_of_data().count()
    }
}

/// Bytes of the RDATA of each signature in `zone` (labels).
pub(crate) fn signature_length(zone: &[u8]) -> usize {
    FIXED + zone.len() + 1 + SIGNATURE
}

/// The RRSIG data (RFC 4034 3.1 and 3.1.8.1).
fn signature(key: &DnssecKey, covered: &UnsignedRrset<'_>, validity: SignatureValidity) -> Option<Vec<u8>> {
    let UnsignedRrset { zone, owner, rtype, ttl, data } = covered;
    let mut record = Vec::with_capacity(signature_length(zone));
    record.extend(rtype.to_be_bytes());
    record.extend([key.algorithm, labels(owner)]);
    record.extend(ttl.to_be_bytes());
    record.extend(validity.expiration.to_be_bytes());
    record.extend(validity.inception.to_be_bytes());
    record.extend(key.tag.to_be_bytes());
    record.extend(*zone);
    record.push(0);
    let mut signed = record.clone();
    for data in *data {
        signed.extend(*owner);
        signed.push(0);
        signed.extend(rtype.to_be_bytes());
        signed.extend(crate::wire::IN.to_be_bytes());
        signed.extend(ttl.to_be_bytes());
        signed.extend(u16::try_from(data.len()).ok()?.to_be_bytes());
        signed.extend(*data);
    }
    record.extend(key.sign(&signed)?);
    Some(record)
}

/// The number of labels of a name, without the `*` of a wildcard (RFC 4034 3.1.3).
fn labels(name: &[u8]) -> u8 {
    let mut at = if name.starts_with(b"\x01*") { 2 } else { 0 };
    let mut count = 0;
    while let Some(length) = name.get(at) {
        at += 1 + usize::from(*length);
        count += 1;
    }
    count
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use usher_catalog::acl::Secret;

    use super::*;

    const DAY: u64 = 24 * 60 * 60;

    /// A key that is published, active, retired and removed on these days.
    fn key(algorithm: u8, signs_keys: bool, times: [Option<u64>; 4]) -> SigningKey {
        use aws_lc_rs::{
            rand::SystemRandom,
            signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair},
        };
        let random = SystemRandom::new();
        let pair = match algorithm {
            13 => EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random),
            _ => Ed25519KeyPair::generate_pkcs8(&random),
        };
        let [published, active, retired, removed] = times.map(|day| day.map(|day| day * DAY));
        let (published, active) = (published.unwrap_or_default(), active.unwrap_or_default());
        let secret = Secret::new(STANDARD.encode(pair.unwrap()));
        SigningKey { algorithm, signs_keys, secret, published, active, retired, removed }
    }

    #[test]
    fn servers_with_the_same_keys_make_the_same_signatures() {
        for algorithm in [13, 15] {
            let keys = [true, false].map(|signs_keys| key(algorithm, signs_keys, [None; 4]));
            let covered = UnsignedRrset { zone: b"", owner: b"", rtype: rtype::A, ttl: 0, data: &[&[1, 2, 3, 4]] };
            let validity = SignatureValidity::of_period(0);
            let sign = || ZoneSigner::deterministic(&keys, 0).unwrap().sign(&covered, validity);
            assert_eq!((sign().len(), sign()), (signature_length(b""), sign()), "algorithm {algorithm}");
        }
    }

    #[test]
    fn the_earliest_keys_sign_before_their_time() {
        let keys = [
            key(13, true, [Some(5), Some(5), None, None]),
            key(13, false, [Some(5), Some(5), Some(35), Some(36)]),
            key(13, false, [Some(34), Some(35), None, None]),
        ];
        let signer = ZoneSigner::new(&keys, 4 * DAY).unwrap();
        assert_eq!((signer.dnskeys(false).count(), signer.signatures_of_data()), (2, 1));
        assert_eq!(signer.expires_at(), Some(34 * DAY));
    }

    #[test]
    fn every_algorithm_among_the_keys_signs() {
        // The algorithm is changed on day 5. Its KSK stays until day 41, its ZSK until day 7.
        let keys = [
            key(13, true, [Some(0), Some(0), Some(6), Some(41)]),
            key(13, false, [Some(0), Some(0), Some(6), Some(7)]),
            key(15, true, [Some(5), Some(5), None, None]),
            key(15, false, [Some(5), Some(5), None, None]),
        ];
        let algorithms = |time: u64| {
            let signer = ZoneSigner::new(&keys, time).unwrap();
            let covered = UnsignedRrset { zone: b"", owner: b"\x01*", rtype: rtype::A, ttl: 0, data: &[&[1, 2, 3, 4]] };
            let signatures = signer.sign(&covered, SignatureValidity::of_period(u32::try_from(time).unwrap()));
            let mut signing: Vec<u8> = signatures.chunks(signature_length(b"")).map(|it| it[2]).collect();
            assert_eq!(signing.len(), signer.signatures_of_data());
            assert!(signatures.chunks(signature_length(b"")).all(|it| it[3] == 0), "a wildcard is no label");
            signing.sort_unstable();
            let mut published: Vec<u8> = signer.dnskeys(false).map(|record| record[3]).collect();
            published.sort_unstable();
            published.dedup();
            (published, signing)
        };
        assert_eq!(algorithms(4 * DAY), (vec![13], vec![13]));
        for day in [5, 6, 7, 40] {
            assert_eq!(algorithms(day * DAY), (vec![13, 15], vec![13, 15]), "day {day}");
        }
        assert_eq!(algorithms(41 * DAY - 60), (vec![15], vec![13, 15]), "cached keys still have both");
        assert_eq!(algorithms(41 * DAY), (vec![15], vec![15]));
    }
}
