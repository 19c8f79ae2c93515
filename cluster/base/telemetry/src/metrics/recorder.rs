//! The recorder behind `counter!`, `gauge!` and `histogram!`.

use std::sync::Arc;

use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, SharedString, Unit};

use super::{
    MetricsFilter,
    series::{SeriesRegistry, SharedSeries},
    summaries::SummaryTable,
};

/// Adds the prefix to names, drops filtered metrics, and creates handles for the others.
pub(super) struct MetricsRecorder {
    pub(super) filter: MetricsFilter,
    pub(super) series: SeriesRegistry,
    pub(super) summaries: SummaryTable,
}

impl MetricsRecorder {
    pub(super) fn new(filter: MetricsFilter) -> Self {
        Self { filter, series: SeriesRegistry::default(), summaries: SummaryTable::default() }
    }

    /// The key with its prefixed name; `None` if the metric is dropped.
    fn prefixed_key(&self, key: &Key) -> Option<Key> {
        let name = self.filter.full_name(key.name())?;
        Some(Key::from_parts(name, key.labels().cloned().collect::<Vec<_>>()))
    }
}

/// A histogram that records to its summary for Prometheus and to its ten-second series.
struct FanoutHistogram {
    summary: Histogram,
    series: Arc<SharedSeries>,
}

impl HistogramFn for FanoutHistogram {
    fn record(&self, value: f64) {
        self.summary.record(value);
        self.series.record(value);
    }
}

// Descriptions are in one table, from which the manual is made, too.
impl metrics::Recorder for MetricsRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.prefixed_key(key)
            .and_then(|key| self.series.counter(&key))
            .map_or_else(Counter::noop, |it| Counter::from_arc(it))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.prefixed_key(key)
            .and_then(|key| self.series.gauge(&key))
            .map_or_else(Gauge::noop, |it| Gauge::from_arc(it))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        let Some(key) = self.prefixed_key(key) else { return Histogram::noop() };
        let Some(series) = self.series.sample(&key) else { return Histogram::noop() };
        Histogram::from_arc(Arc::new(FanoutHistogram { summary: self.summaries.histogram(&key), series }))
    }
}
