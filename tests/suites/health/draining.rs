//! Draining: what each interface returns, and how long the agent keeps it.

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    environment::clean_command,
    http::Request,
    poll::eventually,
    process::ChildProcess,
};

fn drain(agent: &TestAgent, flags: &[&str]) {
    let ended = agent.cli(&[&["services", "drain"], flags].concat());
    assert_eq!(ended.code, 0, "{}", ended.err());
}

/// Waits until every interface offers only the instance with this port.
fn wait_for_port(agent: &TestAgent, port: u16) {
    let passing = |list: &Value| -> Vec<String> {
        let passes = |it: &&Value| it["Checks"].as_array().into_iter().flatten().all(|it| it["Status"] == "passing");
        list.as_array().unwrap().iter().filter(passes).map(|it| it["Service"]["Port"].to_string()).collect()
    };
    eventually("all agree", || {
        let of_dns = agent.dns_answers("web.service.consul SRV");
        let of_eureka = agent.get("/eureka/apps/WEB").text();
        let up = of_eureka.split("<instance>").filter(|it| it.contains("<status>UP<"));
        let found = [
            of_dns.iter().map(|record| record.rsplit(' ').nth(1).unwrap().to_owned()).collect(),
            passing(&agent.get("/v1/health/service/web").json()),
            passing(&agent.get("/v1/query/web/execute").json()["Nodes"]),
            up.map(|it| it.split_once("</port>").unwrap().0.rsplit('>').next().unwrap().to_owned()).collect(),
        ];
        found.iter().all(|ports| *ports == [port.to_string()]).ok_or(found)
    });
    let listed = agent.get("/v1/health/service/web?passing").json();
    assert_eq!((&listed[0]["Service"]["Port"], listed.get(1)), (&json!(port), None));
}

#[test]
fn every_interface_takes_a_draining_instance_out_unless_it_is_the_last() {
    let agent = AgentBuilder::dev().start();
    agent
        .http()
        .send(&Request::new("POST", "/v1/query").body(r#"{"Name": "web", "Service": {"Service": "web"}}"#))
        .unwrap();
    let check = json!({"TTL": "1h", "Status": "passing"});
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": "old", "Port": 81, "Draining": true}));
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": "new", "Port": 82, "Check": check}));
    wait_for_port(&agent, 82);
    assert!(agent.get("/v1/health/state/any").text().contains("_service_draining:old"));
    assert_eq!(agent.get("/v1/health/service/web").json().as_array().unwrap().len(), 2);
    agent.put_ok("/v1/agent/check/fail/service:new", &Value::Null);
    wait_for_port(&agent, 81);
    assert!(agent.cli(&["services", "drain", "-id=old", "-off"]).err().contains("sets Draining"));
}

#[test]
fn draining_lasts_until_it_is_ended_and_changes_nothing_else() {
    let data = tempfile::tempdir().unwrap();
    let of_file = json!({"name": "file", "locality": {"region": "eu", "zone": "b"}});
    let builder = AgentBuilder::server(data.path()).config(json!({"service": of_file}));
    let mut agent = builder.start();
    let register = |agent: &TestAgent| agent.put_ok("/v1/agent/service/register", &json!({"Name": "api"}));
    let services = |agent: &TestAgent| agent.get("/v1/agent/services").json();
    register(&agent);
    let serving = services(&agent);
    let mut draining = serving.clone();
    for id in ["file", "api"] {
        drain(&agent, &["-id", id]);
        draining[id]["Draining"] = true.into();
    }
    register(&agent);
    agent.put_ok("/v1/agent/reload", &Value::Null);
    assert_eq!(services(&agent), draining);
    agent.kill();
    let mut agent = builder.start();
    assert_eq!(services(&agent), draining);

    drain(&agent, &["-id=file", "-off"]);
    agent.put_ok("/v1/agent/service/deregister/api", &Value::Null);
    register(&agent);
    assert_eq!(services(&agent), serving);
    agent.kill();
    assert_eq!(services(&builder.start()), serving);
}

#[test]
fn a_lease_ends_for_good_only_if_its_own_registration_was_drained() {
    let agent = AgentBuilder::dev().start();
    let register = || agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Lease": "1h"}));
    let end = || drain(&agent, &["-id=web", "-off"]);
    for (meanwhile, status) in [(&(|| ()) as &dyn Fn(), 410), (&register, 404), (&end, 404)] {
        register();
        drain(&agent, &["-id=web"]);
        meanwhile();
        agent.put_ok("/v1/agent/service/renew/web", &Value::Null);
        agent.put_ok("/v1/agent/service/deregister/web", &Value::Null);
        assert_eq!(agent.put("/v1/agent/service/renew/web", &Value::Null).status, status);
    }
}

#[test]
fn an_interrupted_deregistration_drains_only_for_its_time() {
    let data = tempfile::tempdir().unwrap();
    let builder = AgentBuilder::server(data.path());
    let mut agent = builder.start();
    let is_draining = |agent: &TestAgent, id: &str| agent.get("/v1/agent/services").json()[id]["Draining"] == true;
    for id in ["web", "kept", "brief"] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": id}));
    }
    drain(&agent, &["-id=kept"]);
    for id in ["kept", "brief"] {
        agent.put_ok(&format!("/v1/agent/service/drain/{id}?enable=true&ttl=1ms"), &Value::Null);
    }
    eventually("the time is over", || (!is_draining(&agent, "brief")).ok_or(()));

    let mut command = clean_command(usher());
    command.args(["services", "deregister", "-id=web", "-drain=5s", &format!("-http-addr={}", agent.http())]);
    let command = ChildProcess::spawn(&mut command, &agent.directory().join("deregister")).unwrap();
    eventually("it drains", || is_draining(&agent, "web").ok_or(()));
    drop(command);
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web"}));
    agent.kill();
    let agent = builder.start();
    eventually("it returns", || (!is_draining(&agent, "web")).ok_or(()));
    assert!(is_draining(&agent, "kept"));
}
