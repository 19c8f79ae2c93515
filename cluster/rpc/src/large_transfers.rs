//! Lets a server send few large updates at once. An update is encoded at its turn, so one that waits takes next to no memory.
//!
//! Each class of sizes has its own turns, so that an update never waits for a much larger one. An agent gets one update of a
//! class at a time, so that a slow link takes few turns.

use std::{future::pending, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::{Instant, timeout},
};

/// The most items of an update in each class but the last.
const CLASS_LIMITS: [usize; 3] = [256, 1024, 4096];
const CLASSES: usize = CLASS_LIMITS.len() + 1;
/// Transfers of one class that run at once, without those that have lasted for [`PLACE_TIME`].
const PLACES: usize = 16;
/// Time after which a transfer goes on without its place, so that slow links do not delay the others.
const PLACE_TIME: Duration = Duration::from_millis(500);
/// The same for [`Patience::Limited`]. Only an agent that hangs has not given up by then.
const HURRIED_PLACE_TIME: Duration = Duration::from_secs(4);
/// Items in the updates of one class that are encoded whole. One takes 1 KiB at most, as a rule.
const MAX_ITEMS: u32 = 32 * 1024;
/// So many of these may be in memory, however large they are.
const MIN_ENCODED: u32 = 16;
/// An agent that has given up on a transfer gets no other for this multiple of the time that it has wasted.
const PAUSE_FACTOR: u32 = 3;

/// The way in which a subscriber waits for an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    /// It waits for its turn.
    Unlimited,
    /// It gives up after four seconds and asks again, as agents of 0.7.0 do for a first update. Such transfers run singly, and
    /// the newest request comes first: shared between several, or given to the oldest, the link would complete none in time.
    Limited,
}

/// The turns of a server. Clones share them.
#[derive(Clone, Default)]
pub(super) struct LargeTransfers(Arc<[SizeClass; CLASSES]>);

struct SizeClass {
    places: Semaphore,
    items: Semaphore,
    /// Has a permit while the one place for [`Patience::Limited`] is free.
    hurried_place: Notify,
}

impl Default for SizeClass {
    fn default() -> Self {
        let hurried_place = Notify::new();
        hurried_place.notify_one();
        Self { places: Semaphore::new(PLACES), items: Semaphore::new(MAX_ITEMS as usize), hurried_place }
    }
}

/// The turns of one connection.
pub(super) struct ConnectionTransfers {
    server: LargeTransfers,
    own_turns: [tokio::sync::Mutex<()>; CLASSES],
    paused_until: Mutex<Option<Instant>>,
}

/// The place for [`Patience::Limited`].
struct HurriedPlace<'t>(&'t Notify);

impl Drop for HurriedPlace<'_> {
    fn drop(&mut self) {
        self.0.notify_last();
    }
}

/// Begins the pause of a connection if it is dropped before the transfer has ended.
struct HurriedAttempt<'t> {
    paused_until: &'t Mutex<Option<Instant>>,
    unfinished_since: Option<Instant>,
}

impl Drop for HurriedAttempt<'_> {
    fn drop(&mut self) {
        if let Some(began) = self.unfinished_since {
            *self.paused_until.lock() = Some(Instant::now() + began.elapsed() * PAUSE_FACTOR);
        }
    }
}

impl ConnectionTransfers {
    pub(super) fn new(server: LargeTransfers) -> Self {
        Self { server, own_turns: Default::default(), paused_until: Mutex::default() }
    }

    /// Runs the transfer of that many items at its turn.
    pub(super) async fn run<T>(
        &self,
        items: usize,
        patience: Patience,
        transfer: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        let (class, own_turn) = self.class_of(items)?;
        if patience == Patience::Limited {
            return self.run_hurried(class, transfer).await;
        }
        let _own_turn = own_turn.lock().await;
        keep_at_most(class.places.acquire().await.ok()?, PLACE_TIME, transfer).await
    }

    /// Runs a transfer that holds its whole encoding, once there is memory for that.
    pub(super) async fn within_memory<T>(&self, items: usize, transfer: impl Future<Output = Option<T>>) -> Option<T> {
        let share = u32::try_from(items).unwrap_or(u32::MAX).min(MAX_ITEMS / MIN_ENCODED);
        let _memory = self.class_of(items)?.0.items.acquire_many(share).await.ok()?;
        transfer.await
    }

    fn class_of(&self, items: usize) -> Option<(&SizeClass, &tokio::sync::Mutex<()>)> {
        let number = CLASS_LIMITS.partition_point(|limit| *limit < items);
        self.server.0.get(number).zip(self.own_turns.get(number))
    }

    async fn run_hurried<T>(&self, class: &SizeClass, transfer: impl Future<Output = T>) -> T {
        class.hurried_place.notified().await;
        let place = HurriedPlace(&class.hurried_place);
        if self.paused_until.lock().is_some_and(|until| until > Instant::now()) {
            // After the pause this request would be too old to succeed.
            drop(place);
            return pending().await;
        }
        let mut attempt = HurriedAttempt { paused_until: &self.paused_until, unfinished_since: Some(Instant::now()) };
        let result = keep_at_most(place, HURRIED_PLACE_TIME, transfer).await;
        attempt.unfinished_since.take();
        result
    }
}

/// Runs a transfer, and gives its place up after that time at the latest.
async fn keep_at_most<T>(place: impl Sized, time: Duration, transfer: impl Future<Output = T>) -> T {
    let mut transfer = pin!(transfer);
    let in_time = timeout(time, &mut transfer).await;
    drop(place);
    match in_time {
        Ok(result) => result,
        Err(_) => transfer.await,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, future::join_all};
    use tokio::time::sleep;

    use super::{Patience::*, *};

    /// The second at which each transfer begins. Each is an agent, the items, and the seconds that it lasts.
    async fn beginnings(patience: Patience, transfers: impl IntoIterator<Item = (usize, usize, u64)>) -> Vec<u64> {
        let (server, start) = (LargeTransfers::default(), Instant::now());
        let agents = Vec::from_iter((0..100).map(|_| ConnectionTransfers::new(server.clone())));
        let run = |(agent, items, seconds): (usize, usize, u64)| {
            agents[agent].run(items, patience, async move {
                let began = start.elapsed().as_secs();
                sleep(Duration::from_secs(seconds)).await;
                Some(began)
            })
        };
        join_all(transfers.into_iter().map(run)).await.into_iter().flatten().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn few_begin_at_once_and_neither_slow_nor_larger_ones_hold_the_others_back() {
        let transfers = (0..40).map(|agent| (agent, 20_000, 60)).chain([(0, 2000, 1), (40, 70, 1)]);
        assert_eq!(beginnings(Unlimited, transfers).await, [vec![0; 32], vec![1; 8], vec![0, 0]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn few_whole_encodings_are_in_memory() {
        let (transfers, start) = (ConnectionTransfers::new(LargeTransfers::default()), Instant::now());
        let transfer = async || sleep(Duration::from_mins(1)).map(Some).await;
        join_all((0..17).map(|_| transfers.within_memory(20_000, transfer()))).await;
        assert_eq!(start.elapsed().as_secs(), 120);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_agent_takes_one_turn() {
        let transfers = (0..20).map(|_| (0, 20_000, 1)).chain([(1, 20_000, 1)]);
        assert_eq!(beginnings(Unlimited, transfers).await, Vec::from_iter((0..20).chain([0])));
    }

    #[tokio::test(start_paused = true)]
    async fn agents_that_give_up_are_served_singly_and_the_newest_first() {
        assert_eq!(beginnings(Limited, (0..4).map(|agent| (agent, 600, 1))).await, [0, 3, 2, 1]);
        assert_eq!(beginnings(Limited, [(0, 600, 60), (1, 600, 1), (2, 70, 1)]).await, [0, 4, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_that_has_wasted_its_turn_lets_the_others_pass() {
        let server = LargeTransfers::default();
        let [slow, other] = [(); 2].map(|()| ConnectionTransfers::new(server.clone()));
        let is_served = async |agent: &ConnectionTransfers, seconds| {
            let transfer = sleep(Duration::from_secs(seconds)).map(Some);
            timeout(Duration::from_secs(3), agent.run(600, Limited, transfer)).await.is_ok()
        };
        assert!(!is_served(&slow, 60).await);
        assert_eq!(tokio::join!(is_served(&slow, 2), is_served(&other, 2)), (false, true));
        sleep(Duration::from_secs(6)).await;
        assert!(is_served(&slow, 2).await && is_served(&slow, 2).await);
    }
}
