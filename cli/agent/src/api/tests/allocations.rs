//! Holds the allocations of the most frequent requests to their counts. The agent shares the test's thread, apart from Raft and
//! gossip. Each count is the least of several rounds, which leaves out the work of its timers.

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use usher_platform::net::ClientTcpStream;
use usher_tests::allocations::{self, AllocationCounter};

use super::{TestServer, start_default_server};

#[global_allocator]
static ALLOCATOR: AllocationCounter = AllocationCounter;

const ROUNDS: usize = 20;
/// The tables of each agent have random hash keys. In about one of 32, two names share a slot, which costs a write one more copy.
const AGENTS: usize = 5;
const LOOKUP: &str = "/v1/health/service/web?passing";

/// A client that allocates nothing.
struct QuietClient {
    stream: ClientTcpStream,
    response: Vec<u8>,
}

impl QuietClient {
    async fn connect(server: &TestServer) -> Self {
        Self { stream: server.connect().await, response: Vec::with_capacity(64 * 1024) }
    }

    async fn send(&mut self, request: &str) {
        self.stream.write_all(request.as_bytes()).await.unwrap();
    }

    /// Reads a response whose body is a list, or `true`.
    async fn receive(&mut self) {
        self.response.clear();
        while !self.response.ends_with(b"}]") && !self.response.ends_with(b"\r\n\r\ntrue") {
            assert_ne!(self.stream.read_buf(&mut self.response).await.unwrap(), 0);
        }
    }

    /// The fewest allocations that one of these requests takes.
    async fn least_allocations(&mut self, requests: impl Iterator<Item = String>) -> usize {
        let mut least = usize::MAX;
        for request in requests {
            let before = allocations::count();
            self.send(&request).await;
            self.receive().await;
            least = least.min(allocations::count() - before);
        }
        least
    }
}

fn get(target: &str) -> String {
    format!("GET {target} HTTP/1.1\r\nHost: x\r\n\r\n")
}

fn registration(port: usize) -> String {
    let body = json!({"Node": "x", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": port}}).to_string();
    format!("PUT /v1/catalog/register HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

#[tokio::test]
async fn a_lookup_and_a_registration() {
    let (mut registration, mut lookup) = (usize::MAX, usize::MAX);
    for _ in 0..AGENTS {
        let server = start_default_server().await;
        let mut client = QuietClient::connect(&server).await;
        registration = registration.min(client.least_allocations((1..=ROUNDS).map(self::registration)).await);
        lookup = lookup.min(client.least_allocations(std::iter::repeat_n(get(LOOKUP), ROUNDS)).await);
    }
    assert!(lookup <= 20 && registration <= 102, "a lookup has {lookup}, a registration {registration}");
}

#[tokio::test]
async fn a_woken_watcher() {
    const WATCHERS: usize = 200;
    let server = start_default_server().await;
    server.register("web").await;
    let mut writer = QuietClient::connect(&server).await;
    let mut watchers = Vec::new();
    for _ in 0..WATCHERS {
        watchers.push(QuietClient::connect(&server).await);
    }
    let mut least = usize::MAX;
    for port in 1..=ROUNDS {
        let index = server.ask("GET", LOOKUP, "").await.header("X-Consul-Index").to_owned();
        let (watch, change) = (get(&format!("{LOOKUP}&index={index}")), registration(port));
        let probe = server.api.agent.catalog().watch(usher_catalog::Topic::Service("web".into()));
        let others = probe.watcher_count();
        let before = allocations::count();
        for watcher in &mut watchers {
            watcher.send(&watch).await;
        }
        let all_wait = async {
            while probe.watcher_count() < others + WATCHERS {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(super::TIMEOUT, all_wait).await.unwrap();
        writer.send(&change).await;
        writer.receive().await;
        for watcher in &mut watchers {
            watcher.receive().await;
        }
        least = least.min((allocations::count() - before) / WATCHERS);
    }
    assert!(least <= 25, "a watcher has {least}");
}
