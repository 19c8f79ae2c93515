//! Small charts of the last hour, with a bar per minute. Pure.

use std::time::SystemTime;

use maud::{Markup, html};
use usher_cluster::history::InstanceTransition;

/// Bars of a chart.
const MINUTES: usize = 60;

/// A bar chart. `what` names the values for those who cannot see it.
pub(super) fn bars(values: &[u32], what: &str) -> Markup {
    const HEIGHT: u64 = 40;
    let max = values.iter().copied().max().unwrap_or(0).max(1);
    let height = |count: u32| (u64::from(count) * HEIGHT).div_ceil(max.into());
    html! {
        svg.chart role="img" preserveAspectRatio="none" viewBox={ "0 0 " (values.len() * 4) " " (HEIGHT) } aria-label={ (what) " by minute, at most " (max) } {
            @for (at, count) in values.iter().enumerate().filter(|(_, count)| **count > 0) {
                rect x=(at * 4) y=(HEIGHT - height(*count)) width="3" height=(height(*count)) {}
            }
        }
    }
}

/// The number of healthy instances in each minute of the last hour, the oldest first, from their number now and the
/// changes since.
pub(super) fn healthy_by_minute(now: SystemTime, healthy: usize, changes: &[InstanceTransition]) -> Vec<u32> {
    let mut counts = vec![u32::try_from(healthy).unwrap_or(u32::MAX); MINUTES];
    let is_healthy = |status: &str| !matches!(status, "" | "critical" | "maintenance");
    for change in changes {
        let minutes = now.duration_since(change.at).unwrap_or_default().as_secs() / 60;
        let before = MINUTES.saturating_sub(usize::try_from(minutes).unwrap_or(MINUTES) + 1);
        let difference = i32::from(is_healthy(&change.before)) - i32::from(is_healthy(&change.after));
        counts.iter_mut().take(before).for_each(|count| *count = count.saturating_add_signed(difference));
    }
    counts
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_bar_for_each_minute_that_has_questions() {
        let chart = bars(&[0, 10, 1], "Questions").into_string();
        assert!(
            chart.contains("viewBox=\"0 0 12 40\"") && chart.contains("Questions by minute, at most 10"),
            "{chart}"
        );
        assert!(chart.contains("<rect x=\"4\" y=\"0\" width=\"3\" height=\"40\">"), "{chart}");
        assert!(chart.contains("<rect x=\"8\" y=\"36\" width=\"3\" height=\"4\">"), "{chart}");
        assert_eq!(chart.matches("<rect").count(), 2);
    }

    #[test]
    fn healthy_instances_are_counted_back() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(10_000);
        let change = |minutes: u64, before: &str, after: &str| {
            let [node, id, address, cause] = [const { String::new() }; 4];
            let (before, after) = (before.to_owned(), after.to_owned());
            InstanceTransition {
                at: now - Duration::from_secs(minutes * 60),
                node,
                id,
                address,
                port: 0,
                before,
                after,
                cause,
            }
        };
        let changes = [change(1, "passing", "critical"), change(10, "", "passing"), change(70, "", "passing")];
        let counts = healthy_by_minute(now, 2, &changes);
        assert_eq!((counts.len(), counts[59], counts[58], counts[57], counts[49], counts[48]), (60, 2, 2, 3, 3, 2));
        assert_eq!(counts[0], 2);
    }
}
