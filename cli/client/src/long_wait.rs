//! Tells a caller how long it has been waiting, so that it can give a sign of life.

use std::{pin::pin, time::Duration};

use tokio::time::{Instant, timeout};

/// Time between two calls of an observer.
const TICK: Duration = Duration::from_secs(1);

/// Gets what is waited for, such as `a response from http://127.0.0.1:8500`, and the time so far.
pub type WaitObserver = fn(&str, Duration);

/// Runs `work`, and calls `observer` every second until it is done.
pub async fn observe<T>(subject: &str, observer: WaitObserver, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let begun = Instant::now();
    loop {
        match timeout(TICK, &mut work).await {
            Ok(result) => return result,
            Err(_) => observer(subject, begun.elapsed()),
        }
    }
}
