//! Adapts elections to the speed of disks, processes and the network.
//!
//! A candidate syncs its vote, then each voter, then the new leader and each follower once more. openraft's election
//! timeout is fixed, so with slow disks the next campaign would always begin before that is done. Therefore a server that
//! has stored a vote asks for no pre-votes until that term has committed an entry, or until a pause has passed. The pause
//! follows the server's own sync, and grows with each term that commits nothing, since the slow disk may be another
//! server's. With healthy disks it ends before the election timeout does.
//!
//! A single stall of this process excuses only the silence that it has caused: the leader's messages may have been waiting.
//! Stalls that repeat, or silences of the leader that repeatedly end by themselves, make the next one likely. For a while the
//! server then tolerates a multiple of that delay. While it tolerates a silence, it neither asks for pre-votes nor grants
//! them. On healthy hosts that time, too, is shorter than the election timeout.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use openraft::{Instant as _, alias::InstantOf};
use parking_lot::Mutex;

use super::types::TypeConfig;

type Instant = InstantOf<TypeConfig>;

/// Growth of the pause after the first failed term. It doubles with each further one.
const STEP: Duration = Duration::from_millis(200);
/// Limit of the pause, before its random factor of 1 to 2.
const MAX_PAUSE: Duration = Duration::from_secs(8);
/// Multiple of a repeated delay that is tolerated. It covers TCP's next retransmission, which doubles the delay.
const DELAY_FACTOR: u32 = 3;
/// Limit of the tolerated silence. A longer one is an outage, and says nothing about the next.
const MAX_PATIENCE: Duration = Duration::from_secs(3);
/// Time for which a delay counts.
const DELAY_MEMORY: Duration = Duration::from_secs(30);
/// Heartbeat intervals that the leader gets at most to be heard after a stall of this process.
const BEATS_AFTER_STALL: u32 = 4;

/// The pace of one server. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct ElectionPace {
    open: Arc<Mutex<Option<OpenElection>>>,
    delays: Arc<Mutex<ObservedDelays>>,
}

/// The term and time of a follower's last contact with its leader, or of the leader's with a quorum.
pub(super) type TermContact = (u64, Instant);

#[derive(Debug, Default)]
struct ObservedDelays {
    /// Stalls of this process. They are apart from the gaps, since one stall causes a gap, too.
    stalls: RecentDelays,
    /// Times by which a contact was late.
    gaps: RecentDelays,
    /// When the next observation is due, and the interval between them.
    next_look: Option<(Instant, Duration)>,
    contact: Option<TermContact>,
    /// The first stall of this process after that contact.
    first_stall: Option<ExcusedStall>,
    /// The latest term whose leader has asked for an election, or has stopped.
    resigned_term: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct ExcusedStall {
    ended: Instant,
    /// Time after its end in which the leader's silence means nothing.
    grace: Duration,
}

/// Delays with their ends, the oldest first.
#[derive(Debug, Default)]
struct RecentDelays(VecDeque<(Duration, Instant)>);

impl RecentDelays {
    fn record(&mut self, delay: Duration, now: Instant) {
        // Under load a follower has thousands of contacts a second, and none is late.
        if delay.is_zero() {
            return;
        }
        self.0.retain(|(_, ended)| now < *ended + DELAY_MEMORY);
        self.0.push_back((delay, now));
    }

    /// The longest delay that has occurred at least twice.
    fn repeated(&self, now: Instant) -> Duration {
        let (mut longest, mut second) = (Duration::ZERO, Duration::ZERO);
        for (delay, _) in self.0.iter().filter(|(_, ended)| now < *ended + DELAY_MEMORY) {
            second = second.max(longest.min(*delay));
            longest = longest.max(*delay);
        }
        second
    }
}

impl ObservedDelays {
    fn notice_stall(&mut self, now: Instant) {
        if let Some((due, interval)) = self.next_look.take_if(|(due, interval)| now > *due + *interval) {
            let stall = now - due;
            self.stalls.record(stall, now);
            self.first_stall.get_or_insert(ExcusedStall { ended: now, grace: stall.min(interval * BEATS_AFTER_STALL) });
        }
    }

    /// End of the time in which a silence that began at `contact` is tolerated.
    fn tolerated_until(&self, contact: Instant, now: Instant) -> Instant {
        let repeated = self.stalls.repeated(now).max(self.gaps.repeated(now));
        let patience = (repeated * DELAY_FACTOR).min(MAX_PATIENCE);
        match self.first_stall {
            Some(stall) => stall.ended + patience.max(stall.grace),
            None => contact + patience,
        }
    }
}

/// The latest term, while it has committed nothing.
#[derive(Clone, Copy, Debug)]
struct OpenElection {
    term: u64,
    /// Terms directly before it that have committed nothing either.
    failed_terms: u32,
    pause_until: Instant,
}

impl ElectionPace {
    /// Records that storing a vote of `term` has taken `sync_time`.
    pub(super) fn record_vote(&self, term: u64, sync_time: Duration) {
        let mut open = self.open.lock();
        let failed_terms = open.map_or(0, |open| open.failed_terms.saturating_add(u32::from(open.term != term)));
        let pause = pause(sync_time, failed_terms).mul_f64(rand::random_range(1.0..2.0));
        *open = Some(OpenElection { term, failed_terms, pause_until: Instant::now() + pause });
    }

    /// Records that an entry of `term` is committed.
    pub(super) fn record_commit(&self, term: u64) {
        self.open.lock().take_if(|open| open.term <= term);
    }

    /// Whether the latest election may still be in progress.
    pub(super) fn is_pausing(&self) -> bool {
        self.open.lock().is_some_and(|open| Instant::now() < open.pause_until)
    }

    /// Records the last contact. Called at each one on a follower, and at least at the `interval` of heartbeats.
    pub(super) fn observe(&self, contact: Option<TermContact>, interval: Duration) {
        let now = Instant::now();
        let mut delays = self.delays.lock();
        delays.notice_stall(now);
        delays.next_look = Some((now + interval, interval));
        if contact == delays.contact {
            return;
        }
        if let Some(((term, before), (new_term, after))) = delays.contact.zip(contact)
            && term == new_term
            && after - before <= MAX_PATIENCE
        {
            delays.gaps.record((after - before).saturating_sub(interval), now);
        }
        delays.contact = contact;
        delays.first_stall.take_if(|stall| contact.is_none_or(|(_, time)| time >= stall.ended));
    }

    /// Forgets all delays, before a time without observations.
    pub(super) fn stop_observing(&self) {
        *self.delays.lock() = ObservedDelays::default();
    }

    /// Records that the leader of `term` has asked for an election, or has stopped.
    pub(super) fn record_resignation(&self, term: u64) {
        self.delays.lock().resigned_term = Some(term);
    }

    /// Whether recent delays can explain the silence between the leader and its followers.
    pub(super) fn tolerates_silence(&self) -> bool {
        let now = Instant::now();
        let mut delays = self.delays.lock();
        // After a stall the election timer may fire before the next observation.
        delays.notice_stall(now);
        let contact = delays.contact.filter(|(term, _)| Some(*term) != delays.resigned_term);
        contact.is_some_and(|(_, time)| now < delays.tolerated_until(time, now))
    }
}

/// After its own sync a server waits for at most two of other servers.
fn pause(sync_time: Duration, failed_terms: u32) -> Duration {
    let growth = STEP.saturating_mul(2_u32.saturating_pow(failed_terms) - 1);
    sync_time.saturating_mul(2).saturating_add(growth).min(MAX_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_disk_and_the_failed_terms() {
        for (sync_ms, failed_terms, expected_ms) in
            [(1, 0, 2), (2000, 0, 4000), (1, 1, 202), (1, 4, 3002), (1, u32::MAX, 8000), (600_000, 0, 8000)]
        {
            let pause = pause(Duration::from_millis(sync_ms), failed_terms);
            assert_eq!(pause, Duration::from_millis(expected_ms), "{sync_ms} ms, {failed_terms} terms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_commit_of_the_latest_term_ends_the_pause_and_its_growth() {
        let pace = ElectionPace::default();
        pace.record_vote(5, Duration::ZERO);
        pace.record_vote(5, Duration::ZERO);
        assert!(!pace.is_pausing(), "two votes of one term");
        pace.record_vote(6, Duration::ZERO);
        pace.record_commit(5);
        assert!(pace.is_pausing());
        tokio::time::advance(2 * STEP).await;
        assert!(!pace.is_pausing());
        pace.record_vote(7, Duration::from_secs(2));
        pace.record_commit(7);
        assert!(!pace.is_pausing());
        pace.record_vote(8, Duration::ZERO);
        assert!(!pace.is_pausing());
    }

    const BEAT: Duration = Duration::from_millis(100);

    /// Observes contacts, each with its term and the number of heartbeat intervals before it.
    async fn after_contacts(contacts: &[(u64, u32)]) -> (ElectionPace, Option<TermContact>) {
        let (pace, mut contact) = (ElectionPace::default(), None);
        for (term, beats) in contacts {
            for _ in 0..*beats {
                pace.observe(contact, BEAT);
                tokio::time::advance(BEAT).await;
            }
            contact = Some((*term, Instant::now()));
        }
        pace.observe(contact, BEAT);
        (pace, contact)
    }

    /// Milliseconds for which a silence is tolerated, if the process runs once in each `step`.
    async fn tolerated_ms(pace: &ElectionPace, contact: Option<TermContact>, step: Duration) -> u128 {
        let start = Instant::now();
        while pace.tolerates_silence() && start.elapsed() < DELAY_MEMORY {
            pace.observe(contact, BEAT);
            tokio::time::advance(step).await;
        }
        start.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_recent_and_repeated_gaps_of_one_leader_delay_an_election() {
        let long_ago = [vec![(1, 1), (1, 7)], vec![(1, 1); 300], vec![(1, 7)]].concat();
        for (contacts, expected) in [
            (&[(1, 1), (1, 1)][..], 0),
            (&[(1, 1), (1, 25), (1, 1)], 0),
            (&[(1, 1), (1, 7), (1, 3), (1, 1)], 600),
            (&[(1, 1), (1, 3), (1, 7), (1, 2), (1, 9)], 1800),
            (&[(1, 1), (1, 25), (1, 25)], 3000),
            (&[(1, 1), (1, 100), (1, 100)], 0),
            (&[(1, 1), (2, 7), (3, 7)], 0),
            (&long_ago, 0),
        ] {
            let (pace, contact) = after_contacts(contacts).await;
            assert_eq!(tolerated_ms(&pace, contact, BEAT).await, expected, "{contacts:?}");
        }
    }

    /// Stops this process, and then observes a new contact.
    async fn stall_and_recover(pace: &ElectionPace, stall: Duration) -> Option<TermContact> {
        tokio::time::advance(stall).await;
        assert!(pace.tolerates_silence(), "the leader's messages have been waiting");
        let contact = Some((1, Instant::now()));
        pace.observe(contact, BEAT);
        contact
    }

    #[tokio::test(start_paused = true)]
    async fn one_stall_excuses_only_its_own_silence() {
        let (pace, contact) = after_contacts(&[(1, 1)]).await;
        tokio::time::advance(12 * BEAT).await;
        assert_eq!(tolerated_ms(&pace, contact, BEAT).await, 400);

        let (pace, _) = after_contacts(&[(1, 1)]).await;
        let contact = stall_and_recover(&pace, 12 * BEAT).await;
        assert_eq!(tolerated_ms(&pace, contact, BEAT).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn stalls_that_repeat_delay_an_election() {
        let (pace, _) = after_contacts(&[(1, 1)]).await;
        stall_and_recover(&pace, 50 * BEAT).await;
        let contact = stall_and_recover(&pace, 7 * BEAT).await;
        assert_eq!(tolerated_ms(&pace, contact, BEAT).await, 1800);
    }

    #[tokio::test(start_paused = true)]
    async fn a_starved_server_waits_for_its_leader_but_not_for_ever() {
        let (pace, contact) = after_contacts(&[(1, 1)]).await;
        tokio::time::advance(100 * BEAT).await;
        assert_eq!(tolerated_ms(&pace, contact, 20 * BEAT).await, 4000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_resigns_is_not_awaited() {
        let (pace, _) = after_contacts(&[(1, 1), (1, 7), (1, 7)]).await;
        assert!(pace.tolerates_silence());
        pace.record_resignation(1);
        assert!(!pace.tolerates_silence());
    }
}
