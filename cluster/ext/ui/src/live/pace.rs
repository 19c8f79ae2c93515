//! The pace at which a page is rendered. Pure.

use std::time::Duration;

/// Minimum time between two versions of a page.
const MIN_PAUSE: Duration = Duration::from_millis(500);
/// Longest pause with which a page still counts as live.
const MAX_LIVE_PAUSE: Duration = Duration::from_secs(5);
/// Limits the rendering of all pages together to 1/20 of a core.
const CPU_SHARE: u32 = 20;
/// The cost that a page is taken to have at least.
const MIN_COST: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct RenderPace {
    cost: Duration,
}

impl RenderPace {
    /// Notes the time of a render. The cost at most doubles, because a single slow render has rather waited than worked.
    pub(super) fn record(&mut self, time: Duration) {
        self.cost = time.min(self.cost.max(MIN_COST) * 2);
    }

    /// The time until the next render, while this many pages are open.
    pub(super) fn pause(&self, pages: usize) -> Duration {
        let pages = u32::try_from(pages).unwrap_or(u32::MAX);
        self.cost.saturating_mul(CPU_SHARE).saturating_mul(pages).max(MIN_PAUSE)
    }

    /// The reason why the page is not live at this pace.
    pub(super) fn lag(&self, pages: usize) -> Option<&'static str> {
        (self.pause(pages) > MAX_LIVE_PAUSE).then_some("the open pages take so long that each is updated less often")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_costs_slow_a_page_and_it_then_says_so() {
        let mut pace = RenderPace::default();
        pace.record(Duration::from_secs(30));
        assert_eq!((pace.pause(3), pace.lag(3)), (MIN_PAUSE, None));
        (0..10).for_each(|_| pace.record(Duration::from_millis(100)));
        assert_eq!(pace.pause(3), Duration::from_secs(6));
        assert!(pace.lag(3).is_some() && pace.lag(2).is_none());
        pace.record(Duration::from_millis(1));
        assert_eq!(pace.pause(3), MIN_PAUSE);
    }
}
