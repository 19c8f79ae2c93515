//! Process metrics with the standard names of Prometheus' client libraries, which generic alert rules use.

use usher_platform::{host::process_usage, process::open_file_limit};

/// The metrics in Prometheus' text format, without those that the system does not tell.
pub(super) fn render_process_metrics() -> String {
    let usage = process_usage();
    let number = |count: Option<u64>| count.map(|count| count as f64);
    let metrics = [
        ("cpu_seconds_total", "counter", usage.processor_time, "CPU time."),
        ("open_fds", "gauge", number(usage.open_files), "Open files."),
        ("max_fds", "gauge", number(open_file_limit()).or(Some(f64::INFINITY)), "Limit of open files."),
        ("virtual_memory_bytes", "gauge", number(usage.virtual_memory), "Virtual memory."),
        ("resident_memory_bytes", "gauge", number(usage.resident_memory), "Resident memory."),
        ("start_time_seconds", "gauge", usage.started, "Start time since the Unix epoch."),
    ];
    let render = |(name, kind, value, help): (_, _, Option<f64>, _)| {
        Some(format!("# HELP process_{name} {help}\n# TYPE process_{name} {kind}\nprocess_{name} {}\n", value?))
    };
    metrics.into_iter().filter_map(render).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_of_a_process() {
        let text = render_process_metrics();
        assert!(text.contains("# TYPE process_open_fds gauge\nprocess_open_fds "), "{text}");
        assert!(text.lines().count() == 18 || !usher_platform::system::IS_LINUX, "{text}");
    }
}
