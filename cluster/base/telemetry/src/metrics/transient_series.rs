//! Counters and gauges of things that come and go: services and forwards. Such a series ends when nothing has a handle to it,
//! and nothing records to it, not even a zero. The exporter for Prometheus cannot forget single series; it
//! does not get these.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use metrics::{Counter, Gauge, Key, Label};
use metrics_exporter_prometheus::formatting::{sanitize_label_value, sanitize_metric_name};
use parking_lot::Mutex;

/// Labels that make a series transient, if it has no other.
const LABELS: [&str; 2] = ["service", "forward"];
/// Number of calls of [`TransientSeries::remove_unused`] that an unused series outlasts.
const MAX_IDLE_ROUNDS: u8 = 4;

fn transient_label(key: &Key) -> Option<&Label> {
    match key.labels().as_slice() {
        [label] if LABELS.contains(&label.key()) => Some(label),
        _ => None,
    }
}

/// All transient series.
#[derive(Default)]
pub(super) struct TransientSeries(Mutex<BTreeMap<Key, TransientValue>>);

struct TransientValue {
    /// Shared with the handles. A gauge has the bits of a float here.
    bits: Arc<AtomicU64>,
    is_gauge: bool,
    /// Rounds since its last use.
    idle_rounds: u8,
}

impl TransientSeries {
    /// The handle for `key`, if that is transient.
    pub(super) fn counter(&self, key: &Key) -> Option<Counter> {
        self.value(key, false).map(Counter::from_arc)
    }

    /// The handle for `key`, if that is transient.
    pub(super) fn gauge(&self, key: &Key) -> Option<Gauge> {
        self.value(key, true).map(Gauge::from_arc)
    }

    fn value(&self, key: &Key, is_gauge: bool) -> Option<Arc<AtomicU64>> {
        transient_label(key)?;
        let mut all = self.0.lock();
        let new = || TransientValue { bits: Arc::default(), is_gauge, idle_rounds: 0 };
        let value = all.entry(key.clone()).or_insert_with(new);
        value.idle_rounds = 0;
        Some(value.bits.clone())
    }

    /// Ends a round. Returns the keys of the series that have ended.
    pub(super) fn remove_unused(&self) -> Vec<Key> {
        let has_ended = |_: &Key, value: &mut TransientValue| {
            let has_handle = Arc::strong_count(&value.bits) > 1;
            value.idle_rounds = if has_handle { 0 } else { value.idle_rounds + 1 };
            value.idle_rounds > MAX_IDLE_ROUNDS
        };
        self.0.lock().extract_if(.., has_ended).map(|(key, _)| key).collect()
    }

    /// All in Prometheus' text format.
    pub(super) fn render(&self) -> String {
        let mut text = String::new();
        let mut last_name = String::new();
        for (key, value) in self.0.lock().iter() {
            let Some(label) = transient_label(key) else { continue };
            let name = sanitize_metric_name(key.name());
            let bits = value.bits.load(Ordering::Relaxed);
            let (kind, number) = if value.is_gauge {
                ("gauge", f64::from_bits(bits).to_string())
            } else {
                ("counter", bits.to_string())
            };
            if name != last_name {
                let _ = writeln!(text, "# TYPE {name} {kind}");
            }
            let _ = writeln!(text, "{name}{{{}=\"{}\"}} {number}", label.key(), sanitize_label_value(label.value()));
            last_name = name;
        }
        text
    }
}
