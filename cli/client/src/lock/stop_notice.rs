//! A stopping agent's notice about the sessions of its node, in a header of each response. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// Header with the whole seconds for which the servers keep the sessions, from the announcement of the stop.
const RESTART_GRACE: &str = "x-usher-restart-grace";

/// An agent's word that it stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopNotice {
    /// Time from the announcement for which the servers keep the sessions.
    pub grace: Duration,
    /// The stop was announced between this time and `heard_at`.
    pub announced_after: Instant,
    pub heard_at: Instant,
}

impl StopNotice {
    /// Whether the agent leaves or its host shuts down.
    pub fn ends_sessions(self) -> bool {
        self.grace.is_zero()
    }
}

/// Follows the responses of one agent, in any order.
#[derive(Debug, Default)]
pub(crate) struct StopObserver {
    /// When the latest request was sent whose response had no notice.
    running_at: Option<Instant>,
    /// The grace, and when it was first heard.
    heard: Option<(Duration, Instant)>,
}

impl StopObserver {
    /// Takes the headers of the response to a request that was sent at `sent_at`.
    pub(crate) fn observe(&mut self, headers: &http::HeaderMap, sent_at: Instant, now: Instant) {
        let seconds = headers.get(RESTART_GRACE).and_then(|value| value.to_str().ok()?.parse::<u32>().ok());
        let Some(seconds) = seconds else {
            self.running_at = self.running_at.max(Some(sent_at));
            // The response to an earlier request may have been overtaken by the notice.
            self.heard.take_if(|(_, heard_at)| *heard_at <= sent_at);
            return;
        };
        let grace = Duration::from_secs(seconds.into());
        let (shortest, _) = self.heard.get_or_insert((grace, now));
        *shortest = grace.min(*shortest);
    }

    /// `None` while the agent runs, and if the time of the announcement is unknown.
    pub(crate) fn notice(&self) -> Option<StopNotice> {
        let (grace, heard_at) = self.heard?;
        Some(StopNotice { grace, announced_after: self.running_at?, heard_at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_counts_from_the_last_response_without_it() {
        let start = Instant::now();
        let mut observer = StopObserver::default();
        let seconds = |time: Instant| (time - start).as_secs();
        for (header, sent_at, now, expected) in [
            (Some("20"), 0, 0, None),
            (None, 1, 2, None),
            (Some("20"), 0, 4, Some((20, 1, 4))),
            (None, 3, 5, Some((20, 3, 4))),
            (Some("20"), 6, 6, Some((20, 3, 4))),
            (Some("0"), 7, 7, Some((0, 3, 4))),
            (None, 8, 8, None),
            (Some("-1"), 9, 9, None),
            (Some("99999999999999999999"), 10, 10, None),
            (Some("30"), 11, 11, Some((30, 10, 11))),
        ] {
            let headers = header.map(|value| (RESTART_GRACE.parse().unwrap(), value.parse().unwrap()));
            let [sent_at, now] = [sent_at, now].map(|time| start + Duration::from_secs(time));
            observer.observe(&headers.into_iter().collect(), sent_at, now);
            let notice =
                observer.notice().map(|it| (it.grace.as_secs(), seconds(it.announced_after), seconds(it.heard_at)));
            assert_eq!(notice, expected, "at {}", seconds(now));
        }
    }
}
