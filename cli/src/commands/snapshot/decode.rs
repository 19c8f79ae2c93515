//! `usher snapshot decode`: prints all records of a snapshot as JSON.

use std::{io, process::ExitCode};

use serde_json::json;
use usher_archive::ArchiveInfo;

use crate::{commands::CommandError, output::Output};

/// Print the records of a snapshot, one JSON object per line
///
/// Sends no request to an agent. Snapshots of Consul are supported as well. The output contains token secrets and all
/// KV values. 'usher snapshot inspect -format=json' lists the types of a file.
///
/// Examples:
///     usher snapshot decode backup.snap | jq 'select(.Type == "Key") | .Data.key'
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher snapshot decode [OPTIONS] FILE")]
pub struct Args {
    /// Snapshot file.
    #[arg(value_name = "file")]
    files: Vec<String>,
}

pub(super) fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let path = super::file(&args.files)?;
    let failed = |error| CommandError::Other(format!("Error reading snapshot: {error}"));
    // An incomplete file is detected before anything is printed.
    let ArchiveInfo { id, size, index, term, version } =
        usher_archive::inspect(&mut super::open(path)?).map_err(failed)?;
    let header = json!({"ID": id, "Size": size, "Index": index, "Term": term, "Version": version});
    out.line(json!({"Type": "SnapshotHeader", "Data": header}).to_string())?;
    let mut write_error = None;
    let result = usher_archive::dump(&mut super::open(path)?, &mut |record| {
        let line = json!({"Type": record.kind(), "Data": record.json()}).to_string();
        out.line(line).inspect_err(|error| write_error = Some(error.kind()))
    });
    match (result, write_error) {
        (_, Some(kind)) => Err(io::Error::from(kind).into()),
        (result, None) => result.map(|_| ExitCode::SUCCESS).map_err(failed),
    }
}
