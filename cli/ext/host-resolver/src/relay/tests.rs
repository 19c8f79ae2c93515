//! A relay before name servers on loopback addresses.

use std::{
    future::pending,
    sync::atomic::{AtomicBool, Ordering},
};

use futures_util::future::join_all;
use hickory_proto::{
    op::{
        Edns, Message, Query,
        ResponseCode::{self, NXDomain, NoError, Refused, ServFail, YXDomain},
    },
    rr::{RecordType, rdata::opt::EdnsOption},
};
use parking_lot::Mutex;
use tempfile::NamedTempFile;
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    time::sleep,
};
use usher_net::dns::{DnsQuerier, frames};
use usher_tests::{poll::MAX_WAIT, ports::free_port};

use super::*;

/// The last bytes of the addresses.
const RELAY: u8 = 1;
const AGENT: u8 = 2;
const FIRST: u8 = 3;
const DENYING: u8 = 4;
const REFUSING: u8 = 5;
const SILENT: u8 = 6;
const STOPPED: u8 = 7;
const TRANSPORTS: [QueryTransport; 2] = [QueryTransport::Udp, QueryTransport::Tcp];
const SERVICE: &str = "web.service.CONSUL.";
/// A name that every fake server leaves unanswered, and one that takes longer than a silent server is waited for.
const LOST_NAME: &str = "lost.";
const SLOW_NAME: &str = "slow.";
const SLOW_NAME_DELAY: Duration = Duration::from_millis(1500);

/// A name server that is known by its response code, returns the options of each query, and ignores the root.
struct FakeServer {
    code: ResponseCode,
    is_silent: AtomicBool,
    /// The source and the name of each query.
    received: Mutex<Vec<(IpAddr, String)>>,
}

impl FakeServer {
    async fn respond(&self, query: &[u8], client: SocketAddr) -> Vec<u8> {
        let mut response = Message::from_vec(query).unwrap().into_response();
        let name = response.queries.first().map_or_default(|question| question.name().to_string());
        self.received.lock().push((client.ip(), name.clone()));
        if self.is_silent.load(Ordering::Relaxed) || name.starts_with(LOST_NAME) || name == "." {
            pending::<()>().await;
        }
        if name == SLOW_NAME && self.code != NXDomain {
            sleep(SLOW_NAME_DELAY).await;
        }
        response.metadata.response_code = self.code;
        response.to_vec().unwrap()
    }

    async fn wait_for_queries(&self, count: usize) {
        in_time(async {
            while self.received.lock().len() < count {
                sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
    }
}

struct TestRelay {
    port: u16,
    resolv_conf: NamedTempFile,
}

impl TestRelay {
    async fn start(max_queries: usize) -> Self {
        let relay = Self { port: free_port(), resolv_conf: NamedTempFile::new().unwrap() };
        let listeners = vec![RelayListener::bind(relay.address(RELAY), Duration::ZERO).await.unwrap()];
        tokio::spawn(DnsRelay { listeners, loopback_error: None, router: relay.router(max_queries) }.serve(pending()));
        relay
    }

    fn router(&self, max_queries: usize) -> QueryRouter {
        let route = DnsRoute { domains: vec!["consul".parse().unwrap()], server: self.address(AGENT) };
        let path = self.resolv_conf.path().into();
        QueryRouter::new(&route, RelayPlacement::First, self.address(RELAY), path, max_queries).unwrap()
    }

    fn address(&self, host: u8) -> SocketAddr {
        ([127, 0, 0, host], self.port).into()
    }

    fn set_servers(&self, servers: &[u8], timeout_seconds: u32) {
        let lines: String = [RELAY].iter().chain(servers).map(|host| format!("nameserver 127.0.0.{host}\n")).collect();
        fs::write(&self.resolv_conf, format!("{lines}options timeout:{timeout_seconds}\n")).unwrap();
    }

    async fn start_server(&self, host: u8, code: ResponseCode) -> Arc<FakeServer> {
        let server = Arc::new(FakeServer { code, is_silent: (host == SILENT).into(), received: Mutex::default() });
        let udp = Arc::new(UdpSocket::bind(self.address(host)).await.unwrap());
        let tcp = TcpListener::bind(self.address(host)).await.unwrap();
        let serving = server.clone();
        tokio::spawn(async move {
            loop {
                let (server, udp, mut query) = (serving.clone(), udp.clone(), Vec::with_capacity(512));
                tokio::select! {
                    Ok((_, client)) = udp.recv_buf_from(&mut query) => tokio::spawn(async move {
                        udp.send_to(&server.respond(&query, client).await, client).await.map(drop)
                    }),
                    Ok((mut stream, client)) = tcp.accept() => tokio::spawn(async move {
                        let query = frames::read(&mut stream).await?;
                        frames::write(&mut stream, &server.respond(&query, client).await).await
                    }),
                };
            }
        });
        server
    }

    async fn ask(&self, name: &str, transport: QueryTransport) -> Message {
        let query = query(name);
        let querier = usher_net::dns::upstream::querier(self.address(RELAY));
        let response = in_time(querier.ask_only(transport, &query.to_vec().unwrap())).await.unwrap();
        let response = Message::from_vec(&response).unwrap();
        assert_eq!(response.queries, query.queries);
        response
    }

    async fn code_of(&self, name: &str) -> ResponseCode {
        self.ask(name, QueryTransport::Udp).await.metadata.response_code
    }
}

/// A query with a cookie.
fn query(name: &str) -> Message {
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    query.edns.insert(Edns::new()).options_mut().insert(EdnsOption::Unknown(10, b"clientck".to_vec()));
    query
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    timeout(MAX_WAIT, work).await.unwrap()
}

#[tokio::test]
async fn routed_names_go_to_the_agent_and_others_to_the_first_server_that_works() {
    let relay = TestRelay::start(MAX_QUERIES).await;
    for (host, code) in
        [(AGENT, YXDomain), (FIRST, NoError), (DENYING, NXDomain), (REFUSING, Refused), (SILENT, NoError)]
    {
        relay.start_server(host, code).await;
    }
    let table: [(&str, &[u8], u32, ResponseCode); 9] = [
        (SERVICE, &[FIRST], 30, YXDomain),
        ("myconsul.", &[FIRST, DENYING], 30, NoError),
        ("consul.example.", &[DENYING, FIRST], 30, NXDomain),
        ("example.", &[STOPPED, REFUSING, FIRST], 30, NoError),
        ("example.", &[SILENT, DENYING], 2, NXDomain),
        ("example.", &[REFUSING, STOPPED], 30, Refused),
        ("example.", &[STOPPED, STOPPED, STOPPED, FIRST], 30, ServFail),
        ("example.", &[], 30, ServFail),
        ("example.", &[SILENT], 1, ServFail),
    ];
    for (name, servers, seconds, expected) in table {
        relay.set_servers(servers, seconds);
        for transport in TRANSPORTS {
            let Message { metadata, edns, .. } = relay.ask(name, transport).await;
            assert_eq!(metadata.response_code, expected, "{servers:?} {transport:?}");
            assert_eq!(metadata.recursion_available, matches!(expected, YXDomain | ServFail));
            assert_eq!(edns.unwrap().options().as_ref(), [], "no response has a cookie");
        }
    }
}

#[tokio::test]
async fn a_query_waits_for_an_agent_that_restarts_and_reaches_no_other_server() {
    for transport in TRANSPORTS {
        let relay = TestRelay::start(MAX_QUERIES).await;
        let other = relay.start_server(DENYING, NXDomain).await;
        relay.set_servers(&[DENYING], 1);
        assert_eq!(relay.ask(SERVICE, transport).await.metadata.response_code, ServFail);

        // This one has not seen the agent fail.
        let router = relay.router(MAX_QUERIES);
        relay.set_servers(&[DENYING], 30);
        let held = (0..20).map(|_| router.respond(query(SERVICE).to_vec().unwrap(), RelayClient::ThisHost, transport));
        let restart = async {
            assert_eq!(relay.code_of("example.").await, NXDomain);
            relay.start_server(AGENT, YXDomain).await;
        };
        for response in in_time(async { tokio::join!(join_all(held), restart) }).await.0 {
            assert_eq!(Message::from_vec(&response.unwrap()).unwrap().metadata.response_code, YXDomain);
        }
        assert!(other.received.lock().iter().all(|(_, name)| name == "example."));
    }
}

#[tokio::test]
async fn a_query_that_a_stopping_agent_has_lost_is_sent_again() {
    let relay = TestRelay::start(MAX_QUERIES).await;
    relay.set_servers(&[], 30);
    let stopping = UdpSocket::bind(relay.address(AGENT)).await.unwrap();
    let restart = async {
        in_time(stopping.recv(&mut [0; 512])).await.unwrap();
        drop(stopping);
        relay.start_server(AGENT, YXDomain).await;
    };
    assert_eq!(tokio::join!(relay.code_of(SERVICE), restart).0, YXDomain);
}

/// The relay's own timeout is 30 s here, so only the probes can find the silence.
#[tokio::test]
async fn a_silent_server_is_passed_over_and_one_that_is_slow_for_a_name_is_not() {
    let over = async |transport| {
        let relay = TestRelay::start(MAX_QUERIES).await;
        let first = relay.start_server(FIRST, NoError).await;
        let second = relay.start_server(DENYING, NXDomain).await;
        relay.set_servers(&[FIRST, DENYING], 30);
        for name in ["example.", SLOW_NAME] {
            assert_eq!(relay.ask(name, transport).await.metadata.response_code, NoError, "{name}");
        }
        assert_eq!(*second.received.lock(), []);

        first.is_silent.store(true, Ordering::Relaxed);
        for _ in 0..3 {
            let response = timeout(Duration::from_secs(25), relay.ask("example.", transport)).await.unwrap();
            assert_eq!(response.metadata.response_code, NXDomain);
        }
        first.is_silent.store(false, Ordering::Relaxed);
        in_time(async { while relay.ask("example.", transport).await.metadata.response_code != NoError {} }).await;
        assert_eq!(relay.ask(SLOW_NAME, transport).await.metadata.response_code, NoError);
    };
    join_all(TRANSPORTS.map(over)).await;
}

#[tokio::test]
async fn a_server_without_recursion_is_passed_over() {
    let relay = TestRelay::start(MAX_QUERIES).await;
    relay.start_server(FIRST, NoError).await;
    relay.start_server(DENYING, NXDomain).await;
    let mut query = query("example.");
    query.metadata.recursion_desired = true;
    for (servers, expected) in [([FIRST, DENYING], NXDomain), ([FIRST, STOPPED], NoError)] {
        relay.set_servers(&servers, 30);
        let router = relay.router(MAX_QUERIES);
        let response = router.respond(query.to_vec().unwrap(), RelayClient::ThisHost, QueryTransport::Udp);
        assert_eq!(Message::from_vec(&in_time(response).await.unwrap()).unwrap().metadata.response_code, expected);
    }
}

/// The timeout is 30 s here.
#[tokio::test]
async fn a_client_that_has_the_servers_itself_does_not_wait_for_a_relay_that_reaches_none() {
    let relay = TestRelay::start(MAX_QUERIES).await;
    let server = relay.start_server(FIRST, NoError).await;
    relay.set_servers(&[FIRST], 30);
    assert_eq!(relay.code_of("example.").await, NoError);
    server.is_silent.store(true, Ordering::Relaxed);
    assert_eq!(timeout(Duration::from_secs(25), relay.code_of("example.")).await, Ok(ServFail));
}

#[tokio::test]
async fn a_burst_of_unanswered_queries_takes_no_name_from_others() {
    let relay = TestRelay::start(8).await;
    let servers = [relay.start_server(FIRST, NoError).await, relay.start_server(AGENT, YXDomain).await];
    relay.set_servers(&[FIRST], 30);
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut connections = Vec::new();
    for count in 1..=20 {
        for (name, server) in [LOST_NAME, "lost.consul."].into_iter().zip(&servers) {
            socket.send_to(&query(name).to_vec().unwrap(), relay.address(RELAY)).await.unwrap();
            server.wait_for_queries(count).await;
        }
        connections.push(TcpStream::connect(relay.address(RELAY)).await.unwrap());
    }
    for transport in TRANSPORTS {
        assert_eq!(relay.ask("example.", transport).await.metadata.response_code, NoError);
        assert_eq!(relay.ask(SERVICE, transport).await.metadata.response_code, YXDomain);
    }
}

#[tokio::test]
async fn a_held_query_delays_no_other_on_its_connection() {
    let relay = TestRelay::start(MAX_QUERIES).await;
    relay.start_server(FIRST, NoError).await;
    relay.set_servers(&[FIRST], 30);
    let mut stream = TcpStream::connect(relay.address(RELAY)).await.unwrap();
    for name in [SERVICE, "example."] {
        frames::write(&mut stream, &query(name).to_vec().unwrap()).await.unwrap();
    }
    let response = Message::from_vec(&in_time(frames::read(&mut stream)).await.unwrap()).unwrap();
    assert_eq!(response.queries[0].name().to_string(), "example.");
}

#[tokio::test]
async fn a_client_without_other_servers_waits_for_the_last_one() {
    let relay = TestRelay::start(MAX_QUERIES).await;
    let server = relay.start_server(FIRST, NoError).await;
    relay.set_servers(&[FIRST], 30);
    let router = relay.router(MAX_QUERIES);
    let code_of = async |name, client| {
        let response = in_time(router.respond(query(name).to_vec().unwrap(), client, QueryTransport::Udp)).await;
        Message::from_vec(&response.unwrap()).unwrap().metadata.response_code
    };
    assert_eq!(code_of("example.", RelayClient::ThisHost).await, NoError);
    server.is_silent.store(true, Ordering::Relaxed);
    assert_eq!(code_of(LOST_NAME, RelayClient::ThisHost).await, ServFail);
    server.is_silent.store(false, Ordering::Relaxed);
    assert_eq!(code_of(SLOW_NAME, RelayClient::Container).await, NoError);
}

#[tokio::test]
async fn the_relay_names_the_servers_that_it_skips() {
    let relay = TestRelay::start(MAX_QUERIES).await;
    relay.start_server(FIRST, NoError).await;
    relay.set_servers(&[STOPPED, FIRST, DENYING], 30);
    assert_eq!(relay.code_of("example.").await, NoError);
    let query = usher_net::dns::upstream::recursive_query(own_question()).to_vec().unwrap();
    let response = in_time(DnsQuerier::new(relay.address(RELAY)).ask_only(QueryTransport::Udp, &query)).await.unwrap();
    let answers = Message::from_vec(&response).unwrap().answers;
    assert_eq!(Vec::from_iter(answers.iter().filter_map(|it| it.data.ip_addr())), [relay.address(STOPPED).ip()]);
}

#[tokio::test]
async fn the_agent_does_not_take_a_container_for_its_own_host() {
    let relay = TestRelay::start(MAX_QUERIES).await;
    let agent = relay.start_server(AGENT, YXDomain).await;
    relay.set_servers(&[], 30);
    let of_containers = IpAddr::from([127, 0, 0, 53]);
    let router = relay.router(MAX_QUERIES);
    // Only root can give this host the shared address, so another one stands in for it below.
    assert_eq!(router.container_source, IpAddr::from(SHARED_ADDRESS));
    let router = QueryRouter { container_source: of_containers, ..router };
    for transport in TRANSPORTS {
        for client in [RelayClient::ThisHost, RelayClient::Container] {
            in_time(router.respond(query(SERVICE).to_vec().unwrap(), client, transport)).await.unwrap();
            let (source, _) = agent.received.lock().pop().unwrap();
            assert_eq!(source == of_containers, client == RelayClient::Container);
        }
    }
}
