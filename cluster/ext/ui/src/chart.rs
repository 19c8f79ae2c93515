//! Small charts of the last hour at most: queries by minute, and the share of healthy instances. Pure.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use maud::{Html, html};
use usher_cluster::history::InstanceTransition;
use usher_model::api::RecordedState;

use super::health::InstanceCounts;

/// Height of a chart in its own units.
const HEIGHT: usize = 40;
/// Equal parts of a chart's time, each of which shows its worst moment.
const SLOTS: u64 = 60;

/// The time that the charts of a page cover, up to the present.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChartWindow {
    now: SystemTime,
    minutes: u64,
}

/// The instances of a service at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HealthyShare {
    healthy: usize,
    total: usize,
}

impl ChartWindow {
    /// An hour, or less while the records are young, so that they fill a chart. `since` is their start, if it is known.
    pub(super) fn new(now: SystemTime, since: Option<SystemTime>) -> Self {
        let age = since.map_or(Duration::MAX, |since| now.duration_since(since).unwrap_or_default());
        let minutes = [10, 30].into_iter().find(|minutes| age.as_secs() < minutes * 60).unwrap_or(60);
        Self { now, minutes }
    }

    pub(super) fn title(self) -> String {
        if self.minutes == 60 { "Last hour".to_owned() } else { format!("Last {} min", self.minutes) }
    }

    /// The ends of the time axis, for below a large chart.
    pub(super) fn axis(self) -> Html {
        html! { div.axis aria-hidden="true" { span { (self.minutes) " min ago" } span { "now" } } }
    }

    /// A bar for each minute, whose failed queries stand out. Both lists end with the present minute.
    pub(super) fn queries(self, all: &[u32], failed: &[u32]) -> Html {
        let [values, failed] =
            [all, failed].map(|it| it.get(it.len().saturating_sub(self.minutes as usize)..).unwrap_or_default());
        let max = values.iter().copied().max().unwrap_or(0).max(1);
        let height = |count: u32| (u64::from(count.min(max)) * HEIGHT as u64).div_ceil(max.into());
        html! {
            svg.chart role="img" preserveAspectRatio="none" viewBox={ "0 0 " (values.len() * 4) " " (HEIGHT) } aria-label={ "Queries by minute, at most " (max) } {
                @for (class, counts) in [(None, values), (Some("failed"), failed)] {
                    @for (at, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
                        rect class=[class] x=(at * 4) y=(HEIGHT as u64 - height(*count)) width="3" height=(height(*count)) {}
                    }
                }
            }
        }
    }

    /// The healthy share of a service's instances from below, the rest above it. `changes` has the newest first.
    pub(super) fn health(self, counts: InstanceCounts, changes: &[InstanceTransition], since: SystemTime) -> Html {
        let present = HealthyShare { healthy: counts.healthy(), total: counts.total() };
        let slots = self.worst_by_slot(present, changes, since);
        let fewest = slots.iter().filter(|it| it.total > 0).map(|it| it.healthy).min().unwrap_or(0);
        let mut end = 0;
        let runs = slots.chunk_by(|one, other| one == other).filter_map(|run| {
            end += run.len();
            let share = run.first()?;
            // Rounded down, so that one failure among many instances is seen.
            Some((end - run.len(), run.len(), (share.healthy * HEIGHT).checked_div(share.total)?))
        });
        html! {
            svg.chart.health role="img" preserveAspectRatio="none" viewBox={ "0 0 " (SLOTS) " " (HEIGHT) } aria-label={ "Healthy instances over time, at least " (fewest) } {
                @for (x, width, healthy) in runs {
                    @if healthy > 0 { rect.up x=(x) y=(HEIGHT - healthy) width=(width) height=(healthy) {} }
                    @if healthy < HEIGHT { rect.down x=(x) width=(width) height=(HEIGHT - healthy) {} }
                }
            }
        }
    }

    /// The moment with the most failing instances of each slot, the oldest first; no instances before `since`.
    fn worst_by_slot(
        self,
        present: HealthyShare,
        changes: &[InstanceTransition],
        since: SystemTime,
    ) -> Vec<HealthyShare> {
        // Slots are aligned with the clock, so that a live page changes only when a slot ends.
        let slot_of = |time: SystemTime| {
            time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / (self.minutes * 60 / SLOTS)
        };
        let exists = |state: &RecordedState| usize::from(state.is_registered());
        let is_healthy = |state: &RecordedState| usize::from(state.is_healthy());
        let mut share = present;
        let mut changes = changes.iter().peekable();
        let mut slots = Vec::new();
        for slot in (0..SLOTS).map(|back| slot_of(self.now).saturating_sub(back)) {
            let mut worst = share;
            while let Some(change) = changes.next_if(|change| slot_of(change.at) >= slot) {
                share.healthy = (share.healthy + is_healthy(&change.before)).saturating_sub(is_healthy(&change.after));
                share.total = (share.total + exists(&change.before)).saturating_sub(exists(&change.after));
                share.healthy = share.healthy.min(share.total);
                if worst.total == 0 || share.total - share.healthy > worst.total - worst.healthy {
                    worst = share;
                }
            }
            slots.push(if slot < slot_of(since) { HealthyShare { healthy: 0, total: 0 } } else { worst });
        }
        slots.reverse();
        slots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(minute: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(minute * 60)
    }

    #[test]
    fn a_bar_for_each_minute_that_has_queries() {
        let chart = ChartWindow::new(at(100), None).queries(&[0, 10, 1], &[]).into_string();
        assert!(chart.contains("viewBox=\"0 0 12 40\"") && chart.contains("Queries by minute, at most 10"), "{chart}");
        assert!(chart.contains("<rect x=\"4\" y=\"0\" width=\"3\" height=\"40\">"), "{chart}");
        assert!(chart.contains("<rect x=\"8\" y=\"36\" width=\"3\" height=\"4\">"), "{chart}");
        assert_eq!(chart.matches("<rect").count(), 2);
    }

    #[test]
    fn young_records_fill_a_shorter_chart() {
        let titles = [91, 90, 70].map(|since| ChartWindow::new(at(100), Some(at(since))).title());
        assert_eq!(titles, ["Last 10 min", "Last 30 min", "Last hour"]);
    }

    #[test]
    fn a_slot_shows_its_worst_moment() {
        let change = |minute: u64, before: &str, after: &str| {
            let [node, id, address, cause] = [const { String::new() }; 4];
            let (before, after) = (before.into(), after.into());
            InstanceTransition {
                was_answered: false,
                is_answered: false,
                at: at(minute),
                node,
                id,
                address,
                port: 0,
                before,
                after,
                cause,
                origin: Default::default(),
            }
        };
        let changes = [change(98, "critical", "passing"), change(98, "passing", "critical"), change(90, "", "passing")];
        let present = HealthyShare { healthy: 2, total: 2 };
        let slots = ChartWindow::new(at(100), Some(at(50))).worst_by_slot(present, &changes, at(50));
        let shares =
            [100, 99, 98, 97, 90, 89, 50, 49].map(|minute| slots[minute - 41]).map(|it| (it.healthy, it.total));
        assert_eq!(shares, [(2, 2), (2, 2), (1, 2), (2, 2), (2, 2), (1, 1), (1, 1), (0, 0)]);
    }
}
