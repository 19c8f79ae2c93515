//! Runs the parts of a measurement for every binary and prints the figures side by side.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use usher_emulation::PhaseUsage;

use crate::median;

/// A measured value with its unit and name.
pub(crate) struct Figure {
    name: String,
    unit: &'static str,
    value: f64,
}

pub(crate) fn figure(name: impl Into<String>, unit: &'static str, value: f64) -> Figure {
    Figure { name: name.into(), unit, value }
}

/// The size of a measurement from an environment variable, or its default.
pub(crate) fn size(variable: &str, default: usize) -> Result<usize> {
    let Ok(text) = std::env::var(variable) else { return Ok(default) };
    text.parse()
        .ok()
        .filter(|size| *size > 0)
        .with_context(|| format!("{variable} is {text:?}; set it to a number above 0"))
}

/// Measures one binary. The figures have the same order for every binary.
pub(crate) type Measure = fn(&Path) -> Result<Vec<Figure>>;

/// Measures every binary, part by part, and prints each figure with its ratio to the last binary's. `MEASURE` selects
/// the parts.
pub(crate) fn compare(word: &str, parts: &[(&str, Measure)], binaries: &[String]) -> Result<()> {
    ensure!(!binaries.is_empty(), "usage: measure {word} BINARY [OTHER-BINARY ...]");
    let binaries: Vec<PathBuf> = binaries.iter().map(std::fs::canonicalize).collect::<Result<_, _>>()?;
    let wanted = std::env::var("MEASURE").ok();
    let is_wanted = |name: &str| wanted.as_ref().is_none_or(|wanted| wanted.split(',').any(|part| part == name));
    for (_, measure) in parts.iter().filter(|(name, _)| is_wanted(name)) {
        let mut columns: Vec<Vec<Figure>> = Vec::new();
        for binary in &binaries {
            columns.push(measure(binary).with_context(|| format!("measuring {}", binary.display()))?);
        }
        print(&columns);
    }
    Ok(())
}

/// Prints the figures side by side, with their ratios to the last column.
pub(crate) fn print(columns: &[Vec<Figure>]) {
    let Some(last) = columns.last() else { return };
    for (row, reference) in last.iter().enumerate() {
        let values: Vec<f64> = columns.iter().filter_map(|column| column.get(row)).map(|figure| figure.value).collect();
        let texts: Vec<String> = values.iter().map(|value| format!("{value:>10.2} {:<4}", reference.unit)).collect();
        let ratios: Vec<String> =
            values.iter().take(values.len() - 1).map(|value| format!("x{:.3}", value / reference.value)).collect();
        println!("{:66} {} {}", reference.name, texts.join(" "), ratios.join(" "));
    }
}

/// The quantile of the values at `part`, from 0 to 1.
pub(crate) fn quantile(values: &[f64], part: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let place = ((sorted.len() as f64) * part) as usize;
    sorted.get(place.min(sorted.len().saturating_sub(1))).copied().unwrap_or(f64::NAN)
}

/// The median and the highest value of several rounds.
pub(crate) fn rounds(name: &str, unit: &'static str, values: &[f64]) -> Vec<Figure> {
    let highest = values.iter().copied().fold(f64::NAN, f64::max);
    vec![
        figure(format!("{name}, median of {}", values.len()), unit, median(values)),
        figure(format!("{name}, worst of {}", values.len()), unit, highest),
    ]
}

/// The distribution of the values: median, 90th and 99th percentile, and maximum.
pub(crate) fn spread(name: &str, unit: &'static str, values: &[f64]) -> Vec<Figure> {
    let part = |label: &str, part| figure(format!("{name}, {label} of {}", values.len()), unit, quantile(values, part));
    vec![part("p50", 0.5), part("p90", 0.9), part("p99", 0.99), part("worst", 1.0)]
}

/// The figures that every phase of an emulated datacenter has, each with its name and unit.
pub(crate) fn usage_rows(usage: &PhaseUsage) -> Vec<(&'static str, &'static str, f64)> {
    let cores = usage.servers.iter().map(|server| server.cores);
    vec![
        ("elections", "", usage.elections as f64),
        ("CPU of the busiest server", "core", cores.clone().fold(0.0, f64::max)),
        ("CPU of all servers", "core", cores.sum()),
        ("CPU of the generator", "core", usage.generator_cores),
        ("peak memory of a server", "MiB", usage.servers.iter().map(|server| server.peak_memory).fold(0.0, f64::max)),
    ]
}
