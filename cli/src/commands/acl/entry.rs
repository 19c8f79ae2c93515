//! Commands that are the same for all kinds of entries: show one, list all, delete one.

use std::process::ExitCode;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{
    AclClient, AclFlags,
    client::{AclCommonFlags, AclResource},
};
use crate::{
    commands::{CommandError, block_on, error::ErrorContext},
    output::Output,
};

/// Flags that select an entry of one kind.
pub trait EntrySelector: clap::Args {
    /// An entry by itself, and in a list.
    type Entry: DeserializeOwned;
    type Listed: DeserializeOwned;

    const KIND: AclResource;
    /// Formats an entry as text. The second argument is whether to show indexes.
    const RENDER: fn(&Self::Entry, bool) -> String;
    /// Formats a list of entries as text.
    const RENDER_LIST: fn(&[Self::Listed], bool) -> String;

    /// ID of the selected entry.
    fn resolve_id(&self, acl: &AclClient) -> impl Future<Output = Result<String, CommandError>>;
}

/// Arguments of a command that shows an entry.
#[derive(clap::Args, Debug)]
pub struct ReadEntry<T: EntrySelector> {
    #[command(flatten)]
    selector: T,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Arguments of a command that lists all entries of a kind.
#[derive(clap::Args, Debug)]
pub struct ListEntries {
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Arguments of a command that deletes an entry.
#[derive(clap::Args, Debug)]
pub struct DeleteEntry<T: EntrySelector> {
    #[command(flatten)]
    selector: T,
    #[command(flatten)]
    acl: AclFlags,
}

impl<T: EntrySelector> ReadEntry<T> {
    pub(super) fn run(&self, out: &mut Output) -> Result<ExitCode, CommandError> {
        let acl = AclClient::new(&self.common.acl)?;
        block_on(async {
            let id = self.selector.resolve_id(&acl).await?;
            self.common.print_entry::<T>(out, acl.read(T::KIND, &id).await?)
        })
    }
}

impl ListEntries {
    pub(super) fn run<T: EntrySelector>(&self, out: &mut Output) -> Result<ExitCode, CommandError> {
        let acl = AclClient::new(&self.common.acl)?;
        block_on(async {
            let entries = acl.list(T::KIND).await.context(format!("Failed to retrieve the {} list", T::KIND.name))?;
            self.common.output.print(out, entries.into(), |all: &Vec<_>, meta| T::RENDER_LIST(all, meta))?;
            Ok(ExitCode::SUCCESS)
        })
    }
}

impl<T: EntrySelector> DeleteEntry<T> {
    pub(super) fn run(&self, out: &mut Output) -> Result<ExitCode, CommandError> {
        let acl = AclClient::new(&self.acl)?;
        block_on(async {
            let id = self.selector.resolve_id(&acl).await?;
            out.line(acl.delete(T::KIND, &id).await?)?;
            Ok(ExitCode::SUCCESS)
        })
    }
}

impl AclCommonFlags {
    /// Prints the entry that a command has shown, created or updated.
    pub(super) fn print_entry<T: EntrySelector>(
        &self,
        out: &mut Output,
        entry: Value,
    ) -> Result<ExitCode, CommandError> {
        self.output.print(out, T::KIND.complete(entry), T::RENDER)?;
        Ok(ExitCode::SUCCESS)
    }
}
