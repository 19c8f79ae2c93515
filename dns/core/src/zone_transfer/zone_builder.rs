//! Keeps a zone up to date with the catalog: finds the parts that a change affects, and records the differences. If
//! copies are signed, the signatures follow from these differences.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use imbl::OrdMap;
use usher_catalog::CatalogState;
use usher_model::FoldedName;

use super::{
    signed_names::SignedNames,
    transfer_signer::TransferSigner,
    zone_content::{AliasSource, PartRecords, ZoneContent, ZonePart},
    zone_diff::{RecordDiff, ZoneDiff},
};
use crate::answer::{AnswerContext, single_instances::InstanceNames};

/// The zone as of its last update.
#[derive(Default)]
pub struct ZoneBuilder {
    pub(super) parts: OrdMap<ZonePart, PartRecords>,
    /// The number of parts that refer to each target.
    uses: HashMap<Arc<[u8]>, usize>,
    /// The parts with aliases, by what these lead to.
    dependent_parts: BTreeSet<(AliasSource, ZonePart)>,
    /// Size of all records in bytes.
    pub(super) bytes: usize,
    /// Changes since the last version.
    diff: RecordDiff,
    signatures: CopySignatures,
    /// The catalog that the zone was built from.
    state: Option<Arc<CatalogState>>,
}

/// The signatures of a copy.
#[derive(Default)]
enum CopySignatures {
    /// Copies are not signed.
    #[default]
    Off,
    AwaitsKeys,
    On(Box<SignedCopy>),
}

struct SignedCopy {
    names: SignedNames,
    signer: TransferSigner,
    /// Changes of the unsigned records since the last update.
    unsigned_diff: RecordDiff,
}

/// Input of a zone: a revision of the catalog, and the settings.
pub struct ZoneSource<'v> {
    /// Catalog and settings, limited to what DNS clients may read.
    pub context: AnswerContext<'v>,
    /// The catalog, to be stored.
    pub state: Arc<CatalogState>,
    /// Whether the settings are the same as at the last update.
    pub same_settings: bool,
}

/// The services that may answer for names of the changed ones, or no longer: `master.db.service` is that of `master.db`
/// unless `db` has the tag `master`.
fn related_services(changed: &[FoldedName], state: &CatalogState) -> Vec<FoldedName> {
    if changed.is_empty() {
        return Vec::new();
    }
    let last_label = |name: &str| name.rsplit('.').next().map(str::to_owned);
    let last_labels: BTreeSet<String> = changed.iter().filter_map(|name| last_label(name)).collect();
    let mut related: Vec<FoldedName> = state.folded_service_names().filter(|name| name.contains('.')).collect();
    related.retain(|name| last_label(name).is_some_and(|label| last_labels.contains(&label)));
    let shorter = changed.iter().flat_map(|name| name.match_indices('.').filter_map(|(dot, _)| name.get(dot + 1..)));
    related.extend(shorter.map(FoldedName::new));
    related
}

impl ZoneBuilder {
    /// Updates the zone to `source` and returns its SOA record. Changes are recorded if `wanted` is set.
    pub(super) fn update(&mut self, source: &ZoneSource<'_>, origin: &[u8], record_changes: bool) -> Vec<u8> {
        let mut zone = ZoneContent::new(source.context, origin);
        self.diff.is_recorded = record_changes;
        let is_reverse = source.context.config.domain_of(origin).is_none();
        let previous = self.state.replace(source.state.clone()).filter(|_| source.same_settings);
        let mut parts = match (previous.as_deref(), is_reverse) {
            (Some(previous), true) => source.state.changed_addresses(previous).map(ZonePart::Address).collect(),
            (Some(previous), false) => self.changed_parts(&source.state, previous),
            (None, true) => self.with_existing(source.state.addresses().map(ZonePart::Address)),
            (None, false) => {
                let services = source.state.folded_service_names().map(ZonePart::Service);
                self.with_existing(services.chain(source.state.folded_node_names().map(ZonePart::Node)))
            }
        };
        parts.extend([ZonePart::Texts, ZonePart::Apex]);
        while let Some(part) = parts.pop_first() {
            let records = zone.records_of(&part);
            if let ZonePart::Service(name) = &part {
                let has_same_rule =
                    self.parts.get(&part).is_some_and(|it| it.fails_open_below == records.fails_open_below);
                let earlier = if has_same_rule { previous.as_deref() } else { None };
                parts.extend(self.instance_parts(name, &source.state, earlier, &zone));
            }
            self.put(part, records, &mut zone);
        }
        self.update_signatures(&source.context, origin);
        zone.soa()
    }

    /// Signs what has changed.
    fn update_signatures(&mut self, context: &AnswerContext<'_>, origin: &[u8]) {
        let previous = std::mem::take(&mut self.signatures);
        if !context.config.policy.sign_transfers {
            return;
        }
        let Some(signer) = TransferSigner::new(context, origin) else {
            self.signatures = CopySignatures::AwaitsKeys;
            return;
        };
        let keys = signer.key_records();
        let (mut copy, changes) = match previous {
            CopySignatures::On(mut copy) => {
                let previous_keys = self.parts.get(&ZonePart::Keys).cloned().unwrap_or_default();
                copy.unsigned_diff.add(&previous_keys.records, &keys);
                self.replace(ZonePart::Keys, keys.into());
                copy.signer = signer;
                let changes = std::mem::take(&mut copy.unsigned_diff).into_diff();
                (copy, changes)
            }
            CopySignatures::Off | CopySignatures::AwaitsKeys => {
                // There may be signatures from before the keys were missing.
                let signatures: Vec<ZonePart> = self.parts.keys().filter(|part| part.is_signature()).cloned().collect();
                signatures.into_iter().for_each(|part| self.replace(part, PartRecords::default()));
                self.replace(ZonePart::Keys, keys.into());
                let all: Vec<&[u8]> = self.parts.values().map(|part| part.records.bytes()).collect();
                let changes = ZoneDiff { added: all.concat().into(), ..ZoneDiff::default() };
                let names = SignedNames::default();
                let unsigned_diff = RecordDiff::default();
                (Box::new(SignedCopy { names, signer, unsigned_diff }), changes)
            }
        };
        copy.unsigned_diff.is_recorded = true;
        let SignedCopy { names, signer, .. } = &mut *copy;
        for (name, signatures) in names.update(&changes, signer) {
            self.replace(ZonePart::Signatures(name), signatures.into());
        }
        self.signatures = CopySignatures::On(copy);
    }

    /// Signs the SOA record of a new version.
    pub(super) fn sign_soa(&mut self, soa: &[u8]) {
        let CopySignatures::On(copy) = &self.signatures else { return };
        let signature = copy.signer.sign_soa(soa);
        self.replace(ZonePart::SoaSignature, signature.into());
    }

    /// Whether the zone has signatures.
    pub(super) fn is_signed(&self) -> bool {
        matches!(self.signatures, CopySignatures::On(_))
    }

    /// Whether there are changes since the last version.
    pub(super) fn has_changes(&self) -> bool {
        self.diff.has_changes()
    }

    /// Returns the recorded changes, and resets them.
    pub(super) fn take_diff(&mut self) -> ZoneDiff {
        std::mem::take(&mut self.diff).into_diff()
    }

    /// Whether the zone has name servers, and the keys to sign it. Without them it has no version.
    pub(super) fn is_served(&self) -> bool {
        self.parts.contains_key(&ZonePart::Apex) && !matches!(self.signatures, CopySignatures::AwaitsKeys)
    }

    /// The parts affected by the difference between two states.
    pub(super) fn changed_parts(&self, state: &CatalogState, previous: &CatalogState) -> BTreeSet<ZonePart> {
        let difference = state.diff_since(previous);
        let related = related_services(&difference.services, state);
        let services = difference.services.into_iter().chain(related).map(ZonePart::Service);
        let sources = difference.nodes.iter().cloned().map(AliasSource::Node).chain([AliasSource::Catalog]);
        let dependent = sources.flat_map(|source| self.parts_that_follow(source));
        services.chain(dependent).chain(difference.nodes.iter().cloned().map(ZonePart::Node)).collect()
    }

    fn parts_that_follow(&self, source: AliasSource) -> impl Iterator<Item = ZonePart> {
        let from_first = self.dependent_parts.range((source.clone(), ZonePart::Apex)..);
        from_first.take_while(move |(own, _)| *own == source).map(|(_, part)| part.clone())
    }

    /// The parts of a service's instances that may differ from those of an `earlier` state, or else all of them.
    fn instance_parts(
        &self,
        service: &FoldedName,
        state: &CatalogState,
        earlier: Option<&CatalogState>,
        zone: &ZoneContent<'_>,
    ) -> Vec<ZonePart> {
        let part = |label| ZonePart::Instance(service.clone(), label);
        let [names, earlier] = [Some(state), earlier].map(|state| zone.instance_names(state?.stored_service(service)?));
        if let (Some(names), Some(earlier)) = (names, earlier) {
            return names.labels_changed_since(earlier).into_iter().map(part).collect();
        }
        let following = self.parts.range(part(Box::default())..).map(|(part, _)| part);
        let existing = following.take_while(|part| matches!(part, ZonePart::Instance(own, _) if own == service));
        existing.cloned().chain(names.into_iter().flat_map(InstanceNames::labels).map(part)).collect()
    }

    /// `parts`, and all parts the zone has but for those of signatures.
    fn with_existing(&self, parts: impl Iterator<Item = ZonePart>) -> BTreeSet<ZonePart> {
        parts.chain(self.parts.keys().filter(|part| !part.is_signature()).cloned()).collect()
    }

    fn put(&mut self, part: ZonePart, records: PartRecords, zone: &mut ZoneContent<'_>) {
        if matches!(part, ZonePart::Target(_)) && !self.parts.contains_key(&part) {
            // No record refers to this target.
            return;
        }
        let before = self.parts.get(&part).cloned().unwrap_or_default();
        let target_set = |records: &PartRecords| records.targets.iter().cloned().collect::<BTreeSet<_>>();
        let (old, new) = (target_set(&before), target_set(&records));
        if before != records {
            self.replace(part, records);
        }
        for target in old.union(&new) {
            let former_uses = self.uses.remove(target).unwrap_or(0);
            let uses = former_uses + usize::from(new.contains(target)) - usize::from(old.contains(target));
            let part = ZonePart::Target(target.clone());
            if uses == 0 {
                self.replace(part, PartRecords::default());
                continue;
            }
            self.uses.insert(target.clone(), uses);
            // TLSA records change with the instances that refer to them.
            if former_uses == 0 || !zone.is_spelled_address(target) {
                let records = zone.records_of(&part);
                self.replace(part, records);
            }
        }
    }

    fn replace(&mut self, part: ZonePart, records: PartRecords) {
        let before = self.parts.get(&part).cloned().unwrap_or_default();
        self.diff.add(&before.records, &records.records);
        if let CopySignatures::On(copy) = &mut self.signatures
            && !part.is_signature()
        {
            copy.unsigned_diff.add(&before.records, &records.records);
        }
        self.bytes = self.bytes + records.records.bytes().len() - before.records.bytes().len();
        for source in before.alias_sources {
            self.dependent_parts.remove(&(source, part.clone()));
        }
        self.dependent_parts.extend(records.alias_sources.iter().map(|source| (source.clone(), part.clone())));
        if records == PartRecords::default() {
            self.parts.remove(&part);
        } else {
            self.parts.insert(part, records);
        }
    }
}
