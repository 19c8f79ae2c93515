//! Agents secured by `-secure` or `secure = true`: they stay secured, and the secrets for joining stay private.

use std::{fs, path::Path};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    code_blocks,
    http::Request,
    poll::eventually,
    ports::free_port,
    process::Signal,
};

use super::closed_cluster::ClosedCluster;

/// An agent configured by a file, as under systemd. The HTTPS API has no port, so that tests can run in parallel.
fn agent(data: &Path, settings: Value) -> AgentBuilder {
    AgentBuilder::server(data).config(json!({"ports": {"https": -1}})).config(settings)
}

/// Starts the agent and waits until its first token is valid.
fn start(builder: &AgentBuilder, data: &Path) -> (TestAgent, String) {
    let agent = builder.spawn();
    let token = eventually("the first token counts", || {
        let token = fs::read_to_string(data.join("secure/token")).map_err(|error| error.to_string())?;
        match agent.http().get(&format!("/v1/acl/token/self?token={token}")) {
            Ok(response) if response.status == 200 => Ok(token),
            other => Err(format!("{other:?}")),
        }
    });
    (agent, token)
}

fn stop(mut agent: TestAgent) {
    agent.signal(Signal::TERM);
    agent.wait();
}

#[test]
fn a_join_string_that_is_not_used_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, third] = ["first", "second", "third"].map(|name| directory.path().join(name));
    let (first_server, _) = start(&agent(&first, json!({"secure": true})), &first);
    let string = first.join("secure/join-servers");
    eventually("the join string", || fs::metadata(&string));
    let start_alone = |data: &Path, settings| {
        let server = agent(data, settings).flag("-bootstrap-expect=3").spawn();
        eventually("the API", || server.http().get("/v1/status/peers?stale"));
        server
    };
    stop(start_alone(&second, json!({"secure": true})));

    let server = start_alone(&second, json!({"secure_join_file": string}));
    assert!(server.output().contains("has other secrets than"), "{}", server.output());
    let status = server.cli(&["status", &format!("-token-file={}", second.join("secure/token").display())]).out();
    assert!(status.contains("The join string is of another cluster") && !status.contains("retry_join"), "{status}");
    stop(first_server);
    // A server of a cluster may have a string from before a rotation.
    let (leader, token) =
        start(&agent(&first, json!({"secure_join_file": second.join("secure/join-servers")})), &first);
    assert!(leader.output().contains("has other secrets than"), "{}", leader.output());
    let status = leader.cli(&["status", &format!("-token={token}")]).out();
    assert!(status.contains("dc1: ") && !status.contains("join string"), "{status}");
    let new = start_alone(&third, json!({"secure_join_file": string}));
    assert!(new.output().contains("This agent is secured"), "{}", new.output());
}

#[test]
fn a_damaged_certificate_is_no_fault_of_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let (server, token) = start(&agent(&data, json!({"secure": true})), &data);
    let status = eventually("the renewal fails", || {
        // The first renewal may have read the file already, and replace it.
        fs::write(data.join("secure/server.pem"), "damaged").unwrap();
        let status = server.cli(&["status", &format!("-token={token}")]).out();
        if status.contains("cannot be renewed") { Ok(status) } else { Err(status) }
    });
    assert!(status.contains("1 problem") && status.contains("A certificate is not valid"), "{status}");
}

#[test]
#[cfg(unix)]
fn an_agent_that_was_secured_stays_so() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let (first, token) = start(&agent(&data, json!({"secure": true})), &data);
    let put = Request::new("PUT", &format!("/v1/kv/secret?token={token}")).body("hunter2");
    assert_eq!(first.http().send(&put).unwrap().text().trim(), "true");
    stop(first);

    let (again, _) = start(&agent(&data, json!({})), &data);
    assert_ne!(again.get("/v1/kv/secret?raw").status, 200, "nobody reads it without a token");
    assert_eq!(again.get(&format!("/v1/kv/secret?raw&token={token}")).text(), "hunter2");
    let empty = again.cli(&["catalog", "nodes"]);
    assert!(empty.err().contains("without a token"), "a closed cluster does not look empty: {empty:?}");
    stop(again);

    let (permitted, _) = start(&agent(&data, json!({"secure": false})), &data);
    assert_ne!(permitted.get("/v1/kv/secret?raw").status, 200, "the setting only permits an open cluster");
}

#[test]
#[cfg(unix)]
fn the_string_for_joining_may_be_in_a_file_and_reaches_no_program() {
    let directory = tempfile::tempdir().unwrap();
    let (one, two) = (directory.path().join("one"), directory.path().join("two"));
    let (first, token) = start(&agent(&one, json!({"secure": true, "node_name": "one"})), &one);
    let string = fs::read_to_string(one.join("secure/join-clients")).unwrap();

    let client = |node: &str, settings: Value| {
        let check = json!({
            "id": "env", "name": "env", "interval": "1s", "args": ["sh", "-c", "env"],
        });
        let own = json!({"secure": true, "node_name": node, "enable_local_script_checks": true, "check": check});
        let builder = AgentBuilder::server(&two.join(node)).flag("-server=false").flag("-bootstrap-expect=0");
        builder.config(own).config(settings)
    };
    let file = directory.path().join("join");
    fs::write(&file, format!("{string}\n")).unwrap();
    let by_file = client("by-file", json!({"secure_join_file": file})).spawn();
    let by_variable = client("by-variable", json!({})).env("USHER_JOIN", &string).spawn();
    for (node, agent) in [("by-file", &by_file), ("by-variable", &by_variable)] {
        let output = eventually("the environment of a check", || {
            let checks = first.get(&format!("/v1/health/node/{node}?token={token}")).json();
            let check = checks.as_array().and_then(|checks| checks.iter().find(|check| check["CheckID"] == "env"));
            let output = check.and_then(|check| check["Output"].as_str()).filter(|output| output.contains("PATH="));
            output.map(str::to_owned).ok_or_else(|| format!("{checks}: {}", agent.output()))
        });
        assert!(!output.contains("USHER_JOIN"), "{output}");
    }
}

/// The configuration files in the documentation of systemd: of the first server, the further lines of the other servers,
/// and of a client agent.
fn documented_files() -> [String; 3] {
    let mut files = code_blocks::of_section("cluster.md", "Configure and start the agents");
    files.truncate(3);
    files.try_into().unwrap()
}

#[test]
#[cfg(unix)]
fn a_cluster_under_systemd_has_the_documented_files() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let [server, further, client] = documented_files();
    let start = |node: &str, file: &str, join: &str| {
        let (data, settings) = (directory.join(node), directory.join(format!("{node}.d")));
        fs::create_dir_all(&settings).unwrap();
        fs::write(directory.join(format!("{node}.join")), join).unwrap();
        let file = file
            .replace("/var/lib/usher", &data.display().to_string())
            .replace("/etc/usher-join", &directory.join(format!("{node}.join")).display().to_string());
        fs::write(settings.join("usher.hcl"), file).unwrap();
        AgentBuilder::from_directory(&settings).config(json!({"node_name": node, "ports": {"https": -1}})).spawn()
    };
    let read = |file: &str| {
        let text = || fs::read_to_string(directory.join(file)).ok().filter(|text| !text.is_empty());
        eventually(file, || text().ok_or("it is not there"))
    };
    let s1 = start("s1", &server, "");
    let join = read("s1/secure/join-servers");
    let _servers = ["s2", "s3"].map(|node| start(node, &format!("{server}{further}"), &join));
    let token = format!("-token={}", read("s1/secure/token"));
    let ticket = eventually("a ticket", || match s1.cli(&["secure", "ticket", &token]) {
        made if made.code == 0 => Ok(made.out()),
        refused => Err(refused),
    });
    let c1 = start("c1", &client, &ticket);
    eventually("all know each other", || match c1.cli(&["members", &token]) {
        members if members.out().matches("alive").count() == 4 => Ok(()),
        other => Err(other),
    });
}

#[test]
fn the_certificate_of_a_server_has_the_names_by_which_it_is_reached() {
    let port = free_port();
    let settings = json!({"ports": {"https": port}, "advertise_addr_wan": "127.0.0.9", "alt_domain": "corp"});
    let mut cluster = ClosedCluster::start_with(usher().to_owned(), settings);
    let file = cluster.directory.path().join("names.hcl");
    fs::write(&file, "").unwrap();
    cluster.server.kill();
    cluster.server = cluster.builder.clone().flag(&format!("-config-file={}", file.display())).spawn();
    cluster.wait_for_leader();
    let connect = |name: &str| {
        let address = format!("-http-addr=https://127.0.0.1:{port}");
        let ca = format!("-ca-file={}", cluster.directory.path().join("s1/secure/ca.pem").display());
        let name = format!("-tls-server-name={name}");
        let ended = cluster.run_at(&cluster.server, &["catalog", "nodes", &address, &ca, &name]);
        (ended.code == 0).ok_or_else(|| ended.err())
    };
    for name in ["s1", "s1.node.consul", "s1.node.dc1.corp", "consul.service.consul", "127.0.0.9", "server.dc1.consul"]
    {
        eventually(name, || connect(name));
    }
    assert!(connect("usher.example").unwrap_err().contains("certificate"));
    fs::write(&file, r#"http_config { host_names = ["usher.example"] }"#).unwrap();
    assert_eq!(cluster.server.cli(&["reload", &format!("-token={}", cluster.token())]).code, 0);
    eventually("the name of the reload", || connect("usher.example"));
}

#[test]
fn the_strings_have_the_current_gossip_key() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let (agent, token) = start(&agent(&data, json!({"secure": true})), &data);
    let string = || fs::read_to_string(data.join("secure/join-clients")).unwrap();
    let before = string();
    let key = agent.cli(&["keygen"]).out().trim().to_owned();
    for action in ["-install", "-use"] {
        let changed = agent.cli(&["keyring", &format!("{action}={key}"), &format!("-token={token}")]);
        assert_eq!(changed.code, 0, "{changed:?}");
    }
    eventually("the string changes", || if string() == before { Err(agent.output()) } else { Ok(()) });
}

#[test]
#[ignore = "needs time"]
fn a_host_joins_the_successor_of_the_server_that_admitted_it() {
    let cluster = ClosedCluster::start();
    let host = cluster.join("c1", &cluster.ticket(&[]));
    let _successor = cluster.other_server("s2").spawn();
    cluster.wait_for_voters(2);
    let before = cluster.read("c1/secure/agent.json");
    assert_eq!(cluster.server.cli(&["leave", &format!("-token={}", cluster.token())]).code, 0);
    eventually("other addresses", || (cluster.read("c1/secure/agent.json") != before).ok_or(()));
    stop(host);
    cluster.host("c1", "").spawn().wait_for_output("Join cluster completed");
}

#[test]
#[ignore = "needs time"]
fn a_server_that_waits_for_its_peers_tells_only_its_operator() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let server = agent(&data, json!({"secure": true})).flag("-bootstrap-expect=3").spawn();
    let token = eventually("the token and the API", || {
        server.http().get("/v1/status/peers?stale").map_err(|error| error.to_string())?;
        fs::read_to_string(data.join("secure/token")).map_err(|error| error.to_string())
    });
    let token = format!("-token={token}");
    let [status, stranger, change] = std::thread::scope(|scope| {
        let commands = [vec!["status", &token], vec!["status", "-token=other"], vec!["maint", "-enable", &token]];
        let server = &server;
        commands.map(|words| scope.spawn(move || server.cli(&words))).map(|it| it.join().unwrap())
    });
    assert!(status.code == 2 && status.out().contains("waits for 3 servers"), "{status:?}");
    assert!(stranger.code == 1 && stranger.err().contains("403"), "{stranger:?}");
    assert!(change.code == 1 && change.err().contains("until the cluster has its first leader"), "{change:?}");
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs time"]
fn a_deleted_initial_token_does_not_return_at_a_replacement_server() {
    use usher_tests::cluster::{HostRole, TestCluster};

    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "first"}});
    let mut cluster = TestCluster::loopback().with(json!({"acl": acl}));
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, json!({}));
    cluster.add("c1", HostRole::Client, json!({}));
    let sees = |cluster: &TestCluster, host: &str, member: &str| {
        let members = cluster[host].try_json("/v1/agent/members?token=first")?;
        let tags = members.as_array().into_iter().flatten().find(|it| it["Name"] == member).map(|it| &it["Tags"]);
        tags.is_some_and(|tags| tags["cluster"].is_string()).ok_or_else(|| members.to_string())
    };
    eventually("the client agent is in the cluster", || sees(&cluster, "c1", "c1"));
    let own = cluster["s1"].try_json("/v1/acl/token/self?token=first").unwrap();
    let other = json!({"SecretID": "22222222-2222-4222-8222-222222222222", "Policies": own["Policies"]});
    cluster["s1"].try_send("PUT", "/v1/acl/token?token=first", &other).unwrap();
    let path =
        format!("/v1/acl/token/{}?token={}", own["AccessorID"].as_str().unwrap(), other["SecretID"].as_str().unwrap());
    cluster["s1"].try_send("DELETE", &path, &Value::Null).unwrap();
    cluster["s1"].kill();

    let join = json!({"retry_join": [cluster["c1"].address.to_string()]});
    cluster.add("s2", HostRole::Server { bootstrap_expect: 3 }, join);
    let request = || cluster["s2"].http().get("/v1/agent/members?token=first");
    let response = eventually("the replacement responds", request);
    assert!(!response.text().contains("c1"), "{}", response.text());
}
