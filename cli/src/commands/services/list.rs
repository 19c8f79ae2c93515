//! `usher services list`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::ClusterFlags};
use usher_model::api::{InstanceReport, InstanceStatus, StatusSource};
use usher_syntax::counted;
use usher_syntax::one_line;

use super::details;
use crate::{
    commands::{
        access_hint,
        error::CommandError,
        format::FormatFlags,
        status::{describe_source, fetch, time_since},
    },
    output::{
        Output,
        fitted_table::{fit_table, labelled},
        style::{StyledText, TextStyle, paint_state},
    },
};

/// The position of the tags, after the ID.
const TAGS_COLUMN: usize = 2;

/// List instances with their address, port and health
///
/// Lists the instances of a service on all hosts, or those of all services, and shows why an instance is unhealthy. It
/// also works without a leader, and on an agent that reaches no server.
///
/// The exit code is 1 if the service has no instance.
///
/// Examples:
///     usher services list
///     usher services list web
///     usher services list -failing
///     usher services list web -detailed
///     usher services list web -format=json
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Name of the service. The default is all services.
    #[arg(value_name = "service", default_value = "", hide_default_value = true)]
    service: String,
    /// List only instances that fail, warn, flap or are in maintenance.
    #[arg(long)]
    failing: bool,
    /// Show the fields and checks of each instance. For the agent's own ones also who has registered them, and the targets of
    /// their checks.
    #[arg(long)]
    detailed: bool,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut request = client.cluster_request("/v1/status/instances").with_nonempty("service", &args.service);
    for (flag, _) in [("failing", args.failing), ("detailed", args.detailed)].into_iter().filter(|(_, is_set)| *is_set)
    {
        request = request.with_flag(flag);
    }
    let mut report: InstanceReport = fetch(client, request).await?;
    if args.detailed {
        details::add_own(&mut report, client).await?;
    }
    if !args.format.print_if_json(out, &report)? && !report.instances.is_empty() {
        if args.detailed {
            out.line(Vec::from_iter(report.instances.iter().map(|it| details::describe(it).join("\n"))).join("\n\n"))?;
        } else {
            out.styled(&fit_table(table(&report, out.is_terminal()), out.width()))?;
        }
        for traffic in &report.traffic {
            let sentence = format!("{} follows the {traffic}.", one_line(&traffic.service));
            out.styled(&(StyledText::from("\n") + labelled("".into(), TextStyle::Plain, &sentence, out.width())))?;
        }
    }
    describe_source(&report.source).into_iter().for_each(|note| out.problem(note));
    if report.omitted > 0 {
        out.problem(format!("{} not shown: give a service, or -failing.", counted(report.omitted, "more instance")));
    }
    if !report.instances.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let is_missing = !args.failing && !args.service.is_empty();
    out.problem(match is_missing {
        true => format!("No instance of {:?} was found. 'usher services list' shows all services.", args.service),
        false => format!("No {}instance was found.", if args.failing { "failing " } else { "" }),
    });
    // The hint needs a server.
    if report.source.complete && report.source.age_seconds.is_none() {
        access_hint::explain_empty(client, out).await;
    }
    Ok(if is_missing { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Scripts rely on the columns, so only a terminal gets the tags.
fn table(report: &InstanceReport, is_terminal: bool) -> Vec<Vec<StyledText>> {
    let head = ["Service", "ID", "Node", "Address", "Port", "Health", "For", "Reason"].map(StyledText::from).to_vec();
    let rows = report.instances.iter().map(|instance| row(instance, &report.source, is_terminal));
    let mut table: Vec<_> = std::iter::once(head).chain(rows).collect();
    if is_terminal && report.instances.iter().any(|instance| !instance.tags.is_empty()) {
        let tags = report.instances.iter().map(|instance| cell(&instance.tags.join(", ")));
        for (row, tags) in table.iter_mut().zip(std::iter::once("Tags".into()).chain(tags)) {
            row.insert(TAGS_COLUMN, tags);
        }
    }
    table
}

fn cell(text: &str) -> StyledText {
    if text.is_empty() { "-".into() } else { one_line(text).into() }
}

/// Scripts take any reason for a failure, so only a terminal gets those of healthy instances.
fn row(instance: &InstanceStatus, source: &StatusSource, is_terminal: bool) -> Vec<StyledText> {
    let mut row = [&instance.service, &instance.id, &instance.node, &instance.address].map(|text| cell(text)).to_vec();
    row.push(instance.port.to_string().into());
    row.push(paint_state(&one_line(&instance.health)));
    row.push(cell(&time_since(&instance.since, source).unwrap_or_default()));
    row.push(if instance.flapping {
        paint_state("flapping") + ": " + cell(&instance.reason)
    } else if instance.reason.is_empty() && is_terminal {
        cell(&instance.exclusion)
    } else {
        cell(&instance.reason)
    });
    row
}
