//! `usher secure ticket`.

use std::{process::ExitCode, time::Duration};

use serde_json::json;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::TicketView;
use usher_syntax::{duration, values::go_duration};

use crate::{
    commands::{CommandError, IgnoredArgs, error::ErrorContext},
    output::Output,
};

/// Make a ticket with which a host joins a secured cluster
///
/// Prints the string for USHER_JOIN, or for the file that secure_join_file names. The host's agent gets a
/// token and certificates for its own node alone. The ticket is valid once, and for an hour.
///
/// Examples:
///     usher secure ticket
///     usher secure ticket -node=db1
///     usher secure ticket -reusable -ttl=720h
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Only the host with this node name may use it. Needed if the cluster knows the host already, for example
    /// after it was installed anew.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    node: String,
    /// Any number of new hosts may use it until it expires, for example those started from a machine image.
    #[arg(long)]
    reusable: bool,
    /// Time after which the ticket expires: 1m to 8760h, by default 1h.
    #[arg(long, value_name = "duration", value_parser = go_duration)]
    ttl: Option<Duration>,
    #[command(flatten)]
    ignored: IgnoredArgs,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Runs the command.
pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let lifetime = args.ttl.map(duration::format).unwrap_or_default();
    let body = json!({"Node": args.node, "Reusable": args.reusable, "ExpirationTTL": lifetime});
    let made: TicketView =
        client.put_and_read(client.agent_request("/v1/acl/ticket"), &body).await.context("Error creating a ticket")?;
    out.line(made.ticket)?;
    Ok(ExitCode::SUCCESS)
}
