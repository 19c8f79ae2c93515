//! Filters and destinations of metrics. Pure.

use usher_telemetry::metrics::{MetricsFilter, MetricsSinks};

use super::{
    Warning,
    keys::{Settings, Telemetry},
};

/// Builds the filter of metrics. A rule that begins with neither `+` nor `-` is ignored with a warning, as in Consul.
pub(crate) fn metrics_filter(telemetry: &Telemetry, warnings: &mut Vec<Warning>) -> MetricsFilter {
    let mut rules = Vec::new();
    for rule in &telemetry.prefix_filter {
        match (rule.strip_prefix('+'), rule.strip_prefix('-')) {
            (Some(kept), _) => rules.push((kept.to_owned(), true)),
            (_, Some(left_out)) => rules.push((left_out.to_owned(), false)),
            _ => warnings.push(Warning(format!(
                "telemetry.prefix_filter: {rule:?} has no effect: it begins neither with + nor with -"
            ))),
        }
    }
    MetricsFilter { prefix: telemetry.metrics_prefix.clone(), rules, keep_by_default: telemetry.filter_default }
}

/// Targets that metrics are sent to. The default port is StatsD's.
pub(crate) fn metrics_sinks(settings: &Settings) -> MetricsSinks {
    let Telemetry { statsd_address, statsite_address, dogstatsd_addr, dogstatsd_tags, disable_hostname, .. } =
        &settings.telemetry;
    let address = |text: &String| match text.contains(':') {
        _ if text.is_empty() => None,
        true => Some(text.clone()),
        false => Some(format!("{text}:8125")),
    };
    MetricsSinks {
        statsd: address(statsd_address),
        statsite: address(statsite_address),
        dogstatsd: address(dogstatsd_addr),
        tags: dogstatsd_tags.clone(),
        host: if *disable_hostname { String::new() } else { settings.node_name.clone() },
    }
}
