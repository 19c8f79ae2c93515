//! `usher secure rotate`.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use serde_json::{Value, json};
use tokio::time::Instant;
use usher_client::{ApiClient, ClientError, flags::HttpFlags};
use usher_model::api::{RotationPlan, RotationStatus};
use usher_platform::backoff::Backoff;
use usher_syntax::{duration, values::go_duration_or_zero};

use crate::{
    commands::{CommandError, error::ErrorContext, format::FormatFlags},
    output::Output,
};

const PATH: &str = "/v1/operator/rotation";
/// Time for which one phase is waited for, and after which the command says whom it waits for.
const PHASE_TIME: Duration = Duration::from_secs(120);
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// Time for which the agent may fail to answer, as during an election.
const SILENCE_TIME: Duration = Duration::from_secs(15);
const PAUSES: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(500));
/// Tokens that are listed. The others are counted.
const MAX_LISTED: usize = 20;
/// Exit code of `-status` during a rotation.
const UNDER_WAY: u8 = 2;
const GOES_ON: &str = "The rotation continues in the background, and the old secrets are valid until it completes. \
    Follow it with `usher secure rotate -status`";

/// Replace the keys, certificates and tokens of a secured cluster
///
/// For clusters whose agents were started with -secure. There is no downtime: the old secrets stay valid until all
/// running agents have new ones. The rotation continues if the command is interrupted. Tokens that you created stay
/// valid.
///
/// A host that joined with secure/join-clients and is down meanwhile needs a ticket. Services that were registered with
/// a replaced token must be registered again.
///
/// Examples:
///     usher secure rotate -dry-run
///     usher secure rotate
///     usher secure rotate -grace=0
///     usher secure rotate -gossip
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Replace only the gossip key. Agents that are down get it from a server when they return.
    #[arg(long, conflicts_with_all = ["grace", "dry_run", "status"])]
    gossip: bool,
    /// Grace period in which hosts that are down can rejoin automatically. With 0 they need a ticket.
    #[arg(long, value_name = "duration", value_parser = go_duration_or_zero, default_value = "72h")]
    grace: Duration,
    /// Show which hosts would be locked out and which tokens would stay valid, without making changes.
    #[arg(long)]
    dry_run: bool,
    /// Show the phase of a rotation and the agents that it waits for. The exit code is 2 while one is in progress.
    #[arg(long, conflicts_with_all = ["grace", "dry_run"])]
    status: bool,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if args.format.is_json() && !args.status && !args.dry_run {
        return Err(CommandError::Usage("-format=json needs -status or -dry-run.".to_owned()));
    }
    if args.status {
        let status: RotationStatus =
            client.get(client.agent_request(PATH)).await.context("Error querying the rotation")?;
        if !args.format.print_if_json(out, &status)? {
            status_lines(&status).into_iter().try_for_each(|line| out.line(line))?;
        }
        return Ok(if status.phase.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(UNDER_WAY) });
    }
    if args.gossip {
        let request = client.agent_request(PATH).segment("gossip");
        client
            .send_json(hyper::Method::PUT, request, None::<&Value>)
            .await
            .context("Error replacing the gossip key")?;
        follow(client, out, true).await?;
        out.line("Gossip has a new key")?;
        return Ok(ExitCode::SUCCESS);
    }
    let body = json!({"Grace": duration::format(args.grace), "DryRun": args.dry_run});
    let mut plan: RotationPlan =
        client.put_and_read(client.agent_request(PATH), &body).await.context("Error replacing the secrets")?;
    if args.format.print_if_json(out, &plan)? {
        return Ok(ExitCode::SUCCESS);
    }
    if args.dry_run {
        out.line("All servers are ready for a rotation. Nothing was changed")?;
    } else {
        if let Some(ended) = follow(client, out, false).await? {
            // Hosts may have failed or returned meanwhile.
            plan.returning = ended.away.into_keys().collect();
        }
        out.step("==> The old secrets are rejected")?;
        out.line("The management token was replaced. The new one is in secure/token, in each server's data directory")?;
    }
    plan_lines(&plan, args.grace).into_iter().try_for_each(|line| out.line(line))?;
    Ok(ExitCode::SUCCESS)
}

/// Waits until the rotation has ended, or `until_gossip` has a new key. Returns the last status, if the token could read it.
pub(super) async fn follow(
    client: &ApiClient,
    out: &mut Output,
    until_gossip: bool,
) -> Result<Option<RotationStatus>, CommandError> {
    let mut known = RotationStatus::default();
    let mut pauses = PAUSES;
    let mut since = Instant::now();
    let mut answered = Instant::now();
    let mut has_reported = false;
    loop {
        let is_ready = known.phase == "ready";
        let status: Result<RotationStatus, ClientError> = match is_ready {
            true => client.put_and_read(client.agent_request(PATH).segment("finish"), &json!({})).await,
            false => client.get(client.agent_request(PATH)).await,
        };
        match status {
            Ok(status) if status.phase.is_empty() || until_gossip && status.phase == "ready" => {
                return Ok(Some(status));
            }
            Ok(status) => {
                answered = Instant::now();
                if status.phase != known.phase {
                    (since, has_reported, pauses) = (answered, false, PAUSES);
                    describe_phase(&status)
                        .filter(|_| !until_gossip)
                        .map_or(Ok(()), |it| out.step(format!("==> {it}")))?;
                }
                known = status;
            }
            // The token has ended with the former secrets, and the response to that was lost.
            Err(ClientError::Status { code: 403, .. }) if is_ready => return Ok(None),
            Err(error)
                if matches!(error, ClientError::Status { code: 403, .. }) || answered.elapsed() >= SILENCE_TIME =>
            {
                return Err(CommandError::Other(format!("Error following the rotation: {error}. {GOES_ON}")));
            }
            Err(_) => {}
        }
        if since.elapsed() >= PHASE_TIME {
            return Err(CommandError::Other(format!("{}\n{GOES_ON}", waiting_lines(&known.waiting).join("\n"))));
        }
        if since.elapsed() >= REPORT_AFTER && !known.waiting.is_empty() && !std::mem::replace(&mut has_reported, true) {
            waiting_lines(&known.waiting).into_iter().try_for_each(|line| out.step(line))?;
        }
        pauses.wait().await;
    }
}

fn describe_phase(status: &RotationStatus) -> Option<&'static str> {
    Some(match status.phase.as_str() {
        "servers" => "Servers get a new CA, new certificates and new tokens",
        "hosts" => "Client agents get new tokens and certificates",
        "gossip" => "Gossip gets a new key",
        "ready" => "All agents that are up have the new secrets",
        _ => return None,
    })
}

fn waiting_lines(waiting: &BTreeMap<String, String>) -> Vec<String> {
    let lines = waiting.iter().map(|(node, reason)| format!("Waiting for {node}: {reason}"));
    let advice =
        "To continue without a server: usher force-leave NAME. Without a client agent: usher secure revoke NAME";
    lines.chain((!waiting.is_empty()).then(|| advice.to_owned())).collect()
}

fn status_lines(status: &RotationStatus) -> Vec<String> {
    let what = if status.gossip_only { "the gossip key" } else { "all secrets" };
    let mut lines = match (describe_phase(status), status.last_ended.as_str()) {
        (Some(phase), _) => vec![format!("A rotation of {what} is in progress since {}: {phase}", status.started)],
        (None, "") => vec!["No rotation is in progress".to_owned()],
        (None, ended) => vec![format!("No rotation is in progress. The last one completed at {ended}")],
    };
    if status.phase == "ready" {
        lines.push("The old ones expire within a minute, or at once with `usher secure rotate`".to_owned());
    }
    lines.extend(waiting_lines(&status.waiting));
    lines.extend(
        status
            .away
            .iter()
            .map(|(node, until)| format!("{node} is down, and can rejoin without a ticket until {until}")),
    );
    lines
}

fn plan_lines(plan: &RotationPlan, grace: Duration) -> Vec<String> {
    let mut lines = Vec::new();
    let mut add = |names: &[String], text: &str| {
        lines.extend((!names.is_empty()).then(|| format!("{text}: {}", names.join(", "))));
    };
    let returning = format!(
        "These hosts are down, and can rejoin without a ticket within {}. Until then, anyone with their old tokens can \
         impersonate them (-grace=0 and `usher secure revoke` prevent that)",
        duration::format(grace)
    );
    add(&plan.returning, &returning);
    add(&plan.locked_out, "These hosts are down, and need a ticket to return (usher secure ticket -node=…)");
    add(
        &plan.former_servers,
        "These servers have left. To rejoin, delete secure/ on them and join with secure/join-servers",
    );
    if !plan.returning.is_empty() {
        lines.push(
            "On those that were stopped, register again what was registered with the old secure/token".to_owned(),
        );
    }
    if plan.tickets > 0 {
        lines.push(format!("Tickets that become invalid: {}. Machine images need new ones", plan.tickets));
    }
    if !plan.other_tokens.is_empty() {
        lines.push(
            "These other tokens stay valid. Every server knows them, so replace them if a server was compromised:"
                .to_owned(),
        );
        lines.extend(
            plan.other_tokens.iter().take(MAX_LISTED).map(|(id, description)| format!("    {id} {description:?}")),
        );
    }
    if let Some(others @ 1..) = plan.other_tokens.len().checked_sub(MAX_LISTED) {
        lines.push(format!("    and {others} more (usher acl token list)"));
    }
    lines
}
