//! Queries sampled by one responder. The first of each second are all sampled, then ever fewer. Each sample's weight is
//! the number of queries it stands for.

use std::net::IpAddr;

use usher_invariant::DebugUnwrap as _;
use usher_model::api::QueryOutcome;

/// Samples in a second after which the average sampling interval doubles, each time.
const EACH: u32 = 64;
/// The maximum sampling interval, as a power of two.
const MAX_DISTANCE: u32 = 16;
/// Maximum number of samples not yet drained. Queries beyond it add to the weight of the next sample.
const MAX_SAMPLES: usize = 64;

/// Samples not yet drained.
#[derive(Debug, Default)]
pub struct QuerySamples {
    /// The second of the last sample.
    now: u32,
    /// Samples taken in that second.
    noted: u32,
    /// Queries since the last sample, and the number to skip.
    since: u32,
    wait: u32,
    /// State of the random numbers for the intervals.
    seed: u32,
    samples: Vec<QuerySample>,
    /// The samples' names, concatenated.
    names: Vec<u8>,
}

/// A sampled query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QuerySample {
    /// The end of its name in `names`.
    end: usize,
    /// The client's address, if known.
    pub(crate) client: Option<IpAddr>,
    pub(crate) outcome: QueryOutcome,
    /// The number of queries it stands for.
    pub(crate) weight: u32,
    /// When it was received, in seconds since 1970.
    pub(crate) at: u32,
}

impl QuerySample {
    /// One use of a name by no known client.
    pub(super) fn single(outcome: QueryOutcome, at: u32) -> Self {
        Self { end: 0, client: None, outcome, weight: 1, at }
    }
}

impl QuerySamples {
    /// Counts a query received in the second `now`. Returns whether it is to be sampled.
    pub(crate) fn is_due(&mut self, now: u32) -> bool {
        self.since = self.since.saturating_add(1);
        self.since > self.wait || now != self.now
    }

    /// Samples the query that was due, with its `name` (labels).
    pub(crate) fn push(&mut self, now: u32, name: &[u8], client: Option<IpAddr>, outcome: QueryOutcome) {
        if self.samples.len() == MAX_SAMPLES {
            return;
        }
        if self.samples.capacity() == 0 {
            // Allocates everything at the first sample, so that later queries do not.
            self.samples.reserve_exact(MAX_SAMPLES);
            self.names.reserve_exact(MAX_SAMPLES * crate::wire::MAX_NAME);
        }
        if std::mem::replace(&mut self.now, now) != now {
            self.noted = 0;
        }
        self.noted += 1;
        self.names.extend(name.iter().map(u8::to_ascii_lowercase));
        let queries = std::mem::take(&mut self.since).max(1);
        self.samples.push(QuerySample { end: self.names.len(), client, outcome, weight: queries, at: now });
        // Clients often repeat queries in a fixed order. With equal intervals the same one would be sampled each time.
        let distance = 1 << (self.noted / EACH).min(MAX_DISTANCE);
        self.seed = self.seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        self.wait = (self.seed >> 8) % (2 * distance - 1);
    }

    /// Whether there are no samples.
    pub(crate) fn is_empty(&self) -> bool {
        self.samples.is_empty()
    }

    /// Passes each sample and its name to `each`, and empties the buffer.
    pub(crate) fn drain(&mut self, mut each: impl FnMut(&[u8], QuerySample)) {
        let mut start = 0;
        for sample in self.samples.drain(..) {
            each(self.names.get(start..sample.end).debug_unwrap(), sample);
            start = sample.end;
        }
        self.names.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends `count` queries in one second, for `a` and `b` in turn. Returns the weight of each name, and the number of
    /// samples.
    fn count_sampled(samples: &mut QuerySamples, now: u32, count: usize) -> ([u32; 2], usize) {
        let (mut sums, mut taken) = ([0; 2], 0);
        for at in 0..count {
            if samples.is_due(now) {
                samples.push(now, if at % 2 == 0 { b"\x01A" } else { b"\x01b" }, None, QueryOutcome::Answered);
            }
            samples.drain(|name, sample| {
                sums[usize::from(name == b"\x01b")] += sample.weight;
                taken += 1;
            });
        }
        (sums, taken)
    }

    #[test]
    fn few_queries_are_all_sampled() {
        let mut samples = QuerySamples::default();
        for second in 1..9 {
            assert_eq!(count_sampled(&mut samples, second, 60), ([30, 30], 60), "{second}");
        }
    }

    #[test]
    fn weights_add_up_to_all_queries() {
        let mut samples = QuerySamples::default();
        let (sums, taken) = count_sampled(&mut samples, 1, 400_000);
        let all = sums[0] + sums[1] + samples.since;
        assert_eq!(all, 400_000);
        assert!(taken < 1_200, "{taken}");
        assert!(sums.iter().all(|sum| sum.abs_diff(200_000) < 40_000), "{sums:?}");
    }

    #[test]
    fn undrained_samples_are_bounded_and_count_later() {
        let mut samples = QuerySamples::default();
        for _ in 0..1_000 {
            if samples.is_due(1) {
                samples.push(1, b"\x01a", None, QueryOutcome::Missing);
            }
        }
        let mut sum = 0;
        samples.drain(|_, sample| sum += sample.weight);
        assert_eq!(sum, 64);
        assert!(samples.is_empty() && samples.is_due(1));
        samples.push(1, b"\x01a", None, QueryOutcome::Failed);
        samples.drain(|name, sample| {
            assert_eq!((name, sample.weight, sample.outcome), (&b"\x01a"[..], 937, QueryOutcome::Failed))
        });
    }
}
