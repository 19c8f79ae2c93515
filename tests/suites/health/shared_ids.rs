//! A check belongs to its instance, also if others are defined with its ID, and whatever happens to the files.

use std::{collections::BTreeSet, net::TcpListener, path::Path};

use rand::{RngExt as _, seq::SliceRandom as _};
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    poll::eventually,
    seed::seeded_rng,
};

use super::reload::{reload, write};

const ROOT: &str = "11111111-1111-1111-1111-111111111111";

fn server(data: &Path, files: &Path) -> AgentBuilder {
    AgentBuilder::server(data).flag(&format!("-config-dir={}", files.display()))
}

/// Waits until the catalog has these statuses, each after the ID of its instance.
fn wait_for(agent: &TestAgent, expected: &str) {
    eventually(expected, || {
        let checks = agent.get(&format!("/v1/health/state/any?token={ROOT}")).json();
        let checks = checks.as_array().into_iter().flatten().filter(|check| check["CheckID"] != "serfHealth");
        let describe = |check: &Value| format!("{}={}", check["ServiceID"], check["Status"]).replace('"', "");
        let mut found = Vec::from_iter(checks.map(describe));
        found.sort();
        (found.join(" ") == expected).ok_or(found)
    });
}

#[test]
fn instances_that_share_a_check_id_keep_their_checks_and_get_the_heartbeats_of_their_tokens() {
    let (files, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT}});
    let builder = server(data.path(), files.path()).config(json!({"acl": acl}));
    let agent = builder.start();
    let [web, wiki, db] = ["web", "wiki", "db"].map(|name| {
        let token =
            agent.put(&format!("/v1/acl/token?token={ROOT}"), &json!({"ServiceIdentities": [{"ServiceName": name}]}));
        json!({"name": name, "token": token.json()["SecretID"], "check": {"id": "health", "ttl": "1h"}})
    });
    let reload = |agent: &TestAgent| agent.put_ok(&format!("/v1/agent/reload?token={ROOT}"), &Value::Null);
    let path = |action: &str, token: &Value| format!("/v1/agent/{action}?token={}", token.as_str().unwrap());
    write(files.path(), std::slice::from_ref(&wiki));
    reload(&agent);
    write(files.path(), &[web.clone(), wiki.clone()]);
    reload(&agent);
    let by_api = json!({"Name": "db", "Check": {"CheckID": "health", "TTL": "1h"}});
    agent.put_ok(&path("service/register", &db["token"]), &by_api);
    wait_for(&agent, "db=critical web=critical wiki=critical");
    agent.put_ok(&path("check/pass/health", &web["token"]), &Value::Null);
    agent.put_ok(&path("check/warn/health", &wiki["token"]), &Value::Null);
    wait_for(&agent, "db=critical web=passing wiki=warning");
    assert_eq!(agent.put("/v1/agent/check/pass/health?token=anonymous", &Value::Null).status, 403);

    drop(agent);
    let agent = builder.start();
    eventually("a leader", || {
        (agent.put(&path("check/warn/health", &db["token"]), &Value::Null).status == 200).ok_or(())
    });
    wait_for(&agent, "db=warning web=passing wiki=warning");
    agent.put_ok(&path("check/fail/health", &json!(ROOT)), &Value::Null);
    wait_for(&agent, "db=critical web=critical wiki=critical");

    assert_eq!(agent.put(&path("check/deregister/health", &json!(ROOT)), &Value::Null).status, 409);
    agent.put_ok(&path("check/deregister/health", &db["token"]), &Value::Null);
    agent.put_ok(&path("check/deregister/health~wiki", &json!(ROOT)), &Value::Null);
    wait_for(&agent, "web=critical");
}

#[test]
fn files_that_change_while_the_agent_is_stopped_improve_no_health() {
    let (files, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let job = |ttls: [&str; 2]| json!({"name": "job", "checks": ttls.map(|ttl| json!({"ttl": ttl}))});
    let with_check = |name: &str, id: &str| json!({"name": name, "check": {"id": id, "ttl": "1h"}});
    write(files.path(), &[job(["1h", "2h"]), with_check("old", "moved"), with_check("web", "copied")]);
    let builder = server(data.path(), files.path());
    let agent = builder.start();
    for report in ["fail/service:job:1", "pass/service:job:2", "pass/moved", "pass/copied"] {
        agent.put_ok(&format!("/v1/agent/check/{report}"), &Value::Null);
    }
    drop(agent);
    let edited =
        [job(["2h", "1h"]), with_check("new", "moved"), with_check("wiki", "copied"), with_check("web", "copied")];
    write(files.path(), &edited);
    let agent = builder.start();
    wait_for(&agent, "job=critical job=critical new=critical web=passing wiki=critical");
}

#[test]
fn dns_returns_what_runs_through_random_edits() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    let (files, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let agent = server(data.path(), files.path()).start();
    let program = TcpListener::bind("127.0.0.1:0").unwrap();
    let (running, dead) = (json!(program.local_addr().unwrap().to_string()), json!("127.0.0.1:1"));
    std::thread::spawn(move || program.incoming().for_each(drop));
    let checks = |service: &Value| service["checks"].as_array().unwrap().clone();
    let names = |services: &[Value], runs: bool| -> BTreeSet<String> {
        let selected = services.iter().filter(|it| checks(it).iter().all(|check| check["tcp"] == running) == runs);
        selected.map(|service| service["name"].as_str().unwrap().to_owned()).collect()
    };
    let in_dns = || {
        let is_returned = |name: &String| !agent.dns_answers(&format!("{name}.service.consul A")).is_empty();
        BTreeSet::from_iter(NAMES.map(str::to_owned).into_iter().filter(is_returned))
    };
    let mut random = seeded_rng();
    let mut services: Vec<Value> = Vec::new();
    for _ in 0..60 {
        let before = services.clone();
        let name = NAMES[random.random_range(0..NAMES.len())];
        let (id, target) =
            (["", "x", "y"][random.random_range(0..3)], if random.random_bool(0.7) { &running } else { &dead });
        let new_check = json!({"id": id, "tcp": target, "interval": "1h"});
        let mut list = services.extract_if(.., |it| it["name"] == name).next().map_or_default(|it| checks(&it));
        match random.random_range(0..5) {
            0 => list = services.first().map_or_default(checks),
            1 => list.truncate(list.len().saturating_sub(1)),
            2 => list.reverse(),
            3 => list = vec![new_check],
            _ => list.push(new_check),
        }
        services.extend((!list.is_empty()).then(|| json!({"name": name, "checks": list})));
        services.shuffle(&mut random);
        write(files.path(), &services);
        reload(&agent);
        let found = in_dns();
        let history = json!([before, services]);
        assert!((&names(&before, true) & &names(&services, true)).is_subset(&found), "{found:?}: {history}");
        assert!((&names(&services, false) - &names(&before, true)).is_disjoint(&found), "{found:?}: {history}");
        eventually(&history.to_string(), || (in_dns() == names(&services, true)).ok_or_else(in_dns));
    }
}

#[test]
fn a_session_depends_on_the_checks_with_its_id_whose_services_its_token_may_write() {
    let acl = json!({"enabled": true, "default_policy": "allow", "tokens": {"initial_management": ROOT}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    for (name, id) in [("web", "old"), ("web", "new"), ("db", "theirs")] {
        let check = json!({"CheckID": "alive", "TTL": "1h", "Status": "passing"});
        agent.put_ok("/v1/agent/service/register", &json!({"Name": name, "ID": id, "Check": check}));
    }
    let policy = json!({"Name": "web", "Rules": r#"service "db" { policy = "read" }"#});
    agent.put_ok(&format!("/v1/acl/policy?token={ROOT}"), &policy);
    let token = agent.put(&format!("/v1/acl/token?token={ROOT}"), &json!({"Policies": [{"Name": "web"}]})).json();
    let create = format!("/v1/session/create?token={}", token["SecretID"].as_str().unwrap());
    let sessions = || agent.get("/v1/session/list").json().as_array().unwrap().len();

    agent.put_ok(&create, &json!({"Checks": ["alive"]}));
    agent.put_ok("/v1/agent/check/fail/alive~new", &Value::Null);
    eventually("the end of the session", || (sessions() == 0).ok_or(()));

    agent.put_ok("/v1/agent/check/pass/alive~new", &Value::Null);
    agent.put_ok("/v1/agent/check/fail/alive~theirs", &Value::Null);
    agent.put_ok("/v1/agent/service/deregister/old", &Value::Null);
    wait_for(&agent, "new=passing theirs=critical");
    agent.put_ok(&create, &json!({"Checks": ["alive"]}));
    assert_eq!(sessions(), 1);
}
