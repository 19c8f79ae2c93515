//! The audit log and its settings: the file, its permissions, and changes by a reload.

use std::{
    fs,
    io::Write as _,
    net::{Ipv4Addr, TcpStream},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use hickory_proto::{
    op::OpCode,
    rr::{RData, Record},
};
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    command::{self, RunOptions},
    dns::{self, QuestionOptions},
    environment::clean_command,
    http::Request,
    poll::eventually,
    ports::Ports,
    process::Signal,
    programs::find_program,
};

use crate::security::closed_cluster::ClosedCluster;

/// An agent that writes its audit log to a file and accepts DNS updates from this host.
fn start(log: &Path) -> TestAgent {
    let audit = json!({"enabled": true, "sink": {"all": {"type": "file", "format": "json", "path": log}}});
    let config = json!({"audit": audit, "acl": {"enabled": true}, "dns_config": {"updates": ["127.0.0.0/8"]}});
    AgentBuilder::dev().config(config).start()
}

/// Waits for an event, given as `OPERATION ENDPOINT STATUS`, and returns its payload.
fn wait_for_event(log: &Path, expected: &str) -> Value {
    eventually(expected, || {
        let text = fs::read_to_string(log).unwrap_or_default();
        let payloads =
            text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()?.get("payload").cloned());
        let is_expected = |payload: &Value| {
            let (request, response) = (&payload["request"], &payload["response"]);
            let words = [&request["operation"], &request["endpoint"], &response["status"]];
            words.map(|word| word.as_str().unwrap_or_default()).join(" ") == expected
        };
        payloads.into_iter().find(is_expected).ok_or_else(|| text.clone())
    })
}

#[test]
fn changes_and_refusals_are_in_the_file_of_the_settings() {
    let directory = tempfile::tempdir().unwrap();
    let [log, other] = ["audit.json", "other.json"].map(|name| directory.path().join(name));
    let agent = start(&log);
    assert_eq!(fs::metadata(&log).unwrap().permissions().mode() & 0o777, 0o600);
    agent.put_ok("/v1/kv/a", &json!("x"));
    wait_for_event(&log, "PUT /v1/kv/a 200");
    assert_eq!(agent.put("/v1/acl/policy", &json!({"Name": "p"})).status, 403);
    let refused = wait_for_event(&log, "PUT /v1/acl/policy 403");
    assert!(refused["response"]["error"].as_str().unwrap().contains("acl:write"), "{refused}");
    let login = Request::new("POST", "/ui/login").body("token=unknown");
    let status = agent.http().send(&login).unwrap().status;
    wait_for_event(&log, &format!("POST /ui/login {status}"));

    let mut config: Value = serde_json::from_str(&fs::read_to_string(&agent.config).unwrap()).unwrap();
    config["audit"]["sink"]["all"]["path"] = json!(other);
    fs::write(&agent.config, config.to_string()).unwrap();
    let reloaded = agent.cli(&["reload"]);
    assert_eq!(reloaded.code, 0, "{reloaded:?}");
    agent.put_ok("/v1/kv/b", &json!("x"));
    wait_for_event(&other, "PUT /v1/kv/b 200");
    assert!(!fs::read_to_string(&log).unwrap().contains("/v1/kv/b"));
}

#[test]
fn events_have_objects_and_joins_and_no_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let [at_server, at_host] = ["server.json", "host.json"].map(|name| directory.path().join(name));
    let audit = |path| json!({"audit": {"enabled": true, "sink": {"all": {"path": path}}}});
    let cluster = ClosedCluster::start_with(usher().to_owned(), audit(&at_server));
    let host = cluster.host("c1", &cluster.ticket(&[])).config(audit(&at_host)).spawn();
    cluster.wait_until_it_works("c1", &host);
    let joined = wait_for_event(&at_server, "JOIN c1 admitted");
    assert_eq!((&joined["type"], &joined["auth"]["description"]), (&json!("JoinEvent"), &json!("Ticket for one host")));

    let send = |method, path: &str, body: Value| {
        let mut request = Request::new(method, path).body(body.to_string());
        request.headers.push(("X-Consul-Token".to_owned(), cluster.token()));
        host.http().send(&request).unwrap()
    };
    send(
        "PUT",
        "/v1/txn",
        json!([{"KV": {"Verb": "delete-tree", "Key": "prod/"}}, {"KV": {"Verb": "get-tree", "Key": "a"}}]),
    );
    assert_eq!(
        wait_for_event(&at_host, "PUT /v1/txn 200")["request"]["objects"],
        json!(["keys with prefix \"prod/\""])
    );
    // The leader answers these.
    let made = send("PUT", "/v1/acl/token", json!({"Description": "ops"})).json();
    let event = wait_for_event(&at_host, "PUT /v1/acl/token 200");
    assert_eq!(event["request"]["objects"], json!([format!("token {} \"ops\"", made["AccessorID"].as_str().unwrap())]));
    assert!(event["auth"]["create_time"].is_string(), "{event}");
    let secret = made["SecretID"].as_str().unwrap();
    let status = send("DELETE", &format!("/v1/acl/token/{secret}"), Value::Null).status;
    wait_for_event(&at_host, &format!("DELETE /v1/acl/token/<hidden> {status}"));
    let all = fs::read_to_string(&at_host).unwrap() + &host.output() + &cluster.server.output();
    assert!(!all.contains(secret), "{all}");
}

#[test]
fn every_change_that_took_effect_is_recorded_or_told_as_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("audit.json");
    let server = AgentBuilder::server(&directory.path().join("data"))
        .ports(Ports::free())
        .config(json!({"audit": {"enabled": true, "sink": {"all": {"path": log}}}}));
    let gaps = || fs::read_to_string(&log).unwrap().matches("MissingEvents").count();
    let mut agent = server.start();
    // Each client hangs up as soon as its request is out.
    for number in 0..50 {
        let request = format!("PUT /v1/kv/{number} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx");
        TcpStream::connect(("127.0.0.1", agent.ports.http)).unwrap().write_all(request.as_bytes()).unwrap();
    }
    agent.put_ok("/v1/kv/last", &json!(1));
    for key in agent.get("/v1/kv/?keys").json().as_array().unwrap() {
        wait_for_event(&log, &format!("PUT /v1/kv/{} 200", key.as_str().unwrap()));
    }
    agent.signal(Signal::TERM);
    agent.wait();
    let mut agent = server.start();
    assert_eq!(gaps(), 0, "it has ended in order");
    agent.kill();
    let _agent = server.start();
    assert_eq!(gaps(), 1, "the events of its last moment may be lost");
}

#[test]
fn events_go_to_standard_output() {
    let agent = AgentBuilder::dev()
        .config(json!({"audit": {"enabled": true, "sink": {"out": {"path": "/dev/stdout"}}}}))
        .start();
    agent.put_ok("/v1/kv/a", &json!(1));
    agent.wait_for_output(r#""operation":"PUT","endpoint":"/v1/kv/a""#);
}

#[test]
#[ignore = "needs nsupdate"]
fn dns_updates_are_recorded() {
    let nsupdate = find_program("nsupdate");
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("audit.json");
    let agent = start(&log);
    let update = "zone consul\nupdate add laptop.node.consul 60 A 10.77.0.20\nsend\n";
    let stdin = format!("server 127.0.0.1 {}\n{update}", agent.ports.dns).into_bytes();
    let ended =
        command::run(clean_command(&nsupdate).arg("-v"), &RunOptions { stdin: stdin.clone(), ..RunOptions::default() })
            .unwrap();
    assert_eq!(ended.code, 0, "{}", ended.err());
    let event = wait_for_event(&log, "UPDATE laptop NOERROR");
    assert_eq!((&event["type"], &event["request"]["remote_addr"]), (&json!("DNSUpdateEvent"), &json!("127.0.0.1")));

    // Over UDP only signed updates are taken.
    let unsigned = RunOptions { stdin: stdin.clone(), ..RunOptions::default() };
    let refused = command::run(&mut clean_command(&nsupdate), &unsigned).unwrap();
    assert_ne!(refused.code, 0, "{refused:?}");
    let event = wait_for_event(&log, "UPDATE laptop.node.consul. REFUSED");
    assert_eq!(event["request"]["remote_addr"], "127.0.0.1");
}

#[test]
fn a_refused_dns_update_is_recorded_with_its_names() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("audit.json");
    let agent = start(&log);
    let mut update = dns::query("consul SOA", &QuestionOptions::default()).unwrap();
    update.metadata.op_code = OpCode::Update;
    let address = RData::A(Ipv4Addr::new(10, 77, 0, 20).into());
    update.add_authority(Record::from_rdata(dns::parse_name("laptop.node.consul.").unwrap(), 60, address));
    dns::exchange(agent.ports.dns, &update.to_vec().unwrap(), false, dns::TIMEOUT).unwrap();
    wait_for_event(&log, "UPDATE laptop.node.consul. REFUSED");
}

#[test]
fn an_agent_does_not_start_without_the_audit_log_that_it_should_write() {
    for (sink, expected) in [
        (json!({"path": "/dev/null/audit.json"}), "audit.sink \"all\": cannot write /dev/null/audit.json"),
        (json!({"path": "/nowhere", "type": "socket"}), "type cannot be \"socket\": there is only \"file\""),
    ] {
        let audit = json!({"enabled": true, "sink": {"all": sink}});
        let refused = AgentBuilder::dev().config(json!({"audit": audit})).start_refused();
        assert!(refused.err().contains(expected), "{}", refused.err());
    }
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs root and mount"]
fn a_log_that_works_again_tells_its_gap_without_another_event() {
    let directory = tempfile::tempdir().unwrap();
    let disk = usher_tests::small_disk::SmallDisk::at(&directory.path().join("disk"), 1);
    let log = disk.path().join("audit.json");
    let agent = start(&log);
    disk.fill();
    eventually("a failed write", || {
        agent.put_ok("/v1/kv/a", &json!("x"));
        agent.output().contains("Cannot write the audit log").ok_or("the last block has room")
    });
    agent.conditions().wait_until_raised("audit-log-failing");
    disk.free();
    agent.conditions().wait_until_cleared("audit-log-failing");
    let text = fs::read_to_string(&log).unwrap();
    let last: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert!(last["payload"]["count"].as_u64().unwrap() > 0, "{last}");
}
