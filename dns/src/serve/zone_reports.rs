//! Tells the operator what the zone files have given.

use usher_dns_core::zone_file::ZoneFile;
use usher_platform::conditions::{ConditionKind, ConditionRegistry};

/// Logs the zones that have just been loaded, and replaces the conditions of the former ones.
pub(super) fn report(zones: &[ZoneFile], conditions: &ConditionRegistry) {
    for kind in [ConditionKind::ZoneFileInvalid, ConditionKind::ZoneFileEmpty] {
        conditions.retain(kind, |name| zones.iter().any(|zone| zone.name == name));
    }
    for zone in zones {
        let ZoneFile { name, path, .. } = zone;
        zone.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        match &zone.error {
            Some(error) => tracing::error!(%error, "cannot load a zone file, its names get SERVFAIL"),
            None => tracing::info!(zone = name, path = %path.display(), records = zone.record_count(), "loaded a zone"),
        }
        conditions.set(ConditionKind::ZoneFileInvalid, name, zone.error.clone());
        let empty_files: Vec<_> = zone.empty_files.iter().map(|path| path.display().to_string()).collect();
        let detail = (!empty_files.is_empty()).then(|| format!("zone {name:?}: {}", empty_files.join(", ")));
        conditions.set(ConditionKind::ZoneFileEmpty, name, detail);
    }
}
