//! Summaries for Prometheus: the quantiles of the last minute, with the sum and count of all values.
//!
//! Values are counted by their rounded size, so a summary takes a few bytes for each size that has occurred, and none once
//! the minute is over.

use std::{collections::BTreeMap, sync::Arc};

use metrics::{Histogram, HistogramFn, Key};
use parking_lot::Mutex;

use super::prometheus::PrometheusText;

const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];
/// The minute has this many windows, of which the oldest is dropped as a whole.
const WINDOWS: usize = 3;
/// Calls of [`SummaryTable::end_round`] in one window.
const ROUNDS_PER_WINDOW: u8 = 4;

/// All summaries.
#[derive(Default)]
pub(super) struct SummaryTable(Mutex<BTreeMap<Key, Arc<SharedSummary>>>);

#[derive(Default)]
struct SharedSummary(Mutex<RollingSummary>);

#[derive(Default)]
struct RollingSummary {
    /// Numbers of values, the current window first.
    windows: [BTreeMap<RoundedValue, u64>; WINDOWS],
    /// Rounds that the current window has lasted.
    rounds: u8,
    sum: f64,
    count: u64,
}

/// The upper half of an `f32` that is not negative. It is within 0.4 % of the value, and has the same order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RoundedValue(u16);

impl RoundedValue {
    fn of(value: f64) -> Self {
        let bits = if value > 0.0 { (value as f32).to_bits() } else { 0 };
        Self(((bits + 0x8000) >> 16) as u16)
    }

    fn value(self) -> f32 {
        f32::from_bits(u32::from(self.0) << 16)
    }
}

impl HistogramFn for SharedSummary {
    fn record(&self, value: f64) {
        let mut summary = self.0.lock();
        let [current, ..] = &mut summary.windows;
        *current.entry(RoundedValue::of(value)).or_default() += 1;
        summary.sum += value;
        summary.count += 1;
    }
}

impl RollingSummary {
    fn end_round(&mut self) {
        self.rounds = (self.rounds + 1) % ROUNDS_PER_WINDOW;
        if self.rounds == 0 {
            self.windows.rotate_right(1);
            let [current, ..] = &mut self.windows;
            current.clear();
        }
    }

    /// The values at [`QUANTILES`]; 0 if there was none in the last minute.
    fn quantiles(&self) -> [f32; QUANTILES.len()] {
        let mut counts: BTreeMap<RoundedValue, u64> = BTreeMap::new();
        for (value, count) in self.windows.iter().flatten() {
            *counts.entry(*value).or_default() += count;
        }
        let last_rank = counts.values().sum::<u64>().saturating_sub(1);
        QUANTILES.map(|quantile| {
            let rank = (quantile * last_rank as f64) as u64;
            let mut seen = 0;
            let found = counts.iter().find(|(_, count)| {
                seen += **count;
                seen > rank
            });
            found.map_or(0.0, |(value, _)| value.value())
        })
    }
}

impl SummaryTable {
    pub(super) fn histogram(&self, key: &Key) -> Histogram {
        Histogram::from_arc(self.0.lock().entry(key.clone()).or_default().clone())
    }

    /// Lets the time of one upkeep pass.
    pub(super) fn end_round(&self) {
        self.0.lock().values().for_each(|summary| summary.0.lock().end_round());
    }

    /// Adds all summaries to a scrape.
    pub(super) fn render(&self, text: &mut PrometheusText<'_>) {
        for (key, summary) in self.0.lock().iter() {
            let summary = summary.0.lock();
            for (quantile, value) in QUANTILES.into_iter().zip(summary.quantiles()) {
                text.add_part("summary", key, "", Some(("quantile", &quantile.to_string())), value);
            }
            text.add_part("summary", key, "_sum", None, summary.sum);
            text.add_part("summary", key, "_count", None, summary.count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::UPKEEP_INTERVAL;

    #[test]
    fn quantiles_are_those_of_the_last_minute_and_totals_those_of_all_time() {
        let table = SummaryTable::default();
        let histogram = table.histogram(&Key::from_parts("a.time", &[("path", "x")]));
        let expected = |[p50, p90, p99]: [u32; 3]| {
            format!(
                "# TYPE a_time summary\na_time{{path=\"x\",quantile=\"0.5\"}} {p50}\na_time{{path=\"x\",quantile=\"0.9\"}} {p90}\n\
                 a_time{{path=\"x\",quantile=\"0.99\"}} {p99}\na_time_sum{{path=\"x\"}} 5050\na_time_count{{path=\"x\"}} 100\n"
            )
        };
        let render = || {
            let mut text = PrometheusText::default();
            table.render(&mut text);
            text.finish()
        };
        (51..=100).for_each(|value| histogram.record(f64::from(value)));
        for second in (0..80).step_by(UPKEEP_INTERVAL.as_secs() as usize) {
            match second {
                20 => (1..=50).for_each(|value| histogram.record(f64::from(value))),
                55 => assert_eq!(render(), expected([50, 90, 99])),
                60 => assert_eq!(render(), expected([25, 45, 49])),
                _ => {}
            }
            table.end_round();
        }
        assert_eq!(render(), expected([0; 3]));
    }

    #[test]
    fn rounding_is_within_four_thousandths() {
        for value in (-200..200).map(|power| 1.1_f64.powi(power)) {
            assert!((f64::from(RoundedValue::of(value).value()) / value - 1.0).abs() < 0.004, "{value}");
        }
        assert_eq!([-1.0, -0.0, f64::NAN].map(|value| RoundedValue::of(value).value()), [0.0; 3]);
    }
}
