//! Prometheus' text exposition format.

use std::{collections::BTreeMap, fmt::Display};

use metrics::Key;

use super::descriptions::description_of;

/// The samples of a scrape, grouped by metric: the format allows one `# TYPE` line for each.
#[derive(Default)]
pub(super) struct PrometheusText<'p> {
    /// The prefix of all names, without the dot after it.
    prefix: &'p str,
    metrics: BTreeMap<String, String>,
}

impl<'p> PrometheusText<'p> {
    pub(super) fn new(prefix: &'p str) -> Self {
        Self { prefix, metrics: BTreeMap::new() }
    }

    /// Adds the sample of a counter or gauge.
    pub(super) fn add(&mut self, kind: &str, key: &Key, value: impl Display) {
        self.add_part(kind, key, "", None, value);
    }

    /// Adds one of the samples of a summary, which a `suffix` of the name or an `extra` label tells apart.
    pub(super) fn add_part(
        &mut self,
        kind: &str,
        key: &Key,
        suffix: &str,
        extra: Option<(&str, &str)>,
        value: impl Display,
    ) {
        let name = sanitize_name(key.name());
        let labels = key.labels().map(|label| (label.key(), label.value())).chain(extra);
        let labels: Vec<String> = labels.map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let line = format!("{name}{suffix}{labels} {value}\n");
        let head = |name: &String| {
            let description =
                key.name().strip_prefix(self.prefix).and_then(|it| description_of(it.trim_start_matches('.')));
            let help = description.map(|text| format!("# HELP {name} {text}\n")).unwrap_or_default();
            format!("{help}# TYPE {name} {kind}\n")
        };
        self.metrics.entry(name).or_insert_with_key(head).push_str(&line);
    }

    /// The text, with the metrics in the order of their names.
    pub(super) fn finish(self) -> String {
        self.metrics.into_values().collect()
    }
}

/// Replaces the characters that a metric name must not have by `_`.
fn sanitize_name(name: &str) -> String {
    let is_valid = |at: usize, it: char| it.is_ascii_alphabetic() || it == ':' || (at > 0 && it.is_ascii_digit());
    name.chars().enumerate().map(|(at, it)| if is_valid(at, it) { it } else { '_' }).collect()
}

fn escape(label_value: &str) -> String {
    label_value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use metrics::Label;

    use super::*;

    #[test]
    fn samples_are_grouped_by_their_sanitized_name_and_labels_are_escaped() {
        let mut text = PrometheusText::default();
        text.add("gauge", &Key::from_name("1a.b-2"), 1.5);
        text.add("counter", &Key::from_name("z"), 7);
        text.add("gauge", &Key::from_parts("1a_b_2", vec![Label::new("l", "\\\"\n")]), 2);
        let expected = "# TYPE _a_b_2 gauge\n_a_b_2 1.5\n_a_b_2{l=\"\\\\\\\"\\n\"} 2\n# TYPE z counter\nz 7\n";
        assert_eq!(text.finish(), expected);
    }
}
