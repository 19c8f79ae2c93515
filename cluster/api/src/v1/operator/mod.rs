//! `/v1/operator/…`: Raft peers, autopilot and gossip keys.
//!
//! The agent's handle does the work; this module has the parameters, bodies, and Consul's JSON and texts. Requests that
//! need the leader are forwarded to it first. [`super::status`] reads the Raft configuration.

pub(crate) mod keyring;
pub(crate) mod secrets;
pub(crate) mod security;
pub(crate) mod usage;

use http::StatusCode;
use serde::Serialize;
use serde_json::json;
use usher_catalog::{
    autopilot::{AutopilotChange, AutopilotConfig, StoredAutopilotConfig},
    command::{Command, CommandRefusal},
    proposal::ClusterError,
};
use usher_cluster::agent::{ClusterHealth, PeerName, PoolKeyReport, ServerHealth, ServerRole};
use usher_gossip::KeyringOperation;
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::{AgentContext, RequestContext},
    query::{self, QueryOptions},
    reply::{ApiError, Reply},
};
use usher_model::{
    api::{AcceptedServer, AutopilotConfiguration, AutopilotServer, AutopilotState},
    permission::{Permission, Resource},
};
use usher_raft::RenamedServer;
use usher_syntax::{duration, values::go_bool};

/// `DELETE /v1/operator/raft/peer?address=…` or `?id=…`: removes a server that can no longer leave by itself.
pub(crate) async fn remove_peer(cx: RequestContext) -> Result<Reply, ApiError> {
    let id = cx.params.value("id");
    let address = cx.params.value("address");
    let peer = match (cx.params.has("id"), cx.params.has("address")) {
        (true, true) => return Err(ApiError::bad_request("Must specify only one of ?id or ?address")),
        (true, false) => PeerName::Id(id),
        (false, true) => PeerName::Address(address),
        (false, false) => {
            return Err(ApiError::bad_request(
                "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
            ));
        }
    };
    cx.datacenter()?.remove_peer(peer).await.map_err(ApiError::failed)?;
    Ok(Reply::empty())
}

/// `POST /v1/operator/raft/transfer-leader?id=…`: transfers leadership to another server.
pub(crate) async fn transfer_leader(cx: RequestContext) -> Result<Reply, ApiError> {
    let to = Some(cx.params.value("id")).filter(|id| !id.is_empty());
    cx.datacenter()?.transfer_leadership(to).await.map_err(ApiError::failed)?;
    Reply::json(&json!({"Success": true}))
}

/// `POST /v1/operator/raft/accept-renamed`: lets voters with new names vote while there is no leader to accept them.
pub(crate) async fn accept_renamed(cx: RequestContext) -> Result<Reply, ApiError> {
    let renamed = cx.datacenter()?.accept_renamed_servers().await.map_err(ApiError::failed)?;
    let view = |RenamedServer { former_name, server }| AcceptedServer {
        node: server.name,
        former_node: former_name,
        address: server.address,
    };
    Reply::json(&renamed.into_iter().map(view).collect::<Vec<_>>())
}

/// `POST /v1/operator/start-over`: lets this cluster take over the client agents of a lost one, without its data.
pub(crate) async fn start_over(cx: RequestContext) -> Result<Reply, ApiError> {
    let decided = cx.datacenter()?.start_over().await;
    decided.map_err(|error| ApiError::internal(format!("cannot store the decision: {error}")))?;
    Reply::json(&true)
}

/// `GET /v1/operator/autopilot/configuration`.
pub(crate) async fn autopilot(cx: RequestContext) -> Result<Reply, ApiError> {
    let options = QueryOptions::of(&cx)?;
    let datacenter = cx.datacenter()?;
    query::ensure_consistency(datacenter, options.consistency).await?;
    Reply::json(&autopilot_view(datacenter.catalog().load().autopilot()))
}

/// `PUT /v1/operator/autopilot/configuration`. `?cas=` writes only if the configuration has that index. Replies whether
/// the write took place.
pub(crate) async fn set_autopilot(cx: RequestContext) -> Result<Reply, ApiError> {
    let config = autopilot_config(&cx.body)
        .map_err(|error| ApiError::bad_request(format!("Error parsing autopilot config: {error}")))?;
    let cas = match cx.params.has("cas") {
        false => None,
        true => Some(index(cx.params.value("cas"))?),
    };
    let command = Command::Autopilot(AutopilotChange { config, cas, initial: false });
    match cx.datacenter()?.write(command).await?.outcome {
        Ok(_) => Reply::json(&true),
        Err(CommandRefusal::Stale) => Reply::json(&false),
        Err(refusal) => Err(refusal.into()),
    }
}

fn index(text: &str) -> Result<u64, ApiError> {
    text.parse()
        .map_err(|_| ApiError::bad_request(format!("Error parsing cas value: parsing {text:?}: invalid syntax")))
}

/// Parses a configuration. As in Consul, a missing field is set to zero rather than left as it is.
fn autopilot_config(bytes: &[u8]) -> Result<AutopilotConfig, BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "AutopilotConfiguration")?;
    let config = AutopilotConfig {
        cleanup_dead_servers: fields.bool("CleanupDeadServers")?,
        last_contact_threshold: duration::from_nanos(fields.duration("LastContactThreshold")?),
        max_trailing_logs: fields.unsigned("MaxTrailingLogs")?,
        min_quorum: fields.unsigned("MinQuorum")?,
        server_stabilization_time: duration::from_nanos(fields.duration("ServerStabilizationTime")?),
    };
    // Fields of Consul Enterprise, and those of a GET reply that clients send back.
    fields.ignore(&["RedundancyZoneTag", "DisableUpgradeMigration", "UpgradeVersionTag", "CreateIndex", "ModifyIndex"]);
    fields.finish()?;
    Ok(config)
}

/// `GET /v1/operator/autopilot/health`. The status is 429 if a server is unhealthy. Only the leader has the answer.
pub(crate) async fn health(cx: RequestContext) -> Result<Reply, ApiError> {
    let health = cluster_health(&cx)?;
    let status = if health.healthy { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS };
    Ok(Reply::json(&ClusterHealthView::from(&health))?.with_status(status))
}

fn cluster_health(cx: &RequestContext) -> Result<ClusterHealth, ApiError> {
    let datacenter = cx.datacenter()?;
    match datacenter.agent().server().and_then(ServerRole::cluster_health) {
        Some(health) => Ok(health),
        // A new leader that has not checked the servers yet.
        None if datacenter.agent().leadership().is_leader => Ok(ClusterHealth::default()),
        None => Err(ClusterError::NoLeader.into()),
    }
}

/// `GET /v1/operator/autopilot/state`: the health by server, for newer clients.
pub(crate) async fn state(cx: RequestContext) -> Result<Reply, ApiError> {
    let ClusterHealth { healthy, failure_tolerance, servers } = cluster_health(&cx)?;
    let catalog = cx.datacenter()?.catalog().load();
    let server = |server: &ServerHealth| {
        let view = ServerHealthView::from(server);
        let node = catalog.node(&server.name).value;
        let own = node.iter().flat_map(|entry| entry.node.meta.clone());
        let meta = [("consul-network-segment".to_owned(), String::new())].into_iter().chain(own).collect();
        let status = match server {
            ServerHealth { leader: true, .. } => "leader",
            ServerHealth { voter: true, .. } => "voter",
            _ => "non-voter",
        };
        AutopilotServer {
            id: view.id.into(),
            name: view.name.into(),
            address: view.address.into(),
            node_status: view.serf_status.into(),
            version: view.version.into(),
            last_contact: view.last_contact,
            last_term: view.last_term,
            last_index: view.last_index,
            healthy: view.healthy,
            stable_since: view.stable_since,
            read_replica: false,
            status: status.to_owned(),
            meta,
            node_type: "voter".to_owned(),
        }
    };
    Reply::json(&AutopilotState {
        healthy,
        failure_tolerance,
        optimistic_failure_tolerance: failure_tolerance,
        servers: servers.iter().map(|it| (it.id.clone(), server(it))).collect(),
        leader: servers.iter().find(|it| it.leader).map_or_default(|it| it.id.clone()),
        voters: servers.iter().filter(|it| it.voter).map(|it| it.id.clone()).collect(),
    })
}

/// `GET /v1/operator/keyring`: the keys, with the number of members that have each.
pub(crate) async fn list_keys(cx: AgentContext) -> Result<Reply, ApiError> {
    let mut pools = run_key_operation(&cx, KeyringOperation::List, local_only(&cx)?).await?;
    // Agents may read the key ring for the DNSSEC keys. The key between datacenters is for servers and operators alone.
    let token = cx.authorizer.accessor().and_then(|accessor| cx.api.agent.catalog().load().token(&accessor).value);
    let is_of_agents = token.is_some_and(|token| token.host().is_some() || token.is_shared_by_agents());
    if is_of_agents && !cx.authorizer.may(&Permission::write(Resource::Keyring, "")) {
        pools.retain(|pool| !pool.wan);
    }
    // Consul lists the WAN pool first.
    pools.sort_by_key(|pool| !pool.wan);
    let datacenter = cx.api.agent.own_datacenter();
    let views: Vec<_> = pools.into_iter().map(|pool| keyring::keyring_view(pool, datacenter)).collect();
    Reply::json(&views)
}

/// `POST /v1/operator/keyring`: installs a key on all members, for decryption.
pub(crate) async fn install_key(cx: AgentContext) -> Result<Reply, ApiError> {
    change_keys(&cx, KeyringOperation::Install).await
}

/// `PUT /v1/operator/keyring`: makes an installed key the one that all members encrypt with.
pub(crate) async fn use_key(cx: AgentContext) -> Result<Reply, ApiError> {
    change_keys(&cx, KeyringOperation::Use).await
}

/// `DELETE /v1/operator/keyring`: removes a key from all members.
pub(crate) async fn remove_key(cx: AgentContext) -> Result<Reply, ApiError> {
    change_keys(&cx, KeyringOperation::Remove).await
}

async fn change_keys(cx: &AgentContext, operation: fn(String) -> KeyringOperation) -> Result<Reply, ApiError> {
    let decode = |error: BodyError| ApiError::bad_request(format!("Request decode failed: {error}"));
    let mut fields = body::parse(&cx.body).and_then(|value| BodyFields::of(value, "keyring")).map_err(decode)?;
    let key = fields.string("Key").map_err(decode)?;
    if local_only(cx)? {
        return Err(ApiError::bad_request("Invalid use of local-only: local-only can only be set for list requests"));
    }
    run_key_operation(cx, operation(key), false).await?;
    Ok(Reply::empty())
}

/// Runs an operation in every gossip pool. Fails with Consul's list of errors unless all members succeed.
async fn run_key_operation(
    cx: &AgentContext,
    operation: KeyringOperation,
    local_only: bool,
) -> Result<Vec<PoolKeyReport>, ApiError> {
    check_relay_factor(cx.params.value("relay-factor"))?;
    if !cx.api.agent.is_server() {
        return Err(ApiError::internal("keyring operations must run against a server node"));
    }
    let mut pools = cx.api.agent.pools().keyring(operation).await;
    pools.retain(|pool| !(local_only && pool.wan));
    match keyring::keyring_errors(&pools, cx.api.agent.own_datacenter()) {
        None => Ok(pools),
        Some(text) => Err(ApiError::internal(text)),
    }
}

fn local_only(cx: &RequestContext) -> Result<bool, ApiError> {
    let text = cx.params.value("local-only");
    if text.is_empty() {
        return Ok(false);
    }
    go_bool(text)
        .ok_or_else(|| ApiError::bad_request(format!("Error parsing local-only: parsing {text:?}: invalid syntax")))
}

/// Number of members that relay a response in Consul. It is validated and has no effect, since responses here use TCP.
fn check_relay_factor(text: &str) -> Result<(), ApiError> {
    if text.is_empty() {
        return Ok(());
    }
    let factor: i64 = text
        .parse()
        .map_err(|_| ApiError::bad_request(format!("Error parsing relay factor: parsing {text:?}: invalid syntax")))?;
    if (0..=5).contains(&factor) {
        return Ok(());
    }
    Err(ApiError::bad_request("Invalid relay-factor: Relay factor must be in range: [0, 5]"))
}

fn autopilot_view(autopilot: &StoredAutopilotConfig) -> AutopilotConfiguration {
    let AutopilotConfig {
        cleanup_dead_servers,
        last_contact_threshold,
        max_trailing_logs,
        min_quorum,
        server_stabilization_time,
    } = autopilot.config;
    AutopilotConfiguration {
        cleanup_dead_servers,
        last_contact_threshold: duration::format(last_contact_threshold),
        max_trailing_logs,
        min_quorum,
        server_stabilization_time: duration::format(server_stabilization_time),
        create_index: autopilot.create_index,
        modify_index: autopilot.modify_index,
        ..AutopilotConfiguration::default()
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ClusterHealthView<'a> {
    healthy: bool,
    failure_tolerance: usize,
    servers: Vec<ServerHealthView<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServerHealthView<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    address: &'a str,
    serf_status: &'static str,
    version: &'a str,
    leader: bool,
    last_contact: String,
    last_term: u64,
    last_index: u64,
    healthy: bool,
    voter: bool,
    stable_since: String,
}

impl<'a> From<&'a ClusterHealth> for ClusterHealthView<'a> {
    fn from(health: &'a ClusterHealth) -> Self {
        Self {
            healthy: health.healthy,
            failure_tolerance: health.failure_tolerance,
            servers: health.servers.iter().map(ServerHealthView::from).collect(),
        }
    }
}

impl<'a> From<&'a ServerHealth> for ServerHealthView<'a> {
    fn from(server: &'a ServerHealth) -> Self {
        Self {
            id: &server.id,
            name: &server.name,
            address: &server.address,
            serf_status: server.status.as_str(),
            // Members append a revision after a colon.
            version: server.version.split(':').next().unwrap_or_default(),
            leader: server.leader,
            // Consul's value for "never".
            last_contact: server.last_contact.map_or_else(|| "-1ns".to_owned(), duration::format),
            last_term: server.last_term,
            last_index: server.last_index,
            healthy: server.healthy,
            voter: server.voter,
            stable_since: seconds(server.stable_since),
        }
    }
}

/// Formats a time as RFC 3339 in UTC, to the second. A time out of range becomes Go's zero time.
fn seconds(time: std::time::SystemTime) -> String {
    let time = jiff::Timestamp::try_from(time).and_then(|time| time.round(jiff::Unit::Second));
    time.map_or_else(|_| "0001-01-01T00:00:00Z".to_owned(), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use usher_gossip::membership::MemberStatus;

    use super::*;

    #[test]
    fn settings_in_a_body() {
        let read = |text: &str| autopilot_config(text.as_bytes()).map_err(|error| error.to_string());
        let config = read(
            r#"{"CleanupDeadServers":true,"LastContactThreshold":"300ms","MaxTrailingLogs":99,"MinQuorum":3,
                "ServerStabilizationTime":5000000,"RedundancyZoneTag":"","CreateIndex":4}"#,
        );
        let expected = AutopilotConfig {
            cleanup_dead_servers: true,
            last_contact_threshold: Duration::from_millis(300),
            max_trailing_logs: 99,
            min_quorum: 3,
            server_stabilization_time: Duration::from_millis(5),
        };
        assert_eq!(config, Ok(expected));
        let zero = read("{}").unwrap();
        assert!(!zero.cleanup_dead_servers && zero.last_contact_threshold.is_zero() && zero.max_trailing_logs == 0);
        for (text, problem) in [
            ("", "EOF"),
            (r#"{"Bogus":true}"#, "json: unknown field \"Bogus\""),
            (r#"{"LastContactThreshold":"x"}"#, "time: invalid duration \"x\""),
            (
                r#"{"MaxTrailingLogs":-1}"#,
                "json: cannot unmarshal number into field AutopilotConfiguration.MaxTrailingLogs of type uint64",
            ),
        ] {
            assert_eq!(read(text), Err(problem.to_owned()), "{text}");
        }
    }

    #[test]
    fn health_in_consuls_words() {
        let server = ServerHealth {
            id: "i".to_owned(),
            name: "n1".to_owned(),
            address: "10.0.0.1:8300".to_owned(),
            status: MemberStatus::Alive,
            version: "0.1.0:".to_owned(),
            leader: true,
            last_contact: Some(Duration::ZERO),
            last_term: 2,
            last_index: 22,
            healthy: true,
            voter: true,
            stable_since: SystemTime::UNIX_EPOCH + Duration::from_millis(1_795_353_565_100),
        };
        let silent = ServerHealth { last_contact: None, leader: false, healthy: false, ..server.clone() };
        let health = ClusterHealth { healthy: false, failure_tolerance: 1, servers: vec![server, silent] };
        let json = serde_json::to_string(&ClusterHealthView::from(&health)).unwrap();
        assert!(
            json.starts_with(
                r#"{"Healthy":false,"FailureTolerance":1,"Servers":[{"ID":"i","Name":"n1","Address":"10.0.0.1:8300","SerfStatus":"alive","Version":"0.1.0","Leader":true,"LastContact":"0s","LastTerm":2,"LastIndex":22,"Healthy":true,"Voter":true,"StableSince":"2026-11-22T13:19:25Z"},"#
            ),
            "{json}"
        );
        assert!(json.contains(r#""LastContact":"-1ns""#), "{json}");
    }
}
