//! `usher services fail-open`.

use std::{process::ExitCode, time::Duration};

use serde_json::json;
use usher_client::{ApiClient, flags::ClusterFlags};
use usher_model::api::FailOpenView;
use usher_syntax::{duration, one_line, values::go_duration};

use super::rule_endpoint::RuleEndpoint;
use crate::{
    commands::{error::CommandError, format::FormatFlags},
    output::{Output, columns::columns},
};

/// Let DNS return unhealthy instances of a service
///
/// If a shared dependency fails every health check, DNS returns NXDOMAIN. With a fail-open rule, DNS and forwards also
/// return unhealthy instances while the share of healthy ones is below a threshold. Instances in maintenance are never
/// returned, and those on dead hosts only if there are no others. The rule is stored in the catalog and applies to
/// every agent. Without arguments, lists the rules.
///
/// Do not use it for a service whose health check distinguishes the primary from its replicas.
///
/// Examples:
///     usher services fail-open web -below=50
///     usher services fail-open 'web*' -below=50 -for=2h
///     usher services fail-open web -off
///     usher services fail-open
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Name of the service, or a prefix followed by *. The most specific rule applies.
    #[arg(value_name = "service")]
    service: Option<String>,
    /// Percentage of healthy instances below which unhealthy ones are returned, 1 to 100.
    #[arg(long, value_name = "percent", value_parser = percentage)]
    below: Option<u8>,
    /// Time after which the rule expires, such as 2h. The default is never.
    #[arg(long = "for", value_name = "time", value_parser = go_duration)]
    time: Option<Duration>,
    /// Remove the rule.
    #[arg(long)]
    off: bool,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let endpoint = RuleEndpoint { kind: "fail-open", client };
    match (&args.service, args.below, args.time, args.off) {
        (None, None, None, false) => print_rules(endpoint.list().await?, args.format, out)?,
        (Some(service), Some(below), time, false) => {
            let rule = json!({ "Below": below, "For": time.map(duration::format) });
            let summary = format!("{service:?} fails open while fewer than {below} % of its instances are healthy");
            endpoint.set(service, &rule, &summary, out).await?;
        }
        (Some(service), None, None, true) => {
            endpoint.remove(service).await?;
            out.step(format!("There is no fail-open rule for {service:?} any more"))?;
        }
        _ => return Err(CommandError::Usage("Give a service with -below or with -off, or nothing for a list.".into())),
    }
    Ok(ExitCode::SUCCESS)
}

fn print_rules(rules: Vec<FailOpenView>, format: FormatFlags, out: &mut Output) -> Result<(), CommandError> {
    if format.print_if_json(out, &rules)? {
        return Ok(());
    }
    if rules.is_empty() {
        return Ok(out.line("No service fails open.")?);
    }
    let row = |rule: FailOpenView| {
        let open = if rule.open.is_empty() { "-".to_owned() } else { one_line(&rule.open.join(",")) };
        vec![one_line(&rule.service), format!("{} %", rule.below), rule.until.unwrap_or_else(|| "-".to_owned()), open]
    };
    let head = ["Service", "Below", "Until", "Open now"].map(str::to_owned).to_vec();
    Ok(out.line(columns(std::iter::once(head).chain(rules.into_iter().map(row))))?)
}

fn percentage(text: &str) -> Result<u8, String> {
    let number = text.trim_end_matches('%').parse().ok().filter(|number| (1..=100).contains(number));
    number.ok_or_else(|| "expected a percentage from 1 to 100".to_owned())
}
