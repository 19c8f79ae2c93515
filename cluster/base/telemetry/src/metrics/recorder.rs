//! Recorder whose handles write to both the Prometheus exporter and the ten-second series.

use std::sync::Arc;

use metrics::{Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, SharedString, Unit};
use metrics_exporter_prometheus::PrometheusRecorder;

use super::{
    AgentMetrics, MetricsFilter,
    series::{GaugeValue, SeriesRegistry, SharedSeries},
    summaries::SummaryTable,
    transient_series::TransientSeries,
};

/// Adds the prefix to names, drops filtered metrics, and creates handles for both destinations.
pub(super) struct FanoutRecorder {
    filter: MetricsFilter,
    exporter: PrometheusRecorder,
    registry: Arc<SeriesRegistry>,
    pub(super) summaries: SummaryTable,
    pub(super) transient: TransientSeries,
}

impl FanoutRecorder {
    pub(super) fn new(filter: MetricsFilter, exporter: PrometheusRecorder, registry: Arc<SeriesRegistry>) -> Self {
        Self { filter, exporter, registry, summaries: SummaryTable::default(), transient: TransientSeries::default() }
    }

    pub(super) fn filter(&self) -> &MetricsFilter {
        &self.filter
    }

    /// The key with its prefixed name; `None` if the metric is dropped.
    fn prefixed_key(&self, key: &Key) -> Option<Key> {
        let name = self.filter.full_name(key.name())?;
        Some(Key::from_parts(name, key.labels().cloned().collect::<Vec<_>>()))
    }
}

/// A counter with two destinations.
struct FanoutCounter {
    exporter: Counter,
    own: Arc<SharedSeries>,
}

impl CounterFn for FanoutCounter {
    fn increment(&self, value: u64) {
        self.exporter.increment(value);
        CounterFn::increment(&*self.own, value);
    }

    fn absolute(&self, value: u64) {
        self.exporter.absolute(value);
        self.own.absolute(value);
    }
}

/// A gauge with two destinations.
struct FanoutGauge {
    exporter: Gauge,
    own: Arc<GaugeValue>,
}

impl GaugeFn for FanoutGauge {
    fn increment(&self, value: f64) {
        self.exporter.increment(value);
        self.own.increment(value);
    }

    fn decrement(&self, value: f64) {
        self.exporter.decrement(value);
        self.own.decrement(value);
    }

    fn set(&self, value: f64) {
        self.exporter.set(value);
        self.own.set(value);
    }
}

/// A histogram with two destinations.
struct FanoutHistogram {
    exporter: Histogram,
    own: Arc<SharedSeries>,
}

impl HistogramFn for FanoutHistogram {
    fn record(&self, value: f64) {
        self.exporter.record(value);
        self.own.record(value);
    }
}

impl metrics::Recorder for FanoutRecorder {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.exporter.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.exporter.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.exporter.describe_histogram(key, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        let Some(key) = self.prefixed_key(key) else { return Counter::noop() };
        let Some(own) = self.registry.counter(&key) else { return Counter::noop() };
        let exporter = self.transient.counter(&key).unwrap_or_else(|| self.exporter.register_counter(&key, metadata));
        Counter::from_arc(Arc::new(FanoutCounter { exporter, own }))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        let Some(key) = self.prefixed_key(key) else { return Gauge::noop() };
        let Some(own) = self.registry.gauge(&key) else { return Gauge::noop() };
        let exporter = self.transient.gauge(&key).unwrap_or_else(|| self.exporter.register_gauge(&key, metadata));
        Gauge::from_arc(Arc::new(FanoutGauge { exporter, own }))
    }

    fn register_histogram(&self, key: &Key, _metadata: &Metadata<'_>) -> Histogram {
        let Some(key) = self.prefixed_key(key) else { return Histogram::noop() };
        let Some(own) = self.registry.sample(&key) else { return Histogram::noop() };
        Histogram::from_arc(Arc::new(FanoutHistogram { exporter: self.summaries.histogram(&key), own }))
    }
}

/// The global recorder, which delegates to the one in [`AgentMetrics`].
pub(super) struct GlobalRecorder(pub(super) AgentMetrics);

impl metrics::Recorder for GlobalRecorder {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.inner.recorder.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.inner.recorder.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.inner.recorder.describe_histogram(key, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.0.inner.recorder.register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.inner.recorder.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.0.inner.recorder.register_histogram(key, metadata)
    }
}
