//! `usher login`: exchanges a signed token for an ACL token and stores it in a file.

use std::{collections::BTreeMap, path::PathBuf, process::ExitCode};

use serde_json::json;
use usher_model::api::TokenView;

use super::{
    CommandError,
    acl::{AclClient, AclFlags},
    catalog::KeyValue,
    data_arg,
    error::ErrorContext,
    token_sink::TokenSink,
};
use crate::output::Output;

/// Exchange a JWT for an ACL token
///
/// The agent returns an ACL token, which is written to a file that only its owner
/// can read. Commands use it with -token-file or USHER_HTTP_TOKEN_FILE. 'usher
/// logout' revokes it.
///
/// Examples:
///     usher login -method=corp -bearer-token-file=corp.jwt -token-sink-file=usher.token
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Name of the auth method.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    method: String,
    /// File with the signed token.
    #[arg(long, value_name = "file", default_value = "", hide_default_value = true)]
    bearer_token_file: String,
    /// File to write the ACL token to.
    #[arg(long, value_name = "file")]
    token_sink_file: Option<PathBuf>,
    /// Metadata for the description of the token, such as host=web1. May be given several times.
    #[arg(long, value_name = "key=value")]
    meta: Vec<KeyValue>,
    /// (not needed: the auth method has a type)
    #[arg(long, value_name = "type", hide = true)]
    r#type: Option<String>,
    #[command(flatten)]
    pub(super) acl: AclFlags,
}

pub async fn run(args: &Args, acl: &AclClient, _out: &mut Output) -> Result<ExitCode, CommandError> {
    let missing = |flag| CommandError::Usage(format!("Missing required '{flag}' flag"));
    if args.method.is_empty() {
        return Err(missing("-method"));
    }
    let path = args.token_sink_file.as_deref().filter(|path| !path.is_empty());
    let path = path.ok_or_else(|| missing("-token-sink-file"))?;
    if args.bearer_token_file.is_empty() {
        return Err(missing("-bearer-token-file"));
    }
    let bearer = data_arg::load_text(&format!("@{}", args.bearer_token_file))?;
    if bearer.trim().is_empty() {
        return Err(CommandError::Other(format!("No bearer token found in {}", args.bearer_token_file)));
    }
    let sink = TokenSink::open(path)?;
    let meta: BTreeMap<&str, &str> = args.meta.iter().map(|pair| (pair.key.as_str(), pair.value.as_str())).collect();
    let body = json!({"AuthMethod": args.method, "BearerToken": bearer.trim(), "Meta": meta});
    let token: TokenView =
        acl.client.post(acl.write_request("/v1/acl/login"), &body).await.context("Error logging in")?;
    if token.secret_id.is_empty() {
        return Err(CommandError::Other("Error logging in: the agent's response has no SecretID".into()));
    }
    sink.write(&token.secret_id)?;
    Ok(ExitCode::SUCCESS)
}
