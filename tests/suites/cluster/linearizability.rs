//! Keys and locks are linearizable while servers fail: many clients write, swap, read, lock and unlock, and some order
//! must explain all responses.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value as Json, json};
use usher_tests::{
    cluster::TestCluster,
    http::{HttpClient, Request},
    linearizability::{CallHistory, CallResult, Linearizability, RegisterKey, RegisterOperation, RegisterValue, check},
    poll::{SetOnDrop, eventually},
    seed,
};

const CLIENTS: usize = 6;
const KEYS: RegisterKey = 3;
const LOCK: RegisterKey = KEYS;
/// Number of responses before the faults stop.
const ANSWERS: usize = 400;

/// A client that sends requests to any server and records the calls with their results.
struct Client<'a> {
    history: &'a Mutex<CallHistory>,
    servers: Vec<HttpClient>,
    random: StdRng,
}

impl Client<'_> {
    fn run(&mut self, is_over: &AtomicBool) {
        while !is_over.load(Ordering::Relaxed) {
            match self.random.random_range(0..=LOCK) {
                LOCK => self.lock(),
                key => self.use_key(key),
            }
        }
    }

    fn use_key(&mut self, key: RegisterKey) {
        let value = Some(self.history.lock().unwrap().fresh_value());
        match self.random.random_range(0..10) {
            0..3 => drop(self.ask(key, RegisterOperation::Write(value), "PUT", &path(key, ""), &text(value))),
            3 => drop(self.ask(key, RegisterOperation::Write(None), "DELETE", &path(key, ""), "")),
            4..7 => self.swap(key, value),
            _ => self.read(key),
        }
    }

    fn read(&mut self, key: RegisterKey) {
        let call = self.history.lock().unwrap().invoke(key, RegisterOperation::Read);
        let found = self.send("GET", &path(key, "?consistent"), "").and_then(|found| pair(&found));
        let answer = found.map_or(CallResult::Unknown, |(value, _)| CallResult::Value(value));
        self.history.lock().unwrap().complete(call, answer);
    }

    /// Reads a key from any server and replaces the value if it is unchanged (compare and swap).
    fn swap(&mut self, key: RegisterKey, to: RegisterValue) {
        let Some((from, index)) = self.send("GET", &path(key, "?stale"), "").and_then(|found| pair(&found)) else {
            return;
        };
        self.ask(key, RegisterOperation::Swap(from, to), "PUT", &path(key, &format!("?cas={index}")), &text(to));
    }

    /// Acquires the lock with a new session, then releases it or destroys the session.
    fn lock(&mut self) {
        let node = json!({"Node": "elsewhere", "NodeChecks": [], "LockDelay": "0s"}).to_string();
        let Some((200, created)) = self.send("PUT", "/v1/session/create", &node) else { return };
        let created: Json = serde_json::from_str(&created).unwrap();
        let session = created["ID"].as_str().unwrap();
        let holder = self.history.lock().unwrap().fresh_value();
        let acquire = path(LOCK, &format!("?acquire={session}"));
        let has_it = self.ask(LOCK, RegisterOperation::Swap(None, Some(holder)), "PUT", &acquire, &text(Some(holder)));
        if has_it && self.random.random_range(0..2) == 0 {
            let release = path(LOCK, &format!("?release={session}"));
            self.ask(LOCK, RegisterOperation::Swap(Some(holder), None), "PUT", &release, "");
        }
        self.ask(LOCK, RegisterOperation::Free(holder), "PUT", &format!("/v1/session/destroy/{session}"), "");
    }

    /// Sends a write and records its result. Returns whether it took effect.
    fn ask(&mut self, key: RegisterKey, operation: RegisterOperation, method: &str, target: &str, body: &str) -> bool {
        let call = self.history.lock().unwrap().invoke(key, operation);
        let done = match operation {
            RegisterOperation::Write(value) | RegisterOperation::Swap(_, value) => CallResult::Value(value),
            RegisterOperation::Free(_) | RegisterOperation::Read => CallResult::Value(None),
        };
        let answer = match self.send(method, target, body) {
            Some((200, answer)) if answer == "true" => done,
            Some((200, _)) => CallResult::Refused,
            // This response promises that the write did not take effect, and the test relies on it.
            Some((500, answer)) if answer == "No cluster leader" => CallResult::NotDone,
            _ => CallResult::Unknown,
        };
        self.history.lock().unwrap().complete(call, answer);
        answer == done
    }

    /// Returns the status and body of the response, if there is one.
    fn send(&mut self, method: &str, target: &str, body: &str) -> Option<(u16, String)> {
        let server = self.random.random_range(0..self.servers.len());
        let request = Request::new(method, target).body(body).timeout(Duration::from_secs(10));
        let response = self.servers[server].send(&request).ok()?;
        Some((response.status, response.text().trim().to_owned()))
    }
}

fn path(key: RegisterKey, query: &str) -> String {
    format!("/v1/kv/register/{key}{query}")
}

fn text(value: RegisterValue) -> String {
    value.map_or(String::new(), |value| value.to_string())
}

/// The value of a key and its index, from the response to a read.
fn pair((status, body): &(u16, String)) -> Option<(RegisterValue, u64)> {
    if *status == 404 {
        return Some((None, 0));
    }
    let pairs: Json = serde_json::from_str(body).ok()?;
    let value = pairs[0]["Value"].as_str()?;
    let value = base64::Engine::decode(&base64::engine::general_purpose::STANDARD, value).ok()?;
    Some((String::from_utf8(value).ok()?.parse().ok(), pairs[0]["ModifyIndex"].as_u64()?))
}

/// Runs clients while `trouble` injects faults repeatedly, then checks their results.
fn judge(cluster: &mut TestCluster, mut trouble: impl FnMut(&mut TestCluster)) {
    cluster.wait_until_formed();
    let leader = cluster.wait_for_leader();
    cluster[&leader].put("/v1/catalog/register", &json!({"Node": "elsewhere", "Address": "10.9.9.9"}));
    let history = Mutex::new(CallHistory::default());
    let is_over = AtomicBool::new(false);
    let servers: Vec<HttpClient> = cluster.hosts().iter().map(|host| host.http()).collect();
    thread::scope(|scope| {
        let _over = SetOnDrop(&is_over);
        let mut seeds = seed::seeded_rng();
        for _ in 0..CLIENTS {
            let mut client =
                Client { history: &history, servers: servers.clone(), random: StdRng::from_rng(&mut seeds) };
            let is_over = &is_over;
            scope.spawn(move || client.run(is_over));
        }
        let answered = |more: usize| {
            let before = history.lock().unwrap().counts().0;
            eventually("clients are answered", || match history.lock().unwrap().counts().0 - before {
                few if few < more => Err(format!("{few} answers")),
                _ => Ok(()),
            });
        };
        while history.lock().unwrap().counts().0 < ANSWERS {
            answered(ANSWERS / 8);
            trouble(cluster);
        }
        answered(ANSWERS / 8);
    });
    let history = history.into_inner().unwrap();
    for (key, calls) in history.calls() {
        assert_ne!(
            check(calls),
            Linearizability::Violated,
            "nothing explains the answers of register {key}: {calls:#?}"
        );
    }
}

/// Waits until a server other than this one accepts writes.
fn others_go_on(cluster: &TestCluster, without: &str) {
    let servers = cluster.running_servers();
    let other = servers.iter().find(|name| *name != without).expect("another server");
    eventually("a write at the others", || cluster[other].try_register_external("other"));
}

#[test]
#[ignore = "needs time"]
fn keys_and_locks_are_linearizable_while_leaders_are_killed_and_stand_still() {
    let mut cluster = TestCluster::loopback().with(json!({"autopilot": {"cleanup_dead_servers": false}})).servers(3);
    let mut kills = false;
    judge(&mut cluster, |cluster| {
        let leader = cluster.wait_for_leader();
        kills = !kills;
        if kills {
            cluster[&leader].kill();
            others_go_on(cluster, &leader);
            cluster[&leader].start();
        } else {
            cluster[&leader].freeze();
            others_go_on(cluster, &leader);
            cluster[&leader].thaw();
        }
        cluster.wait_until_formed();
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn keys_and_locks_are_linearizable_while_leaders_are_cut_off() {
    let cluster = TestCluster::namespaces();
    let mut cluster = cluster.with(json!({"autopilot": {"cleanup_dead_servers": false}})).servers(3);
    judge(&mut cluster, |cluster| {
        let leader = cluster.wait_for_leader();
        cluster.network().isolate(cluster.address(&leader));
        others_go_on(cluster, &leader);
        cluster.network().heal();
        cluster.wait_until_formed();
    });
}
