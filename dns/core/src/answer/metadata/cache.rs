//! Records made from the metadata of a service's instances, parsed once and cached with the rendered service.

use std::collections::HashMap;

use usher_invariant::DebugUnwrap as _;

use super::{MetadataMap, SvcParams, parse_records, parse_svc_params, types_from_metadata};

/// The records of one instance.
#[derive(Debug, Default)]
pub(in crate::answer) struct InstanceMetadataRecords {
    pub(in crate::answer) svc_params: Option<SvcParams>,
    /// The type of each other record, and the index of its RDATA in [`MetadataRecordCache::data`].
    records: Vec<(u16, u32)>,
}

impl InstanceMetadataRecords {
    /// The indexes of the RDATA of the records with this type.
    pub(in crate::answer) fn of_type(&self, rtype: u16) -> impl Iterator<Item = u32> {
        self.records.iter().filter(move |(own, _)| *own == rtype).map(|(_, index)| *index)
    }
}

/// The records of all instances that have any, by the index of the rendered instance.
#[derive(Debug, Default)]
pub(in crate::answer) struct MetadataRecordCache {
    by_instance: HashMap<u32, InstanceMetadataRecords>,
    /// Distinct RDATA.
    data: Vec<Vec<u8>>,
}

impl MetadataRecordCache {
    /// Parses the metadata of the instances: each with its index, its own metadata, and that of its node, which applies
    /// to keys that the instance does not have.
    pub(in crate::answer) fn new<'m>(
        instances: impl Iterator<Item = (u32, &'m MetadataMap, Option<&'m MetadataMap>)>,
    ) -> Self {
        let mut all = Self::default();
        let mut indexes = HashMap::new();
        let mut index_of = |data: Vec<u8>| {
            let next = u32::try_from(all.data.len()).debug_unwrap_or(u32::MAX);
            *indexes.entry(data.clone()).or_insert_with(|| {
                all.data.push(data);
                next
            })
        };
        for (index, instance_meta, node) in instances {
            let mut records = Vec::new();
            for (entry, key) in types_from_metadata() {
                let meta = node.filter(|_| !instance_meta.contains_key(key)).unwrap_or(instance_meta);
                records.extend(parse_records(meta, (entry, key)).flatten().map(|data| (entry.code, index_of(data))));
            }
            let svc_params = parse_svc_params(instance_meta).and_then(Result::ok);
            if svc_params.is_some() || !records.is_empty() {
                all.by_instance.insert(index, InstanceMetadataRecords { svc_params, records });
            }
        }
        all
    }

    /// Whether no instance has such records.
    pub(in crate::answer) fn is_empty(&self) -> bool {
        self.by_instance.is_empty()
    }

    /// The records of the instance at `index`.
    pub(in crate::answer) fn of(&self, index: u32) -> Option<&InstanceMetadataRecords> {
        self.by_instance.get(&index)
    }

    /// The RDATA at `index`.
    pub(in crate::answer) fn data(&self, index: u32) -> &[u8] {
        self.data.get(index as usize).map(Vec::as_slice).debug_unwrap()
    }
}
