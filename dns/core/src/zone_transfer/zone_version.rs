//! Versions of a zone: all records, and the changes from earlier versions.
//!
//! A secondary that sends an IXFR gets one difference from its version to the newest. The serial is the number of the
//! catalog's revision. A revision without changes makes no version, so a serial between two versions stands for the
//! earlier one.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use imbl::OrdMap;

use super::{
    records::{each, with_serial},
    zone_builder::{ZoneBuilder, ZoneSource},
    zone_content::{PartRecords, ZonePart},
    zone_diff::ZoneDiff,
};

/// How long changes are kept.
const HISTORY: Duration = Duration::from_secs(3600);
/// Changes of at least this many bytes are kept. Beyond it, they may be no larger than the zone (RFC 1995 section 5).
const HISTORY_MIN: usize = 1 << 20;

/// The difference between two successive versions.
#[derive(Debug)]
struct VersionStep {
    from: u32,
    to: u32,
    at: Instant,
    diff: ZoneDiff,
}

/// The zone at one revision.
pub struct ZoneVersion {
    serial: u32,
    soa: Vec<u8>,
    parts: OrdMap<ZonePart, PartRecords>,
    bytes: usize,
    is_signed: bool,
    /// Oldest first.
    steps: Vec<Arc<VersionStep>>,
}

/// The answer to an IXFR.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum IxfrAnswer {
    /// The secondary has this version, or a newer one from another server.
    UpToDate,
    Diff(ZoneDiff),
    /// The whole zone, because the difference is not known or larger.
    WholeZone,
}

impl ZoneVersion {
    /// The version for a revision; `None` if nothing has changed, or if the zone has no name servers or keys yet. `index`
    /// is the revision's number. `missed` means that revisions before it may have been missed.
    pub fn next(
        before: Option<&Self>,
        builder: &mut ZoneBuilder,
        source: &ZoneSource<'_>,
        origin: &[u8],
        (index, missed): (u64, bool),
        now: Instant,
    ) -> Option<Self> {
        let soa = builder.update(source, origin, before.is_some());
        if !builder.is_served() {
            return None;
        }
        let serial = index as u32;
        let soa = with_serial(&soa, serial);
        let is_continued = |before: &&Self| !missed && with_serial(&before.soa, serial) == soa;
        let continued = before.filter(is_continued);
        if continued.is_some() && !builder.has_changes() {
            return None;
        }
        builder.sign_soa(&soa);
        let change = builder.take_diff();
        let mut steps = continued.map_or_default(|before| before.steps.clone());
        if let Some(before) = continued {
            steps.push(Arc::new(VersionStep { from: before.serial, to: serial, at: now, diff: change }));
        }
        let mut kept_bytes = 0;
        let max = builder.bytes.max(HISTORY_MIN);
        let is_kept = |step: &&Arc<VersionStep>| {
            kept_bytes += step.diff.bytes();
            kept_bytes <= max && now.saturating_duration_since(step.at) <= HISTORY
        };
        let kept = steps.iter().rev().take_while(is_kept).count();
        steps.drain(..steps.len() - kept);
        let parts = builder.parts.clone();
        let is_signed = builder.is_signed();
        Some(Self { serial, soa, parts, bytes: builder.bytes, is_signed, steps })
    }

    /// A version without records.
    #[cfg(feature = "fuzzing")]
    pub(super) fn empty() -> Self {
        let soa = [&[0, 0, 6, 0, 1, 0, 0, 0, 0, 0, 22][..], &[0; 22]].concat();
        Self {
            serial: 7,
            soa: with_serial(&soa, 7),
            parts: OrdMap::new(),
            bytes: 0,
            is_signed: false,
            steps: Vec::new(),
        }
    }

    /// The serial.
    pub fn serial(&self) -> u32 {
        self.serial
    }

    /// The SOA record.
    pub fn soa(&self) -> &[u8] {
        &self.soa
    }

    /// The part after `part`, or the first one.
    pub(super) fn after(&self, part: Option<&ZonePart>) -> Option<(&ZonePart, &PartRecords)> {
        use std::ops::Bound::{Excluded, Unbounded};
        self.parts.range::<_, ZonePart>((part.map_or(Unbounded, Excluded), Unbounded)).next()
    }

    /// The difference from the version `serial`. Serials wrap (RFC 1982).
    pub(super) fn ixfr_since(&self, serial: u32) -> IxfrAnswer {
        let age = self.serial.wrapping_sub(serial);
        if age == 0 || age > u32::MAX / 2 {
            return IxfrAnswer::UpToDate;
        }
        let is_later = |step: &&Arc<VersionStep>| self.serial.wrapping_sub(step.to) < age;
        let steps: Vec<_> = self.steps.iter().rev().take_while(is_later).collect();
        let age_of_first = steps.last().map_or(0, |first| self.serial.wrapping_sub(first.from));
        // A secondary with a serial between two versions has another signature of the SOA record than those known here.
        if age_of_first < age || (self.is_signed && age_of_first > age) {
            return IxfrAnswer::WholeZone;
        }
        let mut net: BTreeMap<&[u8], i32> = BTreeMap::new();
        for step in steps {
            each(&step.diff.removed).for_each(|record| *net.entry(record).or_default() -= 1);
            each(&step.diff.added).for_each(|record| *net.entry(record).or_default() += 1);
        }
        let records_with = |sign: i32| -> Arc<[u8]> {
            net.iter().filter(|(_, count)| **count == sign).flat_map(|(record, _)| record.iter().copied()).collect()
        };
        let change = ZoneDiff { removed: records_with(-1), added: records_with(1) };
        // Then the whole zone is shorter.
        if change.bytes() > self.bytes { IxfrAnswer::WholeZone } else { IxfrAnswer::Diff(change) }
    }
}
