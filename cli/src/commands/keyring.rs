//! `usher keyring`: lists gossip keys, and changes them without an interruption.

use std::process::ExitCode;

use hyper::Method;
use serde_json::json;
use usher_client::{ApiClient, flags::HttpFlags, request_target::RequestTarget};
use usher_model::api::KeyringResponse;

use super::{CommandError, error::ErrorContext, format::FormatFlags};
use crate::output::Output;

const PATH: &str = "/v1/operator/keyring";
/// Valid relay factors.
const RELAY_FACTORS: std::ops::RangeInclusive<i64> = 0..=5;

/// List or rotate gossip encryption keys
///
/// Rotate a key in three steps, without downtime: install the new key, use it, remove the old one. The request goes to
/// a server. The exit code is 1 if the operation failed on a member.
///
/// Examples:
///     usher keyring -list
///     usher keyring -install=$KEY
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Install an additional key on all members.
    #[arg(long, value_name = "key", default_value = "", hide_default_value = true)]
    install: String,
    /// Make all members encrypt with this installed key.
    #[arg(long, value_name = "key", default_value = "", hide_default_value = true)]
    r#use: String,
    /// Remove a key from all members. No member may encrypt with it.
    #[arg(long, value_name = "key", default_value = "", hide_default_value = true)]
    remove: String,
    /// List the keys, with the number of members that have each.
    #[arg(long)]
    list: bool,
    /// List the keys with which members encrypt.
    #[arg(long)]
    list_primary: bool,
    /// List only the keys of this datacenter's pool.
    #[arg(long)]
    local_only: bool,
    /// Accepted for compatibility, 0 to 5. It has no effect.
    #[arg(long, value_name = "number", default_value_t = 0, hide_default_value = true)]
    relay_factor: i64,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Action of the command.
#[derive(Clone, Debug, PartialEq, Eq)]
enum KeyringAction<'a> {
    List { primary: bool },
    Change { method: Method, key: &'a str, doing: &'static str },
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let action = parse_action(args)?;
    let request = request(client, args)?;
    match action {
        KeyringAction::List { primary } => {
            let kind = if primary { "installed primary" } else { "installed" };
            if !args.format.is_json() {
                out.line(format!("==> Gathering {kind} encryption keys..."))?;
            }
            let response = client.get(request).await.context("error")?;
            if let Some(pools) = args.format.print_or_parse::<Vec<KeyringResponse>>(out, response)? {
                out.line(render_keys(&pools, primary))?;
            }
        }
        KeyringAction::Change { method, key, doing } => {
            out.step(format!("==> {doing} gossip encryption key..."))?;
            client.send_json(method, request, Some(&json!({ "Key": key }))).await.context("error")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The action that the flags select. There must be exactly one.
fn parse_action(args: &Args) -> Result<KeyringAction<'_>, CommandError> {
    let change = |method, key, doing| KeyringAction::Change { method, key, doing };
    let selected = [
        (!args.install.is_empty(), change(Method::POST, args.install.as_str(), "Installing new")),
        (!args.r#use.is_empty(), change(Method::PUT, args.r#use.as_str(), "Changing primary")),
        (!args.remove.is_empty(), change(Method::DELETE, args.remove.as_str(), "Removing")),
        (args.list, KeyringAction::List { primary: false }),
        (args.list_primary, KeyringAction::List { primary: true }),
    ];
    let mut selected = selected.into_iter().filter(|(selected, _)| *selected).map(|(_, action)| action);
    match (selected.next(), selected.next()) {
        (Some(action), None) => Ok(action),
        (Some(_), Some(_)) => Err(CommandError::Usage("Only a single action is allowed".into())),
        (None, _) => Err(CommandError::Usage(
            "One of -list, -list-primary, -install, -use and -remove is needed (see 'usher keyring -help')".into(),
        )),
    }
}

fn request(client: &ApiClient, args: &Args) -> Result<RequestTarget, CommandError> {
    if !RELAY_FACTORS.contains(&args.relay_factor) {
        let text = "Error parsing relay factor: Relay factor must be in range: [0, 5]";
        return Err(CommandError::Usage(text.into()));
    }
    let request = client.agent_request(PATH);
    match args.local_only {
        false => Ok(request),
        true if args.list || args.list_primary => Ok(request.with("local-only", "true")),
        true => {
            Err(CommandError::Usage("Error validating local-only: local-only can only be set for list requests".into()))
        }
    }
}

/// Formats each pool: its name, messages of members, and its keys with the number of members that have them.
fn render_keys(pools: &[KeyringResponse], primary: bool) -> String {
    let mut lines = Vec::new();
    for pool in pools {
        lines.push(String::new());
        lines.push(match (pool.wan, pool.segment.as_str()) {
            (true, _) => "WAN:".to_owned(),
            (false, "") => format!("{} (LAN):", pool.datacenter),
            (false, segment) => format!("{} (LAN) [{segment}]:", pool.datacenter),
        });
        if !pool.messages.is_empty() {
            lines.push("  ===> Errors:".to_owned());
            lines.extend(pool.messages.iter().map(|(name, text)| format!("  {name}: {text}")));
        }
        let keys = if primary { &pool.primary_keys } else { &pool.keys };
        lines.extend(keys.iter().map(|(key, count)| format!("  {key} [{count}/{}]", pool.num_nodes)));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    fn args(args: &[&str]) -> Args {
        let command = Args::augment_args(Command::new("keyring").no_binary_name(true));
        Args::from_arg_matches(&command.try_get_matches_from(args).unwrap()).unwrap()
    }

    #[test]
    fn exactly_one_action() {
        let result = |words: &[&str]| parse_action(&args(words)).map_err(|error| error.to_string()).map(|_| ());
        assert_eq!(result(&["--list"]), Ok(()));
        assert_eq!(result(&["--list", "--install=K"]), Err("Only a single action is allowed".into()));
        assert!(result(&[]).unwrap_err().starts_with("One of -list"));
        let words = args(&["--remove=K"]);
        let expected = KeyringAction::Change { method: Method::DELETE, key: "K", doing: "Removing" };
        assert_eq!(parse_action(&words).unwrap(), expected);
    }

    // Consul's command prints the same keys this way.
    #[test]
    fn lists_keys_by_pool() {
        let pool = |wan, nodes| KeyringResponse {
            wan,
            datacenter: "dc1".into(),
            keys: [("A=".into(), nodes), ("B=".into(), 1)].into(),
            primary_keys: [("A=".into(), nodes)].into(),
            num_nodes: nodes,
            ..KeyringResponse::default()
        };
        let pools = [pool(true, 3), pool(false, 4)];
        assert_eq!(render_keys(&pools, false), "\nWAN:\n  A= [3/3]\n  B= [1/3]\n\ndc1 (LAN):\n  A= [4/4]\n  B= [1/4]");
        assert_eq!(render_keys(&pools, true), "\nWAN:\n  A= [3/3]\n\ndc1 (LAN):\n  A= [4/4]");
    }
}
