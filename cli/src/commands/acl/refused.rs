//! `usher acl refused`.

use std::process::ExitCode;

use serde_json::Value;
use usher_model::api::DenialView;

use super::{AclClient, AclFlags, render::AclOutputFlags};
use crate::{
    commands::{CommandError, error::ErrorContext},
    output::{Output, columns::columns},
};

/// List requests that ACLs would deny if they were enforced
///
/// With acl { enforce = false } agents refuse nothing, but record what they would
/// have refused. Give the tokens in this list the missing permissions before you enforce ACLs.
///
/// Examples:
///     usher acl refused
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    output: AclOutputFlags,
    #[command(flatten)]
    pub(super) acl: AclFlags,
}

pub(super) async fn run(args: &Args, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let refused: Option<Vec<Value>> = acl
        .client
        .get(acl.client.agent_report_request("/v1/acl/refused"))
        .await
        .context("Error listing refused requests")?;
    args.output.print(out, refused.unwrap_or_default().into(), |refused: &Vec<_>, _| render_table(refused))?;
    Ok(ExitCode::SUCCESS)
}

fn render_table(refused: &[DenialView]) -> String {
    if refused.is_empty() {
        return "No request would have been refused.".to_owned();
    }
    let cells = |it: &DenialView| {
        [&it.times.to_string(), &it.permission, &it.name, &it.way, &it.last, &it.accessor_id, &it.description]
            .map(String::clone)
            .to_vec()
    };
    let head = ["Times", "Permission", "Name", "By", "Last", "Token", "Description"].map(str::to_owned).to_vec();
    columns([head].into_iter().chain(refused.iter().map(cells)))
}
