//! Zones that secondaries may transfer, the clients allowed to, and the current serial of each zone.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use usher_catalog::authz::DnsClientMatcher;

use crate::client::DnsClient;

/// Stands for no serial: serials have 32 bits.
const NONE: u64 = u64::MAX;

/// Zones that may be transferred. Clones share the serials.
#[derive(Clone, Debug, Default)]
pub struct TransferableZones(Arc<[TransferableZone]>);

/// A zone that may be transferred.
#[derive(Debug)]
pub struct TransferableZone {
    /// The labels of its name, lower case.
    pub origin: Vec<u8>,
    allowed: Vec<DnsClientMatcher>,
    serial: AtomicU64,
}

impl TransferableZones {
    pub(crate) fn new(zones: Vec<(Vec<u8>, Vec<DnsClientMatcher>)>) -> Self {
        let zone = |(origin, allowed)| TransferableZone { origin, allowed, serial: AtomicU64::new(NONE) };
        Self(zones.into_iter().map(zone).collect())
    }

    pub fn iter(&self) -> impl Iterator<Item = &TransferableZone> {
        self.0.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The zone with this apex, ignoring case.
    pub fn at(&self, labels: &[u8]) -> Option<&TransferableZone> {
        self.iter().find(|zone| zone.origin.eq_ignore_ascii_case(labels))
    }

    /// Takes over the serials published under the previous settings, until there is a newer version.
    pub fn adopt_serials(&self, before: &Self) {
        for zone in self.iter() {
            let serial = before.at(&zone.origin).map_or(NONE, |before| before.serial.load(Ordering::Relaxed));
            zone.serial.store(serial, Ordering::Relaxed);
        }
    }
}

impl TransferableZone {
    pub fn allows(&self, client: &DnsClient) -> bool {
        self.allowed.iter().any(|clients| client.is_among(clients))
    }

    /// The serial of its current version, if there is one.
    pub(crate) fn serial(&self) -> Option<u32> {
        u32::try_from(self.serial.load(Ordering::Relaxed)).ok()
    }

    pub fn set_serial(&self, serial: u32) {
        self.serial.store(serial.into(), Ordering::Relaxed);
    }
}
