//! `usher acl explain`.

use std::process::ExitCode;

use serde::Deserialize as _;
use serde_json::Value;
use usher_client::{ClientError, request_target::RequestTarget};
use usher_model::api::{PermissionExplanation, TokenSummary};

use super::{AclClient, AclFlags, client::TOKEN, render::AclOutputFlags};
use crate::{
    commands::{CommandError, error::ErrorContext},
    output::Output,
};

/// Accessor ID that stands for the token of the request.
const SELF_TOKEN: &str = "self";
/// Kinds of permissions that need no name.
const NAMELESS: [&str; 3] = ["acl", "keyring", "operator"];
/// Exit code if the permission is denied.
const EXIT_DENIED: u8 = 2;

/// Show whether a token has a permission, and why
///
/// The token is given by its accessor ID, a unique prefix of that, its secret,
/// 'anonymous', or 'self' for the one that the command itself uses. The exit code
/// is 0 if the permission is granted, 2 if not.
///
/// Examples:
///     usher acl explain 4be56c77 service:write web
///     usher acl explain self operator:read
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher acl explain [OPTIONS] TOKEN PERMISSION [NAME]")]
pub struct Args {
    /// The token, the permission, and the name it is for.
    #[arg(value_name = "token")]
    words: Vec<String>,
    #[command(flatten)]
    output: AclOutputFlags,
    #[command(flatten)]
    acl: AclFlags,
}

/// Permission to explain.
#[derive(Debug, PartialEq, Eq)]
struct PermissionQuery<'a> {
    /// An ID or a secret. Errors do not show it.
    token: &'a str,
    permission: &'a str,
    name: Option<&'a str>,
}

pub(super) async fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let query = PermissionQuery::parse(&args.words)?;
    let acl = AclClient::new(&args.acl)?;
    let response: Value = match find_accessor_id(&acl, query.token).await? {
        Some(id) => acl.client.get(query.request(&acl, &id)).await.context("Error explaining the token")?,
        None => {
            let acl = AclClient::new(&args.acl.clone().with_token(query.token))?;
            let context = "Error explaining the token (no accessor ID has this prefix, so it was used as a secret)";
            acl.client.get(query.request(&acl, SELF_TOKEN)).await.context(context)?
        }
    };
    let is_allowed = PermissionExplanation::deserialize(&response).is_ok_and(|it| it.allowed);
    args.output.print(out, response, |explanation, _| render_explanation(explanation))?;
    Ok(if is_allowed { ExitCode::SUCCESS } else { ExitCode::from(EXIT_DENIED) })
}

/// Resolves the accessor ID. `None` if the token is a secret, which must not be in a path, because paths are logged.
async fn find_accessor_id(acl: &AclClient, token: &str) -> Result<Option<String>, CommandError> {
    if let Some(id) = TOKEN.resolve_alias(token).or((token == SELF_TOKEN).then_some(SELF_TOKEN)) {
        return Ok(Some(id.to_owned()));
    }
    let tokens = match acl.list(TOKEN).await {
        // A caller that may not list tokens can only have given a secret.
        Err(ClientError::Status { code: 403, .. }) => return Ok(None),
        listed => listed.context("Error listing tokens")?,
    };
    let mut found = tokens.iter().map(|entry| TOKEN.id_of(entry)).filter(|id| id.starts_with(token));
    match (found.next(), found.next()) {
        (Some(_), Some(_)) => {
            Err(CommandError::Usage("Several accessor IDs have this prefix: give a longer one".into()))
        }
        (id, _) => Ok(id.map(str::to_owned)),
    }
}

impl<'a> PermissionQuery<'a> {
    fn parse(words: &'a [String]) -> Result<Self, CommandError> {
        let (token, permission, name) = match words {
            [token, permission] => (token, permission, None),
            [token, permission, name] => (token, permission, Some(name.as_str())),
            _ => {
                let form = "Give a token, a permission and a name: usher acl explain 4be56c77 service:write web";
                return Err(CommandError::Usage(form.into()));
            }
        };
        let kind = match permission.split_once(':') {
            Some((kind, acl)) if !kind.is_empty() && !acl.is_empty() => kind,
            _ => {
                return Err(CommandError::Usage(
                    "Invalid permission: examples are service:write and operator:read".into(),
                ));
            }
        };
        match (NAMELESS.contains(&kind), name) {
            (true, Some(_)) => Err(CommandError::Usage(format!("{permission} does not take a name"))),
            (false, None) => Err(CommandError::Usage(format!("{permission} needs the name of the {kind}"))),
            _ if token.is_empty() => Err(CommandError::Usage("The token is empty: give its accessor ID".into())),
            _ => Ok(Self { token, permission, name }),
        }
    }

    fn request(&self, acl: &AclClient, id: &str) -> RequestTarget {
        let request = acl.read_request("/v1/acl/explain").segment(id).with("permission", self.permission);
        match self.name {
            Some(name) => request.with("name", name),
            None => request,
        }
    }
}

/// Formats an explanation: the sentence first, then the rule and its sources.
fn render_explanation(explanation: &PermissionExplanation) -> String {
    let PermissionExplanation { words, token: TokenSummary { accessor_id: id, description }, rule, sources, .. } =
        explanation;
    let token = if description.is_empty() { id.clone() } else { format!("{id} ({description})") };
    let rows = [("Token:", &token), ("Rule:", rule)].into_iter().chain(sources.iter().map(|it| ("From:", it)));
    let rows = rows.filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name:<9}{value}"));
    [words.clone()].into_iter().chain(rows).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_parsed() {
        let query = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            PermissionQuery::parse(&words)
                .map(|query| format!("{} {:?}", query.permission, query.name))
                .map_err(|it| it.to_string())
        };
        assert_eq!(query("t service:write web"), Ok("service:write Some(\"web\")".into()));
        assert_eq!(query("t key:list "), Ok("key:list Some(\"\")".into()));
        assert_eq!(query("t operator:read"), Ok("operator:read None".into()));
        for (line, problem) in [
            ("secret", "Give a token"),
            ("secret service", "Invalid permission"),
            ("secret service: web", "Invalid permission"),
            ("secret service:write", "service:write needs the name of the service"),
            ("secret operator:read web", "operator:read does not take a name"),
            ("secret a:b c d", "Give a token"),
            (" a:b c", "The token is empty"),
        ] {
            let refused = query(line).unwrap_err();
            assert!(refused.starts_with(problem) && !refused.contains("secret"), "{line}: {refused}");
        }
    }
}
