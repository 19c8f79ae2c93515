//! `usher secure revoke`.

use std::process::ExitCode;

use serde_json::Value;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{AgentMember, TokenView};

use super::rotate::replace_gossip_key;
use crate::{
    commands::{CommandError, error::ErrorContext},
    output::Output,
};

/// Revoke the token and the certificates of a lost host
///
/// Servers end the connections of the host's agent and accept its certificates no more. This applies to
/// hosts that have joined with a ticket. If the host is down, the gossip key that it knows is replaced, too.
/// Otherwise the command says how to do that.
///
/// Example:
///     usher secure revoke db7
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Node name of the host.
    #[arg(value_name = "name")]
    names: Vec<String>,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Runs the command.
pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let [node] = args.names.as_slice() else {
        return Err(CommandError::Usage("A single node name must be given".into()));
    };
    let tokens: Option<Vec<TokenView>> =
        client.get(client.agent_request("/v1/acl/tokens")).await.context("Error listing tokens")?;
    let tokens = tokens.unwrap_or_default();
    let mut count = 0;
    for token in tokens.iter().filter(|token| is_of_host(token, node)) {
        let request = client.agent_request("/v1/acl/token").segment(&token.accessor_id);
        let _done: Value = client.delete(request).await.context("Error deleting the host's token")?;
        count += 1;
    }
    if count == 0 {
        let text = format!(
            "Host {node} has no token of its own: it was revoked already, or it joined with the string in join-clients. \
             In that case keep the host away from the network, and run `usher secure rotate`"
        );
        return Err(CommandError::Other(text));
    }
    out.step(format!("==> Revoked the token and the certificates of {node}"))?;
    let members = client.members().await.context("Error retrieving members")?;
    if is_active(&members, node) {
        out.line(format!(
            "{node} is still connected and knows the gossip key. As a member it would learn the next one, too. Keep it \
             away from the network, then run: usher secure rotate -gossip"
        ))?;
        return Ok(ExitCode::SUCCESS);
    }
    replace_gossip_key(client).await?;
    out.line(format!("Gossip has a new key, which {node} does not know"))?;
    Ok(ExitCode::SUCCESS)
}

/// Whether the node's agent takes part in gossip.
fn is_active(members: &[AgentMember], node: &str) -> bool {
    members.iter().any(|member| member.name.eq_ignore_ascii_case(node) && ACTIVE.contains(&member.status))
}

/// Serf's numbers for members that are alive or about to leave.
const ACTIVE: [i64; 2] = [1, 2];

/// Whether a token was made for the agent on that node.
fn is_of_host(token: &TokenView, node: &str) -> bool {
    token.auth_method == HOST_METHOD
        && token.links.node_identities.iter().any(|it| it.node_name.eq_ignore_ascii_case(node))
}

/// Auth method of tokens that hosts got for tickets.
const HOST_METHOD: &str = "builtin/host";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_tokens_of_the_hosts_agent_are_its_own() {
        let token = |method: &str, node: &str| json!({"AccessorID": "id", "AuthMethod": method, "NodeIdentities": [{"NodeName": node, "Datacenter": "dc1"}]});
        let is_of_db1 = |token: &Value| is_of_host(&serde_json::from_value(token.clone()).unwrap(), "db1");
        assert!(is_of_db1(&token(HOST_METHOD, "Db1")));
        for other in [token(HOST_METHOD, "db2"), token("", "db1"), json!({"AccessorID": "id"})] {
            assert!(!is_of_db1(&other), "{other}");
        }
    }
}
