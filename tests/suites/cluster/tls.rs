//! A running cluster switches from plain RPC to TLS, and from one certificate authority to another, agent by agent,
//! without failures for clients.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use serde_json::{Value, json};
use usher_tests::{
    cluster::{HostRole, TestCluster},
    dns::{self, QuestionOptions},
    http::Request,
    poll::eventually,
};

use crate::security::tls::Authority;

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const ALL: [&str; 4] = ["s1", "s2", "s3", "c1"];

/// Time limit of a response.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Writes to and queries every agent in turn until it is stopped.
struct BackgroundLoad {
    stop: Arc<AtomicBool>,
    /// The numbers of written keys and of DNS queries.
    done: Arc<[AtomicUsize; 2]>,
    working: [JoinHandle<()>; 2],
}

impl BackgroundLoad {
    fn of(cluster: &TestCluster) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let done = Arc::new([AtomicUsize::new(0), AtomicUsize::new(0)]);
        let agents: Vec<_> = ALL.iter().map(|name| (cluster[name].http(), cluster[name].dns_address())).collect();
        let (asked, stopped, count) = (agents.clone(), stop.clone(), done.clone());
        let writing = thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let written = count[0].load(Ordering::Relaxed);
                let (http, _) = &agents[written % agents.len()];
                let request = Request::new("PUT", &format!("/v1/kv/n/{written}")).body("x").timeout(TIMEOUT);
                let response = http.send(&request).unwrap_or_else(|error| panic!("write {written} at {http}: {error}"));
                assert_eq!((response.status, response.text().trim()), (200, "true"), "write {written} at {http}");
                count[0].fetch_add(1, Ordering::Relaxed);
            }
        });
        let (stopped, count) = (stop.clone(), done.clone());
        let asking = thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let number = count[1].fetch_add(1, Ordering::Relaxed);
                let (_, address) = asked[number % asked.len()];
                let answer =
                    dns::ask_at(address, "web.service.consul A", &QuestionOptions::default(), TIMEOUT).unwrap();
                assert_eq!(answer.answers.len(), 1, "question {number} to {address}");
            }
        });
        Self { stop, done, working: [writing, asking] }
    }

    /// Waits until each agent has handled several more writes and queries.
    fn go_on(&self) {
        let done = || [0, 1].map(|which| self.done[which].load(Ordering::Relaxed));
        let before = done();
        eventually("further writes and questions", || {
            assert!(self.working.iter().all(|working| !working.is_finished()), "a write or a question has failed");
            let now = done();
            (0..2).all(|which| now[which] >= before[which] + 4 * ALL.len()).ok_or(now)
        });
    }

    /// Stops the load and checks that all written keys exist.
    fn end(self, cluster: &TestCluster) {
        self.stop.store(true, Ordering::Relaxed);
        self.working.into_iter().for_each(|working| working.join().unwrap());
        let written = self.done[0].load(Ordering::Relaxed);
        let keys = cluster["c1"].json("/v1/kv/n/?keys");
        assert_eq!(keys.as_array().unwrap().len(), written);
    }
}

/// Creates certificates and returns the settings that name them.
fn certificates(authority: &Authority, name: &str) -> Value {
    let kind = if name.starts_with('s') { "server" } else { "client" };
    json!({
        "cert_file": authority.file(&format!("dc1-{kind}-consul-0.pem")),
        "key_file": authority.file(&format!("dc1-{kind}-consul-0-key.pem")),
    })
}

fn authority() -> Authority {
    let authority = Authority::new();
    for kind in ["-server", "-client"] {
        authority.usher(&["tls", "cert", "create", kind]);
    }
    authority
}

fn change(cluster: &mut TestCluster, users: &BackgroundLoad, names: &[&str], settings: impl Fn(&str) -> Value) {
    for name in names {
        cluster[name].reload_with(settings(name));
        users.go_on();
    }
}

#[test]
#[ignore = "needs time"]
fn a_cluster_is_switched_to_tls_and_to_another_authority_while_it_works() {
    let (old, new) = (authority(), authority());
    // Handshakes are slow in an unoptimized binary. The timeouts are the longest, so that no election interrupts a write.
    let often = json!({
        "raft_snapshot_threshold": 200, "raft_trailing_logs": 20,
    });
    let mut cluster = TestCluster::loopback().with(often).servers(3).clients(1);
    cluster.wait_until_formed();
    cluster["s1"].put("/v1/agent/service/register", &json!({"Name": "web"}));
    cluster.wait_for_answer_everywhere("web.service.consul A", &[&cluster.address("s1").to_string()]);
    let users = BackgroundLoad::of(&cluster);

    let authority = |file: &std::path::Path| json!({ "ca_file": file });
    let old_ca = old.file("consul-agent-ca.pem");
    change(&mut cluster, &users, &ALL, |_| authority(&old_ca));
    change(&mut cluster, &users, &ALL, |name| certificates(&old, name));
    change(&mut cluster, &users, &ALL, |_| json!({"verify_outgoing": true, "verify_server_hostname": true}));
    change(&mut cluster, &users, &SERVERS, |_| json!({"verify_incoming": true}));

    let both = new.file("both.pem");
    let new_ca = new.file("consul-agent-ca.pem");
    fs::write(&both, fs::read_to_string(&old_ca).unwrap() + &fs::read_to_string(&new_ca).unwrap()).unwrap();
    change(&mut cluster, &users, &ALL, |_| authority(&both));
    change(&mut cluster, &users, &ALL, |name| certificates(&new, name));
    change(&mut cluster, &users, &ALL, |_| authority(&new_ca));
    users.end(&cluster);

    // All traffic between servers uses new connections from here on, including a snapshot of the catalog.
    let (_, follower) = cluster.wait_for_roles();
    cluster[&follower].kill();
    cluster[&follower].wipe();
    cluster[&follower].start();
    cluster.wait_until_formed();
    let backup = cluster["c1"].directory().join("backup.snap").display().to_string();
    cluster["c1"].cli_ok(&["snapshot", "save", &backup]);

    // An agent that still uses plain RPC logs why others reject it.
    cluster.add("plain", HostRole::Client, json!({}));
    let told = "this server accepts only TLS connections";
    eventually(told, || cluster["plain"].log().contains(told).ok_or("not told"));
    assert!(cluster["plain"].try_put("/v1/kv/x", &json!(1)).is_err());
}

#[test]
fn a_client_agent_has_its_certificate_signed_by_a_server() {
    let authority = authority();
    let settings = json!({"ca_file": authority.file("consul-agent-ca.pem"), "verify_outgoing": true, "verify_server_hostname": true});
    let mut cluster = TestCluster::loopback().with(settings);
    let mut of_servers = certificates(&authority, "s");
    of_servers["verify_incoming"] = true.into();
    of_servers["auto_encrypt"] = json!({"allow_tls": true, "ca_key_file": authority.file("consul-agent-ca-key.pem")});
    for name in SERVERS {
        cluster.add(name, HostRole::Server { bootstrap_expect: 3 }, of_servers.clone());
    }
    cluster.add("c1", HostRole::Client, json!({"auto_encrypt": {"tls": true}}));
    cluster.add("none", HostRole::Client, json!({}));
    cluster["c1"].wait_for_output("a server has signed this agent's certificate");
    eventually("a write", || cluster["c1"].try_put("/v1/kv/x", &json!(1)));
    cluster["c1"].register("web", 80);
    cluster["s1"].wait_for_service("web", &["c1"]);
    cluster["c1"].wait_for_answer("web.service.consul A", &[&cluster.address("c1").to_string()]);
    // Joining the gossip pool is not enough.
    cluster["none"].wait_for_output("this server accepts only callers with a certificate");
    assert!(cluster["none"].try_put("/v1/kv/y", &json!(1)).is_err());
}
