//! Configurations in practice: requested settings, encodings of files, unknown keys, and error messages.

use std::{
    fs,
    net::{TcpListener, TcpStream},
    path::Path,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    command::{RunOptions, run},
    environment::clean_command,
    poll::eventually,
    process::Signal,
    programs::{find_program, require_root},
};

#[test]
fn an_agent_that_would_be_open_where_it_should_be_closed_does_not_start() {
    let asked = json!({"auto_config": {"enabled": true}});
    let error = AgentBuilder::dev().config(asked).config(json!({"log_level": "ERR"})).start_refused().err();
    assert!(error.contains("auto_config.enabled") && error.contains("run_unprotected = true"), "{error}");
    let accepted = json!({"auto_config": {"enabled": true}, "run_unprotected": true});
    assert_eq!(AgentBuilder::dev().config(accepted).start().get("/v1/catalog/nodes").status, 200);
    let asks_for_nothing = json!({"acl": {"enabled": false}, "verify_incoming": false, "tls": {"defaults": {}}});
    AgentBuilder::dev().config(asks_for_nothing).start();
}

#[test]
#[cfg(target_os = "linux")]
fn gossip_listens_where_it_is_told() {
    let agent = AgentBuilder::dev().config(json!({"serf_lan": "127.0.0.9", "serf_wan": "127.0.0.10"})).start();
    for (host, port) in [("127.0.0.9", agent.ports.serf_lan), ("127.0.0.10", agent.ports.serf_wan)] {
        assert!(TcpStream::connect((host, port)).is_ok(), "{host}:{port}");
        assert!(TcpStream::connect(("127.0.0.1", port)).is_err(), "127.0.0.1:{port}");
    }
}

/// A text in the encodings that editors and shells on Windows use.
pub(crate) fn as_saved(text: &str) -> [(&'static str, Vec<u8>); 3] {
    let lines = text.replace('\n', "\r\n");
    let marked = format!("\u{FEFF}{lines}");
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [("CRLF", lines.into_bytes()), ("a byte-order mark", marked.into_bytes()), ("UTF-16", utf16)]
}

#[test]
fn files_count_as_they_were_meant_however_they_were_saved() {
    let hcl = "service {\n  name = \"mail\"\n  port = 25\n  meta {\n    motd = <<EOF\nGrüße\nEOF\n  }\n}\n";
    let json = "{\"service\": {\"name\": \"news\", \"port\": 119}}\n";
    let keys = "[{\"key\": \"shop/currency\", \"flags\": 0, \"value\": \"RVVS\"}]\n";
    for ((how, hcl), ((_, json), (_, keys))) in
        as_saved(hcl).into_iter().zip(as_saved(json).into_iter().zip(as_saved(keys)))
    {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| fs::write(directory.path().join(name), bytes).unwrap();
        write("mail.hcl", &hcl);
        write("news.json", &json);
        let agent = AgentBuilder::dev().flag(&format!("-config-dir={}", directory.path().display())).start();
        let mail = agent.get("/v1/agent/service/mail").json();
        assert_eq!((&mail["Port"], &mail["Meta"]["motd"]), (&json!(25), &json!("Grüße\n")), "{how}");
        assert_eq!(agent.get("/v1/agent/service/news").json()["Port"], 119, "{how}");

        let agent = AgentBuilder::dev().start();
        for name in ["mail.hcl", "news.json"] {
            let registered = agent.cli(&["services", "register", &directory.path().join(name).display().to_string()]);
            assert_eq!(registered.code, 0, "{how}: {}", registered.err());
        }
        assert_eq!(agent.get("/v1/agent/service/mail").json()["Meta"]["motd"], "Grüße\n", "{how}");
        write("keys.json", &keys);
        let imported = agent.cli(&["kv", "import", &format!("@{}", directory.path().join("keys.json").display())]);
        assert_eq!(imported.code, 0, "{how}: {}", imported.err());
        assert_eq!(agent.get("/v1/kv/shop/currency?raw").text(), "EUR", "{how}");
    }
}

#[test]
fn a_value_is_stored_as_it_is_and_its_mark_is_told_of() {
    let agent = AgentBuilder::dev().start();
    let bytes = b"\xFF\xFE8\x000\x00";
    fs::write(agent.directory().join("port"), bytes).unwrap();
    let put = agent.cli(&["kv", "put", "port", "@port"]);
    assert_eq!(put.code, 0);
    assert!(put.err().contains("byte-order mark"), "{}", put.err());
    assert_eq!(agent.get("/v1/kv/port?raw").body, bytes);
}

/// Runs a shell script as root in a new, empty network namespace.
fn in_a_network(script: &str, arguments: &[&str], input: &str) -> String {
    require_root();
    let mut command = clean_command(find_program("unshare"));
    command.args(["-n", "sh", "-euc", script, "sh"]).args(arguments);
    let ended = run(&mut command, &RunOptions { stdin: input.into(), ..RunOptions::default() }).unwrap();
    assert_eq!(ended.code, 0, "{}\n{}", ended.out(), ended.err());
    ended.out()
}

/// Starts an agent and prints its advertised address.
const ADVERTISED: &str = "
    told() {
        usher=$1; shift; : > out
        \"$usher\" agent \"$@\" > out 2>&1 & agent=$!
        until grep -q 'Cluster Addr' out || ! kill -0 $agent 2>/dev/null; do sleep 0.01; done
        sed -n 's/.*Cluster Addr: \\([^ ]*\\).*/\\1/p' out | grep . || tail -n 1 out
        kill -9 $agent 2>/dev/null || true
        wait $agent 2>/dev/null || true
    }
    cd \"$(mktemp -d)\"; trap 'rm -rf \"$PWD\"' EXIT
    ip link set lo up
";

#[test]
#[ignore = "needs root, unshare and ip"]
fn a_host_that_nobody_reaches_tells_its_loopback_address() {
    let script = format!("{ADVERTISED} told \"$1\" -server -bootstrap-expect=1 -secure=false -data-dir=data");
    let told = in_a_network(&script, &[&usher().display().to_string()], "");
    assert_eq!(told.trim(), "127.0.0.1");
}

/// The table has the results of the reference in the same network.
#[test]
#[ignore = "needs root, unshare and ip"]
fn address_templates_are_consul_s() {
    let table = [
        ("{{ GetPrivateIP }}", "192.168.1.9"),
        ("{{ GetPublicIP }}", "8.8.4.4"),
        ("{{ GetInterfaceIP \"eth0\" }}", "10.7.0.5"),
        ("{{ GetDefaultInterfaces | attr \"address\" }}", "192.168.1.9"),
        ("{{ GetPrivateInterfaces | offset 1 | attr \"address\" }}", "10.7.0.5"),
        ("{{ GetPrivateInterfaces | include \"network\" \"10.0.0.0/24\" | attr \"address\" }}", "10.0.0.5"),
        ("{{ GetPrivateInterfaces | sort \"+name,-size\" | attr \"address\" }}", "10.0.0.5"),
        ("{{ GetAllInterfaces | exclude \"rfc\" \"6890\" | attr \"address\" }}", "8.8.4.4"),
        (
            "{{ GetAllInterfaces | include \"rfc\" \"1918\" | sort \"name\" | unique \"name\" | offset 1 | attr \"address\" }}",
            "192.168.1.9",
        ),
        ("{{ GetDefaultInterfaces | math \"address\" \"+0\" | attr \"address\" }}", "192.168.1.9"),
        ("{{ attr \"address\" (GetPrivateInterfaces | limit 1) }}", "192.168.1.9"),
    ];
    let script = format!(
        "{ADVERTISED}
        for i in 0 1 2; do ip link add eth$i type veth peer name p$i; ip link set p$i up; ip link set eth$i up; done
        ip addr add 10.0.0.5/24 dev eth0; ip addr add 10.7.0.5/16 dev eth0
        ip addr add 192.168.1.9/24 dev eth1; ip addr add 8.8.4.4/24 dev eth2
        ip route add default via 192.168.1.1 dev eth1
        while read -r template; do told \"$1\" -dev \"-bind=$template\" < /dev/null; done"
    );
    let templates: String = table.iter().map(|(template, _)| format!("{template}\n")).collect();
    let told = in_a_network(&script, &[&usher().display().to_string()], &templates);
    let told: Vec<&str> = told.lines().collect();
    assert_eq!(told, table.map(|(_, address)| address));
}

#[test]
fn keys_of_later_versions_let_an_agent_start() {
    let config = json!({
        "acl": {"tokens": {"initial_management": ""}}, "acl_enforce_version_8": true, "auto_reload_config": true,
        "limits": {"request_limits": {"mode": "disabled", "read_rate": -1, "write_rate": -1}},
        "locality": {"region": "r1", "zone": "z1"}, "log_sublevels": {"agent": "info"}, "peering": {"enabled": false},
        "ports": {"grpc_tls": -1}, "raft_logstore": {"backend": "wal"}, "tls": {"defaults": {"verify_outgoing": false}},
        "service": {"name": "w", "address": "10.0.0.1", "ports": [{"name": "http", "port": 80, "default": true}]},
        "services": [{"name": "c", "check": {"tcp": "127.0.0.1:1", "tcp_use_tls": true, "interval": "10s"}}],
        "ui_config": {"dir": "/x", "enabled": true}, "use_streaming_backend": true,
    });
    let agent = AgentBuilder::dev().config(config).start();
    agent.wait_for_output("ui_config.dir has no effect");
    agent.wait_for_output("acl_enforce_version_8 has no effect");
    assert_eq!(agent.dns_answers("w.service.consul SRV"), ["w.service.consul. 0 SRV 1 1 80 0a000001.addr.dc1.consul."]);
}

#[test]
fn definitions_consul_starts_with_start_this_agent() {
    let config = json!({
        "checks": [{"id": "nameless", "ttl": "10s"}, {"name": "odd", "ttl": "10s", "status": "unknown"}],
        "services": [
            {"name": "anywhere", "address": "0.0.0.0", "port": 1},
            {"name": "nowhere", "check": {"tcp": "no-port", "interval": "10s"}},
            {"name": "many", "check": {"name": "single", "ttl": "10s"}, "checks": [{"ttl": "11s"}, {"ttl": "12s"}]},
        ],
    });
    let agent = AgentBuilder::dev().config(config).start();
    let checks = agent.get("/v1/agent/checks").json();
    assert_eq!(checks["nameless"]["CheckID"], "nameless");
    assert_eq!(checks["odd"]["Status"], "unknown");
    assert_eq!(checks["service:many:3"]["Name"], "single");
    assert_eq!(agent.get("/v1/agent/service/anywhere").json()["Address"], "");
    // Other checks are not affected by one that can never pass, and the log has the reason.
    agent.wait_for_output("a check can never pass: Invalid TCP \"no-port\"");
    eventually("why it is critical", || match agent.get("/v1/agent/checks").json()["service:nowhere"].clone() {
        check if check["Output"].as_str().is_some_and(|output| output.contains("missing port")) => Ok(()),
        other => Err(other),
    });
}

/// The settings that the log lists after a reload, with `true` for those that took effect.
fn told(agent: &TestAgent) -> Vec<(String, bool)> {
    let setting =
        |line: &str| Some(line.split_once("setting=")?.1.split_whitespace().next()?.trim_matches('"').to_owned());
    let output = agent.output();
    let lines = output.lines().filter(|line| line.contains("setting="));
    lines.filter_map(|line| Some((setting(line)?, line.contains("Reloaded")))).collect()
}

#[test]
#[cfg(unix)]
fn a_reload_says_what_it_does() {
    let before = json!({"limits": {"kv_max_value_size": 100}, "session_ttl_min": "10s", "domain": "consul.",
        "datacenter": "dc1", "node_name": "one", "performance": {"leave_drain_time": "5s"}});
    let mut agent = AgentBuilder::dev().config(before).start();
    let mut config: Value = serde_json::from_slice(&fs::read(&agent.config).unwrap()).unwrap();
    for (key, value) in [
        ("limits", json!({"kv_max_value_size": 3, "txn_max_req_len": 1000})),
        ("session_ttl_min", json!("20s")),
        ("domain", json!("here.")),
        ("datacenter", json!("dc2")),
        ("node_name", json!("two")),
        ("performance", json!({"leave_drain_time": "1s"})),
    ] {
        config[key] = value;
    }
    fs::write(&agent.config, config.to_string()).unwrap();
    agent.signal(Signal::HUP);
    agent.wait_for_output("setting=limits.txn_max_req_len");
    let expected = [
        ("datacenter", false),
        ("domain", true),
        ("limits.kv_max_value_size", true),
        ("limits.txn_max_req_len", true),
        ("node_name", false),
        ("performance.leave_drain_time", false),
        ("session_ttl_min", true),
    ];
    let mut told = told(&agent);
    told.sort();
    assert_eq!(told, expected.map(|(name, counts)| (name.to_owned(), counts)));

    // The limit has taken effect.
    assert_eq!(agent.put("/v1/kv/a", &json!("four")).status, 413);
    assert_eq!(agent.put("/v1/session/create", &json!({"TTL": "15s"})).status, 500);
    assert_eq!(agent.dns_answers("one.node.dc1.here A"), ["one.node.dc1.here. 0 A 127.0.0.1"]);
    assert!(agent.dns_answers("two.node.here A").is_empty());
}

#[test]
fn what_is_wrong_is_said_with_what_to_do() {
    let refused = |builder: AgentBuilder, words: &[&str]| {
        let error = builder.start_refused().err();
        assert!(words.iter().all(|word| error.contains(word)), "{words:?} should be named:\n{error}");
    };
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    refused(AgentBuilder::dev().config(json!({"ports": {"server": port}})), &["ports.server", "-server-port"]);
    refused(AgentBuilder::dev().config(json!({"ports": {"http": port}})), &["ports.http", "-http-port"]);
    refused(AgentBuilder::dev().flag("-datadir=x"), &["-data-dir"]);
    refused(AgentBuilder::dev().config(json!({"datacentre": "dc1"})), &["datacenter"]);

    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("usher.conf"), "").unwrap();
    let file = directory.path().join("usher.conf").display().to_string();
    refused(AgentBuilder::dev().flag(&format!("-config-file={file}")), &[&file, ".hcl", ".json"]);

    fs::create_dir(directory.path().join("raft")).unwrap();
    fs::write(directory.path().join("raft/raft.db"), "").unwrap();
    refused(AgentBuilder::server(directory.path()), &[&directory.path().display().to_string(), "Consul"]);
}

/// A server that is not configured to bootstrap a cluster.
fn without_a_cluster(data: &Path) -> TestAgent {
    AgentBuilder::server(data)
        .flag("-bootstrap-expect=0")
        .config(json!({"performance": {"rpc_hold_timeout": "100ms"}}))
        .spawn()
}

#[test]
fn a_server_that_founds_nothing_says_so() {
    let directory = tempfile::tempdir().unwrap();
    let agent = without_a_cluster(&directory.path().join("data"));
    eventually("an answer", || agent.http().get("/v1/agent/self"));
    let registered = agent.cli(&["services", "register", "-name=web"]);
    assert!(!registered.out().contains("Registered"), "{}", registered.out());
    assert!(
        registered.err().contains("no leader") && registered.err().contains("-bootstrap-expect"),
        "{}",
        registered.err()
    );
    agent.wait_for_output("-bootstrap-expect=N");
}

#[test]
#[ignore = "needs root, ip and unshare"]
fn an_agent_waits_for_an_address_and_follows_it() {
    let script = ADVERTISED.to_owned()
        + "
    ip link add eth0 type veth peer name docker0; ip link set eth0 up; ip link set docker0 up
    ip address add 172.17.0.1/16 dev docker0
    \"$1\" agent -data-dir=data -node=n -retry-join=10.77.0.1 > out 2>&1 & agent=$!
    trap 'kill -9 $agent; rm -rf \"$PWD\"' EXIT
    until grep -q 'Waiting for an address' out; do sleep 0.05; done
    for address in 10.77.0.20 10.77.0.21; do
        ip address flush dev eth0; ip address add $address/24 dev eth0
        until \"$1\" members 2>/dev/null | grep -q $address; do sleep 0.05; done
    done
    kill -0 $agent
    sed -n 's/.*Cluster Addr: \\([^ ]*\\).*/\\1/p' out
    grep 'Node ID' out | uniq | wc -l";
    assert_eq!(in_a_network(&script, &[&usher().display().to_string()], ""), "10.77.0.20\n10.77.0.21\n1\n");
}
