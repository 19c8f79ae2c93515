//! Long histories under overlapping faults, judged by Porcupine, a checker that shares no code with this project.

use std::{
    collections::BTreeMap,
    env, fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use rand::{
    RngExt as _,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    environment::clean_command,
    linearizability::{Call, CallHistory, CallResult, RegisterOperation, RegisterValue},
    poll::eventually,
    seed,
    size::small_or_full,
};

use super::{
    CURRENT_READS,
    client::{ClientPlan, Workload},
    fault::Fault,
    register::Register,
};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const CLIENT_AGENTS: [&str; 3] = ["c1", "c2", "c3"];
/// Durations of a fault, on both sides of the timeouts of elections, handovers and connections.
const FAULT_MS: [u64; 6] = [300, 1000, 1000, 2000, 4000, 8000];

/// The registers by Porcupine's verdict.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Verdicts {
    ok: Vec<String>,
    illegal: Vec<String>,
    unknown: Vec<String>,
}

/// A cluster with Raft's default timing, and with so short a log that a server that was away needs a snapshot.
fn start_cluster() -> TestCluster {
    let settings = json!({
        "performance": {"raft_multiplier": null}, "autopilot": {"cleanup_dead_servers": false},
        "raft_snapshot_threshold": 200, "raft_trailing_logs": 50, "log_level": "info",
    });
    TestCluster::namespaces().with(settings).servers(SERVERS.len()).clients(CLIENT_AGENTS.len())
}

/// Two clients that write, and two that only read, at each agent.
fn plans(cluster: &TestCluster, read_modes: &'static [&'static str]) -> Vec<ClientPlan> {
    let max_pause = Duration::from_millis(150);
    let plan = |host: &ClusterHost, writes| ClientPlan { agents: vec![host.http()], read_modes, writes, max_pause };
    cluster.hosts().iter().flat_map(|host| [true, true, false, false].map(|writes| plan(host, writes))).collect()
}

/// A call as the checker reads it; `None` if it says nothing.
fn to_json(call: &Call) -> Option<Json> {
    let text = |value: RegisterValue| value.map_or_else(String::new, |value| value.to_string());
    let result = match (call.operation, call.answer) {
        (_, CallResult::NotDone) | (RegisterOperation::Read, CallResult::Unknown) => return None,
        (RegisterOperation::Read, _) => "read",
        // The end of a session succeeds whether it has held the lock or not.
        (RegisterOperation::Free(_), _) | (_, CallResult::Unknown) => "unknown",
        (_, CallResult::Refused) => "refused",
        (_, CallResult::Value(_)) => "written",
    };
    let (requires, value) = match (call.operation, call.answer) {
        (RegisterOperation::Read, CallResult::Value(value)) | (RegisterOperation::Write(value), _) => (None, value),
        (RegisterOperation::Swap(former, value), _) => (Some(former), value),
        (RegisterOperation::Free(holder), _) => (Some(Some(holder)), None),
        (RegisterOperation::Read, _) => return None,
    };
    // A write without a response may take effect after all others, which is the same as never.
    let end = call.returned_at.min(u64::from(u32::MAX));
    Some(json!({
        "Start": call.invoked_at, "End": end, "Value": text(value), "Requires": requires.map(text), "Result": result,
    }))
}

/// Keeps the history, and a drawing of each illegal register, in files whose names begin with `name`.
fn judge(history: &CallHistory, name: &str) -> Verdicts {
    let directory = env::var("USHER_APPLICATIONS").expect("this test needs `source .ci/environment`");
    let prefix = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let registers: BTreeMap<_, Vec<Json>> =
        history.calls().iter().map(|(key, calls)| (key, calls.iter().filter_map(to_json).collect())).collect();
    let file = prefix.with_extension("json");
    fs::write(&file, serde_json::to_vec(&registers).unwrap()).unwrap();
    let mut checker = clean_command(Path::new(&directory).join("porcupine-check"));
    let output = checker.arg(&prefix).stdin(fs::File::open(&file).unwrap()).output().expect("the checker runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let verdicts: Verdicts = serde_json::from_slice(&output.stdout).unwrap();
    let calls: usize = registers.values().map(Vec::len).sum();
    eprintln!(
        "{}: {calls} calls, {} of {} registers are linearizable",
        file.display(),
        verdicts.ok.len(),
        registers.len()
    );
    verdicts
}

#[test]
#[ignore = "needs root, ip, nft and Go"]
fn writes_locks_and_reads_are_linearizable_under_all_faults() {
    let mut cluster = start_cluster();
    let plans = plans(&cluster, CURRENT_READS);
    let history = Workload::record(&mut cluster, plans, |cluster, workload| {
        let mut random = seed::seeded_rng();
        let end = Instant::now() + Duration::from_secs(small_or_full(30, 150));
        let mut faults = Vec::new();
        for generation in (0..Register::GENERATIONS).take_while(|_| Instant::now() < end) {
            workload.set_generation(generation);
            let leader = cluster.wait_for_leader();
            workload.wait_for_results(100);
            for _ in 0..random.random_range(1..=2) {
                // Each kind has its turn.
                if faults.is_empty() {
                    faults = Fault::ALL.to_vec();
                    faults.shuffle(&mut random);
                }
                let fault = faults.pop().unwrap();
                let server = if random.random_bool(0.5) { &leader } else { *SERVERS.choose(&mut random).unwrap() };
                eprintln!("generation {generation}: {fault:?} at {server}, with the leader {leader}");
                fault.begin(cluster, server, CLIENT_AGENTS.choose(&mut random).unwrap());
                thread::sleep(Duration::from_millis(*FAULT_MS.choose(&mut random).unwrap()));
            }
            Fault::heal(cluster);
            for host in cluster.hosts() {
                eventually("a write after the faults", || host.try_put("/v1/kv/healed", &json!(generation)));
            }
            workload.wait_for_results(100);
        }
    });
    let verdicts = judge(&history, "history");
    assert!(verdicts.illegal.is_empty(), "no order explains these registers: {:?}", verdicts.illegal);
    assert!(verdicts.ok.len() > 9 * verdicts.unknown.len(), "the search has not ended: {verdicts:?}");
}

/// The control: the same clients and the same checker notice old values.
#[test]
#[ignore = "needs root, ip, nft and Go"]
fn stale_reads_are_rejected() {
    let mut cluster = start_cluster();
    let plans = plans(&cluster, &["stale"]);
    Workload::record(&mut cluster, plans, |cluster, workload| {
        let (_, follower) = cluster.wait_for_roles();
        Fault::Partition.begin(cluster, &follower, "c1");
        eventually("an illegal register", || {
            workload.wait_for_results(200);
            let verdicts = judge(&workload.history(), "stale-history");
            if verdicts.illegal.is_empty() { Err(verdicts) } else { Ok(()) }
        });
        Fault::heal(cluster);
    });
}
