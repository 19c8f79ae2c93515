//! Recursors that forward to the agent.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

/// A resolver that forwards queries to the agent, or answers them. It counts the queries received.
struct TestForwarder {
    address: SocketAddr,
    received: Arc<AtomicUsize>,
    serving: tokio::task::JoinHandle<()>,
}

impl TestForwarder {
    /// Forwards the queries selected by `back` to `agent`.
    async fn new(agent: SocketAddr, forwards_back: fn(&str) -> bool) -> Self {
        let socket = Arc::new(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap());
        let address = socket.local_addr().unwrap();
        let received = Arc::<AtomicUsize>::default();
        let counter = received.clone();
        let serving = tokio::spawn(async move {
            let mut passing = JoinSet::new();
            let mut packet = vec![0; 65_535];
            while let Ok((length, from)) = socket.recv_from(&mut packet).await {
                counter.fetch_add(1, Ordering::SeqCst);
                let packet = packet[..length].to_vec();
                if !forwards_back(&upstream::name(&packet)) {
                    let code = if upstream::is_probe(&packet) { 3 } else { 0 };
                    socket.send_to(&reply(&packet, code, &[a(80, 300)]), from).await.unwrap();
                    continue;
                }
                let socket = socket.clone();
                passing.spawn(async move {
                    let client_socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
                    client_socket.connect(agent).await.unwrap();
                    client_socket.send(&packet).await.unwrap();
                    let mut reply = vec![0; 65_535];
                    // The agent may be gone at the end of the test.
                    if let Ok(length) = client_socket.recv(&mut reply).await {
                        socket.send_to(&reply[..length], from).await.unwrap();
                    }
                });
            }
        });
        Self { address, received, serving }
    }

    fn received(&self) -> usize {
        self.received.load(Ordering::SeqCst)
    }
}

impl Drop for TestForwarder {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// Queries different names until one causes no datagram at the forwarder. Returns how many it took. Every query must
/// fail.
async fn names_until_left_out(agent: &RecursingAgent, forwarder: &TestForwarder) -> usize {
    for attempt in 0..50 {
        let before = forwarder.received();
        assert_eq!(agent.ask(&format!("n{attempt}.example.com A")).await, FAILED);
        // The loop probe comes first.
        if before > 0 && forwarder.received() == before {
            return attempt;
        }
    }
    panic!("it is never left out");
}

#[tokio::test(flavor = "multi_thread")]
async fn looping_recursors_are_left_out() {
    let address = free_address().await;
    let looping = TestForwarder::new(address, |_| true).await;
    let agent = RecursingAgent::start_at(address, policy_with_short_timeout(&[looping.address])).await;
    let attempts = names_until_left_out(&agent, &looping).await;
    let received = looping.received();
    assert!(received <= 1 + 2 * attempts, "{received} datagrams for {attempts} names and a probe");
    for number in 0..50 {
        assert_eq!(agent.ask(&format!("later{number}.example.com A")).await, FAILED);
    }
    assert_eq!(looping.received(), received, "left out");
    let good = ScriptedUpstream::new(good);
    agent
        .server
        .reconfigure(agent.server.prepare(policy_with_short_timeout(&[looping.address, good.address])).unwrap());
    assert_eq!(agent.ask("www.example.com A").await, www(300), "others are asked");
    agent.server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recursor_loops_only_for_the_domain_whose_names_it_sends_back() {
    let address = free_address().await;
    let router = TestForwarder::new(address, |name| !name.ends_with(".lan")).await;
    let domain_recursors = vec![("lan".to_owned(), vec![router.address])];
    let policy = DnsPolicy { domain_recursors, ..policy_with_short_timeout(&[router.address]) };
    let agent = RecursingAgent::start_at(address, policy).await;
    names_until_left_out(&agent, &router).await;
    assert!(agent.ask("printer.lan A").await.starts_with("NO ERROR"));
    agent.server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_loops_cost_one_round_per_name() {
    let address = free_address().await;
    let looping = TestForwarder::new(address, |name| name.ends_with(".arpa")).await;
    let agent = RecursingAgent::start_at(address, policy_with_short_timeout(&[looping.address])).await;
    assert_eq!(agent.ask("www.example.com A").await, www(300), "it is in order otherwise");
    let before = looping.received();
    let mut clients = JoinSet::new();
    let agent = Arc::new(agent);
    for _ in 0..20 {
        let agent = agent.clone();
        clients.spawn(async move { agent.ask("9.2.0.192.in-addr.arpa PTR").await });
    }
    while let Some(reply) = clients.join_next().await {
        assert_eq!(reply.unwrap(), FAILED);
    }
    assert_eq!(agent.ask("9.2.0.192.in-addr.arpa PTR").await, FAILED);
    let received = looping.received() - before;
    // The query itself, and a loop probe, which is answered because only this name loops.
    assert!(received <= 3, "{received} datagrams for one question");
    assert_eq!(agent.ask("ftp.example.com A").await.lines().count(), 2, "and it is not left out");
    Arc::into_inner(agent).unwrap().server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mutual_recursors_are_detected() {
    let (one, other) = (free_address().await, free_address().await);
    let forwarder = TestForwarder::new(other, |_| true).await;
    let other = RecursingAgent::start_at(other, policy_with_short_timeout(&[one])).await;
    let one = RecursingAgent::start_at(one, policy_with_short_timeout(&[forwarder.address])).await;
    // Either one may leave out the other. Then queries to `other` no longer reach the forwarder.
    let attempts = names_until_left_out(&other, &forwarder).await;
    assert!(forwarder.received() <= 2 + 2 * attempts, "{} datagrams for {attempts} names", forwarder.received());
    one.server.shutdown().await;
    other.server.shutdown().await;
}

#[tokio::test]
async fn an_agent_does_not_query_itself() {
    let port = free_address().await.port();
    let wildcard = (Ipv4Addr::UNSPECIFIED, port).into();
    let own = (Ipv4Addr::new(127, 0, 0, 77), port).into();
    let mut agent = RecursingAgent::start_at(wildcard, policy(&[own])).await;
    agent.address = (Ipv4Addr::LOCALHOST, port).into();
    assert_eq!(agent.ask("www.example.com A").await, "QUERY REFUSED rd", "as without recursors");
    agent.server.shutdown().await;
}
