//! Acknowledged registrations survive kill -9 at any moment, and a clean stop.
//!
//! The test works from outside: it records acknowledged registrations, kills the agent, starts it and reads the
//! registrations. The random moments come from a seed, which a failure prints; `USHER_TEST_SEED=<seed>` replays it.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::{HttpClient, Request},
    poll::eventually,
    ports::Ports,
    seed,
};

/// Duration of the repeated kills and restarts, and their minimum number.
const KILLING: Duration = Duration::from_secs(12);
const MIN_ROUNDS: u32 = 4;
const MAX_ROUNDS: u32 = 100;
/// Registrations that make the result meaningful.
const MIN_KEPT: usize = 21;
const CLIENTS: u64 = 4;

/// The API through which a client registers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RegistrationApi {
    Agent,
    Catalog,
}

impl RegistrationApi {
    fn register(self, name: &str) -> Request {
        match self {
            Self::Agent => put("/v1/agent/service/register", &json!({"Name": name, "Port": 80})),
            Self::Catalog => put(
                "/v1/catalog/register",
                &json!({"Node": format!("node-{name}"), "Address": "10.0.0.1", "Service": {"Service": name}}),
            ),
        }
    }

    fn deregister(self, name: &str) -> Request {
        match self {
            Self::Agent => put(&format!("/v1/agent/service/deregister/{name}"), &json!({})),
            Self::Catalog => put("/v1/catalog/deregister", &json!({"Node": format!("node-{name}")})),
        }
    }
}

fn put(target: &str, body: &Value) -> Request {
    Request::new("PUT", target).body(body.to_string())
}

/// Services that a client knows to exist, and those it knows to be removed. Unanswered requests are in neither.
#[derive(Debug, Default)]
struct AcknowledgedServices {
    there: BTreeSet<(RegistrationApi, String)>,
    gone: BTreeSet<(RegistrationApi, String)>,
}

impl AcknowledgedServices {
    fn add(&mut self, other: Self) {
        self.there.retain(|entry| !other.gone.contains(entry));
        self.there.extend(other.there);
        self.gone.extend(other.gone);
    }

    fn names(set: &BTreeSet<(RegistrationApi, String)>, way: RegistrationApi) -> impl Iterator<Item = &String> {
        set.iter().filter(move |(other, _)| *other == way).map(|(_, name)| name)
    }
}

/// Registers and deregisters services until the agent stops responding.
fn client(
    http: &HttpClient,
    way: RegistrationApi,
    prefix: &str,
    mut random: StdRng,
    end: &AtomicBool,
) -> AcknowledgedServices {
    let mut told = AcknowledgedServices::default();
    for count in 0.. {
        if end.load(Ordering::Relaxed) {
            break;
        }
        let old = told.there.iter().nth(random.random_range(0..told.there.len().max(1))).cloned();
        let done = |request| http.send(&request).is_ok_and(|response| response.status == 200);
        match old {
            Some(entry) if random.random_bool(0.2) => {
                // The service may be removed from here on, whatever the response.
                told.there.remove(&entry);
                if done(way.deregister(&entry.1)) {
                    told.gone.insert(entry);
                }
            }
            _ => {
                let name = format!("{prefix}-{count}");
                if done(way.register(&name)) {
                    told.there.insert((way, name));
                }
            }
        }
    }
    told
}

fn work_until_killed(agent: &mut TestAgent, round: u32, random: &mut StdRng) -> AcknowledgedServices {
    let end = AtomicBool::new(false);
    let http = agent.http();
    let moment = Instant::now() + Duration::from_millis(random.random_range(0..700)); // the time of the crash
    let mut all = AcknowledgedServices::default();
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|number| {
                let way = if number % 2 == 0 { RegistrationApi::Catalog } else { RegistrationApi::Agent };
                let (prefix, random) = (format!("r{round}-c{number}"), StdRng::seed_from_u64(random.random()));
                let (http, end) = (&http, &end);
                scope.spawn(move || client(http, way, &prefix, random, end))
            })
            .collect();
        while Instant::now() < moment {
            thread::park_timeout(moment.saturating_duration_since(Instant::now()));
        }
        agent.kill();
        end.store(true, Ordering::Relaxed);
        for client in clients {
            all.add(client.join().expect("a client does not fail"));
        }
    });
    all
}

/// Checks the agent's data against the acknowledged changes.
fn check(agent: &TestAgent, told: &AcknowledgedServices) -> Result<(), String> {
    let keys = |target: &str| -> BTreeSet<String> {
        let json = agent.get(target).json();
        json.as_object().map_or_default(|map| map.keys().cloned().collect())
    };
    let (catalog, local) = (keys("/v1/catalog/services"), keys("/v1/agent/services"));
    for (way, seen) in
        [(RegistrationApi::Catalog, &catalog), (RegistrationApi::Agent, &local), (RegistrationApi::Agent, &catalog)]
    {
        let lost: Vec<&String> =
            AcknowledgedServices::names(&told.there, way).filter(|name| !seen.contains(*name)).collect();
        let back: Vec<&String> =
            AcknowledgedServices::names(&told.gone, way).filter(|name| seen.contains(*name)).collect();
        if !lost.is_empty() || !back.is_empty() {
            return Err(format!("acknowledged through {way:?}, but lost: {lost:?}; deregistered, but there: {back:?}"));
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs time"]
fn every_acknowledged_registration_survives_kill_9() {
    let mut random = seed::seeded_rng();
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let builder = AgentBuilder::server(&data).ports(Ports::free());
    let mut told = AcknowledgedServices::default();
    let mut id = None;
    let start = Instant::now();
    let mut round = 0;
    // On a busy host the clients get little done before each crash.
    while start.elapsed() < KILLING || round < MIN_ROUNDS || (told.there.len() < MIN_KEPT && round < MAX_ROUNDS) {
        round += 1;
        if random.random_bool(0.25) {
            // The agent is killed during its start.
            let mut agent = builder.spawn();
            thread::park_timeout(Duration::from_millis(random.random_range(0..150)));
            agent.kill();
        }
        let mut agent = builder.start();
        let now = agent.node_id();
        assert_eq!(*id.get_or_insert_with(|| now.clone()), now, "the node id is kept");
        // The agent's own services return to the catalog soon after its start, the other data at once.
        eventually("everything acknowledged", || check(&agent, &told));
        told.add(work_until_killed(&mut agent, round, &mut random));
    }
    eprintln!("{round} rounds, {} registrations, {} deregistrations", told.there.len(), told.gone.len());
    assert!(told.there.len() >= MIN_KEPT, "the clients got something done");
}

#[test]
#[cfg(unix)]
fn a_clean_end_keeps_everything_too() {
    let directory = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(&directory.path().join("data"));
    let mut agent = builder.start();
    let id = agent.node_id();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 80}));
    agent.put_ok("/v1/catalog/register", &json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "db"}}));
    agent.signal(usher_tests::process::Signal::TERM);
    agent.wait();
    let agent = builder.start();
    assert_eq!(agent.node_id(), id);
    eventually("both services", || match agent.get("/v1/catalog/services").json() {
        services if services.get("web").is_some() && services.get("db").is_some() => Ok(()),
        other => Err(other),
    });
}
