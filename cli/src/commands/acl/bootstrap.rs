//! `usher acl bootstrap`.

use std::process::ExitCode;

use serde_json::{Value, json};

use super::{
    AclClient, AclFlags,
    render::{self, AclOutputFlags},
};
use crate::{
    commands::{CommandError, data_arg, error::ErrorContext},
    output::Output,
};

/// Bootstrap ACLs: create the first management token
///
/// This works only once. The secret is generated, or read from a file (- for
/// standard input), where it must be a UUID.
///
/// Examples:
///     usher acl bootstrap
///     usher acl bootstrap secret.txt
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher acl bootstrap [OPTIONS] [FILE]")]
pub struct Args {
    /// File with the secret.
    #[arg(value_name = "file")]
    files: Vec<String>,
    #[command(flatten)]
    output: AclOutputFlags,
    #[command(flatten)]
    pub(super) acl: AclFlags,
}

pub(super) async fn run(args: &Args, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = acl.write_request("/v1/acl/bootstrap");
    let failed = "Failed ACL bootstrapping";
    let token: Value = match args.files.as_slice() {
        [] => acl.client.put_and_read(request, &json!({})).await,
        [file] => acl.client.put_and_read(request, &json!({"BootstrapSecret": secret(file)?})).await,
        more => {
            return Err(CommandError::Usage(format!("Too many arguments (expected 1 at most, got {})", more.len())));
        }
    }
    .context(failed)?;
    args.output.print(out, token, render::token)?;
    Ok(ExitCode::SUCCESS)
}

/// Reads the secret from a file. The argument may be the secret itself, so the error does not show it.
fn secret(word: &str) -> Result<String, CommandError> {
    let source = if word == "-" || word.starts_with('@') { word.to_owned() } else { format!("@{word}") };
    match data_arg::load_text(&source) {
        Ok(text) if !text.trim().is_empty() => Ok(text.trim().to_owned()),
        _ => Err(CommandError::Usage(
            "The secret cannot be read: give the name of a file that contains it, or - for standard input".into(),
        )),
    }
}
