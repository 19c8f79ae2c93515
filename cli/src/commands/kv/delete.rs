//! `usher kv delete`.

use std::process::ExitCode;

use usher_client::ApiClient;
use usher_syntax::values::go_uint;

use super::{KvFlags, cas_index, optional_key};
use crate::{
    commands::error::{CommandError, ErrorContext},
    output::Output,
};

/// Delete a key, or all keys with a prefix
///
/// Deleting a key that does not exist is not an error. Without -force, -recurse refuses
/// to delete all keys, and a prefix such as "app" that also covers "apple".
///
/// Examples:
///     usher kv delete config/web/port
///     usher kv delete -recurse config/
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher kv delete [OPTIONS] KEY")]
pub struct Args {
    /// Delete all keys that begin with the given one.
    #[arg(long)]
    recurse: bool,
    /// With -recurse: accept a prefix that is empty, or that ends within a name.
    #[arg(long, requires = "recurse")]
    force: bool,
    /// Delete only if the key has not changed since the index in -modify-index.
    #[arg(long)]
    cas: bool,
    /// Expected modify index, as shown by 'usher kv get -detailed'.
    #[arg(long, value_name = "index", value_parser = go_uint, default_value = "0", hide_default_value = true)]
    modify_index: u64,
    /// Key, or prefix of keys.
    #[arg(value_name = "key")]
    words: Vec<String>,
    #[command(flatten)]
    pub(super) kv: KvFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let usage = |text: &str| Err(CommandError::Usage(text.to_owned()));
    let key = optional_key(&args.words)?;
    if args.words.is_empty() || (key.is_empty() && !args.recurse) {
        return usage("Error! Missing KEY argument");
    }
    let index = cas_index(args.cas, args.modify_index)?;
    if index.is_none() && args.modify_index != 0 {
        return usage("Cannot specify -modify-index without -cas!");
    }
    if index.is_some() && args.recurse {
        return usage("Cannot specify both -cas and -recurse!");
    }
    if args.recurse && !args.force {
        check_prefix(key, args, client).await?;
    }
    let request = args.kv.write_request(client, key);
    let (request, failed) = match index {
        _ if args.recurse => (request.with_flag("recurse"), format!("Error deleting keys with prefix {key}")),
        Some(index) => (request.with("cas", &index.to_string()), format!("Error deleting key {key}")),
        None => (request, format!("Error deleting key {key}")),
    };
    let done: bool = client.delete(request).await.context(failed)?;
    if !done {
        return Err(CommandError::Other(format!("Error! Did not delete key {key}: CAS failed")));
    }
    let target = if args.recurse { "keys with prefix" } else { "key" };
    out.line(format!("Success! Deleted {target}: {key}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Refuses a prefix that covers more than it names, as after an unset variable or without its last slash.
async fn check_prefix(prefix: &str, args: &Args, client: &ApiClient) -> Result<(), CommandError> {
    if prefix.is_empty() {
        return Err(CommandError::Usage("The prefix is empty. To delete all keys, add -force".into()));
    }
    if prefix.ends_with('/') {
        return Ok(());
    }
    let request = args.kv.read_request(client, prefix).with_flag("keys").with("separator", "/");
    let names: Option<Vec<String>> =
        client.get(request).await.context(format!("Error listing keys with prefix {prefix}"))?;
    match names.iter().flatten().find(|name| name.trim_suffix('/') != prefix) {
        Some(other) => Err(CommandError::Other(format!(
            "The prefix {prefix:?} also covers {other:?}, so nothing was deleted. End it with a slash, or add -force"
        ))),
        None => Ok(()),
    }
}
