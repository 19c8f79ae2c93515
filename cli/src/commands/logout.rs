//! `usher logout`.

use std::process::ExitCode;

use hyper::Method;

use super::{
    CommandError,
    acl::{AclClient, AclFlags},
    error::ErrorContext,
};
use crate::output::Output;

/// Revoke a token that was created by 'usher login'
///
/// Examples:
///     usher logout -token-file=usher.token
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Accepts no arguments. They are parsed here, so that an error does not show a secret among them.
    #[arg(hide = true)]
    words: Vec<String>,
    #[command(flatten)]
    pub(super) acl: AclFlags,
}

pub async fn run(args: &Args, acl: &AclClient, _out: &mut Output) -> Result<ExitCode, CommandError> {
    if !args.words.is_empty() {
        return Err(CommandError::Usage("Too many arguments: give the token with -token-file or -token".into()));
    }
    acl.client
        .send_json(Method::POST, acl.write_request("/v1/acl/logout"), None)
        .await
        .context("Error destroying token")?;
    Ok(ExitCode::SUCCESS)
}
