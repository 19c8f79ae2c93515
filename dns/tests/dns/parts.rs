//! Partial catalogs: the first query fetches what it needs, later ones are answered at once, and all answers equal
//! those of a complete catalog.

use std::{
    future::Future,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use hickory_proto::op::Message;
use usher_catalog::{
    Catalog, CatalogState, ChangeSet, KnownCatalog, NoServers, SubscriptionKey, SubscriptionPin, SubscriptionSource,
    command::Registration,
};
use usher_dns::serve::{DnsServer, DnsSources};
use usher_dns_core::{
    answer::{AnswerContext, RemoteContext},
    client::DnsClient,
    lookup::AsyncLookup,
    policy::DnsPolicy,
    responder::{Responder, ResponderOutcome},
};

use crate::common::{
    DnsFixture, NOW, free_address, instance, query, render, service, tagged, with_fixed_serial, with_meta,
};

fn fixture() -> DnsFixture {
    fixture_with(DnsPolicy::consul_defaults())
}

fn fixture_with(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(policy);
    for server in 2..6_u8 {
        fixture.add(&format!("n{server}"), &format!("127.0.0.{server}"), service("consul", "", 8300));
    }
    let node = with_meta("h1", "10.0.0.1", &[("k", "v")]);
    fixture.register(Registration { service: Some(tagged(service("web", "", 80), &["v1"])), ..node });
    fixture.add("h2", "10.0.0.2", instance("w2", "web", 81));
    fixture.add("h2", "10.0.0.2", service("Own", "10.1.0.2", 90));
    fixture.check("h2", "10.0.0.2", "w2", "critical");
    fixture.add("h3", "h1.node.consul", service("alias", "web.service.consul", 443));
    fixture
}

const QUESTIONS: &[&str] = &[
    "web.service.consul A",
    "web.service.consul AAAA",
    "WEB.service.consul SRV",
    "v1.web.service.consul ANY",
    "nosuch.service.consul A",
    "own.service.consul SRV",
    "h1.node.consul A",
    "h1.node.consul TXT",
    "h3.node.consul A",
    "nosuch.node.consul A",
    "h1.node.consul MX",
    "alias.service.consul A",
    "alias.service.consul SRV",
    "consul NS",
    "anything.consul SOA",
    "1.0.0.10.in-addr.arpa PTR",
    "2.0.1.10.in-addr.arpa PTR",
    "9.9.9.9.in-addr.arpa PTR",
    "0a000001.addr.consul A",
    "example.com A",
];

/// Answers from `state`, or returns the subscriptions it needs.
fn ask(fixture: &DnsFixture, state: &CatalogState, query_text: &str) -> Result<String, Vec<SubscriptionKey>> {
    let (packet, transport) = query(query_text);
    let context = AnswerContext {
        catalog: &KnownCatalog::uncorrected(state.clone()),
        config: &fixture.config,
        read_scope: fixture.read_scope(),
        acl_resolver: None,
        external_names: &fixture.external_names,
        now: NOW,
        stale_seconds: None,
        signer: None,
        remote: RemoteContext::default(),
        is_for_client: true,
    };
    let mut out = Vec::new();
    match Responder::new(1).respond(&packet, &DnsClient::by(transport), &context, &mut out) {
        ResponderOutcome::Replied => Ok(render(&Message::from_vec(&out).unwrap())),
        ResponderOutcome::NeedsLookup(AsyncLookup::Subscribe(missing)) => {
            Err(missing.into_iter().map(|it| it.key).collect())
        }
        other => panic!("{query_text}: {other:?}"),
    }
}

#[test]
fn partial_catalogs_answer_like_complete_ones() {
    let fixture = fixture();
    for query_text in QUESTIONS {
        fetch_and_compare(&fixture, query_text);
    }
}

#[test]
fn browsing_works_with_partial_catalogs() {
    let fixture = fixture_with(DnsPolicy::default());
    for query_text in ["_services._dns-sd._udp.consul PTR", "_web._tcp.consul PTR", "web._web._tcp.consul SRV"] {
        let answer = fetch_and_compare(&fixture, query_text);
        assert!(answer.starts_with("NO ERROR aa rd\nan "), "{query_text}: {answer}");
    }
}

#[test]
fn names_above_services_with_dots_exist_in_partial_catalogs() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    fixture.add("n1", "10.0.0.1", service("pay.eu.api", "", 80));
    for (name, code) in [
        ("pay.eu.api.service.consul", "NO ERROR"),
        ("eu.api.service.consul", "NO ERROR"),
        ("api.service.consul", "NO ERROR"),
        ("us.api.service.consul", "NON-EXISTENT DOMAIN"),
        ("pay.eu.api.instance.consul", "NO ERROR aa rd\nan "),
        ("n1.pay.eu.api.instance.consul", "NO ERROR aa rd\nan "),
        ("eu.api.instance.consul", "NO ERROR"),
        ("api.instance.consul", "NO ERROR"),
        ("us.api.instance.consul", "NON-EXISTENT DOMAIN"),
    ] {
        let answer = fetch(&fixture, &format!("{name} A"));
        assert!(answer.starts_with(code), "{name}: {answer}");
    }
}

fn fetch_and_compare(fixture: &DnsFixture, query_text: &str) -> String {
    let answer = fetch(fixture, query_text);
    assert_eq!(Ok(&answer), ask(fixture, &fixture.state, query_text).as_ref(), "{query_text}");
    answer
}

/// The answer from a partial catalog, which gets what it needs from the complete one.
fn fetch(fixture: &DnsFixture, query_text: &str) -> String {
    let mut partial = CatalogState::new_subscribed();
    let mut rounds = 0;
    loop {
        match ask(fixture, &partial, query_text) {
            Ok(answer) => return answer,
            Err(subscription_keys) => {
                assert!(!subscription_keys.is_empty() && rounds < 8, "{query_text}: {subscription_keys:?}");
                rounds += 1;
                for subscription_key in subscription_keys {
                    assert_eq!(partial.subscription_index(&subscription_key), None, "{query_text}: asked for again");
                    partial.apply_subscription(
                        &subscription_key,
                        1,
                        fixture.state.subscription_snapshot(&subscription_key),
                        false,
                        &mut ChangeSet::default(),
                    );
                }
            }
        }
    }
}

#[test]
fn unneeded_parts_are_not_fetched() {
    let fixture = fixture();
    for query_text in
        ["h1.node.consul MX", "0a000001.addr.consul A", "example.com A", "consul.consul AXFR", "x.consul A"]
    {
        assert!(ask(&fixture, &CatalogState::new_subscribed(), query_text).is_ok(), "{query_text}");
    }
}

/// A server's catalog, from which a client agent's is filled.
struct WholeCatalogSource {
    state: CatalogState,
    filled: Mutex<CatalogState>,
    catalog: Arc<Catalog>,
    subscriptions: AtomicUsize,
    down: AtomicBool,
    /// Whether subscriptions to anything but services never get a response.
    is_overloaded: AtomicBool,
}

impl SubscriptionSource for WholeCatalogSource {
    fn subscribe(
        &self,
        subscription_key: SubscriptionKey,
    ) -> Pin<Box<dyn Future<Output = Result<SubscriptionPin, NoServers>> + Send + '_>> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            if self.down.load(Ordering::SeqCst) {
                return Err(NoServers);
            }
            if self.is_overloaded.load(Ordering::SeqCst) && !matches!(subscription_key, SubscriptionKey::Service(_)) {
                return std::future::pending().await;
            }
            self.subscriptions.fetch_add(1, Ordering::SeqCst);
            let (mut filled, mut changes) = (self.filled.lock().unwrap(), ChangeSet::default());
            filled.apply_subscription(
                &subscription_key,
                1,
                self.state.subscription_snapshot(&subscription_key),
                false,
                &mut changes,
            );
            self.catalog.publish(filled.clone(), changes);
            filled.pin_subscription(&subscription_key).ok_or(NoServers)
        })
    }

    fn age(&self, _: &SubscriptionKey) -> Option<Duration> {
        Some(Duration::ZERO)
    }
}

fn sources(source: &Arc<WholeCatalogSource>) -> DnsSources {
    DnsSources { subscriptions: Some(source.clone()), ..source.catalog.clone().into() }
}

fn client(fixture: &DnsFixture) -> Arc<WholeCatalogSource> {
    let catalog = Arc::new(Catalog::partial());
    Arc::new(WholeCatalogSource {
        state: fixture.state.clone(),
        filled: Mutex::new(CatalogState::new_subscribed()),
        catalog,
        subscriptions: AtomicUsize::new(0),
        down: AtomicBool::new(false),
        is_overloaded: AtomicBool::new(false),
    })
}

async fn ask_server(server: SocketAddr, query_text: &str, tcp: bool) -> String {
    use std::io::{Read as _, Write as _};
    let (packet, _) = query(query_text);
    let reply_task = tokio::task::spawn_blocking(move || {
        let timeout = Some(Duration::from_secs(10));
        if tcp {
            let mut stream = std::net::TcpStream::connect(server).unwrap();
            stream.set_read_timeout(timeout).unwrap();
            stream.write_all(&u16::try_from(packet.len()).unwrap().to_be_bytes()).unwrap();
            stream.write_all(&packet).unwrap();
            let mut length = [0; 2];
            stream.read_exact(&mut length).unwrap();
            let mut reply = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut reply).unwrap();
            return reply;
        }
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        socket.set_read_timeout(timeout).unwrap();
        socket.send_to(&packet, server).unwrap();
        let mut reply = vec![0; 65_535];
        let length = socket.recv(&mut reply).unwrap();
        reply.truncate(length);
        reply
    });
    with_fixed_serial(&render(&Message::from_vec(&reply_task.await.unwrap()).unwrap()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_first_query_fetches() {
    let fixture = fixture();
    for tcp in [false, true] {
        let (source, address) = (client(&fixture), free_address());
        let server = DnsServer::start(&[address], DnsPolicy::consul_defaults(), sources(&source)).await.unwrap();
        for query_text in
            QUESTIONS.iter().filter(|query_text| !query_text.ends_with("NS") && !query_text.ends_with("SOA"))
        {
            let expected = ask(&fixture, &fixture.state, query_text).unwrap();
            let first = ask_server(address, query_text, tcp).await;
            assert_eq!(first, expected, "{query_text}");
            let subscriptions_before = source.subscriptions.load(Ordering::SeqCst);
            assert_eq!(ask_server(address, query_text, tcp).await, expected, "{query_text}");
            assert_eq!(
                source.subscriptions.load(Ordering::SeqCst),
                subscriptions_before,
                "{query_text}: is fetched again"
            );
        }
        let servers = ask_server(address, "consul NS", tcp).await;
        assert_eq!(servers.lines().filter(|line| line.starts_with("an consul. 0 NS")).count(), 3, "{servers}");
        assert_eq!(servers.lines().filter(|line| line.starts_with("ad n")).count(), 3, "{servers}");
        server.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_servers_only_held_parts_are_answered() {
    let fixture = fixture();
    let (source, address) = (client(&fixture), free_address());
    let server = DnsServer::start(&[address], DnsPolicy::consul_defaults(), sources(&source)).await.unwrap();
    let known = ask_server(address, "web.service.consul A", false).await;
    source.down.store(true, Ordering::SeqCst);
    assert_eq!(ask_server(address, "web.service.consul A", false).await, known);
    for tcp in [false, true] {
        assert_eq!(ask_server(address, "own.service.consul A", tcp).await, "SERVER FAILURE rd ra");
    }
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_other_names_does_not_starve_services() {
    let fixture = fixture();
    for flood in ["nosuch.node.consul A", "9.9.9.10.in-addr.arpa PTR", "nosuch.query.consul A"] {
        let (source, address) = (client(&fixture), free_address());
        let server = DnsServer::start(&[address], DnsPolicy::consul_defaults(), sources(&source)).await.unwrap();
        ask_server(address, "own.service.consul A", false).await;
        source.is_overloaded.store(true, Ordering::SeqCst);
        let socket = tokio::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        while socket.try_recv(&mut [0; 512]).is_err() {
            socket.send_to(&query(flood).0, address).await.unwrap();
            // An answer shows that the agent has read the query.
            ask_server(address, "own.service.consul A", false).await;
        }
        let expected = ask(&fixture, &fixture.state, "web.service.consul A").unwrap();
        assert_eq!(ask_server(address, "web.service.consul A", false).await, expected, "{flood}");
        server.shutdown().await;
    }
}
