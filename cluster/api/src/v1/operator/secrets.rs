//! `/v1/operator/secrets`: replaces the keys, certificates and tokens of a cluster that was secured with `-secure`.
//!
//! ```text
//!   PUT ─► this server makes new ones ─► tokens ─► all servers use them, and trust the former authority, too ─► event
//!                                                      client agents get new tokens and certificates ◄───────────┘
//!   PUT ?finish ─► all agents are ready? ─► former tokens are deleted ─► all servers trust the new authority alone
//! ```
//!
//! Whatever interrupts this, former and new secrets are valid until it is finished. The first request continues it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::{sync::oneshot, time::sleep};
use usher_catalog::acl::{AclChange, AclPolicy, AclTemplatedPolicy, AclToken, Secret};
use usher_cluster::{agent::security::MemberSecurity, rpc::message::ApiRequest};
use usher_gossip::{
    event::{NewEvent, RENEWAL_EVENT},
    membership::MemberStatus,
};
use usher_model::api::WaitingAgents;
use uuid::Uuid;

use crate::{
    handler::{
        cluster_secrets::{ClusterSecrets, SecretsStep},
        context::AgentContext,
        reply::{ApiError, Reply},
        state::{ApiState, Control},
    },
    v1::acl,
};

/// Time for a server to use other secrets.
const STEP_TIME: Duration = Duration::from_secs(20);
/// The agents of a large cluster renew their certificates within this time, not all at once.
const SPREAD: Duration = Duration::from_secs(3);
/// Path for the steps of each server.
const STEP_PATH: &str = "/v1/internal/secrets";

/// `PUT /v1/operator/secrets`.
pub(crate) async fn renew(cx: AgentContext) -> Result<Reply, ApiError> {
    let members = cx.api.agent.security_of_members().await;
    let datacenters = cx.api.agent.datacenters().await;
    require_all_servers(&members, &datacenters).map_err(ApiError::bad_request)?;
    let begun = take_step(&cx.api, SecretsStep::Read).await.map_err(ApiError::bad_request)?;
    if cx.params.has("finish") {
        let secrets = begun.ok_or_else(|| ApiError::bad_request("no renewal is under way on this server"))?;
        return finish(&cx, &members, &secrets).await;
    }
    let secrets = match begun {
        Some(secrets) => secrets,
        None => take_step(&cx.api, SecretsStep::Make).await.map_err(ApiError::internal)?.unwrap_or_default(),
    };
    create_tokens(&cx, &secrets).await?;
    let step = SecretsStep::Use(Box::new(secrets));
    // This server comes first: it can continue what fails on the others.
    take_step(&cx.api, step.clone()).await.map_err(ApiError::internal)?;
    tell_servers(&cx, cx.authorizer.secret(), &step).await?;
    let event = NewEvent { name: RENEWAL_EVENT.to_owned(), ..NewEvent::default() };
    cx.datacenter()?.fire(event).await?;
    Reply::json(&waiting_agents(&cx.api.agent.security_of_members().await))
}

/// Ends the renewal, unless there are agents that would lose their servers.
async fn finish(cx: &AgentContext, members: &[MemberSecurity], secrets: &ClusterSecrets) -> Result<Reply, ApiError> {
    let agents = waiting_agents(members);
    if !agents.waiting.is_empty() {
        return Reply::json(&agents);
    }
    let state = cx.datacenter()?.catalog().load();
    let tokens: Vec<Arc<AclToken>> = state.tokens().value.into_iter().collect();
    let former = tokens.iter().filter(|token| secrets.former_tokens.contains(&token.secret)).map(|it| it.accessor);
    let begun = state.token_by_secret(&secrets.management).map_or(0, |token| token.create_index);
    let former = former.chain(former_host_tokens(&tokens, begun)).collect();
    for change in [AclChange::DeleteTokens(former), AclChange::ReplaceServerSecret(new_secret())] {
        cx.datacenter()?.change_acl(change).await?.outcome.map_err(ApiError::from)?;
    }
    // The caller's token may have been one of those.
    tell_servers(cx, secrets.management.reveal(), &SecretsStep::Finish).await?;
    Reply::json(&agents)
}

/// `PUT /v1/internal/secrets`: one server's step.
pub(crate) async fn step(cx: AgentContext) -> Result<Reply, ApiError> {
    let step = serde_json::from_slice(&cx.body).map_err(|error| ApiError::bad_request(error.to_string()))?;
    take_step(&cx.api, step).await.map_err(ApiError::internal)?;
    Ok(Reply::empty())
}

/// Has this agent's process replace its secrets.
async fn take_step(api: &ApiState, step: SecretsStep) -> Result<Option<ClusterSecrets>, String> {
    let (done, result) = oneshot::channel();
    let ending = "the agent is ending";
    api.control.send(Control::RenewSecrets(step, done)).await.map_err(|_| ending.to_owned())?;
    result.await.map_err(|_| ending.to_owned())?
}

/// Renews a client agent's token and certificate, as the servers have asked for.
pub(crate) async fn renew_agent(api: Arc<ApiState>) {
    // Servers get theirs from each other.
    if api.agent.is_server() {
        return;
    }
    sleep(SPREAD.mul_f64(rand::random())).await;
    let renewed = async {
        // Fails if the agent has secrets of another kind.
        take_step(&api, SecretsStep::Read).await?;
        let identity = api.agent.renew_identity().await?;
        take_step(&api, SecretsStep::UseToken { token: identity.token, ca: identity.authority }).await
    };
    match renewed.await {
        Ok(_) => tracing::info!(target: "agent.client", "This agent has a new token and a new certificate"),
        Err(error) => tracing::error!(target: "agent.client", error, "The secrets of this agent cannot be renewed"),
    }
}

/// Refuses to begin while a server would be left out.
fn require_all_servers(members: &[MemberSecurity], datacenters: &[String]) -> Result<(), String> {
    if datacenters.len() > 1 {
        return Err("the servers of several datacenters trust each other by their authority: replace it by hand, as \
                    docs/tls.md describes"
            .to_owned());
    }
    let mut authorities: HashMap<&str, &str> = HashMap::new();
    for server in members.iter().filter(|member| member.is_server) {
        let settings = server.settings.as_ref().map_err(|reason| {
            format!("server {}: {reason}. Start it, update it, or run `usher force-leave {0}`", server.name)
        })?;
        authorities.insert(&settings.signer, &server.name);
    }
    if authorities.len() > 1 {
        let mut names: Vec<&str> = authorities.into_values().collect();
        names.sort_unstable();
        return Err(format!(
            "the servers have different authorities ({}): if a renewal was interrupted, continue it on the server where \
             it began",
            names.join(", ")
        ));
    }
    Ok(())
}

/// Client agents that do not trust the servers' authority alone yet.
fn waiting_agents(members: &[MemberSecurity]) -> WaitingAgents {
    let signer = members.iter().filter(|member| member.is_server).find_map(|member| member.settings.as_ref().ok());
    let signer = signer.map_or("", |settings| settings.signer.as_str());
    let mut agents = WaitingAgents::default();
    for member in members.iter().filter(|member| !member.is_server) {
        match &member.settings {
            _ if member.status != MemberStatus::Alive => agents.down.push(member.name.clone()),
            Ok(settings) if settings.authorities == signer => {}
            _ => agents.waiting.push(member.name.clone()),
        }
    }
    agents
}

async fn create_tokens(cx: &AgentContext, secrets: &ClusterSecrets) -> Result<(), ApiError> {
    let datacenter = cx.datacenter()?;
    let agents = AclTemplatedPolicy { template: "builtin/agents".to_owned(), ..AclTemplatedPolicy::default() };
    let token = |secret: &Secret, description: &str| AclToken {
        accessor: Uuid::new_v4(),
        secret: secret.clone(),
        description: description.to_owned(),
        created: acl::now(),
        ..AclToken::default()
    };
    let tokens = [
        AclToken { policies: vec![AclPolicy::MANAGEMENT], ..token(&secrets.management, "Master Token") },
        AclToken { templates: vec![agents], ..token(&secrets.agents, "Agents") },
    ];
    for token in tokens {
        // It exists if the renewal is continued.
        if datacenter.catalog().load().token_by_secret(&token.secret).is_none() {
            let created = datacenter.change_acl(AclChange::CreateToken(Box::new(token))).await?;
            created.outcome.map_err(ApiError::from)?;
        }
    }
    Ok(())
}

/// The tokens that hosts got before the renewal began at the index `begun`. Hosts that are down lose theirs, too: they
/// may be the lost ones.
fn former_host_tokens(tokens: &[Arc<AclToken>], begun: u64) -> impl Iterator<Item = Uuid> {
    let of_hosts = tokens.iter().filter(|token| token.method == AclToken::HOST_METHOD);
    of_hosts.filter(move |token| token.create_index < begun).map(|token| token.accessor)
}

/// Has every server take a step.
async fn tell_servers(cx: &AgentContext, token: &str, step: &SecretsStep) -> Result<(), ApiError> {
    let request = ApiRequest {
        method: "PUT".to_owned(),
        uri: STEP_PATH.to_owned(),
        token: token.to_owned(),
        body: serde_json::to_vec(step).map_err(|error| ApiError::internal(error.to_string()))?,
        ..ApiRequest::default()
    };
    for (server, response) in cx.api.agent.ask_each_server(request, STEP_TIME).await {
        let problem = match response {
            Some(response) if response.status == 200 => continue,
            Some(response) => String::from_utf8_lossy(&response.body).into_owned(),
            None => "it does not answer".to_owned(),
        };
        return Err(ApiError::internal(format!("server {server}: {problem}. The former secrets stay valid, too")));
    }
    Ok(())
}

fn new_secret() -> Secret {
    Secret::new(Uuid::new_v4().to_string())
}

#[cfg(test)]
mod tests {
    use usher_model::api::SecuritySettings;

    use super::*;

    fn member(name: &str, is_server: bool, signer: &str, authorities: &str) -> MemberSecurity {
        let settings = SecuritySettings {
            signer: signer.to_owned(),
            authorities: authorities.to_owned(),
            ..SecuritySettings::default()
        };
        let status = MemberStatus::Alive;
        MemberSecurity { name: name.to_owned(), is_server, status, settings: Ok(settings), clock_ahead: 0 }
    }

    #[test]
    fn no_server_is_left_out() {
        let servers = |second: MemberSecurity| [member("s1", true, "a", "a"), second];
        let here = ["dc1".to_owned()];
        assert_eq!(require_all_servers(&servers(member("s2", true, "a", "ab")), &here), Ok(()));
        let down = MemberSecurity { settings: Err("it is down".to_owned()), ..member("s2", true, "", "") };
        let two = ["dc1".to_owned(), "dc2".to_owned()];
        for (servers, datacenters, problem) in [
            (servers(down), here.as_slice(), "server s2: it is down"),
            (servers(member("s2", true, "b", "b")), &here, "(s1, s2)"),
            (servers(member("s2", true, "a", "a")), &two, "several datacenters"),
        ] {
            let refused = require_all_servers(&servers, datacenters).unwrap_err();
            assert!(refused.contains(problem), "{refused}");
        }
    }

    #[test]
    fn agents_are_ready_once_they_trust_the_new_authority_alone() {
        let down = MemberSecurity { status: MemberStatus::Failed, ..member("c3", false, "", "") };
        let agents = [member("c1", false, "", "new"), member("c2", false, "", "old"), down];
        let expected = WaitingAgents { waiting: vec!["c2".to_owned()], down: vec!["c3".to_owned()] };
        assert_eq!(waiting_agents(&[[member("s1", true, "new", "both")].as_slice(), &agents].concat()), expected);
    }

    #[test]
    fn only_tokens_of_hosts_from_before_the_renewal_are_former() {
        let token = |number, method: &str| {
            let (accessor, method) = (Uuid::from_u128(number), method.to_owned());
            Arc::new(AclToken { accessor, create_index: number as u64, method, ..AclToken::default() })
        };
        let tokens = [token(1, AclToken::HOST_METHOD), token(2, ""), token(4, AclToken::HOST_METHOD)];
        assert_eq!(former_host_tokens(&tokens, 3).collect::<Vec<_>>(), [Uuid::from_u128(1)]);
    }
}
