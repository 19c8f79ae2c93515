//! `usher snapshot inspect`: verifies a snapshot, and shows its metadata and the number of records of each type.

use std::{collections::BTreeMap, process::ExitCode};

use serde_json::{Value, json};
use usher_archive::ArchiveInfo;

use crate::{
    commands::{CommandError, format::FormatFlags},
    output::{Output, columns::columns_with_gap},
};

/// Verify a snapshot and show a summary of its content
///
/// Sends no request to an agent. Snapshots of Consul are supported as well.
///
/// Examples:
///     usher snapshot inspect backup.snap
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher snapshot inspect [OPTIONS] FILE")]
pub struct Args {
    #[command(flatten)]
    format: FormatFlags,
    /// Also show the size of keys, grouped by prefix.
    #[arg(long = "kvdetails")]
    key_details: bool,
    /// With -kvdetails: number of path segments by which keys are grouped.
    #[arg(long = "kvdepth", value_name = "parts", default_value_t = 2)]
    key_depth: usize,
    /// With -kvdetails: include only keys with this prefix.
    #[arg(long = "kvfilter", value_name = "prefix", default_value = "", hide_default_value = true)]
    key_filter: String,
    /// Snapshot file.
    #[arg(value_name = "file")]
    files: Vec<String>,
}

pub(super) fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut file = super::open(super::file(&args.files)?)?;
    let mut kinds = RecordSizes::default();
    let mut keys = RecordSizes::default();
    let info = usher_archive::dump(&mut file, &mut |record| {
        kinds.add(record.kind().into_owned(), record.length);
        if args.key_details
            && let Some(key) = record.key().filter(|key| key.starts_with(&args.key_filter))
        {
            keys.add(key_prefix(&key, args.key_depth).to_owned(), record.length);
        }
        Ok(())
    });
    let info = info.map_err(|error| CommandError::Other(format!("Error verifying snapshot: {error}")))?;
    let ArchiveInfo { id, size, index, term, version } = &info;
    let json = json!({
        "Meta": {"ID": id, "Size": size, "Index": index, "Term": term, "Version": version},
        "Stats": kinds.json(),
        "StatsKV": args.key_details.then(|| keys.json()),
        "TotalSize": kinds.total(),
        "TotalSizeKV": keys.total(),
    });
    if !args.format.print_if_json(out, &json)? {
        out.line(render_info(&info))?;
        out.line(format!("\n{}", kinds.table("Type", type_label)))?;
        if args.key_details {
            out.line(format!("\n{}", keys.table("Key Name", |key| key)))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn render_info(info: &ArchiveInfo) -> String {
    let ArchiveInfo { id, size, index, term, version } = info;
    columns_with_gap(
        [
            [" ID", id],
            [" Size", &size.to_string()],
            [" Index", &index.to_string()],
            [" Term", &term.to_string()],
            [" Version", &version.to_string()],
        ]
        .map(|line| line.map(str::to_owned)),
        6,
    )
}

/// The name of a record type in the table. JSON has the stored names, on which scripts depend.
fn type_label(stored: &str) -> &str {
    match stored {
        "Located" => "Coordinate",
        "Standing" => "ACLSettings",
        "Clock" => "IndexOffset",
        "Query" => "PreparedQuery",
        "GoneNode" => "NodeTombstone",
        "GoneService" => "ServiceTombstone",
        "GoneKey" => "KeyTombstone",
        other => other,
    }
}

/// The first segments of a key, which slashes separate.
fn key_prefix(key: &str, parts: usize) -> &str {
    let end = key.match_indices('/').nth(parts.max(1) - 1).map_or(key.len(), |(at, _)| at);
    key.get(..end).unwrap_or(key)
}

/// Number of records and their bytes, by name.
#[derive(Default)]
struct RecordSizes(BTreeMap<String, (u64, u64)>);

impl RecordSizes {
    fn add(&mut self, name: String, bytes: u64) {
        let (count, sum) = self.0.entry(name).or_default();
        *count += 1;
        *sum += bytes;
    }

    fn total(&self) -> u64 {
        self.0.values().map(|(_, sum)| sum).sum()
    }

    /// Entries sorted by size, the largest first.
    fn sorted(&self) -> Vec<(&String, u64, u64)> {
        let mut all: Vec<_> = self.0.iter().map(|(name, (count, sum))| (name, *count, *sum)).collect();
        all.sort_by_key(|(.., sum)| std::cmp::Reverse(*sum));
        all
    }

    fn json(&self) -> Vec<Value> {
        let line = |(name, count, sum)| json!({"Name": name, "Sum": sum, "Count": count});
        self.sorted().into_iter().map(line).collect()
    }

    fn table(&self, name: &str, label: fn(&str) -> &str) -> String {
        let rule = || ["----"; 3].map(str::to_owned);
        let lines =
            self.sorted().into_iter().map(|(name, count, sum)| [label(name).to_owned(), count.to_string(), size(sum)]);
        let head = [name, "Count", "Size"].map(str::to_owned);
        let last = ["Total".to_owned(), String::new(), size(self.total())];
        let rows = [head, rule()].into_iter().chain(lines).chain([rule(), last]);
        columns_with_gap(rows.map(|[name, count, size]| [format!(" {name}"), count, size]), 6)
    }
}

/// Formats a size for people: `12.3KB`, `1MB`.
fn size(bytes: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(1 << 40, "TB"), (1 << 30, "GB"), (1 << 20, "MB"), (1 << 10, "KB")];
    let Some((unit, name)) = UNITS.into_iter().find(|(unit, _)| bytes >= *unit) else {
        return if bytes == 0 { "0".to_owned() } else { format!("{bytes}B") };
    };
    #[expect(clippy::cast_precision_loss, reason = "it is shown with one digit")]
    let value = format!("{:.1}", bytes as f64 / unit as f64);
    format!("{}{name}", value.trim_end_matches(".0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Consul's command prints the same format.
    #[test]
    fn summary_is_formatted() {
        let info = ArchiveInfo { id: "2-15-1797522506217".into(), size: 5170, index: 15, term: 2, version: 1 };
        let expected =
            " ID           2-15-1797522506217\n Size         5170\n Index        15\n Term         2\n Version      1";
        assert_eq!(render_info(&info), expected);
        let mut kinds = RecordSizes::default();
        for (name, sum) in [("KVS", 12_595), ("CoordinateBatchUpdate", 166), ("KVS", 0), ("Located", 1)] {
            kinds.add(name.into(), sum);
        }
        let expected = [
            " Type                       Count      Size",
            " ----                       ----       ----",
            " KVS                        2          12.3KB",
            " CoordinateBatchUpdate      1          166B",
            " Coordinate                 1          1B",
            " ----                       ----       ----",
            " Total                                 12.5KB",
        ];
        assert_eq!(kinds.table("Type", type_label).lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn keys_are_grouped_by_prefix() {
        for (key, parts, expected) in
            [("a/b/c", 2, "a/b"), ("a/b/c", 1, "a"), ("a", 3, "a"), ("a/b/", 2, "a/b"), ("ä/b", 0, "ä")]
        {
            assert_eq!(key_prefix(key, parts), expected, "{key} {parts}");
        }
    }
}
