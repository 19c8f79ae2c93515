//! `usher services traffic`.

use std::{process::ExitCode, time::Duration};

use serde_json::json;
use usher_client::{ApiClient, flags::ClusterFlags};
use usher_model::api::{TrafficRuleView, TrafficShareView};
use usher_syntax::{duration, one_line, values::go_duration};

use super::rule_endpoint::RuleEndpoint;
use crate::{
    commands::{access_hint, error::CommandError, format::FormatFlags},
    output::{Output, columns::columns},
};

/// Divide the traffic of a service among its tags
///
/// Each tag gets its percentage of the DNS answers and forwarded connections, and the instances without any of these tags
/// get the rest. If a tag has no instance in service, the others get its share. Clients of the HTTP API and of Eureka,
/// and names with another tag, follow only shares of 0 and 100 %. The rule is stored in the catalog, applies to every
/// agent, and replaces the service's former rule. With only a service, shows the rule that applies to it. Without
/// arguments, lists all rules.
///
/// Examples:
///     usher services traffic web v2=10
///     usher services traffic web v2=100
///     usher services traffic 'web*' -addresses=1
///     usher services traffic web -off
///     usher services traffic web
///     usher services traffic
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Name of the service, or a prefix followed by *. The most specific rule applies.
    #[arg(value_name = "service")]
    service: Option<String>,
    /// A tag and its percentage, 0 to 100.
    #[arg(value_name = "tag=percent")]
    shares: Vec<String>,
    /// Maximum number of addresses in an answer, drawn by weight. With 1, weights hold behind any resolver.
    #[arg(long, value_name = "number", value_parser = clap::value_parser!(u16).range(1..))]
    addresses: Option<u16>,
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
    let endpoint = RuleEndpoint { kind: "traffic", client };
    let has_settings = !args.shares.is_empty() || args.addresses.is_some();
    match (&args.service, has_settings, args.time, args.off) {
        (None, false, None, false) => {
            print_rules(&endpoint.list().await?, "No service has a traffic rule.", args.format, out)?;
        }
        // A share in the place of the service is a change whose service was left out.
        (Some(service), false, None, false) if !service.is_empty() && !service.contains('=') => {
            let rule = applicable_rule(endpoint.list().await?, service);
            print_rules(rule.as_slice(), &format!("{service:?} has no traffic rule."), args.format, out)?;
            if rule.is_none() {
                access_hint::explain_empty(client, out).await;
            }
        }
        (Some(service), true, time, false) => {
            let rule = TrafficRuleView {
                shares: args.shares.iter().map(|text| parse_share(text)).collect::<Result<_, _>>()?,
                addresses: args.addresses.unwrap_or(0),
                ..TrafficRuleView::default()
            };
            let body = json!({ "Shares": rule.shares, "Addresses": rule.addresses, "For": time.map(duration::format) });
            endpoint.set(service, &body, &format!("{service:?} has the traffic rule {rule}"), out).await?;
            if rule.shares.iter().any(|share| (1..100).contains(&share.percent)) {
                out.problem(
                    "Clients of the HTTP API and of Eureka, such as Traefik, follow only shares of 0 and 100 %.",
                );
            }
        }
        (Some(service), false, None, true) => endpoint.remove(service, out).await?,
        _ => {
            let usage =
                "Give a service with TAG=PERCENT, with -addresses or with -off. Without flags, rules are shown.";
            return Err(CommandError::Usage(usage.into()));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The rule with the name of the service, or else that with its longest prefix.
fn applicable_rule(rules: Vec<TrafficRuleView>, service: &str) -> Option<TrafficRuleView> {
    let service = service.to_ascii_lowercase();
    let specificity = |rule: &TrafficRuleView| match rule.service.to_ascii_lowercase() {
        name if name == service => Some(usize::MAX),
        pattern => pattern.strip_suffix('*').filter(|prefix| service.starts_with(prefix)).map(str::len),
    };
    rules.into_iter().filter(|rule| specificity(rule).is_some()).max_by_key(specificity)
}

fn print_rules(
    rules: &[TrafficRuleView],
    if_none: &str,
    format: FormatFlags,
    out: &mut Output,
) -> Result<(), CommandError> {
    if format.print_if_json(out, &rules)? {
        return Ok(());
    }
    if rules.is_empty() {
        return Ok(out.line(if_none)?);
    }
    let row = |rule: &TrafficRuleView| {
        vec![one_line(&rule.service), rule.to_string(), rule.until.as_deref().unwrap_or("-").to_owned()]
    };
    let head = ["Service", "Rule", "Until"].map(str::to_owned).to_vec();
    Ok(out.line(columns(std::iter::once(head).chain(rules.iter().map(row))))?)
}

/// A tag may itself contain `=`.
fn parse_share(text: &str) -> Result<TrafficShareView, CommandError> {
    let parsed = text.rsplit_once('=').and_then(|(tag, percent)| {
        let percent = percent.trim_end_matches('%').parse().ok().filter(|percent| *percent <= 100)?;
        Some(TrafficShareView { tag: tag.to_owned(), percent })
    });
    parsed.ok_or_else(|| {
        CommandError::Usage(format!("{text:?} is not a tag with a whole percentage from 0 to 100, such as v2=10."))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_rule_applies() {
        let rule = |service: &str| TrafficRuleView { service: service.to_owned(), ..TrafficRuleView::default() };
        let rules = ["w*", "Web", "web*", "web-admin"].map(rule);
        for (service, expected) in
            [("WEB", Some("Web")), ("web2", Some("web*")), ("www", Some("w*")), ("w*", Some("w*")), ("db", None)]
        {
            assert_eq!(applicable_rule(rules.to_vec(), service).map(|rule| rule.service).as_deref(), expected);
        }
    }
}
