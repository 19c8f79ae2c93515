//! All servers are lost and rebuilt, by the steps in `docs/recovery.md`. Client agents lose no DNS answer and no heartbeat.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    dns,
    http::{HttpClient, Request},
    poll::{MAX_WAIT, eventually, set_on_drop, within},
    process::Signal,
};

const ROOT: &str = "11111111-1111-1111-1111-111111111111";
const ACCEPTED: &str = "This agent has changed to cluster";
const NOT_ACCEPTED: &str = "This agent keeps its cache and its permissions";
const WAITING: &str = "This cluster is waiting for `usher snapshot restore`";
/// Of c1; of c2, from before and after the snapshot; of no agent.
const SERVICES: [&str; 4] = ["own", "other", "late", "external"];

#[derive(Clone, Copy, PartialEq)]
enum Security {
    Plain,
    AccessControl,
    Secured,
}

/// A cluster with the client agents c1 and c2, and its backup.
struct Recovery {
    cluster: TestCluster,
    security: Security,
    /// The token of the operator, and that of an application on c1.
    root: String,
    application: String,
    backup: tempfile::TempDir,
}

impl Recovery {
    fn start(security: Security, servers: usize) -> Self {
        let settings = match security {
            Security::Plain => json!({}),
            Security::AccessControl => json!({"acl": {"enabled": true, "default_policy": "deny"}}),
            Security::Secured => json!({"secure": true}),
        };
        let mut cluster = TestCluster::loopback().with(settings);
        let backup = tempfile::tempdir().unwrap();
        for number in 1..=servers {
            let role = HostRole::Server { bootstrap_expect: servers };
            let mut settings = server_settings(security);
            if security == Security::Secured && number > 1 {
                let join = cluster["s1"].data_dir().join("secure/join-servers");
                let file = backup.path().join("join-servers");
                eventually("the join string", || fs::copy(&join, &file));
                settings["secure_join_file"] = json!(file);
            }
            cluster.add(&format!("s{number}"), role, settings);
        }
        let root = match security {
            Security::Secured => {
                eventually("the token", || fs::read_to_string(cluster["s1"].data_dir().join("secure/token")))
            }
            _ => ROOT.to_owned(),
        };
        let mut this = Self { cluster, security, root, application: String::new(), backup };
        this.wait_for_writes("s1");
        for name in ["c1", "c2"] {
            let settings = this.client_settings(name);
            this.cluster.add(name, HostRole::Client, settings);
        }
        if security != Security::Plain {
            this.application = this.create_token(&json!({"ServiceIdentities": [{"ServiceName": "own"}]}));
        }
        let check = json!({"TTL": "10m", "Status": "passing"});
        this.put("c1", "/v1/agent/service/register", &json!({"Name": "own", "Port": 80, "Check": check}));
        this.put("c2", "/v1/agent/service/register", &json!({"Name": "other", "Port": 80}));
        let external = json!({"Node": "db", "Address": "192.0.2.7", "Service": {"Service": "external"}});
        this.put("s1", "/v1/catalog/register", &external);
        this.save_backup();
        this.put("c2", "/v1/agent/service/register", &json!({"Name": "late", "Port": 80}));
        eventually("c1 serves its clients", || this.probe().round());
        for name in ["c1", "c2"] {
            eventually("it knows its cluster", || fs::metadata(this.cluster[name].data_dir().join("cluster-id")));
        }
        this
    }

    fn client_settings(&self, name: &str) -> Value {
        match self.security {
            Security::Plain => json!({}),
            Security::AccessControl => {
                let identities = json!([{"NodeName": name, "Datacenter": "dc1"}]);
                let agent = self.create_token(&json!({"NodeIdentities": identities}));
                let dns = self.create_token(&json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]}));
                json!({"acl": {"tokens": {"agent": agent, "dns": dns}}})
            }
            Security::Secured => {
                let file = self.backup.path().join(name);
                fs::write(&file, self.run("s1", &["secure", "ticket"], &[])).unwrap();
                json!({"secure_join_file": file})
            }
        }
    }

    fn put(&self, host: &str, path: &str, body: &Value) {
        eventually(path, || self.cluster[host].try_put(&format!("{path}?token={}", self.root), body));
    }

    fn wait_for_writes(&self, server: &str) {
        self.put(server, "/v1/kv/key", &json!("value"));
    }

    fn create_token(&self, token: &Value) -> String {
        let created = self.cluster["s1"].send("PUT", &format!("/v1/acl/token?token={}", self.root), token);
        created["SecretID"].as_str().unwrap().to_owned()
    }

    fn run(&self, host: &str, command: &[&str], arguments: &[&str]) -> String {
        self.cluster[host].cli_ok(&[command, &[&format!("-token={}", self.root)], arguments].concat())
    }

    fn snapshot(&self) -> String {
        self.backup.path().join("backup.snap").display().to_string()
    }

    fn save_backup(&self) {
        self.run("s1", &["snapshot", "save"], &[&self.snapshot()]);
        if self.security == Security::Secured {
            copy_directory(&self.cluster["s1"].data_dir().join("secure"), &self.backup.path().join("secure"));
        }
    }

    fn lose_servers(&mut self) {
        for name in self.cluster.running_servers() {
            self.cluster[name.as_str()].kill();
            self.cluster[name.as_str()].wipe();
        }
    }

    fn wait_until_loss_is_noticed(&self) {
        eventually("the cache is stale", || {
            let metrics =
                self.cluster["c1"].try_get(&format!("/v1/agent/metrics?format=prometheus&token={}", self.root))?.text();
            let age = metrics.lines().find_map(|line| line.strip_prefix("consul_usher_catalog_stale_seconds "));
            age.is_some_and(|age| age != "0").ok_or_else(|| format!("{age:?}"))
        });
    }

    /// Starts servers with empty disks, and waits until they accept writes.
    fn start_servers(&mut self, names: &[&str], settings: &Value) {
        for name in names {
            if self.security == Security::Secured {
                self.put_back_secrets(name);
            }
            self.cluster[*name].change_settings(settings.clone());
            self.cluster[*name].start();
        }
        self.wait_for_writes(names[0]);
    }

    /// The hosts of a test have different data directories, which the configuration names.
    fn put_back_secrets(&self, server: &str) {
        let [saved, own] = ["s1", server].map(|name| self.cluster[name].data_dir().join("secure"));
        copy_directory(&self.backup.path().join("secure"), &own);
        let config = fs::read_to_string(own.join("agent.json")).unwrap();
        fs::write(own.join("agent.json"), config.replace(saved.to_str().unwrap(), own.to_str().unwrap())).unwrap();
    }

    fn restore(&self, server: &str) {
        self.run(server, &["snapshot", "restore"], &[&self.snapshot()]);
    }

    /// Waits until the server has seen both client agents, which have then seen it, too.
    fn wait_for_clients(&self, server: &str) {
        eventually("the client agents join", || {
            let nodes = self.cluster[server].try_json(&format!("/v1/catalog/nodes?token={}", self.root))?;
            let is_there = |name| nodes.as_array().unwrap().iter().any(|node| node["Node"] == name);
            if is_there("c1") && is_there("c2") { Ok(()) } else { Err(nodes.to_string()) }
        });
    }

    /// Waits until c1 has the data of the new cluster.
    fn wait_until_recovered(&self) {
        self.cluster["c1"].wait_for_output(ACCEPTED);
        self.put("c2", "/v1/agent/service/register", &json!({"Name": "new", "Port": 80}));
        self.cluster["c1"].wait_for_answer("new.service.consul A", &[&self.cluster.address("c2").to_string()]);
    }

    fn probe(&self) -> Probe {
        let host = &self.cluster["c1"];
        Probe { http: host.http(), dns: host.dns_address(), token: self.application.clone() }
    }

    /// Runs the steps while an application queries DNS and sends heartbeats at c1. None of them may fail.
    fn assert_costs_nothing(&mut self, steps: impl FnOnce(&mut Self)) {
        let (probe, is_over) = (self.probe(), AtomicBool::new(false));
        thread::scope(|scope| {
            let _end = set_on_drop(&is_over);
            scope.spawn(|| {
                let until_over = || {
                    probe.round().unwrap();
                    is_over.load(Ordering::Relaxed).ok_or("the steps have not ended")
                };
                within(4 * MAX_WAIT, until_over).unwrap();
            });
            steps(self);
        });
        let log = self.cluster["c1"].log();
        for advice in ["is revoked", "was replaced or deleted", "check firewalls", "remove its data directory"] {
            assert!(!log.contains(advice), "{advice}: {log}");
        }
    }
}

/// The requests of an application.
struct Probe {
    http: HttpClient,
    dns: SocketAddr,
    token: String,
}

impl Probe {
    fn round(&self) -> Result<(), String> {
        let services = SERVICES.map(|name| format!("{name}.service.consul A"));
        for query in services.iter().map(String::as_str).chain(["c1.node.consul A", "c2.node.consul A"]) {
            let response = dns::ask_at(self.dns, query, &dns::QuestionOptions::default(), MAX_WAIT)
                .map_err(|error| format!("{query}: {error:#}"))?;
            if response.answers.len() != 1 {
                return Err(format!("{query}: {response}"));
            }
        }
        let heartbeat = Request::new("PUT", &format!("/v1/agent/check/pass/service:own?token={}", self.token));
        let response = self.http.send(&heartbeat).map_err(|error| format!("heartbeat: {error}"))?;
        (response.status == 200).ok_or_else(|| format!("heartbeat: {}", response.text()))
    }
}

fn server_settings(security: Security) -> Value {
    match security {
        Security::AccessControl => json!({"acl": {"tokens": {"initial_management": ROOT}}}),
        _ => json!({}),
    }
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for name in fs::read_dir(from).unwrap().map(|entry| entry.unwrap().file_name()) {
        fs::copy(from.join(&name), to.join(&name)).unwrap();
    }
}

fn is_awaiting_restore(server: &ClusterHost) -> bool {
    server.log().contains(WAITING)
}

/// The steps of the manual, for servers that keep their names.
fn recover_by_the_manual(security: Security, servers: &[&str]) {
    Recovery::start(security, servers.len()).assert_costs_nothing(|recovery| {
        recovery.lose_servers();
        recovery.start_servers(servers, &json!({"await_restore": true}));
        recovery.wait_for_clients("s1");
        eventually("the leader waits", || {
            servers.iter().any(|it| is_awaiting_restore(&recovery.cluster[*it])).ok_or(())
        });
        let is_tagged = |member: &Value| member["Tags"]["role"] == "consul" && member["Tags"]["cluster"].is_string();
        let members = recovery.cluster["s1"].json(&format!("/v1/agent/members?token={}", recovery.root));
        assert!(!members.as_array().unwrap().iter().any(is_tagged), "{members}");
        let conditions = |server: &str| recovery.cluster[server].conditions().with_token(&recovery.root);
        eventually("the condition", || {
            servers.iter().any(|it| conditions(it).is_raised("awaiting-restore") == Ok(true)).ok_or(())
        });
        recovery.restore("s1");
        recovery.wait_until_recovered();
        servers.iter().for_each(|it| conditions(it).wait_until_cleared("awaiting-restore"));
    });
}

#[test]
#[ignore = "needs time"]
fn a_plain_cluster_recovers_by_the_manual() {
    recover_by_the_manual(Security::Plain, &["s1", "s2", "s3"]);
}

#[test]
#[ignore = "needs time"]
fn a_cluster_with_access_control_recovers_by_the_manual() {
    recover_by_the_manual(Security::AccessControl, &["s1"]);
}

#[test]
#[ignore = "needs time"]
fn a_secured_cluster_recovers_by_the_manual() {
    recover_by_the_manual(Security::Secured, &["s1", "s2", "s3"]);
}

/// The server keeps its file `cluster-id`, and creates its cluster before it meets an agent.
fn lose_the_log(recovery: &mut Recovery, settings: &Value) {
    recovery.cluster["s1"].kill();
    fs::remove_dir_all(recovery.cluster["s1"].data_dir().join("raft")).unwrap();
    recovery.cluster["s1"].change_settings(json!({"retry_join": []}));
    recovery.start_servers(&["s1"], settings);
}

fn wait_until_status_gives_both_commands(host: &ClusterHost) {
    eventually("both commands", || {
        let status = host.cli(&["status"]).out().split_whitespace().collect::<Vec<_>>().join(" ");
        (status.contains("usher snapshot restore") && status.contains("usher operator start-over")).ok_or(status)
    });
}

#[test]
fn an_empty_server_waits_for_a_restore_also_after_its_restart() {
    Recovery::start(Security::Plain, 1).assert_costs_nothing(|recovery| {
        lose_the_log(recovery, &json!({}));
        ["s1", "c1"].iter().for_each(|host| wait_until_status_gives_both_commands(&recovery.cluster[*host]));
        recovery.cluster["s1"].kill();
        recovery.cluster["s1"].start();
        recovery.cluster["s1"].wait_for_output(WAITING);
        assert_eq!(recovery.cluster["c1"].try_get("/v1/kv/missing").unwrap().status, 500);
        recovery.cluster["c1"].conditions().wait_until_raised("awaiting-restore");
        let file = recovery.backup.path().join("empty.snap").display().to_string();
        recovery.run("s1", &["snapshot", "save"], &[&file]);
        let refusal = recovery.cluster["c1"].cli(&["snapshot", "restore", &file]).err();
        assert!(refusal.contains("Restore the snapshot on one of them"), "{refusal}");
        recovery.restore("s1");
        recovery.wait_until_recovered();
        ["s1", "c1"]
            .iter()
            .for_each(|host| recovery.cluster[*host].conditions().wait_until_cleared("awaiting-restore"));
    });
}

#[test]
#[ignore = "needs time"]
fn an_operator_gives_up_a_lost_cluster_once() {
    let mut recovery = Recovery::start(Security::Plain, 1);
    for settings in [json!({}), json!({"await_restore": true})] {
        lose_the_log(&mut recovery, &settings);
        recovery.cluster["s1"].wait_for_output(WAITING);
        recovery.cluster["c1"].kill();
        recovery.run("s1", &["operator", "start-over"], &[]);
        recovery.cluster["s1"].stop(Signal::TERM);
        recovery.cluster["s1"].start();
        recovery.cluster["c1"].start();
        recovery.cluster["c1"].wait_for_output(ACCEPTED);
        recovery.cluster["c1"].wait_for_answer("external.service.consul A", &[]);
    }
}

#[test]
#[ignore = "needs time"]
fn a_throwaway_cluster_starts_over_by_itself() {
    let mut recovery = Recovery::start(Security::Plain, 1);
    lose_the_log(&mut recovery, &json!({"await_restore": false}));
    recovery.wait_until_recovered();
}

#[test]
#[ignore = "needs time"]
fn the_decision_to_start_over_outlasts_the_leader() {
    let cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    cluster["s1"].cli_ok(&["operator", "start-over"]);
    for server in ["s1", "s2", "s3"] {
        eventually("it is stored", || fs::metadata(cluster[server].data_dir().join("start-over")));
    }
}

/// It makes new secrets, so its client agents cannot join it.
#[test]
#[ignore = "needs time"]
fn a_secured_server_without_its_volume_says_that_it_waits() {
    Recovery::start(Security::Secured, 1).assert_costs_nothing(|recovery| {
        recovery.cluster["s1"].kill();
        recovery.cluster["s1"].wipe();
        recovery.cluster["s1"].start();
        let server = &recovery.cluster["s1"];
        server.wait_for_output("calls with the secrets of another cluster");
        // Not if it has data: then the caller is wrong.
        let token = fs::read_to_string(server.data_dir().join("secure/token")).unwrap();
        eventually("a write", || server.try_put(&format!("/v1/kv/a?token={token}"), &json!(1)));
        eventually("no condition", || {
            let status = server.cli(&["status", &format!("-token={token}")]).out();
            (status.contains("leader s1") && !status.contains("waiting for a snapshot")).ok_or(status)
        });
    });
}

/// It has production's secrets and addresses.
#[test]
fn a_server_that_awaits_a_restore_stays_apart_from_a_running_cluster() {
    let mut recovery = Recovery::start(Security::Secured, 1);
    recovery.put("s1", "/v1/kv/newer", &json!("than the backup"));
    recovery.cluster.prepare("drill", HostRole::Server { bootstrap_expect: 1 }, json!({"await_restore": true}));
    recovery.put_back_secrets("drill");
    for refusal in ["await_restore joins no", "await_restore joins no", "belongs to another cluster"] {
        recovery.cluster["drill"].start();
        recovery.cluster["drill"].wait_for_output(refusal);
        recovery.wait_for_writes("drill");
        if recovery.cluster["drill"].log().matches("Starting Usher agent").count() == 2 {
            recovery.restore("drill");
            eventually("its id", || fs::metadata(recovery.cluster["drill"].data_dir().join("cluster-id")));
        }
        recovery.cluster["drill"].kill();
    }
    assert!(!recovery.run("s1", &["members"], &[]).contains("drill"));
    recovery.run("s1", &["kv", "get"], &["newer"]);
}

/// Gossip lets an operator's join through, as agents of 0.7.0 do any.
#[test]
fn a_running_cluster_does_not_add_a_server_that_awaits_a_restore() {
    let mut cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    cluster.add("s2", HostRole::Server { bootstrap_expect: 0 }, json!({"await_restore": true}));
    cluster["s2"].wait_for_output("await_restore joins no");
    cluster["s1"].cli_ok(&["join", &cluster.address("s2").to_string()]);
    cluster["s1"].wait_for_output("await_restore joins no");
    assert_eq!(cluster["s1"].json("/v1/status/peers").as_array().unwrap().len(), 1);
}

/// The new server has the address of the lost one, and a longer log. On another gossip port it stays unknown to c1.
#[test]
fn a_rebuilt_server_that_gossip_has_not_reported_replaces_no_cache() {
    let mut recovery = Recovery::start(Security::Plain, 1);
    recovery.cluster["c1"].freeze();
    recovery.cluster["c2"].freeze();
    recovery.lose_servers();
    recovery.start_servers(&["s1"], &json!({"await_restore": true, "retry_join": [], "ports": {"serf_lan": 8311}}));
    for number in 0..50 {
        recovery.put("s1", "/v1/kv/key", &json!(number));
    }
    recovery.cluster["c1"].thaw();
    recovery.cluster["c2"].thaw();
    let http = recovery.cluster["c1"].http();
    thread::scope(|scope| {
        for method in ["GET", "PUT"] {
            let http = &http;
            scope.spawn(move || {
                assert_eq!(http.send(&Request::new(method, "/v1/kv/key")).unwrap().status, 500, "{method}")
            });
        }
    });
    recovery.cluster.wait_for_members(&["c1"], &[("s1", "failed"), ("c1", "alive"), ("c2", "alive")]);
    eventually("c1 serves its clients", || recovery.probe().round());
}

fn recover_under_another_name(security: Security) {
    Recovery::start(security, 1).assert_costs_nothing(|recovery| {
        recovery.lose_servers();
        recovery.cluster.prepare("successor", HostRole::Server { bootstrap_expect: 1 }, server_settings(security));
        recovery.start_servers(&["successor"], &json!({"await_restore": true}));
        recovery.wait_for_clients("successor");
        recovery.restore("successor");
        recovery.cluster["c1"].wait_for_output("No server of this agent's cluster");
        recovery.run("successor", &["force-leave"], &["s1"]);
        recovery.wait_until_recovered();
    });
}

#[test]
#[ignore = "needs time"]
fn a_plain_cluster_recovers_under_other_names() {
    recover_under_another_name(Security::Plain);
}

#[test]
#[ignore = "needs time"]
fn a_secured_cluster_recovers_under_other_names() {
    recover_under_another_name(Security::Secured);
}

/// The client agents meet a cluster that takes them over, and does not know their tokens.
fn recover_without_waiting(security: Security) {
    let mut recovery = Recovery::start(security, 1);
    recovery.assert_costs_nothing(|recovery| {
        recovery.lose_servers();
        recovery.wait_until_loss_is_noticed();
        recovery.start_servers(&["s1"], &json!({"await_restore": false}));
        let warning = recovery.cluster["c1"].wait_for_output(NOT_ACCEPTED);
        assert!(warning.contains("usher snapshot restore"), "{warning}");
    });
    // It keeps both across a restart.
    recovery.cluster["c1"].stop(Signal::TERM);
    recovery.cluster["c1"].start();
    eventually("c1 serves its clients", || recovery.probe().round());
    recovery.assert_costs_nothing(|recovery| {
        recovery.cluster["c1"].wait_for_output(NOT_ACCEPTED);
        recovery.restore("s1");
        recovery.wait_until_recovered();
    });
}

#[test]
#[ignore = "needs time"]
fn an_agent_keeps_its_permissions_until_its_token_is_known() {
    recover_without_waiting(Security::AccessControl);
}

#[test]
#[ignore = "needs time"]
fn a_secured_agent_keeps_its_permissions_until_its_token_is_known() {
    recover_without_waiting(Security::Secured);
}

/// A cluster that has deleted the tokens of c1 and its application while c1 is down, so its cache still has them.
fn start_with_unnoticed_revocation() -> Recovery {
    let mut recovery = Recovery::start(Security::AccessControl, 1);
    recovery.cluster["c1"].stop(Signal::TERM);
    let tokens = recovery.cluster["s1"].json(&format!("/v1/acl/tokens?token={ROOT}"));
    let is_of_c1 =
        |token: &&Value| token["NodeIdentities"][0]["NodeName"] == "c1" || token["ServiceIdentities"][0].is_object();
    for token in tokens.as_array().unwrap().iter().filter(is_of_c1) {
        let target = format!("/v1/acl/token/{}?token={ROOT}", token["AccessorID"].as_str().unwrap());
        recovery.cluster["s1"].send("DELETE", &target, &Value::Null);
    }
    recovery
}

fn wait_until_heartbeat_is_refused(recovery: &Recovery) {
    let target = format!("/v1/agent/check/pass/service:own?token={}", recovery.application);
    eventually("the heartbeat is refused", || match recovery.cluster["c1"].try_put(&target, &Value::Null) {
        Err(refusal) if refusal.contains("ACL not found") => Ok(()),
        other => Err(other),
    });
}

#[test]
#[ignore = "needs time"]
fn tokens_that_the_snapshot_lacks_lose_their_permissions() {
    let mut recovery = start_with_unnoticed_revocation();
    recovery.save_backup();
    recovery.lose_servers();
    recovery.cluster["c1"].start();
    eventually("c1 serves its clients", || recovery.probe().round());
    recovery.start_servers(&["s1"], &json!({"await_restore": true}));
    recovery.restore("s1");
    wait_until_heartbeat_is_refused(&recovery);
}

#[test]
#[ignore = "needs time"]
fn revoked_tokens_lose_their_permissions_when_their_cluster_returns() {
    let mut recovery = start_with_unnoticed_revocation();
    let (data, aside) = (recovery.cluster["s1"].data_dir(), recovery.cluster["s1"].directory().join("aside"));
    recovery.cluster["s1"].kill();
    fs::rename(&data, &aside).unwrap();
    recovery.start_servers(&["s1"], &json!({"await_restore": false}));
    recovery.cluster["c1"].start();
    recovery.cluster["c1"].wait_for_output(NOT_ACCEPTED);
    recovery.probe().round().unwrap();
    recovery.cluster["s1"].kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&aside, &data).unwrap();
    recovery.cluster["s1"].start();
    wait_until_heartbeat_is_refused(&recovery);
}

/// Without a snapshot, c1 gets a token or a ticket of the new cluster. Its application's token is not valid there.
#[test]
#[ignore = "needs time"]
fn a_cluster_without_a_snapshot_accepts_an_agent_with_a_new_token() {
    for security in [Security::AccessControl, Security::Secured] {
        let mut recovery = Recovery::start(security, 1);
        recovery.lose_servers();
        recovery.start_servers(&["s1"], &json!({}));
        recovery.run("s1", &["operator", "start-over"], &[]);
        recovery.cluster["c1"].wait_for_output(NOT_ACCEPTED);
        if security == Security::Secured {
            let ticket = recovery.run("s1", &["secure", "ticket"], &["-node=c1"]);
            fs::write(recovery.backup.path().join("c1"), ticket).unwrap();
            recovery.cluster["c1"].stop(Signal::TERM);
            recovery.cluster["c1"].start();
        } else {
            recovery.run("c1", &["acl", "set-agent-token"], &["agent", ROOT]);
        }
        recovery.cluster["c1"].wait_for_output(ACCEPTED);
        wait_until_heartbeat_is_refused(&recovery);
    }
}
