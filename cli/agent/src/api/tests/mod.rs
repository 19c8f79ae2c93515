//! Tests the API over a socket, with a whole agent in this process.

mod allocations;
mod audit;
mod client_agent;
mod forwarded;
mod large_responses;
mod outdated_server;
mod permissions;
mod reports;
mod routing;

use std::{net::Ipv4Addr, path::Path, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
    sync::mpsc,
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;
use usher_cluster::agent::{Agent, ServerPort};
use usher_http::{ApiState, Control, ListenSocket, Options, RequestLimiter, RoutedApi, Router};
use usher_model::api::DnsInspector;
use usher_platform::net::{ClientTcpStream, connect_tcp, local};
use usher_telemetry::{
    logging::{self, LogHub},
    metrics::AgentMetrics,
};

use crate::api::ApiExtensions;

/// Timeout of each step; no step should come near it.
const TIMEOUT: Duration = Duration::from_secs(30);

/// An agent that serves the API on its own port.
pub(crate) struct TestServer {
    pub(crate) api: Arc<RoutedApi>,
    port: u16,
    shutdown: CancellationToken,
    serving: JoinHandle<()>,
    pub(crate) control: mpsc::Receiver<Control>,
}

pub(crate) async fn start_server(options: Options, socket: Option<&Path>) -> TestServer {
    let agent = Agent::start(agent_options()).await.unwrap();
    agent.0.linearize().await.unwrap();
    serve_agent(agent, options, socket).await
}

pub(crate) async fn serve_agent(agent: (Agent, ServerPort), options: Options, socket: Option<&Path>) -> TestServer {
    serve_routes(agent, options, socket, None, None).await
}

async fn serve_routes(
    (agent, server_port): (Agent, ServerPort),
    options: Options,
    socket: Option<&Path>,
    router: Option<Router>,
    dns: Option<Arc<dyn DnsInspector>>,
) -> TestServer {
    let (control, commands) = mpsc::channel(1);
    let shutdown = CancellationToken::new();
    let api = Arc::new(ApiState {
        agent,
        dns,
        forwards: Box::new(Vec::new),
        log: LogHub::open(logging::Options { level: tracing::Level::ERROR, json: false, file: None, syslog: None })
            .unwrap(),
        options: ArcSwap::from_pointee(options),
        shared_replies: Arc::default(),
        request_limiter: RequestLimiter::default(),
        metrics: AgentMetrics::default(),
        control,
        debug_config: json!({}),
        stopping: shutdown.clone(),
    });
    let all = ApiExtensions::default().start(api);
    let api = Arc::new(match router {
        Some(router) => RoutedApi { router, web_pages: None, ..all },
        None => all,
    });
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let mut listeners = vec![ListenSocket::Tcp(listener).into()];
    listeners
        .extend(socket.map(|path| ListenSocket::Unix(local::bind(path).and_then(local::listener).unwrap()).into()));
    let serving = tokio::spawn(usher_http::serve(listeners, server_port, Arc::clone(&api), shutdown.clone()));
    TestServer { api, port, shutdown, serving, control: commands }
}

pub(crate) fn agent_options() -> usher_cluster::agent::Options {
    usher_cluster::agent::Options {
        node_name: "n1".to_owned(),
        node_id: None,
        datacenter: "dc1".to_owned(),
        data_dir: None,
        server: true,
        bootstrap_expect: 1,
        bind: Ipv4Addr::LOCALHOST.into(),
        advertise: Ipv4Addr::LOCALHOST.into(),
        advertise_wan: Ipv4Addr::LOCALHOST.into(),
        server_port: 0,
        serf_lan_port: 0,
        serf_wan_port: Some(0),
        node_meta: std::collections::BTreeMap::new(),
        tagged_addresses: std::collections::BTreeMap::new(),
        raft: usher_cluster::agent::RaftTuning { multiplier: 1, ..Default::default() },
        rpc_hold: Duration::from_secs(7),
        services: Default::default(),
        checks: Vec::new(),
        enable_local_script_checks: false,
        enable_remote_script_checks: false,
        version: "0.1.0".to_owned(),
        ..Default::default()
    }
}

async fn start_default_server() -> TestServer {
    start_server(Options::default(), None).await
}

/// A parsed response.
#[derive(Debug)]
pub(crate) struct TestResponse {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

impl TestResponse {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        let line = self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        line.unwrap_or_default()
    }
}

impl TestServer {
    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    async fn connect(&self) -> ClientTcpStream {
        connect_tcp((Ipv4Addr::LOCALHOST, self.port).into()).await.unwrap()
    }

    pub(crate) async fn ask(&self, method: &str, path: &str, body: &str) -> TestResponse {
        ask(self.connect().await, method, path, body).await
    }

    pub(crate) async fn register(&self, service: &str) {
        let body = json!({"Node": "x", "Address": "10.0.0.1", "Service": {"Service": service}});
        let response = self.ask("PUT", "/v1/catalog/register", &body.to_string()).await;
        assert_eq!((response.status, response.body.as_str()), (200, "true"));
    }
}

/// Sends one request on its own connection and reads until that is closed.
async fn ask(mut stream: impl AsyncRead + AsyncWrite + Unpin, method: &str, path: &str, body: &str) -> TestResponse {
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    read(&mut stream).await
}

async fn read(stream: &mut (impl AsyncRead + Unpin)) -> TestResponse {
    let mut bytes = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut bytes)).await.unwrap().unwrap();
    let text = String::from_utf8(bytes).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    TestResponse { status, head: head.to_owned(), body: body.to_owned() }
}

#[tokio::test]
#[cfg(unix)]
async fn over_the_network_and_over_a_unix_socket() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("http.sock");
    let server = start_server(Options::default(), Some(&path)).await;
    let tcp = server.ask("GET", "/v1/status/leader", "").await;
    let unix = ask(
        usher_platform::net::ClientStream::from(local::connect(&path).await.unwrap()),
        "GET",
        "/v1/status/leader",
        "",
    )
    .await;
    assert_eq!((tcp.status, tcp.header("Content-Type")), (200, "application/json"));
    assert_eq!(tcp.json(), unix.json());
    assert!(!tcp.json().as_str().unwrap().is_empty());
}

#[tokio::test]
async fn one_connection_serves_many_requests() {
    let server = start_default_server().await;
    let mut stream = server.connect().await;
    stream
        .write_all(b"GET /v1/catalog/datacenters HTTP/1.1\r\nHost: x\r\n\r\nOPTIONS /v1/agent/self HTTP/1.1\r\nHost: x\r\n\r\nGET /v1/nosuch HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut bytes = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut bytes)).await.unwrap().unwrap();
    let text = String::from_utf8(bytes).unwrap();
    let statuses: Vec<&str> = text.split("HTTP/1.1 ").skip(1).map(|part| &part[..3]).collect();
    assert_eq!(statuses, ["200", "200", "404"]);
    assert!(text.contains("[\"dc1\"]"));
    assert!(text.contains("Allow: OPTIONS,GET\r\n"));
}

#[tokio::test]
async fn a_blocking_query_ends_when_its_service_changes() {
    let server = start_default_server().await;
    server.register("web").await;
    let first = server.ask("GET", "/v1/health/service/web", "").await;
    let path = format!("/v1/health/service/web?index={}&wait=10m", first.header("X-Consul-Index"));
    let waiting = tokio::spawn(ask(server.connect().await, "GET", &path.leak()[..], ""));
    // The result must be the same whether the request is already waiting or arrives after the change.
    server.register("other").await;
    let body = json!({"Node": "y", "Address": "10.0.0.2", "Service": {"Service": "web"}});
    server.ask("PUT", "/v1/catalog/register", &body.to_string()).await;
    let second = tokio::time::timeout(TIMEOUT, waiting).await.unwrap().unwrap();
    let index = |response: &TestResponse| response.header("X-Consul-Index").parse::<u64>().unwrap();
    assert!(index(&second) > index(&first));
    assert_eq!(second.json().as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_blocking_query_on_a_local_service_ends_when_it_changes() {
    let server = start_default_server().await;
    assert_eq!(server.ask("PUT", "/v1/agent/service/register", r#"{"Name":"web","Port":80}"#).await.status, 200);
    let first = server.ask("GET", "/v1/agent/service/web", "").await;
    let hash = first.header("X-Consul-Contenthash");
    assert_eq!(first.json()["ContentHash"], hash);
    let path = format!("/v1/agent/service/web?hash={hash}&wait=10m");
    let waiting = tokio::spawn(ask(server.connect().await, "GET", &path.leak()[..], ""));
    assert_eq!(server.ask("PUT", "/v1/agent/service/register", r#"{"Name":"web","Port":81}"#).await.status, 200);
    let second = tokio::time::timeout(TIMEOUT, waiting).await.unwrap().unwrap();
    assert_eq!(second.json()["Port"], 81);
    assert_eq!(server.ask("PUT", "/v1/agent/service/deregister/web", "").await.status, 200);
    let gone = server.ask("GET", "/v1/agent/service/web", "").await;
    assert_eq!((gone.status, gone.body.as_str()), (404, "unknown service ID: web"));
}

#[tokio::test]
async fn stopping_ends_blocking_queries() {
    let server = start_default_server().await;
    let mut stream = server.connect().await;
    let request = b"GET /v1/catalog/service/nosuch?index=1&wait=10m HTTP/1.1\r\nHost: x\r\n\r\n";
    stream.write_all(request).await.unwrap();
    // The server has accepted the connection once it answers a later one.
    server.ask("GET", "/v1/status/leader", "").await;
    server.shutdown.cancel();
    let response = read(&mut stream).await;
    assert_eq!(response.status, 200);
    tokio::time::timeout(TIMEOUT, server.serving).await.unwrap().unwrap();
    assert!(connect_tcp((Ipv4Addr::LOCALHOST, server.port).into()).await.is_err());
}

#[tokio::test]
async fn one_connection_too_many_is_refused() {
    let options = Options { http_max_conns_per_client: 2, ..Options::default() };
    let server = start_server(options, None).await;
    let (_first, _second) = (server.connect().await, server.connect().await);
    let third = read(&mut server.connect().await).await;
    assert_eq!((third.status, third.body.contains("too many concurrent connections")), (429, true));
}

#[tokio::test]
async fn timeouts_are_configurable() {
    let short = Some(Duration::from_millis(50));
    let idle = start_server(Options { idle_timeout: short, ..Options::default() }, None).await;
    let mut stream = idle.connect().await;
    let ended = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await.unwrap();
    ended.unwrap();
    let slow = start_server(Options { read_timeout: short, ..Options::default() }, None).await;
    let mut stream = slow.connect().await;
    let head = b"PUT /v1/catalog/register HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n";
    stream.write_all(head).await.unwrap();
    assert_eq!(read(&mut stream).await.status, 408);
}

#[tokio::test]
async fn the_body_limit_is_configurable() {
    let server = start_server(Options { http_max_request_body_size: 64, ..Options::default() }, None).await;
    let response =
        server.ask("PUT", "/v1/agent/service/register", &format!("{{\"Name\": \"{}\"}}", "a".repeat(64))).await;
    let text = "Request body(76 bytes) too large, max size: 64 bytes. See limits.http_max_request_body_size";
    assert_eq!((response.status, response.body.as_str()), (413, text));
    assert_eq!(server.ask("PUT", "/v1/agent/service/register", "{\"Name\": \"a\"}").await.status, 200);
}

#[tokio::test]
async fn a_body_with_too_large_a_length_is_refused_at_once() {
    let server = start_default_server().await;
    let mut stream = server.connect().await;
    let head = b"PUT /v1/catalog/register HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999\r\n\r\n";
    stream.write_all(head).await.unwrap();
    assert_eq!(read(&mut stream).await.status, 413);
}

#[tokio::test]
async fn enterprise_parameters_are_refused() {
    let server = start_default_server().await;
    let response = server.ask("GET", "/v1/health/service/web?ns=x", "").await;
    let text = "Bad request: Invalid query parameter: \"ns\" - Namespaces are a Consul Enterprise feature";
    assert_eq!((response.status, response.body.as_str()), (400, text));
    assert_eq!(server.ask("PUT", "/v1/agent/service/register?ns=x", "{\"Name\": \"a\"}").await.status, 400);
    assert_eq!(server.ask("PUT", "/v1/kv/a?ns=x", "1").await.status, 400);
    assert_eq!(server.ask("GET", "/v1/agent/services?ns=", "").await.status, 200);
    assert_eq!(server.ask("GET", "/v1/catalog/nodes?ns=x", "").await.status, 200);
    for (query, expected) in [
        ("ns=default&partition=default&peer=&ap=", 200),
        ("namespace=x", 400),
        ("partition=x", 400),
        ("ap=x", 400),
        ("peer=east", 400),
        ("sg=x", 400),
    ] {
        let response = server.ask("GET", &format!("/v1/catalog/services?{query}"), "").await;
        assert_eq!(response.status, expected, "{query}: {}", response.body);
    }
    assert_eq!(server.ask("GET", "/v1/catalog/nodes?partition=x", "").await.status, 400);
}

#[tokio::test]
async fn browsers_do_not_render_values() {
    let server = start_default_server().await;
    server.ask("PUT", "/v1/kv/a", "<script>").await;
    let response = server.ask("GET", "/v1/kv/a?raw", "").await;
    assert_eq!((response.header("Content-Type"), response.body.as_str()), ("text/plain", "<script>"));
    let headers = (response.header("X-Content-Type-Options"), response.header("Content-Security-Policy"));
    assert_eq!(headers, ("nosniff", "sandbox"));
}

#[tokio::test]
async fn checks_show_their_interval() {
    let server = start_default_server().await;
    let check = json!({"CheckID": "c", "TCP": "127.0.0.1:1", "Interval": "1h", "Timeout": "2s"});
    let body = json!({"Name": "web", "Checks": [check, {"CheckID": "t", "TTL": "1h"}]});
    assert_eq!(server.ask("PUT", "/v1/agent/service/register", &body.to_string()).await.status, 200);
    let expected = |check: &Value| (check["Interval"].clone(), check["Timeout"].clone(), check["ExposedPort"].clone());
    let here = server.ask("GET", "/v1/agent/checks", "").await.json();
    assert_eq!(expected(&here["c"]), (json!("1h0m0s"), json!("2s"), json!(0)));
    assert_eq!(expected(&here["t"]), (json!(""), json!(""), json!(0)));
    let everywhere = server.ask("GET", "/v1/health/checks/web?filter=CheckID==c", "").await.json();
    assert_eq!(expected(&everywhere[0]), expected(&here["c"]));
}

#[tokio::test]
async fn enterprise_fields_in_bodies_are_refused() {
    let server = start_default_server().await;
    let register = |part: &str| json!({"Name": "web", "Namespace": part, "Partition": "default"}).to_string();
    let catalog = |part: &str| {
        let service = json!({"Service": "web", "Namespace": "default", "Partition": part});
        json!({"Node": "n", "Address": "10.0.0.1", "Partition": "default", "Service": service}).to_string()
    };
    for (path, body) in [
        ("/v1/agent/service/register", &register as &dyn Fn(&str) -> String),
        ("/v1/catalog/register", &catalog),
        ("/v1/txn", &|part| json!([{"KV": {"Verb": "set", "Key": "a", "Partition": part}}]).to_string()),
    ] {
        let response = server.ask("PUT", path, &body("default")).await;
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        let response = server.ask("PUT", path, &body("team")).await;
        assert!(
            response.status == 400 && response.body.contains("\"team\": only \"default\" exists"),
            "{path}: {}",
            response.body
        );
    }
}

#[tokio::test]
async fn what_is_read_can_be_written_back() {
    let server = start_default_server().await;
    let ports = json!([{"Name": "a", "Port": 80, "Default": true}, {"Name": "b", "Port": 81}]);
    let check = json!({"CheckID": "c", "TCP": "127.0.0.1:1", "Interval": "1h", "Timeout": "2s"});
    let body = json!({"Name": "web", "Address": "10.0.0.1", "Ports": ports, "Priority": 2, "Tags": ["a"],
        "SocketPath": "/run/web", "Locality": {"Region": "r", "Zone": "z"}, "Meta": {"k": "v"},
        "TaggedAddresses": {"wan": {"Address": "1.2.3.4", "Port": 5}}, "Check": check});
    assert_eq!(server.ask("PUT", "/v1/agent/service/register", &body.to_string()).await.status, 200);
    let read = async |node: &str| {
        let mut entries = [
            server.ask("GET", &format!("/v1/catalog/node/{node}"), "").await.json()["Services"]["web"].take(),
            server.ask("GET", &format!("/v1/health/node/{node}?filter=CheckID==c"), "").await.json()[0].take(),
        ];
        // Fields that differ between the original and the copy.
        for entry in entries.iter_mut().filter_map(Value::as_object_mut) {
            entry.retain(|key, _| !["CreateIndex", "ModifyIndex"].contains(&key.as_str()));
        }
        entries[1]["Node"] = json!("copy");
        entries
    };
    let [service, check] = read("n1").await;
    assert_eq!((&service["SocketPath"], &service["Locality"]["Zone"]), (&json!("/run/web"), &json!("z")));
    let body = json!({"Node": "copy", "Address": "10.0.0.2", "Service": service, "Check": check}).to_string();
    let response = server.ask("PUT", "/v1/catalog/register", &body).await;
    assert_eq!((response.status, response.body.as_str()), (200, "true"));
    assert_eq!(read("copy").await, [service.clone(), check.clone()]);
    let operations = json!([
        {"Service": {"Verb": "set", "Node": "copy", "Service": service}},
        {"Check": {"Verb": "set", "Check": check}},
    ]);
    let response = server.ask("PUT", "/v1/txn", &operations.to_string()).await;
    assert_eq!(response.status, 200, "{}", response.body);
    assert_eq!(read("copy").await, [service, check]);
}

#[tokio::test]
async fn a_missing_version_prefix_is_suggested() {
    let server = start_default_server().await;
    for (path, expected) in [
        ("/catalog/service/web", "There is no /catalog/service/web: did you mean /v1/catalog/service/web?"),
        ("/nosuch", ""),
        ("/v1/nosuch", ""),
    ] {
        let response = server.ask("GET", path, "").await;
        assert_eq!((response.status, response.body.as_str()), (404, expected));
    }
}

#[tokio::test]
async fn a_datacenter_may_be_named_in_full() {
    let server = start_default_server().await;
    for (query, expected) in [("datacenter=dc1", 200), ("dc=dc1&datacenter=x", 200), ("datacenter=nosuch", 500)] {
        let response = server.ask("GET", &format!("/v1/catalog/services?{query}"), "").await;
        assert_eq!(response.status, expected, "{query}: {}", response.body);
    }
}

/// As sent by `curl 'http://…?filter=Service=="web"'`.
#[tokio::test]
async fn quotes_need_not_be_escaped() {
    let server = start_default_server().await;
    server.register("web").await;
    let response = server.ask("GET", "/v1/catalog/node-services/x?filter=Service==\"web\"", "").await;
    assert_eq!(response.status, 200);
    assert_eq!(response.json()["Services"][0]["Service"], "web");
}

#[tokio::test]
async fn an_overlong_head_is_refused() {
    let options = Options { max_header_bytes: 16 * 1024, ..Options::default() };
    let server = start_server(options, None).await;
    let mut stream = server.connect().await;
    let head = format!("GET /v1/status/leader HTTP/1.1\r\nHost: x\r\nX-Long: {}\r\n\r\n", "a".repeat(20_000));
    stream.write_all(head.as_bytes()).await.unwrap();
    assert_eq!(read(&mut stream).await.status, 431);
}

#[tokio::test]
async fn control_commands_return_their_result() {
    let mut server = start_default_server().await;
    let mut commands = std::mem::replace(&mut server.control, mpsc::channel(1).1);
    let process = tokio::spawn(async move {
        let Some(Control::Reload(done)) = commands.recv().await else { panic!("no reload") };
        done.send(Err("file c.json: line 3".into())).unwrap();
        let Some(Control::Leave(done)) = commands.recv().await else { panic!("no leave") };
        done.send(()).unwrap();
    });
    let reload = server.ask("PUT", "/v1/agent/reload", "").await;
    assert_eq!((reload.status, reload.body.as_str()), (500, "file c.json: line 3"));
    assert_eq!(server.ask("PUT", "/v1/agent/leave", "").await.status, 200);
    process.await.unwrap();
    // The process has stopped receiving commands.
    assert_eq!(server.ask("PUT", "/v1/agent/leave", "").await.status, 500);
}
