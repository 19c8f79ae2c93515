//! Process metrics with the standard names of Prometheus' client libraries, which generic alert rules use. Linux only.

use std::{fmt::Write as _, fs};

/// The metrics in Prometheus' text format; empty if `/proc` cannot be read.
pub(super) fn render_process_metrics() -> String {
    let read = |name: &str| fs::read_to_string(format!("/proc/{name}")).unwrap_or_default();
    let open_files = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    let max_files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let ticks = rustix::param::clock_ticks_per_second();
    let Some(process) = ProcessStats::read(&read("self/stat"), &read("stat"), ticks) else { return String::new() };
    let mut text = String::new();
    for (name, kind, value) in [
        ("cpu_seconds_total", "counter", process.processor_time),
        ("open_fds", "gauge", open_files as f64),
        ("max_fds", "gauge", max_files.map_or(f64::INFINITY, |limit| limit as f64)),
        ("virtual_memory_bytes", "gauge", process.virtual_memory),
        ("resident_memory_bytes", "gauge", process.resident_pages * rustix::param::page_size() as f64),
        ("start_time_seconds", "gauge", process.started),
    ] {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "# TYPE process_{name} {kind}\nprocess_{name} {value}\n");
    }
    text
}

#[derive(Debug, PartialEq)]
struct ProcessStats {
    processor_time: f64,
    started: f64,
    virtual_memory: f64,
    resident_pages: f64,
}

impl ProcessStats {
    /// Parses `/proc/self/stat` and `/proc/stat`.
    fn read(own: &str, host: &str, ticks: u64) -> Option<Self> {
        // The program's name may contain spaces and parentheses.
        let fields: Vec<f64> = own.rsplit_once(") ")?.1.split(' ').map(|field| field.parse().unwrap_or(0.0)).collect();
        // proc(5) numbers fields from 1; the first after the name is 3.
        let field = |number: usize| fields.get(number - 3).copied();
        let booted = host.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse::<f64>().ok())?;
        let seconds = |ticked: f64| ticked / ticks as f64;
        Some(Self {
            processor_time: seconds(field(14)? + field(15)?),
            started: booted + seconds(field(22)?),
            virtual_memory: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_of_a_process() {
        let own = "7 (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 9 0 3000 4096000 250 18446744073709551615 1";
        let expected =
            ProcessStats { processor_time: 2.0, started: 1030.0, virtual_memory: 4_096_000.0, resident_pages: 250.0 };
        assert_eq!(ProcessStats::read(own, "cpu 1 2\nbtime 1000\n", 100), Some(expected));
        assert_eq!(ProcessStats::read("", "", 100), None);
        let text = render_process_metrics();
        assert!(
            text.contains("# TYPE process_open_fds gauge\nprocess_open_fds ") && text.lines().count() == 18,
            "{text}"
        );
    }
}
