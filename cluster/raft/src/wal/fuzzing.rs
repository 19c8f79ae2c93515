//! Entry point that fuzzes the files of the log, for `tests/fuzz`.

use std::{path::Path, sync::Arc};

use openraft::EntryPayload;
use parking_lot::RwLock;
use usher_catalog::command::Command;

use super::scan::WalScan;
use crate::{codec, entry_locations::WalReader};

/// The commands of the log in this directory, or why it does not open.
///
/// # Panics
///
/// If the log opens, but one of its entries cannot be read.
#[allow(clippy::expect_used, reason = "for `tests/fuzz`")]
pub fn logged_commands(directory: &Path) -> Result<Vec<Command>, String> {
    let WalScan { locations, vote, .. } = WalScan::scan(directory, 0).map_err(|error| error.to_string())?;
    vote.as_deref().map(codec::decode_vote).transpose().map_err(|error| error.to_string())?;
    let indexes = locations.first()..locations.end();
    let reader = WalReader { directory: directory.to_owned(), locations: Arc::new(RwLock::new(Some(locations))) };
    let records = reader.read(indexes).expect("entries are where the scan found them");
    let entries = records.into_iter().map(|(index, record)| codec::decode_entry(index, record).expect("it is intact"));
    let commands = entries.filter_map(|entry| match entry.payload {
        EntryPayload::Normal(proposal) => Some(proposal.into_command()),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    });
    Ok(commands.collect())
}
