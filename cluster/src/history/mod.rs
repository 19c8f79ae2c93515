//! Changes of service instances in the last hour, as this server saw them: which instances came, went, or changed their
//! status, their records or their part in the answers of DNS, when, and why.
//!
//! ```text
//!   catalog ─► journal: changed services ─► transition: compares the two states ─► a log, kept in memory
//! ```

mod packed;
mod transition;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;
use usher_catalog::{Catalog, CatalogState, ChangedServices, service_verdict::DnsCriteria};
use usher_model::FoldedName;
use usher_platform::clock;

pub use self::transition::{ChangeOrigin, InstanceTransition};
use self::{packed::PackedTransition, transition::StateComparison};

/// Interval at which changes are read. Shorter changes may be missed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which the changes of more than an hour ago are dropped.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// The changes of the last hour. Clones share them.
#[derive(Clone, Debug)]
pub struct History {
    since: SystemTime,
    log: Arc<Mutex<ChangeLog>>,
    criteria: Arc<Mutex<DnsCriteria>>,
    /// The state that the log leads up to. It is locked before the log.
    recorded: Arc<Mutex<Arc<CatalogState>>>,
}

impl History {
    pub(crate) fn new() -> Self {
        Self { since: clock::now(), log: Arc::default(), criteria: Arc::default(), recorded: Arc::default() }
    }

    /// Sets the settings of this server's DNS, by which later changes are judged.
    pub fn set_criteria(&self, criteria: DnsCriteria) {
        *self.criteria.lock() = criteria;
    }

    /// Time since which changes are recorded.
    pub fn since(&self) -> SystemTime {
        self.since
    }

    /// Changes of a service, the newest first.
    pub fn of(&self, service: &str) -> Vec<InstanceTransition> {
        self.log.lock().of(service, clock::now())
    }

    /// The same with the state after the newest of them. The catalog itself may be ahead.
    pub fn with_state(&self, service: &str) -> (Vec<InstanceTransition>, Arc<CatalogState>) {
        let recorded = self.recorded.lock();
        (self.of(service), Arc::clone(&recorded))
    }

    /// Records changes until the future is dropped.
    pub(crate) async fn record_changes(self, catalog: Arc<Catalog>) {
        let journal = catalog.service_changes();
        let mut before = catalog.state();
        *self.recorded.lock() = Arc::clone(&before);
        let mut expiry = tokio::time::interval(EXPIRY_INTERVAL);
        expiry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (changed, after) = tokio::select! {
                biased;
                _ = expiry.tick() => {
                    self.log.lock().expire(clock::now());
                    continue;
                }
                batch = journal.next() => batch,
            };
            self.record(&before, &after, &changed);
            before = after;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn record(&self, before: &CatalogState, after: &Arc<CatalogState>, changed: &ChangedServices) {
        let (at, criteria) = (clock::now(), *self.criteria.lock());
        let comparison = StateComparison { before, after, changed, criteria, at };
        let mut recorded = self.recorded.lock();
        *recorded = Arc::clone(after);
        // A state that was replaced as a whole does not tell when anything changed.
        if !changed.everything {
            for service in &changed.services {
                let changes = comparison.diff_service(service);
                self.log.lock().add(service, changes, at);
            }
        }
    }
}

/// Time for which a change is kept.
const HOUR: Duration = Duration::from_secs(3600);
/// Changes kept per service. Above it flapping is thinned out, and then the oldest are dropped.
const MAX_SERVICE_CHANGES: usize = 200;
/// Changes kept in all. Above it flapping is thinned out, and then the services that changed longest ago are dropped.
const MAX_CHANGES: usize = 10_000;
/// Changes that a service with flapping instances keeps then.
const THINNED_SERVICE_CHANGES: usize = 20;
/// Changes of its state that each of them keeps then, so that it is still seen to flap.
const THINNED_INSTANCE_CHANGES: usize = 9;
/// Changes of its state that an instance keeps at least when its service has too many.
const MIN_INSTANCE_CHANGES: usize = 2;

/// Changes kept in memory.
#[derive(Debug, Default)]
struct ChangeLog {
    /// A tree, since a hash table doubles under ever new names although their number stays the same.
    by_service: BTreeMap<FoldedName, VecDeque<PackedTransition>>,
    count: usize,
}

impl ChangeLog {
    /// Adds changes of a service that were seen at `now`.
    fn add(&mut self, service: &FoldedName, changes: Vec<InstanceTransition>, now: SystemTime) {
        if changes.is_empty() {
            return;
        }
        let known = self.by_service.entry(service.clone()).or_default();
        let before = known.len();
        let added = changes.iter().rev().take(MAX_SERVICE_CHANGES).rev();
        // Most services have one or two changes, and spare room would take more than these.
        known.reserve_exact(added.len());
        known.extend(added.map(PackedTransition::new));
        thin_flapping(known, MAX_SERVICE_CHANGES, MIN_INSTANCE_CHANGES);
        let surplus = known.len().saturating_sub(MAX_SERVICE_CHANGES);
        known.drain(..surplus);
        self.count = self.count + known.len() - before;
        if self.count > MAX_CHANGES {
            self.sweep(now);
        }
    }

    /// Changes of a service in the last hour, the newest first.
    fn of(&self, service: &str, now: SystemTime) -> Vec<InstanceTransition> {
        let known = self.by_service.get(&FoldedName::new(service));
        known.into_iter().flatten().rev().filter(|change| is_fresh(change, now)).map(PackedTransition::unpack).collect()
    }

    /// Drops changes older than an hour.
    fn expire(&mut self, now: SystemTime) {
        self.by_service.retain(|_, changes| {
            changes.retain(|change| is_fresh(change, now));
            changes.shrink_to(2 * changes.len());
            !changes.is_empty()
        });
        self.count = self.by_service.values().map(VecDeque::len).sum();
    }

    /// Drops changes older than an hour, most of those of flapping instances, and then whole services until a tenth of the
    /// limit is free, so that the next sweep is not needed at once.
    fn sweep(&mut self, now: SystemTime) {
        self.expire(now);
        for changes in self.by_service.values_mut() {
            thin_flapping(changes, THINNED_SERVICE_CHANGES, THINNED_INSTANCE_CHANGES);
            changes.shrink_to(2 * changes.len());
        }
        let mut by_age: Vec<(SystemTime, FoldedName, usize)> = self
            .by_service
            .iter()
            .filter_map(|(service, changes)| Some((changes.back()?.at, service.clone(), changes.len())))
            .collect();
        by_age.sort_unstable();
        self.count = by_age.iter().map(|(_, _, count)| count).sum();
        for (_, service, count) in by_age {
            if self.count <= MAX_CHANGES / 10 * 9 {
                break;
            }
            self.by_service.remove(&service);
            self.count -= count;
        }
    }
}

/// Drops changes of the instances that flap most, until `max` changes are left. An instance keeps at least `kept`: its
/// first change and its newest ones. It loses them in pairs, so that its states still follow each other.
fn thin_flapping(changes: &mut VecDeque<PackedTransition>, max: usize, kept: usize) {
    if changes.len() <= max {
        return;
    }
    let mut by_instance: BTreeMap<(&str, &str), VecDeque<usize>> = BTreeMap::new();
    for (at, instance) in changes.iter().enumerate().filter_map(|(at, it)| Some((at, it.instance_with_new_state()?))) {
        by_instance.entry(instance).or_default().push_back(at);
    }
    let mut dropped = BTreeSet::new();
    while changes.len() - dropped.len() > max
        && let Some(flaps) = by_instance.values_mut().max_by_key(|flaps| flaps.len())
        && flaps.len() >= kept + 2
    {
        dropped.extend(flaps.drain(1..3));
    }
    for at in dropped.into_iter().rev() {
        changes.remove(at);
    }
}

fn is_fresh(change: &PackedTransition, now: SystemTime) -> bool {
    now.duration_since(change.at).is_ok_and(|age| age < HOUR) || change.at > now
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(at: SystemTime, id: &str) -> InstanceTransition {
        InstanceTransition { at, id: id.to_owned(), ..InstanceTransition::at(at) }
    }

    #[test]
    fn an_hour_is_remembered() {
        let mut log = ChangeLog::default();
        let start = SystemTime::UNIX_EPOCH + HOUR;
        let web = FoldedName::from("web");
        for minute in 0..60 {
            let at = start + Duration::from_secs(minute * 60);
            log.add(&web, vec![change(at, &minute.to_string())], at);
        }
        let ids = |now| log.of("Web", now).into_iter().map(|change| change.id).collect::<Vec<_>>();
        let all = ids(start + Duration::from_mins(59));
        assert_eq!((all.len(), all[0].as_str()), (60, "59"));
        assert_eq!(ids(start + HOUR + Duration::from_mins(58)), ["59"]);
        assert!(log.of("db", start).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn old_changes_are_dropped_although_nothing_else_changes() {
        let (history, now) = (History::new(), clock::now());
        let recording = history.clone().record_changes(Arc::new(Catalog::partial()));
        let add_changes = async {
            tokio::time::sleep(POLL_INTERVAL).await;
            for (service, at) in [("old", now - HOUR), ("new", now)] {
                history.log.lock().add(&FoldedName::from(service), vec![change(at, "")], at);
            }
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        };
        tokio::select! {
            () = recording => unreachable!("it runs until it is dropped"),
            () = add_changes => {}
        }
        let log = history.log.lock();
        assert_eq!((Vec::from_iter(log.by_service.keys().map(|name| &**name)), log.count), (vec!["new"], 1));
    }

    #[test]
    fn flapping_does_not_push_out_other_changes() {
        let (mut log, start) = (ChangeLog::default(), SystemTime::UNIX_EPOCH + HOUR);
        let flap = |number: u64| {
            let at = start + Duration::from_secs(number);
            let [before, after] =
                [number, number + 1].map(|it| if it % 2 == 0 { "passing" } else { "critical" }.into());
            InstanceTransition { before, after, ..change(at, "flaps") }
        };
        for service in ["quiet", "s0"] {
            log.add(&FoldedName::from(service), vec![change(start, "other")], start);
        }
        for number in 0..300 {
            (0..60).for_each(|it| log.add(&FoldedName::from(format!("s{it}")), vec![flap(number)], flap(number).at));
        }
        let changes = log.of("s0", flap(300).at);
        let [newest, .., first, other] = &changes[..] else { panic!("{changes:?}") };
        assert_eq!((newest, first, other.id.as_str()), (&flap(299), &flap(0), "other"));
        assert!(changes[..changes.len() - 1].windows(2).all(|pair| pair[0].before == pair[1].after));
        assert_eq!(log.of("quiet", flap(300).at).len(), 1);
    }

    #[test]
    fn there_are_so_many_changes_at_most() {
        let mut log = ChangeLog::default();
        let now = SystemTime::now();
        for _ in 0..2 * MAX_SERVICE_CHANGES {
            log.add(&FoldedName::from("flaps"), vec![change(now, "")], now);
        }
        assert_eq!((log.count, log.of("flaps", now).len()), (MAX_SERVICE_CHANGES, MAX_SERVICE_CHANGES));
        let last = usher_tests::size::small_or_full(11_000_u32, 30_000);
        for number in 0..=last {
            let at = now + Duration::from_millis(number.into());
            log.add(&FoldedName::from(format!("s{number}")), vec![change(at, "")], at);
        }
        assert!(log.count <= MAX_CHANGES, "{}", log.count);
        assert_eq!(log.count, log.by_service.values().map(VecDeque::len).sum::<usize>());
        assert_eq!(log.of(&format!("s{last}"), now + Duration::from_secs(30)).len(), 1);
        assert_eq!(log.of("s0", now + Duration::from_secs(30)).len(), 0);
    }
}
