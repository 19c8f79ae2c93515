//! `usher secure ticket`.

use std::{process::ExitCode, time::Duration};

use serde_json::json;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{TicketEntry, TicketView};
use usher_syntax::{duration, values::go_duration};

use crate::{
    commands::{CommandError, error::ErrorContext, format::FormatFlags},
    output::{Output, columns::columns},
};

/// Create a join ticket for a secured cluster
///
/// Prints the string for USHER_JOIN, or for the file that secure_join_file names. The host's agent gets a
/// token and certificates for its own node only. The ticket is single-use and expires after an hour.
///
/// Examples:
///     usher secure ticket
///     usher secure ticket -node=db1
///     usher secure ticket -reusable -ttl=720h -service=web
///     usher secure ticket -list
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Only the host with this node name may use it. Needed if the cluster knows the host already, for example
    /// after it was reinstalled.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    node: String,
    /// Any number of new hosts may use it until it expires, for example those started from a machine image.
    #[arg(long)]
    reusable: bool,
    /// Time after which the ticket expires: 1m to 8760h, by default 1h.
    #[arg(long, value_name = "duration", value_parser = go_duration)]
    ttl: Option<Duration>,
    /// Allow the host's configuration files to register this service. May be given several times.
    #[arg(long = "service", value_name = "name")]
    services: Vec<String>,
    /// List the valid tickets instead of creating one.
    #[arg(long, conflicts_with_all = ["node", "reusable", "ttl", "services", "delete"])]
    list: bool,
    /// Delete the ticket with this ID instead of creating one.
    #[arg(long, value_name = "id", conflicts_with_all = ["node", "reusable", "ttl", "services"])]
    delete: Option<String>,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if args.list || args.delete.is_some() {
        let request = client.agent_request("/v1/acl/tickets");
        let tickets: Vec<TicketEntry> = client.get(request).await.context("Error listing tickets")?;
        match &args.delete {
            Some(id) => delete(id, &tickets, client, out).await?,
            None if args.format.print_if_json(out, &tickets)? => {}
            None if tickets.is_empty() => out.line("No tickets")?,
            None => out.line(table(tickets))?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    let lifetime = args.ttl.map_or_default(duration::format);
    let body =
        json!({"Node": args.node, "Reusable": args.reusable, "ExpirationTTL": lifetime, "Services": args.services});
    let made: TicketView =
        client.put_and_read(client.agent_request("/v1/acl/ticket"), &body).await.context("Error creating a ticket")?;
    if !args.format.print_if_json(out, &made)? {
        out.line(made.ticket)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn table(mut tickets: Vec<TicketEntry>) -> String {
    tickets.sort_by(|one, other| one.expiration_time.cmp(&other.expiration_time));
    let head = ["ID", "Kind", "Node", "Services", "Expires"].map(str::to_owned).to_vec();
    let row = |it: TicketEntry| vec![it.accessor_id, it.kind, it.node, it.services.join(","), it.expiration_time];
    columns([head].into_iter().chain(tickets.into_iter().map(row)))
}

async fn delete(id: &str, tickets: &[TicketEntry], client: &ApiClient, out: &mut Output) -> Result<(), CommandError> {
    if !tickets.iter().any(|ticket| ticket.accessor_id.eq_ignore_ascii_case(id)) {
        return Err(CommandError::Other(
            "There is no ticket with this id. `usher secure ticket -list` lists them".to_owned(),
        ));
    }
    let request = client.agent_request("/v1/acl/token").segment(id);
    let _done: bool = client.delete(request).await.context("Error deleting the ticket")?;
    Ok(out.line(format!("Deleted ticket {id}"))?)
}
