//! Migration from Consul: a snapshot or a data directory. The responses after restoring a snapshot are recorded cases
//! (`conformance`).

mod host_by_host;

use std::{fs, path::Path};

use serde_json::{Value, json};
use tempfile::TempDir;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary,
    conformance::case::RecordedCase,
    environment::clean_command,
    file_tree::{FileTree, copy_tree, read_tree},
    poll::{MAX_WAIT, eventually},
    process::{ChildProcess, Signal},
    workspace,
};

fn snapshot(directory: &Path) -> String {
    let case = RecordedCase::load("snapshot_of_consul").unwrap();
    let hex = case.steps[0].body_hex.as_ref().unwrap();
    let bytes: Vec<u8> =
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
    let path = directory.join("consul.snap");
    fs::write(&path, bytes).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn a_snapshot_is_looked_at_restored_and_what_has_no_place_is_named() {
    let directory = TempDir::new().unwrap();
    let path = snapshot(directory.path());
    let agent = AgentBuilder::dev().start();

    let inspected = agent.cli(&["snapshot", "inspect", "-kvdetails", "-kvdepth=1", &path]).out();
    let line = |beginning: &str| inspected.lines().find(|line| line.trim_start().starts_with(beginning));
    let words = |beginning: &str| line(beginning).unwrap().split_whitespace().collect::<Vec<_>>();
    assert_eq!((words("Version")[1], words("KVS")[1], words("app")[1]), ("1", "7", "3"), "{inspected}");

    let decoded = agent.cli(&["snapshot", "decode", &path]).out();
    let records: Vec<Value> = decoded.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of_kind = |kind: &str| records.iter().filter(|it| it["Type"] == kind).map(|it| &it["Data"]).collect::<Vec<_>>();
    assert!(of_kind("SnapshotHeader")[0]["Index"].as_u64() > Some(30));
    assert!(of_kind("KVS").iter().any(|it| it["Key"] == "app/name" && it["Value"] == "VXNoZXI="), "{decoded}");
    assert_eq!(of_kind("ConfigEntry")[0]["Entry"]["Protocol"], "http");

    let restored = agent.cli(&["snapshot", "restore", "-force", &path]);
    assert_eq!(restored.out().trim(), "Restored snapshot");
    let left = "Not restored, because it is not supported: 1 ConfigEntry, 1 service of kind \"connect-proxy\"";
    assert_eq!(restored.err().trim(), left);
    assert_eq!(agent.cli(&["kv", "get", "app/name"]).out().trim(), "Usher");
    assert_eq!(agent.dns_answers("web.service.consul SRV").len(), 1, "the one that passes");
    // A restored catalog can be saved like any other.
    let own = directory.path().join("own.snap");
    let own = own.to_str().unwrap();
    agent.cli(&["snapshot", "save", own]);
    let decoded = agent.cli(&["snapshot", "decode", own]).out();
    assert!(decoded.contains("\"Type\":\"Key\"") && decoded.contains("VXNoZXI="), "{decoded}");
}

/// All files of a data directory except Usher's own.
fn all(directory: &Path) -> FileTree {
    read_tree(directory).into_iter().filter(|(path, _)| !path.starts_with(directory.join("usher"))).collect()
}

#[test]
fn an_agent_goes_on_where_consuls_ended() {
    let directory = TempDir::new().unwrap();
    let data = directory.path().join("data");
    copy_tree(&workspace().join("testdata/consul/data"), &data);
    let before = all(&data);
    let agent = AgentBuilder::server(&data).start();

    assert_eq!(agent.node_id(), fs::read_to_string(data.join("node-id")).unwrap().trim());
    let services = agent.get("/v1/agent/services").json();
    let mut names: Vec<_> = services.as_object().unwrap().keys().map(String::as_str).collect();
    names.sort_unstable();
    assert_eq!(names, ["db", "web 1/ü"]);
    let web = &services["web 1/ü"];
    assert_eq!((&web["Port"], &web["Meta"]["k"], &web["Weights"]["Passing"]), (&json!(80), &json!("v"), &json!(3)));
    let checks = agent.get("/v1/agent/checks").json();
    assert_eq!(checks.as_object().unwrap().len(), 5, "{checks}");
    let web = &checks["service:web 1/ü"];
    assert_eq!((&web["Status"], &web["Output"], &web["Type"]), (&json!("warning"), &json!("soso"), &json!("ttl")));
    assert_eq!(checks["_service_maintenance:db"]["Notes"], "why");
    assert!(agent.wait_for_output("Encrypt: ").contains("Gossip: true"));
    // Nothing has reported to the node's TTL check since Consul ended.
    assert_eq!(
        (&checks["node-ttl"]["Status"], agent.dns_answers("web.service.consul SRV").len()),
        (&json!("critical"), 0)
    );
    agent.put_ok("/v1/agent/check/pass/node-ttl", &Value::Null);
    eventually("the instance by DNS", || match agent.dns_answers("web.service.consul SRV") {
        found if found.len() == 1 => Ok(()),
        found => Err(format!("{found:?}")),
    });

    // From here on Usher uses its own directory, and Consul could continue with its own.
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "new"}));
    agent.put_ok("/v1/agent/service/deregister/db", &Value::Null);
    drop(agent);
    let agent = AgentBuilder::server(&data).start();
    let services = agent.get("/v1/agent/services").json();
    let mut names: Vec<_> = services.as_object().unwrap().keys().map(String::as_str).collect();
    names.sort_unstable();
    assert_eq!(names, ["new", "web 1/ü"]);
    assert_eq!(all(&data), before);
}

#[test]
fn a_servers_catalog_comes_in_a_file() {
    let directory = TempDir::new().unwrap();
    fs::create_dir(directory.path().join("raft")).unwrap();
    fs::write(directory.path().join("raft/raft.db"), "x").unwrap();
    let refused = AgentBuilder::server(directory.path()).start_refused().err();
    for word in ["consul snapshot save consul.snap", "raft away", "usher snapshot restore consul.snap"] {
        assert!(refused.contains(word), "{refused}");
    }
    assert!(!directory.path().join("usher").exists());
}

/// Two clusters side by side. Both run the tested binary, since the command uses only the API that Consul has, too.
#[test]
fn two_clusters_have_the_same_names_while_hosts_move() {
    let named = |name: &str| AgentBuilder::dev().config(json!({"node_name": name})).start();
    let (old, new) = (named("old"), named("new"));
    let old_address = format!("http://127.0.0.1:{}", old.ports.http);
    let mut command = clean_command(binary::usher());
    command.args(["follow", "-both", "-keys=app/", &old_address]);
    command.env("USHER_HTTP_ADDR", format!("127.0.0.1:{}", new.ports.http));
    let mut following = ChildProcess::spawn(&mut command, &new.directory().join("following")).unwrap();
    let answers = |agent: &TestAgent, question: &str, expected: &[&str]| {
        eventually(question, || match agent.dns_answers(question) {
            found if found.iter().map(|line| line.rsplit(' ').next().unwrap()).eq(expected.iter().copied()) => Ok(()),
            found => Err(format!("{found:?}")),
        });
    };
    let registration = |name: &str, service: &str, status: &str| {
        let check = json!({"CheckID": "w", "Name": "w", "Status": status, "ServiceID": service});
        json!({"Node": name, "Address": "10.0.0.1", "Service": {"Service": service, "Port": 80}, "Check": check})
    };
    let host = |status: &str| registration("h1", "web", status);
    old.put_ok("/v1/catalog/register", &host("passing"));
    answers(&new, "web.service.consul A", &["10.0.0.1"]);
    old.put_ok("/v1/catalog/register", &host("critical"));
    answers(&new, "web.service.consul A", &[]);
    new.put_ok("/v1/agent/service/register", &json!({"Name": "db", "Address": "10.0.0.2"}));
    answers(&old, "db.service.consul A", &["10.0.0.2"]);

    // An agent that leaves may register its node and a service once more afterwards. The host continues in the other
    // cluster, where this service is gone.
    let remains =
        json!({"ID": new.node_id(), "Node": "new", "Address": "127.0.0.1", "Service": {"Service": "remains"}});
    old.put_ok("/v1/catalog/register", &remains);
    answers(&old, "remains.service.consul A", &[]);
    answers(&old, "db.service.consul A", &["10.0.0.2"]);

    // That host migrates: it then belongs to the new cluster, and the old one is updated.
    new.put_ok("/v1/catalog/register", &host("passing"));
    answers(&new, "web.service.consul A", &["10.0.0.1"]);
    old.put_ok("/v1/catalog/deregister", &json!({"Node": "h1"}));
    answers(&old, "web.service.consul A", &["10.0.0.1"]);
    answers(&new, "web.service.consul A", &["10.0.0.1"]);

    // A script migrates many hosts in quick succession: each was registered here just before its removal there.
    let hosts: Vec<String> = (0..40).map(|number| format!("many-{number}")).collect();
    let many = |agent: &TestAgent, mark: Option<&str>| {
        let is_so = |node: &&Value| {
            node["Node"].as_str().unwrap().starts_with("many-") && node["Meta"]["followed-from"].as_str() == mark
        };
        eventually("all of them", || {
            match agent.get("/v1/catalog/nodes").json().as_array().unwrap().iter().filter(is_so).count() {
                all if all == hosts.len() => Ok(()),
                some => Err(some),
            }
        });
    };
    for name in &hosts {
        old.put_ok("/v1/catalog/register", &registration(name, "many", "passing"));
    }
    many(&new, Some("consul"));
    for name in &hosts {
        new.put_ok("/v1/catalog/register", &registration(name, "many", "passing"));
        old.put_ok("/v1/catalog/deregister", &json!({"Node": name}));
    }
    many(&old, Some("usher"));
    many(&new, None);

    old.cli(&["kv", "put", "app/a", "1"]);
    new.cli(&["kv", "put", "app/b", "2"]);
    eventually("the keys of the old side", || match new.cli(&["kv", "get", "-recurse", "app/"]).out().trim() {
        "app/a:1" => Ok(()),
        other => Err(other.to_owned()),
    });
    let check = new.get("/v1/agent/checks").json()["usher-follow"].clone();
    assert_eq!(check["Status"], "passing", "{check}");
    following.signal(Signal::TERM);
    assert!(following.wait(MAX_WAIT).unwrap().success());
    assert!(new.get("/v1/agent/services").json().get("usher-follow").is_none());

    let same = new.cli(&["follow", "-once", &format!("127.0.0.1:{}", new.ports.http)]);
    assert!(same.code == 1 && same.err().contains("belong to the same agent"), "{}", same.err());
}
