//! The agent's metrics, recorded through the `metrics` crate and served by `/v1/agent/metrics`.
//!
//! ```text
//!   counter! gauge! histogram! ─► Recorder ─┬─► totals and summaries ─► ?format=prometheus
//!                                           └─► series of ten seconds ─► JSON as in go-metrics, StatsD
//! ```
//!
//! Code records metrics without a prefix (`http.GET.v1.agent.self`). The recorder adds `consul.`, which dashboards
//! expect, or the configured prefix. The number of series is limited. Each metric has a row in `descriptions`.

mod descriptions;
mod filter;
mod process;
mod prometheus;
mod recorder;
mod series;
mod statsd;
mod summaries;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use metrics::{Histogram, Key, Label, Level, Metadata, Recorder as _};
use serde::Serialize;

pub use self::{
    filter::MetricsFilter,
    statsd::{MetricsSinks, SEND_INTERVAL},
};
use self::{
    prometheus::PrometheusText,
    recorder::MetricsRecorder,
    series::{CounterView, GaugeView, SampleView},
};

/// Interval of [`AgentMetrics::upkeep`].
pub const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

const METADATA: Metadata<'static> = Metadata::new("usher", Level::INFO, None);

/// The metrics of this process. Clones share them.
#[derive(Clone)]
pub struct AgentMetrics {
    recorder: Arc<MetricsRecorder>,
}

/// The durations of the requests to one route.
pub struct RequestDurations([Histogram; 2]);

impl RequestDurations {
    pub fn record(&self, duration: Duration) {
        self.0.iter().for_each(|histogram| histogram.record(duration.as_secs_f64() * 1e3));
    }
}

/// The process has a metrics recorder already.
#[derive(Debug, thiserror::Error)]
#[error("a metrics recorder is already installed")]
pub struct RecorderInstalled;

impl Default for AgentMetrics {
    fn default() -> Self {
        Self::new(MetricsFilter::default())
    }
}

impl AgentMetrics {
    /// Creates separate metrics. Other code records to them only after [`AgentMetrics::install`].
    pub fn new(filter: MetricsFilter) -> Self {
        Self { recorder: Arc::new(MetricsRecorder::new(filter)) }
    }

    /// Installs these as the metrics of the whole process.
    pub fn install(&self) -> Result<(), RecorderInstalled> {
        metrics::set_global_recorder(self.recorder.clone()).map_err(|_| RecorderInstalled)
    }

    /// Drops old values from the quantiles, and ends the series of services and forwards that are gone.
    pub fn upkeep(&self) {
        self.recorder.summaries.end_round();
        self.recorder.series.remove_unused();
    }

    /// Starts the series of a route's requests. Its `pattern` stands for all its paths, which keeps the number of series small.
    pub fn request_durations(&self, method: &'static str, pattern: &'static str) -> RequestDurations {
        let name = format!("http.{method}{}", dotted(pattern));
        let labels = vec![Label::new("method", method), Label::new("path", labelled(pattern))];
        // The first name is that of Consul up to 1.12, the second that of Consul since 1.9.
        let keys = [Key::from_name(name), Key::from_parts("api.http", labels)];
        RequestDurations(keys.map(|key| self.recorder.register_histogram(&key, &METADATA)))
    }

    pub fn set_gauge(&self, name: &'static str, labels: Vec<Label>, value: f64) {
        self.recorder.register_gauge(&Key::from_parts(name, labels), &METADATA).set(value);
    }

    fn update_process_gauges(&self) {
        let set = |name, value| self.set_gauge(name, Vec::new(), value);
        let usage = usher_platform::host::process_usage();
        set("runtime.alloc_bytes", usage.private_memory.or(usage.resident_memory).unwrap_or_default() as f64);
        set("runtime.sys_bytes", usage.resident_memory.unwrap_or_default() as f64);
        set("runtime.num_tasks", tokio::runtime::Handle::current().metrics().num_alive_tasks() as f64);
    }

    /// The metrics as go-metrics shows them: the last complete interval of ten seconds.
    pub fn summary(&self) -> MetricsSummary {
        self.update_process_gauges();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let (interval, gauges, counters, samples) = self.recorder.series.snapshot(series::interval_at(now));
        MetricsSummary { timestamp: timestamp(interval), gauges, points: Vec::new(), counters, samples }
    }

    /// The metrics in Prometheus' text format.
    pub fn render_prometheus(&self) -> String {
        self.update_process_gauges();
        let mut text = PrometheusText::new(&self.recorder.filter.prefix);
        self.recorder.series.render(&mut text);
        self.recorder.summaries.render(&mut text);
        text.finish() + &process::render_process_metrics()
    }

    /// A gauge in Prometheus' format that is not stored, with the value 1 for each set of label values.
    pub fn render_flags<'v, const N: usize>(
        &self,
        name: &str,
        labels: [&'static str; N],
        series: impl Iterator<Item = [&'v str; N]>,
    ) -> String {
        let Some(name) = self.recorder.filter.full_name(name) else { return String::new() };
        let mut text = PrometheusText::new(&self.recorder.filter.prefix);
        for values in series {
            let labels: Vec<_> =
                labels.iter().zip(values).map(|(label, value)| Label::new(*label, value.to_owned())).collect();
            text.add_part("gauge", &Key::from_parts(name.clone(), labels), "", None, 1);
        }
        text.finish()
    }
}

/// Waits until the current interval of ten seconds is complete.
pub async fn wait_for_interval_end() {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let next = (series::interval_at(now) + 1).saturating_mul(series::INTERVAL_SECONDS);
    // Some time more, so that the interval is complete whatever the rounding.
    tokio::time::sleep(Duration::from_secs(next).saturating_sub(now) + Duration::from_millis(2)).await;
}

/// The response of `/v1/agent/metrics`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MetricsSummary {
    timestamp: String,
    gauges: Vec<GaugeView>,
    points: Vec<()>,
    counters: Vec<CounterView>,
    samples: Vec<SampleView>,
}

/// The start of an interval in Go's time format.
fn timestamp(interval: u64) -> String {
    let seconds = i64::try_from(interval.saturating_mul(series::INTERVAL_SECONDS)).unwrap_or_default();
    let time = Timestamp::from_second(seconds).unwrap_or(Timestamp::UNIX_EPOCH);
    time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string()
}

/// A route's pattern as part of a metric's name: `/v1/catalog/node/` becomes `.v1.catalog.node._`.
fn dotted(pattern: &str) -> String {
    let mut name = pattern.replace('/', ".");
    if name.ends_with('.') {
        name.push('_');
    }
    name
}

/// A route's pattern as a label of newer versions of Consul: `/v1/catalog/node/` becomes `v1_catalog_node_`.
fn labelled(pattern: &str) -> String {
    pattern.trim_start_matches('/').replace('/', "_")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{AgentMetrics, dotted, timestamp};

    #[tokio::test]
    async fn requests_are_exported_to_prometheus() {
        let metrics = AgentMetrics::default();
        let durations = metrics.request_durations("GET", "/v1/agent/self");
        durations.record(Duration::from_millis(2));
        durations.record(Duration::from_millis(4));
        metrics.upkeep();
        let text = metrics.render_prometheus();
        assert!(text.contains("consul_http_GET_v1_agent_self_count 2"), "{text}");
        assert!(text.contains("consul_http_GET_v1_agent_self{quantile=\"0.99\"}"), "{text}");
        assert!(text.contains("consul_api_http_count{method=\"GET\",path=\"v1_agent_self\"} 2"), "{text}");
    }

    #[tokio::test]
    async fn the_counter_of_a_service_ends_when_it_is_not_used() {
        let metrics = AgentMetrics::default();
        let count = |service: &'static str, number| {
            let counter = || metrics::counter!("queries", "service" => service).increment(number);
            metrics::with_local_recorder(&metrics.recorder, counter);
        };
        count("gone", 1);
        count("a \"b\"", 2);
        for _ in 0..10 {
            metrics.upkeep();
            count("a \"b\"", 0);
        }
        let text = metrics.render_prometheus();
        let expected = "# TYPE consul_queries counter\nconsul_queries{service=\"a \\\"b\\\"\"} 2\n#";
        assert!(text.contains(expected), "{text}");
    }

    #[tokio::test]
    async fn the_series_of_a_forward_end_with_their_handles() {
        let metrics = AgentMetrics::default();
        let forward = |name: &'static str| {
            let handles =
                || (metrics::gauge!("open", "forward" => name), metrics::counter!("bytes", "forward" => name));
            metrics::with_local_recorder(&metrics.recorder, handles)
        };
        let (open, _bytes) = forward("stays");
        drop(forward("gone"));
        open.set(2.0);
        (0..10).for_each(|_| metrics.upkeep());
        let (text, json) = (metrics.render_prometheus(), serde_json::to_string(&metrics.summary()).unwrap());
        assert!(text.contains("# TYPE consul_open gauge\nconsul_open{forward=\"stays\"} 2\n"), "{text}");
        assert!(text.contains("consul_bytes{forward=\"stays\"} 0\n") && json.contains("stays"), "{text}{json}");
        assert!(!text.contains("gone") && !json.contains("gone"), "{text}{json}");
    }

    #[test]
    fn names() {
        assert_eq!(dotted("/v1/agent/self"), ".v1.agent.self");
        assert_eq!(dotted("/v1/catalog/node/"), ".v1.catalog.node._");
        assert_eq!(timestamp(179_534_337), "2026-11-22 10:29:30 +0000 UTC");
    }
}
