//! Counters, gauges and samples: their totals for Prometheus, and ten-second intervals as go-metrics keeps them for its JSON.
//!
//! The interval is an argument, so the arithmetic is pure. Each series keeps the current interval and the one before,
//! so memory does not grow with time.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, SystemTime},
};

use metrics::{CounterFn, GaugeFn, HistogramFn, Key};
use parking_lot::Mutex;
use serde::Serialize;

use super::prometheus::PrometheusText;

/// Limit of distinct metrics; further ones are not recorded.
const MAX_SERIES: usize = 4096;

/// A counter or gauge that has only one of these labels is transient: it ends with its service or forward.
const TRANSIENT_LABELS: [&str; 2] = ["service", "forward"];
/// Number of calls of [`SeriesRegistry::remove_unused`] that an unused transient series outlasts.
const MAX_IDLE_ROUNDS: u8 = 4;

/// Length of an interval in seconds.
pub(super) const INTERVAL_SECONDS: u64 = 10;

/// Number of the interval that contains a time since 1970.
pub(super) fn interval_at(since_epoch: Duration) -> u64 {
    since_epoch.as_secs() / INTERVAL_SECONDS
}

fn interval_now() -> u64 {
    interval_at(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

/// Aggregated values of one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Aggregate {
    interval: u64,
    count: u64,
    sum: f64,
    sum_of_squares: f64,
    min: f64,
    max: f64,
}

impl Aggregate {
    fn add(&mut self, value: f64) {
        self.min = if self.count == 0 { value } else { self.min.min(value) };
        self.max = if self.count == 0 { value } else { self.max.max(value) };
        self.count += 1;
        self.sum += value;
        self.sum_of_squares += value * value;
    }

    fn mean(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.sum / self.count as f64 }
    }

    /// Sample standard deviation; 0 for a single value.
    fn deviation(&self) -> f64 {
        if self.count < 2 {
            return 0.0;
        }
        let count = self.count as f64;
        let variance = (count * self.sum_of_squares - self.sum * self.sum) / (count * (count - 1.0));
        variance.max(0.0).sqrt()
    }
}

/// A series: its current interval, and the one before in which a value was recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Series {
    current: Aggregate,
    previous: Aggregate,
    /// The value of a counter since the start.
    total: u64,
}

impl Series {
    fn add(&mut self, interval: u64, value: f64) {
        if self.current.interval != interval {
            self.previous = std::mem::replace(&mut self.current, Aggregate { interval, ..Aggregate::default() });
        }
        self.current.add(value);
    }

    /// The values of `interval`; `None` if there are none.
    fn aggregate_of(&self, interval: u64) -> Option<Aggregate> {
        [self.current, self.previous]
            .into_iter()
            .find(|aggregate| aggregate.interval == interval && aggregate.count > 0)
    }
}

/// A counter or histogram that several threads record to.
#[derive(Default)]
pub(super) struct SharedSeries(Mutex<Series>);

impl CounterFn for SharedSeries {
    fn increment(&self, value: u64) {
        let mut series = self.0.lock();
        series.add(interval_now(), value as f64);
        series.total = series.total.wrapping_add(value);
    }

    /// Sets the total alone: an absolute value has no rate within an interval.
    fn absolute(&self, value: u64) {
        self.0.lock().total = value;
    }
}

impl HistogramFn for SharedSeries {
    fn record(&self, value: f64) {
        self.0.lock().add(interval_now(), value);
    }
}

/// The value of a gauge.
#[derive(Default)]
pub(super) struct GaugeValue(Mutex<f64>);

impl GaugeFn for GaugeValue {
    fn increment(&self, value: f64) {
        *self.0.lock() += value;
    }

    fn decrement(&self, value: f64) {
        *self.0.lock() -= value;
    }

    fn set(&self, value: f64) {
        *self.0.lock() = value;
    }
}

/// All series by name and labels.
#[derive(Default)]
pub(super) struct SeriesRegistry {
    tables: Mutex<SeriesTables>,
}

#[derive(Default)]
struct SeriesTables {
    counters: SeriesTable<SharedSeries>,
    samples: SeriesTable<SharedSeries>,
    gauges: SeriesTable<GaugeValue>,
}

type SeriesTable<T> = HashMap<Key, RegisteredSeries<T>>;

#[derive(Default)]
struct RegisteredSeries<T> {
    /// Shared with the handles.
    value: Arc<T>,
    /// Rounds since the last handle was dropped.
    idle_rounds: u8,
}

impl<T> RegisteredSeries<T> {
    /// Counts a round, and returns whether the series stays.
    fn outlasts_round(&mut self, key: &Key) -> bool {
        let has_handle = Arc::strong_count(&self.value) > 1;
        self.idle_rounds = if has_handle { 0 } else { self.idle_rounds.saturating_add(1) };
        let is_transient = matches!(key.labels().as_slice(), [label] if TRANSIENT_LABELS.contains(&label.key()));
        !is_transient || self.idle_rounds <= MAX_IDLE_ROUNDS
    }
}

impl SeriesRegistry {
    pub(super) fn counter(&self, key: &Key) -> Option<Arc<SharedSeries>> {
        self.register(key, |tables| &mut tables.counters)
    }

    pub(super) fn sample(&self, key: &Key) -> Option<Arc<SharedSeries>> {
        self.register(key, |tables| &mut tables.samples)
    }

    pub(super) fn gauge(&self, key: &Key) -> Option<Arc<GaugeValue>> {
        self.register(key, |tables| &mut tables.gauges)
    }

    /// Finds or creates a series. `None` if it would exceed [`MAX_SERIES`].
    fn register<T: Default>(&self, key: &Key, table: fn(&mut SeriesTables) -> &mut SeriesTable<T>) -> Option<Arc<T>> {
        let mut tables = self.tables.lock();
        if let Some(found) = table(&mut tables).get_mut(key) {
            found.idle_rounds = 0;
            return Some(Arc::clone(&found.value));
        }
        let has_room = tables.counters.len() + tables.samples.len() + tables.gauges.len() < MAX_SERIES;
        has_room.then(|| Arc::clone(&table(&mut tables).entry(key.clone()).or_default().value))
    }

    /// Ends a round. Removes the transient series that have had no handle and no value, not even a zero, for some rounds.
    pub(super) fn remove_unused(&self) {
        let mut tables = self.tables.lock();
        tables.counters.retain(|key, series| series.outlasts_round(key));
        tables.gauges.retain(|key, series| series.outlasts_round(key));
    }

    /// Adds all counters and gauges to a scrape.
    pub(super) fn render(&self, text: &mut PrometheusText<'_>) {
        let tables = self.tables.lock();
        for (key, counter) in BTreeMap::from_iter(&tables.counters) {
            text.add("counter", key, counter.value.0.lock().total);
        }
        for (key, gauge) in BTreeMap::from_iter(&tables.gauges) {
            text.add("gauge", key, *gauge.value.0.lock());
        }
    }

    /// Returns the interval before `now` with its values, each list sorted by name.
    pub(super) fn snapshot(&self, now: u64) -> (u64, Vec<GaugeView>, Vec<CounterView>, Vec<SampleView>) {
        let interval = now.saturating_sub(1);
        let tables = self.tables.lock();
        let aggregates = |series: &SeriesTable<SharedSeries>| {
            let mut views: Vec<SampleView> = series
                .iter()
                .filter_map(|(key, it)| Some(SampleView::new(key, it.value.0.lock().aggregate_of(interval)?)))
                .collect();
            views.sort_by(|a, b| a.name.cmp(&b.name));
            views
        };
        let mut gauges: Vec<GaugeView> = tables
            .gauges
            .iter()
            .map(|(key, it)| GaugeView { name: key.name().to_owned(), value: *it.value.0.lock(), labels: labels(key) })
            .collect();
        gauges.sort_by(|a, b| a.name.cmp(&b.name));
        (interval, gauges, aggregates(&tables.counters), aggregates(&tables.samples))
    }
}

/// A gauge in JSON.
#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GaugeView {
    pub(super) name: String,
    pub(super) value: f64,
    pub(super) labels: BTreeMap<String, String>,
}

/// A counter in JSON, with the fields of a sample.
pub(super) type CounterView = SampleView;

/// Aggregated values of one interval in JSON.
#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SampleView {
    pub(super) name: String,
    pub(super) count: u64,
    pub(super) rate: f64,
    pub(super) sum: f64,
    pub(super) min: f64,
    pub(super) max: f64,
    pub(super) mean: f64,
    pub(super) stddev: f64,
    pub(super) labels: BTreeMap<String, String>,
}

impl SampleView {
    fn new(key: &Key, aggregate: Aggregate) -> Self {
        Self {
            name: key.name().to_owned(),
            count: aggregate.count,
            rate: aggregate.sum / INTERVAL_SECONDS as f64,
            sum: aggregate.sum,
            min: aggregate.min,
            max: aggregate.max,
            mean: aggregate.mean(),
            stddev: aggregate.deviation(),
            labels: labels(key),
        }
    }
}

fn labels(key: &Key) -> BTreeMap<String, String> {
    key.labels().map(|label| (label.key().to_owned(), label.value().to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use metrics::{GaugeFn, Key};

    use super::{MAX_SERIES, Series, SeriesRegistry};

    #[test]
    fn figures_of_an_interval() {
        let mut series = Series::default();
        for value in [2.0, 4.0, 6.0] {
            series.add(7, value);
        }
        let aggregate = series.aggregate_of(7).unwrap();
        assert_eq!((aggregate.count, aggregate.sum, aggregate.min, aggregate.max), (3, 12.0, 2.0, 6.0));
        assert_eq!((aggregate.mean(), aggregate.deviation()), (4.0, 2.0));
        assert_eq!(series.aggregate_of(6), None);
    }

    #[test]
    fn the_interval_before_is_kept_and_older_ones_go() {
        let mut series = Series::default();
        series.add(7, 1.0);
        series.add(8, 2.0);
        assert_eq!(series.aggregate_of(7).unwrap().sum, 1.0);
        series.add(9, 3.0);
        assert_eq!(series.aggregate_of(7), None);
        assert_eq!(series.aggregate_of(8).unwrap().sum, 2.0);
    }

    #[test]
    fn a_gauge_is_told_as_it_is() {
        let registry = SeriesRegistry::default();
        registry.gauge(&Key::from_name("consul.b")).unwrap().set(3.0);
        registry.gauge(&Key::from_name("consul.a")).unwrap().increment(1.5);
        let (interval, gauges, counters, samples) = registry.snapshot(100);
        assert_eq!(interval, 99);
        let found: Vec<_> = gauges.iter().map(|gauge| (gauge.name.as_str(), gauge.value)).collect();
        assert_eq!(found, [("consul.a", 1.5), ("consul.b", 3.0)]);
        assert!(counters.is_empty() && samples.is_empty());
    }

    #[test]
    fn the_number_of_series_is_bounded() {
        let registry = SeriesRegistry::default();
        for number in 0..MAX_SERIES {
            assert!(registry.counter(&Key::from_name(format!("c{number}"))).is_some());
        }
        assert!(registry.counter(&Key::from_name("c0")).is_some());
        assert!(registry.counter(&Key::from_name("one too many")).is_none());
        assert!(registry.sample(&Key::from_name("one too many")).is_none());
        assert!(registry.gauge(&Key::from_name("one too many")).is_none());
    }
}
