//! Progress of long work and long waits, shown on a terminal only.

use std::{
    io::{self, IsTerminal, Write},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use super::escape_controls;

/// Time after which a wait is reported, and minimum time between two reports.
const FIRST_REPORT: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Time before the first update of the line, and between updates.
const PAUSE: Duration = Duration::from_millis(500);

/// A line on standard error that is updated, and ends with the total.
pub struct ProgressLine {
    done: u64,
    all: Option<u64>,
    unit: &'static str,
    begun: Instant,
    next: Instant,
    is_watched: bool,
}

impl ProgressLine {
    /// `all` is the number of items, if it is known.
    pub fn new(all: Option<u64>, unit: &'static str) -> Self {
        let begun = Instant::now();
        Self { done: 0, all, unit, begun, next: begun + PAUSE, is_watched: io::stderr().is_terminal() }
    }

    /// Adds `more` finished items.
    pub fn add(&mut self, more: u64) {
        self.done += more;
        if self.is_watched && Instant::now() >= self.next {
            self.next = Instant::now() + PAUSE;
            let of = self.all.map_or_default(|all| format!(" of {}", number(all)));
            // Errors of writing are ignored.
            let _ = write!(io::stderr(), "\r{}{of} {}", number(self.done), self.unit);
        }
    }

    /// Shows the total and ends the line.
    pub fn finish(self) {
        if self.is_watched {
            let seconds = self.begun.elapsed().as_secs_f64();
            let _ = writeln!(io::stderr(), "\r{} {} in {seconds:.1} s", number(self.done), self.unit);
        }
    }
}

/// Runs `work`, and says what is waited for while that takes long.
pub async fn waiting_for<T>(subject: &str, work: impl Future<Output = T>) -> T {
    usher_client::long_wait::observe(subject, report_wait, work).await
}

/// Reports a wait in a line of its own, because other programs may write to the same terminal.
pub fn report_wait(subject: &str, waited: Duration) {
    /// Shared by all waits, so that parallel or repeated requests do not fill the terminal.
    static LAST_REPORT: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST_REPORT.lock().unwrap_or_else(PoisonError::into_inner);
    if waited >= FIRST_REPORT && last.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) && io::stderr().is_terminal()
    {
        *last = Some(Instant::now());
        // Errors of writing are ignored.
        let _ = writeln!(io::stderr(), "Waiting for {} ({} s)", escape_controls(subject), waited.as_secs());
    }
}

/// A number with commas between the thousands.
fn number(number: u64) -> String {
    let digits = number.to_string();
    let with_comma = |(at, digit): (usize, char)| {
        let comma = (at > 0 && (digits.len() - at).is_multiple_of(3)).then_some(',');
        comma.into_iter().chain([digit])
    };
    digits.chars().enumerate().flat_map(with_comma).collect()
}

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn thousands_stand_apart() {
        let all = [0, 12, 999, 1000, 1_234_567].map(number);
        assert_eq!(all, ["0", "12", "999", "1,000", "1,234,567"]);
    }
}
