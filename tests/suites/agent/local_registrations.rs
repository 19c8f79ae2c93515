//! Registrations at an agent: DNS keeps returning running services during changes, and a crash leaves each registration
//! complete.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    thread,
    time::Duration,
};

use rand::RngExt as _;
use serde_json::{Value, json};
use tempfile::TempDir;
#[cfg(target_os = "linux")]
use usher_tests::cluster::{HostRole, TestCluster};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::Request,
    poll::eventually,
    ports::Ports,
    seed,
};

const MANAGEMENT: &str = "11111111-2222-4333-8444-555555555555";
/// Number of crashes in the test that replaces registrations.
const CRASHES: usize = 8;

/// A directory of configuration files, and the data directory of the server that reads them.
struct Host {
    directory: TempDir,
}

impl Host {
    fn new() -> Self {
        let host = Self { directory: tempfile::tempdir().unwrap() };
        fs::create_dir(host.files()).unwrap();
        host
    }

    fn files(&self) -> PathBuf {
        self.directory.path().join("files")
    }

    fn write(&self, name: &str, definition: &Value) {
        fs::write(self.files().join(name), definition.to_string()).unwrap();
    }

    fn builder(&self) -> AgentBuilder {
        AgentBuilder::server(&self.directory.path().join("data"))
            .flag(&format!("-config-dir={}", self.files().display()))
    }
}

fn reload(agent: &TestAgent) {
    let reloaded = agent.cli(&["reload"]);
    assert_eq!(reloaded.code, 0, "{}", reloaded.err());
}

fn healthy(agent: &TestAgent, service: &str) -> usize {
    agent.get(&format!("/v1/health/service/{service}?passing")).json().as_array().map_or(0, Vec::len)
}

fn becomes_healthy(agent: &TestAgent, service: &str, expected: usize) {
    eventually("healthy instances", || match healthy(agent, service) {
        found if found == expected => Ok(()),
        found => Err(found),
    });
}

fn keys(agent: &TestAgent, target: &str) -> BTreeSet<String> {
    agent.get(target).json().as_object().map_or_default(|map| map.keys().cloned().collect())
}

fn set(ids: &[&str]) -> BTreeSet<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

/// Checks added by a reload have no result until their programs report.
#[test]
fn a_new_check_takes_nothing_out_that_runs() {
    let host = Host::new();
    host.write("web.json", &json!({"service": {"name": "web", "port": 80}}));
    let agent = host.builder().start();
    becomes_healthy(&agent, "web", 1);
    host.write("disk.json", &json!({"check": {"id": "disk", "name": "disk", "ttl": "1h"}}));
    host.write("web.json", &json!({"service": {"name": "web", "port": 80, "check": {"id": "up", "ttl": "1h"}}}));
    host.write("new.json", &json!({"service": {"name": "new", "port": 81, "check": {"id": "new", "ttl": "1h"}}}));
    reload(&agent);
    let checks = agent.get("/v1/agent/checks").json();
    let status = |id: &str| checks[id]["Status"].as_str().unwrap().to_owned();
    assert_eq!(["disk", "up", "new"].map(status), ["passing", "passing", "critical"], "{checks}");
    eventually("the new service", || match agent.get("/v1/health/service/new").json() {
        found if found[0]["Checks"].as_array().is_some_and(|checks| checks.len() == 3) => Ok(()),
        found => Err(found),
    });
    assert_eq!((healthy(&agent, "web"), healthy(&agent, "new")), (1, 0));
    agent.put_ok("/v1/agent/check/fail/disk", &json!({}));
    becomes_healthy(&agent, "web", 0);
}

#[test]
fn a_check_of_a_missing_service_waits_for_it() {
    let host = Host::new();
    host.write("other.json", &json!({"service": {"name": "other", "port": 80}}));
    host.write("check.json", &json!({"check": {"id": "of-app", "name": "of app", "service_id": "app", "ttl": "1h"}}));
    let agent = host.builder().start();
    assert_eq!(keys(&agent, "/v1/agent/services"), set(&["other"]));
    assert!(agent.wait_for_output("waits until its service is registered").contains("check=of-app service=app"));
    for _ in 0..2 {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "app", "Port": 81}));
        assert_eq!(keys(&agent, "/v1/agent/checks"), set(&["of-app"]));
        agent.put_ok("/v1/agent/service/deregister/app", &json!({}));
        assert_eq!(keys(&agent, "/v1/agent/checks"), set(&[]));
        reload(&agent);
    }
}

#[test]
fn tags_of_others_stay_until_the_definition_has_new_ones() {
    let host = Host::new();
    let filed = |tags: &[&str]| {
        host.write(
            "db.json",
            &json!({"service": {"name": "db", "port": 1, "tags": tags, "enable_tag_override": true}}),
        );
    };
    filed(&["own"]);
    let agent = host.builder().start();
    let api = |tags: &[&str]| {
        let definition = json!({"Name": "api", "Port": 2, "Tags": tags, "EnableTagOverride": true});
        agent.put_ok("/v1/agent/service/register", &definition);
    };
    api(&["own"]);
    let tags = |service: &str| agent.get(&format!("/v1/catalog/service/{service}")).json()[0]["ServiceTags"].clone();
    let become_tags = |service: &str, expected: &Value| {
        eventually("its tags", || match tags(service) {
            found if found == *expected => Ok(()),
            found => Err(found),
        });
    };
    become_tags("db", &json!(["own"]));
    let node = agent.get("/v1/agent/self").json()["Config"]["NodeName"].clone();
    for (service, port) in [("db", 1), ("api", 2)] {
        let tagged = json!({"Service": service, "Port": port, "Tags": ["primary"], "EnableTagOverride": true});
        let body = json!({"Node": node, "Address": "127.0.0.1", "SkipNodeUpdate": true, "Service": tagged});
        agent.put_ok("/v1/catalog/register", &body);
    }
    reload(&agent);
    api(&["own"]);
    // The catalog has the changes when the registration returns.
    assert_eq!((tags("db"), tags("api")), (json!(["primary"]), json!(["primary"])));
    filed(&["new"]);
    reload(&agent);
    api(&["new"]);
    become_tags("db", &json!(["new"]));
    assert_eq!(tags("api"), json!(["new"]));
}

#[test]
fn the_first_output_of_a_check_comes_at_once() {
    let agent = AgentBuilder::dev().config(json!({"check_update_interval": "24h"})).start();
    let check = json!({"CheckID": "up", "HTTP": "http://127.0.0.1:1/", "Interval": "1s"});
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Check": check}));
    eventually("the reason", || match agent.get("/v1/health/checks/web").json()[0]["Output"].clone() {
        output if output.as_str().is_some_and(|output| output.contains("refused")) => Ok(()),
        output => Err(output),
    });
}

#[test]
fn the_log_tells_what_becomes_of_registrations() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "redis_test", "Port": 1, "Tags": ["v_1", "v1.2"]}));
    assert_eq!(agent.dns_answers("v1.2.redis_test.service.consul SRV").len(), 1);
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "pay api", "Port": 1}));
    let warning = agent.wait_for_output("will not be discoverable via DNS");
    assert!(warning.contains("pay api"), "{warning}");
    agent.put_ok("/v1/agent/service/deregister/redis_test", &json!({}));
    agent.wait_for_output("Deregistered service: service=redis_test");
    let refused = agent.put("/v1/agent/service/register", &json!({"Name": "web", "Port": 80_800}));
    assert_eq!((refused.status, refused.text().as_str()), (400, "Invalid port 80800: it is 0 to 65535"));
}

/// Each registration replaces the checks of the previous one, and the process is killed during one.
#[test]
#[ignore = "needs time"]
fn a_replaced_registration_survives_kill_9_whole() {
    let mut random = seed::seeded_rng();
    let directory = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(&directory.path().join("data")).ports(Ports::free());
    let (last, mut agent) = (AtomicI64::new(0), builder.start());
    for _ in 0..CRASHES {
        let (http, killed, before) = (agent.http(), AtomicBool::new(false), last.load(Ordering::Relaxed));
        thread::scope(|scope| {
            scope.spawn(|| {
                let mut port = before + 1;
                while !killed.load(Ordering::Relaxed) {
                    let checks = ["a", "b", "c"].map(|id| json!({"CheckID": format!("{id}{port}"), "TTL": "1h"}));
                    let body = json!({"Name": "web", "Port": port, "Checks": checks});
                    let target = "/v1/agent/service/register?replace-existing-checks=true";
                    if http.put(target, &body).is_ok_and(|response| response.status == 200) {
                        last.store(port, Ordering::Relaxed);
                    }
                    port += 1;
                }
            });
            eventually("a registration", || (last.load(Ordering::Relaxed) > before).ok_or(()));
            thread::park_timeout(Duration::from_millis(random.random_range(0..60)));
            agent.kill();
            killed.store(true, Ordering::Relaxed);
        });
        agent = builder.start();
        let port = agent.get("/v1/agent/service/web").json()["Port"].as_i64().unwrap();
        assert!(port >= last.load(Ordering::Relaxed), "{port} is older than what was acknowledged");
        let expected = ["a", "b", "c"].map(|id| format!("{id}{port}"));
        assert_eq!(keys(&agent, "/v1/agent/checks"), BTreeSet::from(expected));
        last.store(port, Ordering::Relaxed);
    }
}

/// A server with access control.
struct ClosedAgent(TestAgent);

impl ClosedAgent {
    fn start(data: &Path) -> Self {
        let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": MANAGEMENT}});
        let closed = Self(AgentBuilder::server(data).config(json!({"acl": acl})).spawn());
        eventually("the first token", || match closed.send("GET", "/v1/acl/token/self", MANAGEMENT, &Value::Null) {
            (200, _) => Ok(()),
            other => Err(other),
        });
        closed
    }

    /// Sends a request and returns the status and body; status 0 without a response.
    fn send(&self, method: &str, target: &str, token: &str, body: &Value) -> (u16, String) {
        let separator = if target.contains('?') { '&' } else { '?' };
        let mut request = Request::new(method, &format!("{target}{separator}token={token}"));
        if !body.is_null() {
            request = request.body(body.to_string());
        }
        self.0.http().send(&request).map_or((0, String::new()), |response| (response.status, response.text()))
    }

    fn ask(&self, method: &str, target: &str, token: &str, body: &Value) -> Value {
        let (status, text) = self.send(method, target, token, body);
        assert_eq!(status, 200, "{method} {target}: {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Creates a token that may write this service. Returns its accessor and secret.
    fn token_of(&self, service: &str) -> [String; 2] {
        let identity = json!({"ServiceIdentities": [{"ServiceName": service}]});
        let token = self.ask("PUT", "/v1/acl/token", MANAGEMENT, &identity);
        ["AccessorID", "SecretID"].map(|key| token[key].as_str().unwrap().to_owned())
    }

    fn instances(&self, target: &str, expected: usize) {
        eventually(target, || match self.ask("GET", target, MANAGEMENT, &Value::Null) {
            Value::Array(found) if found.len() == expected => Ok(()),
            found => Err(found),
        });
    }
}

#[test]
fn a_service_whose_token_is_gone_is_not_answered_when_it_fails_or_is_removed() {
    let data = tempfile::tempdir().unwrap();
    let agent = ClosedAgent::start(data.path());
    let [accessor, secret] = agent.token_of("web");
    let check = json!({"CheckID": "up", "TTL": "1h", "Status": "passing"});
    agent.ask("PUT", "/v1/agent/service/register", &secret, &json!({"Name": "web", "Port": 80, "Check": check}));
    agent.instances("/v1/health/service/web?passing", 1);
    agent.ask("DELETE", &format!("/v1/acl/token/{accessor}"), MANAGEMENT, &Value::Null);
    for (report, healthy) in [("fail", 0), ("pass", 1)] {
        agent.ask("PUT", &format!("/v1/agent/check/{report}/up"), MANAGEMENT, &Value::Null);
        agent.instances("/v1/health/service/web?passing", healthy);
    }
    agent.ask("PUT", "/v1/agent/service/deregister/web", MANAGEMENT, &Value::Null);
    agent.instances("/v1/catalog/service/web", 0);
}

#[test]
fn no_registration_takes_the_check_of_another_service() {
    let data = tempfile::tempdir().unwrap();
    let agent = ClosedAgent::start(data.path());
    let check = json!({"CheckID": "db-up", "TTL": "1h", "Status": "passing"});
    agent.ask("PUT", "/v1/agent/service/register", MANAGEMENT, &json!({"Name": "db", "Port": 1, "Check": check}));
    let [_, secret] = agent.token_of("a");
    agent.ask("PUT", "/v1/agent/service/register", &secret, &json!({"Name": "a", "Port": 1}));
    let alone = json!({"ID": "db-up", "Name": "mine", "ServiceID": "a", "TTL": "1h"});
    let with_service = json!({"Name": "a", "Port": 1, "Check": check});
    let (checks, services) = ("/v1/agent/check/register", "/v1/agent/service/register");
    for (target, body) in [(checks, &alone), (services, &with_service)] {
        agent.ask("PUT", target, &secret, body);
    }
    agent.ask("PUT", "/v1/agent/check/fail/db-up", &secret, &Value::Null);
    let checks = agent.ask("GET", "/v1/agent/checks", MANAGEMENT, &Value::Null);
    let states = ["db-up", "db-up~a"].map(|id| json!([checks[id]["ServiceID"], checks[id]["Status"]]));
    assert_eq!(states, [json!(["db", "passing"]), json!(["a", "critical"])]);
}

/// The leader registers the agent's node, so the token of a service is sufficient for the rest.
#[test]
#[cfg(target_os = "linux")]
fn an_agent_without_a_token_of_its_own_registers_and_removes_services() {
    let mut cluster = TestCluster::loopback().with(json!({"acl": {"enabled": true, "default_policy": "deny"}}));
    let tokens = json!({"initial_management": MANAGEMENT, "default": MANAGEMENT, "agent": MANAGEMENT});
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, json!({"acl": {"tokens": tokens}}));
    cluster.add("c1", HostRole::Client, json!({}));
    let identity = json!({"ServiceIdentities": [{"ServiceName": "web"}]});
    let token = eventually("the first token", || cluster["s1"].try_send("PUT", "/v1/acl/token", &identity)).json();
    let secret = token["SecretID"].as_str().unwrap();
    eventually("the node", || match cluster["s1"].try_json("/v1/catalog/node/c1") {
        Ok(Value::Object(_)) => Ok(()),
        other => Err(other),
    });
    let steps = [("register", json!({"Name": "web", "Port": 80}), 1), ("deregister/web", json!({}), 0)];
    for (step, body, expected) in steps {
        let target = format!("/v1/agent/service/{step}?token={secret}");
        eventually(step, || cluster["c1"].try_put(&target, &body));
        eventually("the catalog follows", || match cluster["s1"].json("/v1/catalog/service/web") {
            Value::Array(found) if found.len() == expected => Ok(()),
            found => Err(found),
        });
    }
}
