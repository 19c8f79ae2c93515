//! Record types: the byte before each record, Consul's name for it, and whether Usher imports it.

use self::RecordHandling::{Derived, Imported, Unsupported};

/// A key-value pair.
pub(super) const KEY: u8 = 2;
/// A config entry of the service mesh.
pub(super) const CONFIG_ENTRY: u8 = 22;

/// The types in snapshots.
const KINDS: [(u8, &str, RecordHandling); 28] = [
    (0, "Register", Imported),
    (KEY, "KVS", Imported),
    (3, "Session", Imported),
    (5, "Tombstone", Derived),
    (6, "CoordinateBatchUpdate", Imported),
    (7, "PreparedQuery", Imported),
    (9, "Autopilot", Imported),
    (12, "Intention", Unsupported),
    (13, "ConnectCA", Derived),
    (14, "ConnectCAProviderState", Derived),
    (15, "ConnectCAConfig", Derived),
    (16, "Index", Imported),
    (17, "ACLToken", Imported),
    (19, "ACLPolicy", Imported),
    (CONFIG_ENTRY, "ConfigEntry", Unsupported),
    (23, "ACLRole", Imported),
    (25, "ACLBindingRule", Imported),
    (27, "ACLAuthMethod", Imported),
    (29, "ChunkingState", Derived),
    (30, "FederationState", Derived),
    (31, "SystemMetadata", Derived),
    (32, "ServiceVirtualIP", Derived),
    (33, "FreeVirtualIP", Derived),
    (35, "Peering", Unsupported),
    (38, "PeeringTrustBundle", Derived),
    (40, "PeeringSecrets", Derived),
    (42, "Resource", Unsupported),
    (45, "FeatureGate", Derived),
];

/// Treatment of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordHandling {
    /// It is converted.
    Imported,
    /// Consul's servers generated it: skipped silently.
    Derived,
    /// A user wrote it, and Usher does not support it: skipped and reported.
    Unsupported,
}

/// The type's name, as Consul's commands show it.
pub(super) fn name(kind: u8) -> String {
    find_type(kind).map_or_else(|| format!("Unknown({kind})"), |(_, name, _)| (*name).to_owned())
}

pub(super) fn handling(kind: u8) -> RecordHandling {
    find_type(kind).map_or(Unsupported, |(_, _, handling)| *handling)
}

fn find_type(kind: u8) -> Option<&'static (u8, &'static str, RecordHandling)> {
    KINDS.iter().find(|(byte, ..)| *byte == kind)
}
