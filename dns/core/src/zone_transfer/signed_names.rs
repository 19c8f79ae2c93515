//! The names of a signed copy, each with its signatures and its NSEC record. Together these records form a chain through
//! the whole zone, which proves what does not exist (RFC 4035 section 2).
//!
//! After a change only the affected names are signed again: those whose records have changed, and the names before them
//! in the chain. The signatures of unchanged RRsets are kept.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use usher_invariant::DebugUnwrap as _;

use super::{
    records::{RecordFields, SortedRecords, each, name},
    transfer_signer::{CanonicalRrset, SignatureFingerprint, SigningTerms, TransferSigner},
    zone_diff::ZoneDiff,
};
use crate::{
    dnssec::canonical::{lower_names, order_key},
    record_types::add_type_bitmap,
    wire::rtype,
};

/// The order key of a name.
pub(super) type NameKey = Arc<[u8]>;

/// All names of a zone in canonical order.
#[derive(Default)]
pub(super) struct SignedNames {
    names: BTreeMap<NameKey, SignedName>,
    /// The terms of the last update.
    terms: Option<SigningTerms>,
}

/// Fingerprints of signatures, with the types they cover.
type Fingerprints = Vec<(u16, SignatureFingerprint)>;

/// A name with its records.
struct SignedName {
    /// Its labels, lower case.
    owner: Box<[u8]>,
    /// Its records without signatures, and without SOA.
    records: SortedRecords,
    /// The fingerprints of its signed RRsets.
    fingerprints: Fingerprints,
    /// Its RRSIG and NSEC records.
    signatures: SortedRecords,
}

impl SignedNames {
    /// Applies changes of the unsigned records. Returns the RRSIG and NSEC records of the names where these differ now.
    pub(super) fn update(&mut self, changes: &ZoneDiff, signer: &TransferSigner) -> Vec<(NameKey, SortedRecords)> {
        let mut affected = self.apply(changes);
        let previous: Vec<NameKey> = affected.iter().filter_map(|key| self.previous(key, signer)).collect();
        affected.extend(previous);
        if self.terms.as_ref() != Some(&signer.terms) {
            self.terms = Some(signer.terms.clone());
            affected.extend(self.names.keys().cloned());
        }
        let mut updated = Vec::new();
        for key in affected {
            let Some((fingerprints, signatures)) = self.sign(&key, signer) else {
                updated.push((key, SortedRecords::default()));
                continue;
            };
            let Some(name) = self.names.get_mut(&key) else { continue };
            name.fingerprints = fingerprints;
            if name.signatures != signatures {
                name.signatures = signatures.clone();
                updated.push((key, signatures));
            }
        }
        updated
    }

    /// Adds and removes records. Returns the names concerned.
    fn apply(&mut self, changes: &ZoneDiff) -> BTreeSet<NameKey> {
        let mut by_name: BTreeMap<&[u8], [BTreeSet<&[u8]>; 2]> = BTreeMap::new();
        for (records, at) in [(&changes.removed, 0), (&changes.added, 1)] {
            for record in each(records) {
                let sets = by_name.entry(name(record).debug_unwrap()).or_default();
                sets.get_mut(at).into_iter().for_each(|set| _ = set.insert(record));
            }
        }
        let mut concerned = BTreeSet::new();
        for (owner, [removed, added]) in by_name {
            let owner = owner.trim_suffix(&[0]).to_ascii_lowercase();
            let key = NameKey::from(order_key(&owner));
            let entry = self.names.entry(key.clone()).or_insert_with(|| SignedName::new(owner));
            let kept = entry.records.iter().filter(|record| !removed.contains(record));
            entry.records = SortedRecords::new(kept.chain(added).collect());
            if entry.records.bytes().is_empty() {
                self.names.remove(&key);
            }
            concerned.insert(key);
        }
        concerned
    }

    /// The name before `key` in the chain. Before the apex is the last one, whose record does not change with it.
    fn previous(&self, key: &NameKey, signer: &TransferSigner) -> Option<NameKey> {
        let before = self.names.range::<NameKey, _>((Unbounded, Excluded(key))).rev();
        before.map(|(key, _)| key).find(|key| !signer.is_glue(key)).cloned()
    }

    /// The labels of the name after `key` in the chain. After the last one is the apex, the first.
    fn next_owner(&self, key: &NameKey, signer: &TransferSigner) -> Option<&[u8]> {
        let after = self.names.range::<NameKey, _>((Excluded(key), Unbounded));
        let next = after.chain(&self.names).find(|(key, _)| !signer.is_glue(key));
        next.map(|(_, name)| &*name.owner)
    }

    /// The signatures and the NSEC record of a name; `None` if there is no such name.
    fn sign(&self, key: &NameKey, signer: &TransferSigner) -> Option<(Fingerprints, SortedRecords)> {
        let name = self.names.get(key)?;
        if signer.is_glue(key) {
            return Some(Default::default());
        }
        let mut rrsets = name.rrsets();
        let is_apex = self.names.first_key_value().is_some_and(|(first, _)| first == key);
        let mut types: BTreeSet<u16> = rrsets.iter().map(|rrset| rrset.rtype).collect();
        types.extend([rtype::RRSIG, rtype::NSEC].into_iter().chain(is_apex.then_some(rtype::SOA)));
        if signer.is_delegation(key) {
            // The NS records of a delegated zone belong to it, and only their copies are here (RFC 4035 section 2.2).
            types.retain(|rtype| matches!(*rtype, rtype::NS | rtype::DS | rtype::RRSIG | rtype::NSEC));
            rrsets.retain(|rrset| rrset.rtype == rtype::DS);
        }
        let mut nsec = self.next_owner(key, signer)?.to_vec();
        nsec.push(0);
        add_type_bitmap(types.iter().copied(), &mut nsec);
        let record = RecordFields { rtype: rtype::NSEC, ttl: signer.negative_ttl(), data: &nsec }.encode(&name.owner);
        rrsets.push(CanonicalRrset { rtype: rtype::NSEC, ttl: signer.negative_ttl(), data: vec![nsec] });
        let mut fingerprints = Vec::with_capacity(rrsets.len());
        let mut records = vec![record];
        for rrset in &rrsets {
            let fingerprint = (rrset.rtype, signer.fingerprint(&name.owner, rrset));
            if name.fingerprints.contains(&fingerprint) {
                records.extend(name.signatures_of(rrset.rtype).map(<[u8]>::to_vec));
            } else {
                records.extend(signer.sign(&name.owner, rrset));
            }
            fingerprints.push(fingerprint);
        }
        Some((fingerprints, SortedRecords::new(records.iter().map(Vec::as_slice).collect())))
    }
}

impl SignedName {
    fn new(owner: Vec<u8>) -> Self {
        let records = SortedRecords::default();
        let signatures = SortedRecords::default();
        Self { owner: owner.into(), records, fingerprints: Vec::new(), signatures }
    }

    /// Its records by type.
    fn rrsets(&self) -> Vec<CanonicalRrset> {
        let mut by_type: BTreeMap<u16, (u32, BTreeSet<Vec<u8>>)> = BTreeMap::new();
        for record in self.records.iter().filter_map(RecordFields::of) {
            let mut data = record.data.to_vec();
            lower_names(record.rtype, &mut data);
            let (ttl, all) = by_type.entry(record.rtype).or_insert((record.ttl, BTreeSet::new()));
            *ttl = record.ttl.min(*ttl);
            all.insert(data);
        }
        let rrset = |(rtype, (ttl, data)): (_, (_, BTreeSet<_>))| CanonicalRrset {
            rtype,
            ttl,
            data: data.into_iter().collect(),
        };
        by_type.into_iter().map(rrset).collect()
    }

    /// Its signatures of the RRset of a type.
    fn signatures_of(&self, rtype: u16) -> impl Iterator<Item = &[u8]> {
        self.signatures.iter().filter(move |record| {
            RecordFields::of(record)
                .is_some_and(|fields| fields.rtype == rtype::RRSIG && fields.data.starts_with(&rtype.to_be_bytes()))
        })
    }
}
