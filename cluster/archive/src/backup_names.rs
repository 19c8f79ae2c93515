//! The names of backups, and which of them a server keeps. Pure.
//!
//! Backups are counted, and do not expire: a cluster that stays unchanged keeps all that it has.

use std::{cmp::Reverse, fmt, time::SystemTime};

use jiff::{Timestamp, civil::DateTime, tz::TimeZone};

/// The newest scheduled backups, the days whose first one stays, and the backups from before restores.
const MAX_RECENT: usize = 6;
const MAX_DAYS: usize = 7;
const MAX_BEFORE_RESTORE: usize = 10;

const BEFORE_RESTORE: &str = "before-restore-";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// The name of a backup: `20270108T170000Z-9f3a1c2b.snap`, with `before-restore-` in front unless it is a scheduled one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BackupName {
    pub(crate) is_scheduled: bool,
    /// In UTC.
    pub(crate) time: DateTime,
    /// Of its data.
    pub(crate) checksum: u32,
}

/// A time in UTC.
pub(crate) fn utc(time: SystemTime) -> DateTime {
    TimeZone::UTC.to_datetime(Timestamp::try_from(time).unwrap_or(Timestamp::MAX))
}

impl BackupName {
    /// `None` for any other file, which is left alone.
    pub(crate) fn parse(file: &str) -> Option<Self> {
        let (time, checksum) = file.strip_suffix(".snap")?.trim_prefix(BEFORE_RESTORE).split_once('-')?;
        let name = Self {
            is_scheduled: !file.starts_with(BEFORE_RESTORE),
            time: DateTime::strptime(TIME_FORMAT, time).ok()?,
            checksum: u32::from_str_radix(checksum, 16).ok()?,
        };
        (name.to_string() == file).then_some(name)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_scheduled { "" } else { BEFORE_RESTORE };
        write!(formatter, "{kind}{}-{:08x}.snap", self.time.strftime(TIME_FORMAT), self.checksum)
    }
}

/// Sorts the newest first. Those from the future come last, so that a clock that was wrong once displaces nothing.
pub(crate) fn sort(names: &mut [BackupName], now: DateTime) {
    names.sort_by_key(|name| Reverse((name.time <= now, name.time)));
}

/// The backups to remove, of those that are sorted.
pub(crate) fn find_surplus(names: &[BackupName]) -> Vec<BackupName> {
    let (scheduled, before_restore): (Vec<BackupName>, Vec<_>) = names.iter().partition(|name| name.is_scheduled);
    let days = scheduled.chunk_by(|one, other| one.time.date() == other.time.date());
    let daily: Vec<&BackupName> = days.take(MAX_DAYS).filter_map(<[_]>::last).collect();
    let older = scheduled.iter().skip(MAX_RECENT).filter(|name| !daily.contains(name));
    older.chain(before_restore.iter().skip(MAX_BEFORE_RESTORE)).copied().collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Takes a backup at each of these hours since 1970, and returns the hours of those that stay.
    fn kept(hours: impl IntoIterator<Item = u32>, is_scheduled: bool) -> Vec<u32> {
        let mut names = Vec::new();
        for hour in hours {
            let time = utc(SystemTime::UNIX_EPOCH + Duration::from_hours(hour.into()));
            names.push(BackupName { is_scheduled, time, checksum: hour });
            sort(&mut names, time);
            let surplus = find_surplus(&names);
            names.retain(|name| !surplus.contains(name));
        }
        names.iter().map(|name| name.checksum).collect()
    }

    #[test]
    fn the_last_hours_and_the_first_of_each_day_stay() {
        assert_eq!(kept(0..250, true), [249, 248, 247, 246, 245, 244, 240, 216, 192, 168, 144, 120, 96]);
        assert_eq!(kept([0, 5_000, 90_000], true), [90_000, 5_000, 0], "they do not expire");
        assert_eq!(kept(0..12, false), [11, 10, 9, 8, 7, 6, 5, 4, 3, 2]);
    }

    #[test]
    fn backups_from_the_future_displace_no_new_ones() {
        assert_eq!(kept((2_400..2_406).chain(1..8), true), [7, 6, 5, 4, 3, 2, 1, 2_400]);
    }

    #[test]
    fn only_its_own_names_are_backups() {
        for own in ["20270108T170000Z-0f3a1c2b.snap", "before-restore-20270108T170000Z-9f3a1c2b.snap"] {
            assert_eq!(BackupName::parse(own).unwrap().to_string(), own);
        }
        for other in ["backup.snap", "20270108T170000Z-1.snap", "20270108T170000Z-9f3a1c2b.snap.keep", "unfinished"] {
            assert_eq!(BackupName::parse(other), None, "{other}");
        }
    }
}
