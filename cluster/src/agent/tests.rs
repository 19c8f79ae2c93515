//! A whole agent in one process.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use usher_catalog::{Topic, proposal::ClusterError};
use usher_model::{ServiceDefinition, check::CheckSpec};
use usher_rpc::message::{ApiRequest, ApiResponse};

use super::*;

/// A server on loopback with ports chosen by the system and no data directory.
pub(crate) fn options(name: &str) -> Options {
    Options {
        node_name: name.to_owned(),
        node_id: None,
        datacenter: "dc1".to_owned(),
        data_dir: None,
        server: true,
        bootstrap_expect: 1,
        bind: IpAddr::V4(Ipv4Addr::LOCALHOST),
        advertise: IpAddr::V4(Ipv4Addr::LOCALHOST),
        advertise_wan: IpAddr::V4(Ipv4Addr::LOCALHOST),
        server_port: 0,
        serf_lan_port: 0,
        serf_wan_port: Some(0),
        node_meta: BTreeMap::new(),
        tagged_addresses: BTreeMap::new(),
        raft: usher_raft::RaftTuning { multiplier: 1, ..Default::default() },
        rpc_hold: Duration::from_secs(7),
        services: Default::default(),
        checks: Vec::new(),
        enable_local_script_checks: false,
        enable_remote_script_checks: false,
        version: "0.1.0".to_owned(),
        ..Options::default()
    }
}

struct NoApi;

impl ApiHandler for NoApi {
    fn handle(&self, _: ApiRequest) -> BoxFuture<'_, Result<ApiResponse, ClusterError>> {
        Box::pin(std::future::ready(Ok(ApiResponse { status: 501, ..ApiResponse::default() })))
    }
}

pub(crate) async fn start(options: Options) -> Agent {
    let (agent, server_port) = Agent::start(options).await.unwrap();
    server_port.serve(Arc::new(NoApi));
    agent
}

/// Polls until `condition` holds.
pub(crate) async fn until(description: &str, condition: impl AsyncFn() -> bool) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while !condition().await {
        assert!(tokio::time::Instant::now() < deadline, "never: {description}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn refusal(options: Options) -> String {
    Agent::start(options).await.err().unwrap().to_string()
}

/// Waits until node `n1` in the catalog is as expected.
async fn wait_for_n1(agent: &Agent, expected: &[&str]) {
    let reached = async {
        let mut watch = agent.catalog().watch(Topic::Node("n1".into()));
        while n1_entries(agent) != expected {
            watch.changed().await;
        }
    };
    let result = tokio::time::timeout(Duration::from_secs(20), reached).await;
    assert!(result.is_ok(), "the catalog shows {:?}, not {expected:?}", n1_entries(agent));
}

/// Services and checks of node `n1` in the catalog, as `id:port` and `+check`.
fn n1_entries(agent: &Agent) -> Vec<String> {
    let state = agent.catalog().state();
    let Some(entry) = state.stored_node("n1") else { return Vec::new() };
    let consul = i64::from(agent.options().server_port);
    let port = |port: i64| if port == consul { "server".to_owned() } else { port.to_string() };
    let services = entry.services.iter().map(|service| format!("{}:{}", service.id, port(service.port)));
    services.chain(entry.checks.iter().map(|check| format!("+{}", check.id))).collect()
}

fn service(id: &str, port: i64) -> ServiceDefinition {
    let check = CheckSpec { ttl: Some(Duration::from_secs(1)), ..CheckSpec::default() };
    ServiceDefinition { name: id.into(), port, checks: vec![check], ..ServiceDefinition::default() }
}

fn with_data_dir(directory: &tempfile::TempDir) -> Options {
    Options { data_dir: Some(directory.path().to_owned()), ..options("n1") }
}

#[tokio::test]
async fn an_agent_puts_itself_and_its_configuration_into_the_catalog() {
    let agent = start(Options { services: [service("web", 80)].into(), ..options("n1") }).await;
    wait_for_n1(&agent, &["consul:server", "web:80", "+serfHealth", "+service:web"]).await;
    let state = agent.catalog().state();
    let node = &state.stored_node("n1").unwrap().node;
    let tagged: Vec<&str> = node.tagged_addresses.keys().map(String::as_str).collect();
    assert_eq!(tagged, ["lan", "lan_ipv4", "wan", "wan_ipv4"]);
    assert_eq!(node.id, agent.node_id());
    assert_eq!(node.meta.get("consul-network-segment").map(String::as_str), Some(""));
    agent.shutdown().await;
}

#[tokio::test]
async fn everything_is_there_after_a_restart_and_nothing_is_written_again() {
    let directory = tempfile::tempdir().unwrap();
    // A port that the system has chosen could go to another test during the restart.
    let server_port = usher_tests::ports::free_port();
    let agent = start(Options { server_port, ..with_data_dir(&directory) }).await;
    agent.registrations().register_service(service("web", 80), false).await.unwrap();
    wait_for_n1(&agent, &["consul:server", "web:80", "+serfHealth", "+service:web"]).await;
    let node_id = agent.node_id().to_owned();
    let indexes = |agent: &Agent| {
        let state = agent.catalog().state();
        let entry = state.stored_node("n1").unwrap().clone();
        (entry.index, entry.checks_index)
    };
    let before = indexes(&agent);
    agent.shutdown().await;

    let again = start(Options { server_port, ..with_data_dir(&directory) }).await;
    assert_eq!(again.node_id(), node_id);
    assert_eq!(n1_entries(&again), ["consul:server", "web:80", "+serfHealth", "+service:web"], "before any sync");
    assert_eq!(again.local().state().services.len(), 1);
    again.local().sync_full().await.unwrap();
    assert_eq!(indexes(&again), before);
    again.shutdown().await;
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_new_address_is_written_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let agent = start(with_data_dir(&directory)).await;
    wait_for_n1(&agent, &["consul:server", "+serfHealth"]).await;
    agent.shutdown().await;
    let moved = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
    let again = start(Options { advertise: moved, ..with_data_dir(&directory) }).await;
    let address = || again.catalog().state().stored_node("n1").unwrap().node.address.clone();
    let written = async {
        let mut watch = again.catalog().watch(Topic::Node("n1".into()));
        while address() != "127.0.0.2" {
            watch.changed().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), written).await.unwrap();
    again.shutdown().await;
}

#[tokio::test]
async fn a_second_agent_on_the_same_directory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let first = start(with_data_dir(&directory)).await;
    let text = refusal(with_data_dir(&directory)).await;
    assert!(text.contains("in use by another agent"), "{text}");
    first.shutdown().await;
    start(with_data_dir(&directory)).await.shutdown().await;
}

#[tokio::test]
async fn a_failed_start_leaves_the_directory_free() {
    let directory = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let text = refusal(Options { server_port: port, ..with_data_dir(&directory) }).await;
    assert!(text.starts_with("cannot listen on tcp"), "{text}");
    let text = refusal(Options { services: [ServiceDefinition::default()].into(), ..with_data_dir(&directory) }).await;
    assert_eq!(text, "Failed to register service \"\": Missing service name");
    start(with_data_dir(&directory)).await.shutdown().await;
}

#[tokio::test]
async fn a_reload_in_memory_forgets_the_api_and_on_disk_keeps_it() {
    let directory = tempfile::tempdir().unwrap();
    for (options, expected) in [
        (options("n1"), &["consul:server", "new:2", "+serfHealth", "+service:new"][..]),
        (
            with_data_dir(&directory),
            &["api:3", "consul:server", "new:2", "+serfHealth", "+service:api", "+service:new"],
        ),
    ] {
        let agent = start(Options { services: [service("old", 1)].into(), ..options }).await;
        agent.registrations().register_service(service("api", 3), false).await.unwrap();
        let declared = ReloadableConfig { services: vec![service("new", 2)], ..ReloadableConfig::default() };
        let reload = agent.registrations().reload(declared).await.unwrap();
        agent.registrations().publish_reload(reload, agent.has_leader()).await;
        wait_for_n1(&agent, expected).await;
        let refused = agent
            .registrations()
            .reload(ReloadableConfig { services: vec![ServiceDefinition::default()], ..ReloadableConfig::default() })
            .await;
        assert_eq!(refused.unwrap_err().to_string(), "Failed to register service \"\": Missing service name");
        assert_eq!(n1_entries(&agent), expected);
        agent.shutdown().await;
    }
}

#[tokio::test]
async fn writes_name_their_datacenter() {
    let agent = start(options("n1")).await;
    let node = || {
        let registration = usher_catalog::command::Registration {
            node: "db".into(),
            address: "10.0.0.9".to_owned(),
            ..Default::default()
        };
        usher_catalog::command::Command::Register(registration)
    };
    let anybody = usher_catalog::authz::Authorizer::allow_all();
    assert!(agent.datacenter("dc2", &anybody).is_err());
    let datacenter = agent.datacenter("DC1", &anybody).unwrap();
    assert_eq!(datacenter.write(node()).await.unwrap().outcome, Ok(Vec::new()));
    assert!(agent.catalog().state().node_entry("db").is_found());
    agent.shutdown().await;
}

#[tokio::test]
async fn an_agent_joins_itself_in_both_pools() {
    let agent = start(options("n1")).await;
    let (lan, wan) = (agent.options().serf_lan_port, agent.options().serf_wan_port.unwrap());
    assert_eq!(agent.pools().join(&[format!("127.0.0.1:{lan}")], false).await.unwrap(), 1);
    assert_eq!(agent.pools().join(&["127.0.0.1".to_owned()], true).await.unwrap(), 1);
    assert!(agent.pools().join(&[format!("127.0.0.1:{wan}")], false).await.is_err());
    agent.leave().await;
    agent.shutdown().await;
}

#[tokio::test]
async fn a_reload_replaces_the_nodes_metadata() {
    let agent = start(options("n1")).await;
    wait_for_n1(&agent, &["consul:server", "+serfHealth"]).await;
    let node_meta = BTreeMap::from([("rack".to_owned(), "7".to_owned())]);
    agent.registrations().reload(ReloadableConfig { node_meta, ..ReloadableConfig::default() }).await.unwrap();
    let rack = || agent.catalog().state().stored_node("n1").and_then(|it| it.node.meta.get("rack").cloned());
    let written = async {
        let mut watch = agent.catalog().watch(Topic::Node("n1".into()));
        while rack().is_none() {
            watch.changed().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), written).await.unwrap();
    assert_eq!(rack().as_deref(), Some("7"));
    agent.shutdown().await;
}

#[tokio::test]
async fn a_consistent_read_waits_until_the_catalog_has_its_index() {
    let agent = start(Options { rpc_hold: Duration::from_millis(200), ..options("n1") }).await;
    wait_for_n1(&agent, &["consul:server", "+serfHealth"]).await;
    let current = agent.catalog().state();
    agent.catalog().withhold();
    assert_eq!(agent.linearize().await, Err(ClusterError::NoLeader));
    agent.catalog().publish((*current).clone(), Default::default());
    agent.catalog().reveal();
    agent.registrations().register_service(service("web", 80), false).await.unwrap();
    wait_for_n1(&agent, &["consul:server", "web:80", "+serfHealth", "+service:web"]).await;
    until("the read succeeds", async || agent.linearize().await.is_ok()).await;
    agent.shutdown().await;
}
