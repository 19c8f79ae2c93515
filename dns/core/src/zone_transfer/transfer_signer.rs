//! Signs the records of a transferred zone, with equal signatures on every server: a secondary may ask one server for
//! the changes since a version that it has from another.
//!
//! So a signature follows from the revision alone. The catalog has the keys, and the time as of which the servers sign.
//! The leader renews this time every few hours (`usher_cluster::leader`), and each time a part of the names gets new
//! signatures.
//!
//! ECDSA signatures are deterministic (RFC 6979). The library that signs answers cannot do that, and this one takes
//! several times as long, so each has its own.

use std::hash::Hasher as _;

use aws_lc_rs::digest::{Context, SHA256};
use siphasher::sip::SipHasher13;
use usher_invariant::DebugUnwrap as _;

use super::records::{RecordFields, SortedRecords};
use crate::{
    answer::AnswerContext,
    dnssec::{
        canonical::{lower_names, order_key},
        signer::{KEYS_TTL, SignatureValidity, UnsignedRrset, ZoneSigner, signature_length},
    },
    wire::rtype,
};

const DAY: u32 = 24 * 60 * 60;
/// Time after which the signatures of a name are renewed, in seconds.
const RENEWAL: u32 = 7 * DAY;
/// Maximum time in seconds for which a secondary may answer without a refresh, as far as signatures cover it.
const MAX_EXPIRE: u32 = 365 * DAY;

/// A hash of everything that a signature depends on.
pub(super) type SignatureFingerprint = [u8; 32];

/// Signs the zone at one revision.
pub(super) struct TransferSigner {
    signer: ZoneSigner,
    /// The time as of which it signs, in seconds since 1970.
    signed_at: u32,
    /// The zone's labels, lower case.
    origin: Vec<u8>,
    /// The labels of the delegated zones.
    delegations: Vec<Vec<u8>>,
    pub(super) terms: SigningTerms,
}

/// Settings and keys that all signatures depend on. If they change, every name is looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SigningTerms {
    /// Index of the last change of the keys, or of the time as of which the servers sign.
    keys_index: u64,
    /// For how long a secondary answers without a refresh, in seconds.
    expire: u32,
    negative_ttl: u32,
    /// The order keys of the delegated zones.
    cuts: Vec<Vec<u8>>,
}

/// An RRset with its data in canonical form.
pub(super) struct CanonicalRrset {
    pub(super) rtype: u16,
    pub(super) ttl: u32,
    /// Sorted and without duplicates.
    pub(super) data: Vec<Vec<u8>>,
}

impl TransferSigner {
    /// The signer of the zone `origin` at a revision. `None` until the leader has written keys and time.
    pub(super) fn new(context: &AnswerContext<'_>, origin: &[u8]) -> Option<Self> {
        let keys = context.catalog.signing_keys().filter(|keys| keys.transfers_signed_at > 0)?;
        let soa = context.config.policy.soa;
        let delegations: Vec<Vec<u8>> = context.config.cuts_below(origin).map(<[u8]>::to_vec).collect();
        let terms = SigningTerms {
            keys_index: keys.index,
            expire: soa.expire.min(MAX_EXPIRE),
            negative_ttl: soa.min_ttl,
            cuts: delegations.iter().map(|cut| order_key(cut)).collect(),
        };
        Some(Self {
            signer: ZoneSigner::deterministic(&keys.keys, keys.transfers_signed_at)?,
            // The times in signatures have 32 bits and wrap.
            signed_at: keys.transfers_signed_at as u32,
            origin: origin.to_vec(),
            delegations,
            terms,
        })
    }

    /// TTL of NSEC records.
    pub(super) fn negative_ttl(&self) -> u32 {
        self.terms.negative_ttl
    }

    /// Whether a name is that of a delegated zone, by its order key.
    pub(super) fn is_delegation(&self, key: &[u8]) -> bool {
        self.terms.cuts.iter().any(|cut| cut == key)
    }

    /// Whether a name is in a delegated zone. Its records are glue, which is not signed.
    pub(super) fn is_glue(&self, key: &[u8]) -> bool {
        self.terms.cuts.iter().any(|cut| key.len() > cut.len() && key.starts_with(cut))
    }

    /// The records that only a signed zone has: its keys, and the DS records of the zones that it delegates.
    pub(super) fn key_records(&self) -> SortedRecords {
        let record = |owner: &[u8], rtype, data: &[u8]| RecordFields { rtype, ttl: KEYS_TTL, data }.encode(owner);
        let at_apex = |rtype| move |data: &[u8]| record(&self.origin, rtype, data);
        let mut records: Vec<Vec<u8>> = self.signer.dnskeys(false).map(at_apex(rtype::DNSKEY)).collect();
        records.extend(self.signer.dnskeys(true).map(at_apex(rtype::CDNSKEY)));
        records.extend(self.signer.ds_records(&self.origin).map(|data| record(&self.origin, rtype::CDS, &data)));
        for zone in &self.delegations {
            records.extend(self.signer.ds_records(zone).map(|data| record(zone, rtype::DS, &data)));
        }
        SortedRecords::new(records.iter().map(Vec::as_slice).collect())
    }

    /// The RRSIG records of an RRset of `owner` (labels, lower case).
    pub(super) fn sign(&self, owner: &[u8], rrset: &CanonicalRrset) -> Vec<Vec<u8>> {
        let CanonicalRrset { rtype, ttl, data } = rrset;
        let data: Vec<&[u8]> = data.iter().map(Vec::as_slice).collect();
        let unsigned = UnsignedRrset { zone: &self.origin, owner, rtype: *rtype, ttl: *ttl, data: &data };
        let signatures = self.signer.sign(&unsigned, self.validity(owner));
        let record = |data| RecordFields { rtype: rtype::RRSIG, ttl: *ttl, data }.encode(owner);
        signatures.chunks(signature_length(&self.origin)).map(record).collect()
    }

    /// The RRSIG records of the SOA record.
    pub(super) fn sign_soa(&self, soa: &[u8]) -> SortedRecords {
        let Some(RecordFields { rtype, ttl, data }) = RecordFields::of(soa) else { return SortedRecords::default() };
        let mut data = data.to_vec();
        lower_names(rtype, &mut data);
        let signatures = self.sign(&self.origin, &CanonicalRrset { rtype, ttl, data: vec![data] });
        SortedRecords::new(signatures.iter().map(Vec::as_slice).collect())
    }

    /// The fingerprint of an RRset's signatures.
    pub(super) fn fingerprint(&self, owner: &[u8], rrset: &CanonicalRrset) -> SignatureFingerprint {
        let mut hash = Context::new(&SHA256);
        let SignatureValidity { inception, expiration } = self.validity(owner);
        [inception, expiration, rrset.ttl].iter().for_each(|number| hash.update(&number.to_be_bytes()));
        let keys = self.signer.keys_of_type(rrset.rtype).map(|key| key.record.as_slice());
        for part in keys.chain([&[][..]]).chain(rrset.data.iter().map(Vec::as_slice)) {
            hash.update(&part.len().to_be_bytes());
            hash.update(part);
        }
        hash.finish().as_ref().try_into().debug_unwrap()
    }

    /// The time in which the signatures of a name (labels, lower case) are valid. It begins at another time for each
    /// name, so that few are renewed at once. A copy's signatures are valid for longer than a secondary answers from it.
    fn validity(&self, owner: &[u8]) -> SignatureValidity {
        let mut hasher = SipHasher13::new();
        hasher.write(owner);
        let phase = (hasher.finish() % u64::from(RENEWAL)) as u32;
        let start = self.signed_at.wrapping_sub(self.signed_at.wrapping_sub(phase) % RENEWAL);
        SignatureValidity {
            // Clocks may be off by a day.
            inception: start.wrapping_sub(DAY),
            expiration: start.wrapping_add(RENEWAL + self.terms.expire + 2 * DAY),
        }
    }
}
