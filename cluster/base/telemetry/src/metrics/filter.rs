//! Selects and names metrics by the telemetry configuration. Pure.

/// The configured prefix and filters of metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsFilter {
    /// Prefix of all names, without the dot after it; may be empty.
    pub prefix: String,
    /// Prefixes of names, and whether to keep such metrics. The longest matching prefix applies.
    pub rules: Vec<(String, bool)>,
    /// Whether to keep metrics that no rule matches.
    pub keep_by_default: bool,
}

impl Default for MetricsFilter {
    fn default() -> Self {
        Self { prefix: "consul".to_owned(), rules: Vec::new(), keep_by_default: true }
    }
}

impl MetricsFilter {
    /// The name with its prefix; `None` if the metric is dropped.
    pub(super) fn full_name(&self, name: &str) -> Option<String> {
        let name = if self.prefix.is_empty() { name.to_owned() } else { format!("{}.{name}", self.prefix) };
        let fitting = self.rules.iter().filter(|(beginning, _)| name.starts_with(beginning.as_str()));
        let is_kept =
            fitting.max_by_key(|(beginning, _)| beginning.len()).map_or(self.keep_by_default, |(_, is_kept)| *is_kept);
        is_kept.then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::MetricsFilter;

    #[test]
    fn the_longest_rule_counts() {
        let rules = vec![("consul.raft".to_owned(), false), ("consul.raft.apply".to_owned(), true)];
        let filter = MetricsFilter { rules, ..MetricsFilter::default() };
        let kept = ["raft.leader", "raft.apply", "dns.domain_query"].map(|name| filter.full_name(name).is_some());
        assert_eq!(kept, [false, true, true]);
        assert!(MetricsFilter { keep_by_default: false, ..filter.clone() }.full_name("dns.domain_query").is_none());
        let named = MetricsFilter { prefix: "usher".to_owned(), ..filter };
        assert_eq!(named.full_name("raft.leader").as_deref(), Some("usher.raft.leader"));
    }
}
