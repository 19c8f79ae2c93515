//! `usher services traffic`.

use std::{cmp::Reverse, process::ExitCode, time::Duration};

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
/// agent, and replaces the service's former shares. A limit of addresses lasts through such changes. With only a service,
/// shows the rules that apply to it. Without arguments, lists all rules.
///
/// A service gets its shares and its limit each from the rule for its name, or else for the longest prefix such as
/// 'web*'. A rule has up to eight tags. Each A or AAAA answer has one version, and SRV answers express the shares as
/// weights. The TTL is then at most a second. Shares do not apply while the service fails open. Zone transfers have
/// every version with a share above 0.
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
    /// Maximum number of addresses in an answer, drawn by weight. With 1, weights hold behind any resolver. 0 removes the limit.
    #[arg(long, value_name = "number")]
    addresses: Option<u16>,
    /// Time after which the shares expire, such as 2h. The default is never.
    #[arg(long = "for", value_name = "time", value_parser = go_duration)]
    time: Option<Duration>,
    /// Remove the shares.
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
            let rules = applicable_rules(endpoint.list().await?, service);
            print_rules(&rules, &format!("{service:?} has no traffic rule."), args.format, out)?;
            if rules.is_empty() {
                access_hint::explain_empty(client, out).await;
            }
        }
        (Some(service), true, _, false) => set(service, args, &endpoint, out).await?,
        (Some(service), false, None, true) => {
            endpoint.remove(service).await?;
            let rules: Vec<TrafficRuleView> = endpoint.list().await?;
            out.step(match rules.iter().find(|rule| rule.service.eq_ignore_ascii_case(service)) {
                Some(rule) => format!("{service:?} has no shares any more, and keeps {rule}"),
                None => format!("There is no traffic rule for {service:?} any more"),
            })?;
        }
        _ => {
            let usage =
                "Give a service with TAG=PERCENT, with -addresses or with -off. Without flags, rules are shown.";
            return Err(CommandError::Usage(usage.into()));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set(service: &str, args: &Args, endpoint: &RuleEndpoint<'_>, out: &mut Output) -> Result<(), CommandError> {
    let shares: Vec<_> = args.shares.iter().map(|text| parse_share(text)).collect::<Result<_, _>>()?;
    let addresses = match args.addresses {
        Some(0) if inherits_limit(endpoint.list().await?, service) => Some(TrafficRuleView::ALL_ADDRESSES),
        given => given,
    };
    let rule = TrafficRuleView { shares, addresses: addresses.unwrap_or(0), ..TrafficRuleView::default() };
    let shares = (!rule.shares.is_empty()).then_some(&rule.shares);
    let body = json!({ "Shares": shares, "Addresses": addresses, "For": args.time.map(duration::format) });
    let summary = match (shares, args.addresses) {
        (None, Some(0)) => format!("{service:?} has no limit of addresses"),
        _ => format!("{service:?} has the traffic rule {rule}"),
    };
    endpoint.set(service, &body, &summary, out).await?;
    if rule.shares.iter().any(|share| (1..100).contains(&share.percent)) {
        out.problem("Clients of the HTTP API and of Eureka, such as Traefik, follow only shares of 0 and 100 %.");
    }
    Ok(())
}

/// Whether a service or a pattern has a limit of addresses without one of its own.
fn inherits_limit(mut rules: Vec<TrafficRuleView>, service: &str) -> bool {
    rules.retain(|rule| !rule.service.eq_ignore_ascii_case(service));
    let limit = applicable_rules(rules, service).into_iter().find(|rule| rule.addresses > 0);
    limit.is_some_and(|rule| rule.addresses != TrafficRuleView::ALL_ADDRESSES)
}

/// The most specific rule with shares and the most specific one with a limit, in the order of their specificity.
fn applicable_rules(mut rules: Vec<TrafficRuleView>, service: &str) -> Vec<TrafficRuleView> {
    let service = service.to_ascii_lowercase();
    let specificity = |rule: &TrafficRuleView| match rule.service.to_ascii_lowercase() {
        name if name == service => Some(usize::MAX),
        pattern => pattern.strip_suffix('*').filter(|prefix| service.starts_with(prefix)).map(str::len),
    };
    rules.retain(|rule| specificity(rule).is_some());
    rules.sort_by_key(|rule| Reverse(specificity(rule)));
    let (mut has_shares, mut has_limit) = (false, false);
    rules.retain(|rule| {
        let before = (has_shares, has_limit);
        has_shares |= !rule.shares.is_empty();
        has_limit |= rule.addresses > 0;
        (has_shares, has_limit) != before
    });
    rules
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
    fn the_most_specific_shares_and_limit_apply() {
        let rule = |(service, has_shares, addresses): (&str, bool, u16)| TrafficRuleView {
            service: service.to_owned(),
            shares: Vec::from_iter(has_shares.then(TrafficShareView::default)),
            addresses,
            until: None,
        };
        let rules = [("w*", true, 1), ("Web", true, 0), ("web*", true, 0), ("web-admin", true, 2)].map(rule);
        for (service, expected) in
            [("WEB", "Web w*"), ("web2", "web* w*"), ("web-admin", "web-admin"), ("w*", "w*"), ("db", "")]
        {
            let found = applicable_rules(rules.to_vec(), service).into_iter().map(|rule| rule.service);
            assert_eq!(Vec::from_iter(found).join(" "), expected);
        }
        assert!(inherits_limit(rules.to_vec(), "web*") && !inherits_limit(rules.to_vec(), "w*"));
    }
}
