//! Clients that write, swap, read, lock and unlock, and record each call with its result.

use std::{
    io,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    thread,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::json;
use usher_tests::{
    cluster::TestCluster,
    http::{HttpClient, Request, Response},
    linearizability::{CallHistory, CallResult, RegisterOperation, RegisterValue},
    poll::{eventually, set_on_drop},
    seed,
};

use super::register::{Register, RegisterKind};

/// The node of all sessions and instances. It has no agent, so no fault ends them.
const NODE: &str = "elsewhere";
const NODE_ADDRESS: &str = "10.9.9.9";
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// What one client does.
#[derive(Clone)]
pub(super) struct ClientPlan {
    /// It sends each request to one of these.
    pub(super) agents: Vec<HttpClient>,
    /// The parameters of the consistency modes for its reads; empty for the default.
    pub(super) read_modes: &'static [&'static str],
    /// A client that only reads goes on where writes hang.
    pub(super) writes: bool,
    /// Longest pause between two steps.
    pub(super) max_pause: Duration,
}

/// The state that all clients share.
#[derive(Default)]
pub(super) struct Workload {
    history: Mutex<CallHistory>,
    generation: AtomicU8,
    is_over: AtomicBool,
}

impl Workload {
    /// Runs the clients for as long as `trouble` does, and returns their calls.
    pub(super) fn record(
        cluster: &mut TestCluster,
        plans: Vec<ClientPlan>,
        trouble: impl FnOnce(&mut TestCluster, &Self),
    ) -> CallHistory {
        cluster.wait_until_formed();
        let node = json!({"Node": NODE, "Address": NODE_ADDRESS});
        eventually("a node", || cluster.hosts()[0].try_put("/v1/catalog/register", &node));
        let workload = Self::default();
        thread::scope(|scope| {
            let _over = set_on_drop(&workload.is_over);
            let mut seeds = seed::seeded_rng();
            for plan in plans {
                let mut client = Client { workload: &workload, plan, random: StdRng::from_rng(&mut seeds) };
                scope.spawn(move || client.run());
            }
            trouble(cluster, &workload);
        });
        workload.history.into_inner().unwrap()
    }

    pub(super) fn history(&self) -> MutexGuard<'_, CallHistory> {
        self.history.lock().unwrap()
    }

    /// Makes the clients use the registers of this generation.
    pub(super) fn set_generation(&self, generation: u8) {
        assert!(generation < Register::GENERATIONS);
        self.generation.store(generation, Ordering::Relaxed);
    }

    /// Waits until this many more calls have a result.
    pub(super) fn wait_for_results(&self, more: usize) {
        let before = self.history().counts().0;
        eventually("clients are answered", || match self.history().counts().0 - before {
            few if few < more => Err(format!("{few} results")),
            _ => Ok(()),
        });
    }
}

struct Client<'w> {
    workload: &'w Workload,
    plan: ClientPlan,
    random: StdRng,
}

impl Client<'_> {
    fn run(&mut self) {
        while !self.workload.is_over.load(Ordering::Relaxed) {
            let kind = *RegisterKind::ALL.choose(&mut self.random).unwrap();
            let register = Register { kind, generation: self.workload.generation.load(Ordering::Relaxed) };
            if self.plan.writes && self.random.random_bool(0.7) {
                self.change(register);
            } else {
                self.read(register);
            }
            thread::sleep(self.plan.max_pause.mul_f64(self.random.random()));
        }
    }

    fn read(&mut self, register: Register) {
        let mode = self.plan.read_modes.choose(&mut self.random).unwrap();
        let call = self.workload.history().invoke(register.key(), RegisterOperation::Read);
        let result = self.get(register, mode).map_or(CallResult::Unknown, |(value, _)| CallResult::Value(value));
        self.workload.history().complete(call, result);
    }

    fn change(&mut self, register: Register) {
        let value = self.workload.history().fresh_value();
        // Some values need a full packet.
        let width = if self.random.random_bool(0.25) { 3000 } else { 0 };
        let text = format!("{value:width$}");
        let set = RegisterOperation::Write(Some(value));
        match (register.kind, self.random.random_range(0..7)) {
            (RegisterKind::Key, 0) => {
                self.write(register, RegisterOperation::Write(None), Request::new("DELETE", &register.key_path("")));
            }
            (RegisterKind::Key, 1..4) => {
                self.write(register, set, put(&register.key_path(""), text));
            }
            (RegisterKind::Key | RegisterKind::Pair, _) => self.swap(register, value, text),
            (RegisterKind::Lock, _) => self.lock(register, value, text),
            (RegisterKind::Service, _) => {
                let service = json!({"Service": register.name(), "Meta": {"value": value.to_string()}});
                let body = json!({"Node": NODE, "Address": NODE_ADDRESS, "Service": service});
                self.write(register, set, put("/v1/catalog/register", body.to_string()));
            }
        }
    }

    /// Reads from any server, and replaces the value if it is unchanged.
    fn swap(&mut self, register: Register, value: u32, text: String) {
        let Some((former, index)) = self.get(register, "stale") else { return };
        let request = if register.kind == RegisterKind::Pair {
            let half = |verb: &str, part: &str| {
                let key = format!("{}/{part}", register.name());
                json!({"KV": {"Verb": verb, "Key": key, "Index": index, "Value": STANDARD.encode(&text)}})
            };
            put("/v1/txn", json!([half("set", "b"), half("cas", "a")]).to_string())
        } else {
            put(&register.key_path(&format!("cas={index}")), text)
        };
        self.write(register, RegisterOperation::Swap(former, Some(value)), request);
    }

    /// Acquires the lock with a new session, then releases it or destroys the session.
    fn lock(&mut self, register: Register, holder: u32, text: String) {
        let session = json!({"Node": NODE, "NodeChecks": [], "LockDelay": "0s"});
        let created = self.send(&put("/v1/session/create", session.to_string()));
        let Some(created) = created.ok().filter(|response| response.status == 200) else { return };
        let session = created.json()["ID"].as_str().unwrap().to_owned();
        let acquire = put(&register.key_path(&format!("acquire={session}")), text);
        let has_it = self.write(register, RegisterOperation::Swap(None, Some(holder)), acquire);
        if has_it && self.random.random_bool(0.5) {
            let release = put(&register.key_path(&format!("release={session}")), String::new());
            self.write(register, RegisterOperation::Swap(Some(holder), None), release);
        }
        let destroy = put(&format!("/v1/session/destroy/{session}"), String::new());
        self.write(register, RegisterOperation::Free(holder), destroy);
    }

    /// Sends a write and records its result. Returns whether it took effect.
    fn write(&mut self, register: Register, operation: RegisterOperation, request: Request) -> bool {
        let call = self.workload.history().invoke(register.key(), operation);
        let done = match operation {
            RegisterOperation::Write(value) | RegisterOperation::Swap(_, value) => CallResult::Value(value),
            RegisterOperation::Free(_) | RegisterOperation::Read => CallResult::Value(None),
        };
        let result = match self.send(&request) {
            Ok(response) => match (response.status, response.text().trim()) {
                (200, "false") | (409, _) => CallResult::Refused,
                (200, _) => done,
                // This response promises that the write did not take effect, and the test relies on it.
                (500, "No cluster leader") => CallResult::NotDone,
                _ => CallResult::Unknown,
            },
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => CallResult::NotDone,
            Err(_) => CallResult::Unknown,
        };
        self.workload.history().complete(call, result);
        result == done
    }

    fn get(&mut self, register: Register, mode: &str) -> Option<(RegisterValue, u64)> {
        let request = Request::new("GET", &register.read_path(mode)).timeout(READ_TIMEOUT);
        // Without a leader, a read of a service gets an old value, and says so.
        let is_current = |response: &Response| response.header("X-Consul-KnownLeader") != Some("false");
        register.parse(&self.send(&request).ok().filter(|response| mode == "stale" || is_current(response))?)
    }

    fn send(&mut self, request: &Request) -> io::Result<Response> {
        self.plan.agents.choose(&mut self.random).unwrap().send(request)
    }
}

fn put(target: &str, body: String) -> Request {
    Request::new("PUT", target).body(body).timeout(WRITE_TIMEOUT)
}
