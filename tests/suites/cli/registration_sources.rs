//! An instance shows its definition and who has registered it, and a command says what will undo its change.

use serde_json::{Value, json};
use usher_tests::{agent::AgentBuilder, binary::usher, cluster::TestCluster, poll::eventually};

use super::safeguards::{ROOT, run_ok};

#[test]
fn a_command_says_what_will_undo_its_change() {
    let files = tempfile::tempdir().unwrap();
    std::fs::write(files.path().join("web.hcl"), r#"service { name = "web" }"#).unwrap();
    let agent = AgentBuilder::dev().flag(&format!("-config-dir={}", files.path().display())).start();
    agent.put_ok("/v1/agent/service/register?source=exec", &json!({"Name": "job"}));
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "box", "Meta": {"registrar": "docker"}}));
    run_ok(&agent, "services register -name=leased -lease=1h");
    run_ok(&agent, "maint -enable -service=leased");
    for (line, advice) in [
        ("register -name=web -tag=a", "web.hcl, and run 'usher reload'"),
        ("register -name=web -tag=b", "web.hcl"),
        ("deregister -id=web", "web.hcl"),
        ("deregister -id=job", "A command with -exec"),
        ("deregister -id=box", "The registrar"),
        ("register -name=db", ""),
        ("register -name=db -tag=a", ""),
        ("deregister -id=db", ""),
        ("deregister -id=leased", "inherits its maintenance"),
    ] {
        let ended = agent.cli(&Vec::from_iter(format!("services {line}").split(' ')));
        let said = ended.err();
        assert!(ended.code == 0 && said.contains(advice) && said.is_empty() == advice.is_empty(), "{line}: {said}");
    }
}

#[test]
fn only_a_writer_gets_sources_and_targets_and_nobody_gets_secrets() {
    let (files, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let check =
        json!({"http": "http://me:SECRET@127.0.0.1:1/ready?key=SECRET", "header": {"K": ["SECRET"]}, "interval": "7m"});
    let web = json!({"service": {"name": "web", "tags": ["blue"], "token": ROOT, "check": check}});
    std::fs::write(files.path().join("shop.json"), web.to_string()).unwrap();
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "default": ROOT}});
    let builder = AgentBuilder::server(data.path()).config(json!({"acl": acl}));
    let builder = builder.flag(&format!("-config-dir={}", files.path().display()));
    let agent = builder.start();
    run_ok(&agent, "services register -name=db -check-ttl=1h");
    let own =
        run_ok(&agent, &format!("services register -name=job -exec {} services list job -detailed", usher().display()));
    assert!(own.contains("Source:   usher services register -exec\n"), "{own}");
    drop(agent);

    let agent = builder.start();
    let list = |flags: &str| {
        eventually("the instances", || {
            let listed = agent.cli(&Vec::from_iter(format!("services list -detailed {flags}").split(' '))).out();
            (listed.contains("service:web") && listed.contains("service:db")).ok_or(listed.clone()).map(|()| listed)
        })
    };
    let all = list(&format!("-token={ROOT}"));
    for part in
        ["shop.json\n", "[\"blue\"]", "http http://127.0.0.1:1/ready every 7m", "usher services register\n", "ttl 1h"]
    {
        assert!(all.contains(part), "{part}: {all}");
    }
    let token = agent.put("/v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": "db"}]})).json();
    let of_db = list(&format!("-format=json -token={}", token["SecretID"].as_str().unwrap()));
    let report: Value = serde_json::from_str(&of_db).unwrap();
    let definition = |id: &str| {
        report["Instances"].as_array().unwrap().iter().find(|it| it["ServiceID"] == id).unwrap()["Definition"].clone()
    };
    assert_eq!(definition("db")["Source"], "command");
    let checks = json!([{"CheckID": "service:web", "Type": "http", "Status": "critical", "Interval": "7m0s"}]);
    assert_eq!((&definition("web")["Checks"], &definition("web")["Source"]), (&checks, &Value::Null));
    assert!(![all, of_db].concat().contains("SECRET") && !agent.get("/v1/agent/definitions").text().contains(ROOT));
    assert!(!agent.get("/v1/health/service/web").text().contains("shop.json"));
}

#[test]
fn another_agent_shows_the_fields_and_checks_without_source_and_targets() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    for (host, id) in [("s1", "-id=far"), ("c1", "-id=near")] {
        cluster[host].cli_ok(&["services", "register", "-name=web", id, "-meta=a=b", "-check-tcp=127.0.0.1:1"]);
    }
    let listed = cluster["c1"].cli_ok(&["services", "list", "web", "-detailed"]);
    let (near, far) = listed.split_once("\n\nfar (web)").unwrap();
    assert!(near.contains("usher services register") && near.contains("tcp 127.0.0.1:1 every 10s"), "{listed}");
    assert!(far.contains("unknown") && far.contains(r#"{"a":"b"}"#) && far.contains(") tcp every 10s"), "{listed}");
}
