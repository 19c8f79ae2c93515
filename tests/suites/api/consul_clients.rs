//! Requests and responses of existing Consul clients, in details that the API documentation does not specify.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, TcpStream},
    time::Duration,
};

use serde_json::json;
use usher_platform::system::IS_LINUX;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::{Request, Response},
    poll::eventually,
};

/// The port of the agent's HTTP API.
fn port(agent: &TestAgent) -> u16 {
    let own = agent.get("/v1/agent/self").json();
    u16::try_from(own["DebugConfig"]["HTTPPort"].as_u64().expect("a port")).expect("a port")
}

fn ask(agent: &TestAgent, method: &str, target: &str, body: &str) -> Response {
    agent.http().send(&Request::new(method, target).body(body)).expect("an answer")
}

fn with_header(agent: &TestAgent, target: &str, name: &str, value: &str) -> Response {
    let mut request = Request::new("GET", target);
    request.headers.push((name.to_owned(), value.to_owned()));
    agent.http().send(&request).expect("an answer")
}

#[test]
fn the_version_they_read_is_that_of_the_api() {
    let agent = AgentBuilder::dev().start();
    let own = agent.get("/v1/agent/self").json();
    let version = own["Config"]["Version"].as_str().expect("a version").to_owned();
    let numbers: Vec<u32> = version.split('.').map(|part| part.parse().expect("plain numbers")).collect();
    assert!(numbers >= vec![1, 8, 0], "{version}");
    let build = own["Member"]["Tags"]["build"].as_str().expect("a build");
    assert_eq!(build.split(':').next(), Some(version.as_str()));
    assert_eq!(own["DebugConfig"]["Version"], version.as_str());
    // Clients parse it as a time.
    let date = agent.get("/v1/agent/version").json()["BuildDate"].take();
    assert!(date == own["Config"]["BuildDate"] && date.as_str().is_some_and(|it| it.ends_with("Z")), "{date}");
    // The leader registers the servers shortly after its election.
    eventually("the server as a service", || {
        let consul = agent.get("/v1/catalog/service/consul").json();
        (consul[0]["ServiceMeta"]["version"] == version.as_str()).ok_or(consul)
    });
    let members = agent.cli(&["members"]).out();
    assert!(members.contains(&format!(" {version} ")), "{members}");
    let told = agent.cli(&["version"]).out();
    assert!(told.contains("Usher v") && told.contains(&format!("Consul v{version}")), "{told}");
}

/// An escaped slash is part of the name.
#[test]
#[ignore = "needs time"]
fn what_has_a_name_is_found_and_removed_by_it() {
    let agent = AgentBuilder::dev().start();
    for name in ["probe_http://10.0.0.5:8080/health", "/first", "last/", "a/../b", "..", "50%/?#ü +"] {
        let escaped: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let ok = |method: &str, path: &str, body: &str| {
            let answer = ask(&agent, method, &path.replace(":name", &escaped), body);
            assert_eq!(answer.status, 200, "{method} {path} of {name:?}: {}", answer.text());
            answer
        };
        let service = json!({"ID": name, "Name": name, "Check": {"CheckID": name, "TTL": "1h"}}).to_string();
        ok("PUT", "/v1/agent/service/register", &service);
        assert_eq!(ok("GET", "/v1/agent/service/:name", "").json()["ID"], name);
        ok("PUT", "/v1/agent/check/pass/:name", "");
        ok("PUT", "/v1/agent/service/maintenance/:name?enable=true", "");
        ok("PUT", "/v1/agent/service/maintenance/:name?enable=false", "");
        for path in ["/v1/catalog/service/:name", "/v1/health/service/:name?passing", "/v1/health/checks/:name"] {
            assert_eq!(ok("GET", path, "").json().as_array().map(Vec::len), Some(1), "{path} of {name:?}");
        }
        let query = json!({"Name": name, "Service": {"Service": name}}).to_string();
        ok("POST", "/v1/query", &query);
        assert_eq!(ok("GET", "/v1/query/:name/execute", "").json()["Service"], name);
        ok("PUT", "/v1/agent/check/deregister/:name", "");
        ok("PUT", "/v1/agent/service/deregister/:name", "");

        ok("PUT", "/v1/catalog/register", &json!({"Node": name, "Address": "10.0.0.1"}).to_string());
        assert_eq!(ok("GET", "/v1/catalog/node/:name", "").json()["Node"]["Node"], name);
        let session = ok("PUT", "/v1/session/create", &json!({"Node": name, "NodeChecks": []}).to_string()).json();
        assert_eq!(ok("GET", "/v1/session/node/:name", "").json()[0]["ID"], session["ID"]);
        ok("PUT", "/v1/catalog/deregister", &json!({"Node": name}).to_string());

        ok("PUT", "/v1/kv/:name", "x");
        assert_eq!(ok("GET", "/v1/kv/:name", "").json()[0]["Key"], name);
        ok("DELETE", "/v1/kv/:name", "");
        ok("PUT", "/v1/event/fire/:name", "");

        ok("PUT", "/v1/agent/service/register", &service);
        assert_eq!(agent.cli(&["services", "deregister", &format!("-id={name}")]).code, 0, "{name:?}");
    }
    assert_eq!(agent.get("/v1/agent/services").json(), json!({}));
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!([]));
    for key in ["a//b", "c/../d"] {
        assert_eq!(agent.cli(&["kv", "put", key, "x"]).code, 0);
        assert_eq!(agent.get("/v1/kv/?keys").json(), json!([key]));
        assert_eq!(agent.cli(&["kv", "delete", key]).code, 0);
    }
    // Duplicate slashes of the path itself are still redirected.
    assert_eq!(agent.get("/v1//kv/o//double").status, 301);
}

/// Current versions of the Go client always send their newer fields.
#[test]
fn fields_of_newer_clients_are_taken() {
    let agent = AgentBuilder::dev().start();
    let check = json!({
        "Node": "printer", "CheckID": "up", "Name": "up", "Status": "passing", "ServiceID": "ipp", "ExposedPort": 0,
        "Definition": {
            "Interval": "10s", "Timeout": "5s", "DeregisterCriticalServiceAfter": "0s", "TCP": "10.0.0.9:631",
            "TCPUseTLS": false, "UDP": "", "GRPC": "", "OSService": "", "GRPCUseTLS": false,
        },
    });
    let body = json!({
        "Node": "printer", "Address": "10.0.0.9", "Locality": null, "Checks": null,
        "Service": {"ID": "ipp", "Service": "ipp", "Port": 631}, "Check": check,
    });
    agent.put_ok("/v1/catalog/register", &body);
    agent.put_ok("/v1/txn", &json!([{"Check": {"Verb": "set", "Check": check}}]));
    let query = json!({"Name": "q", "Service": {"Service": "ipp", "Failover": {"Datacenters": null, "Targets": null}}});
    assert_eq!(ask(&agent, "POST", "/v1/query", &query.to_string()).status, 200);
}

#[test]
fn keys_are_imported_as_the_api_tells_them() {
    let agent = AgentBuilder::dev().start();
    let keys = json!([{"Key": "shop/", "Flags": 0, "Value": null, "LockIndex": 0}, {"Key": "shop/a", "Value": "RVVS"}]);
    assert_eq!(agent.cli(&["kv", "import", &keys.to_string()]).code, 0);
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!(["shop/", "shop/a"]));
    assert_eq!(agent.get("/v1/kv/shop/a?raw").text(), "EUR");
}

/// Most clients read the response only after they have sent the whole request.
#[test]
#[ignore = "needs time"]
fn a_body_that_is_too_large_is_answered() {
    let limits = json!({"limits": {"kv_max_value_size": 700_000}});
    let agent = AgentBuilder::dev().config(limits).start();
    let port = port(&agent);
    let large = "x".repeat(20 << 20);
    // A client that stops when it cannot send more, as Python's do.
    let status = |target: &str| {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("connected");
        let head =
            format!("PUT {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", large.len());
        stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(large.as_bytes())).expect("all is sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        answer.split(' ').nth(1).map(str::to_owned)
    };
    for target in ["/v1/kv/a", "/v1/txn", "/v1/agent/service/register", "/v1/catalog/register"] {
        for chunked in [false, true] {
            let request = Request { chunked, ..Request::new("PUT", target).body(large.as_str()) };
            let answer = agent.http().send(&request).unwrap_or_else(|error| panic!("{target} {chunked}: {error}"));
            assert_eq!(answer.status, 413, "{target}");
        }
    }
    for (target, expected) in [("/v1/kv/a", "413"), ("/v1/nosuch", "404"), ("/v1/catalog/nodes", "405")] {
        assert_eq!(status(target).as_deref(), Some(expected), "{target}");
    }
    // A transaction may have the size that a single value may have.
    let value = "QUFB".repeat(150_000);
    let write = |verb: &str| json!([{"KV": {"Verb": verb, "Key": "a", "Value": value}}]).to_string();
    assert_eq!(ask(&agent, "PUT", "/v1/txn", &write("set")).status, 200);
    assert_eq!(ask(&agent, "PUT", "/v1/kv/a", &"x".repeat(700_000)).status, 200);
}

#[test]
fn small_answers_are_as_programs_know_them() {
    let agent = AgentBuilder::dev().config(json!({"ui": false})).start();
    assert_eq!((agent.get("/").status, agent.get("/").text().as_str()), (200, "Consul Agent"));

    let own = agent.get("/v1/agent/self").json();
    let gossip = own["DebugConfig"]["SerfAdvertiseAddrLAN"].as_str().expect("an address");
    assert_eq!(gossip, format!("tcp://127.0.0.1:{}", own["DebugConfig"]["SerfPortLAN"]));
    assert_eq!(own["DebugConfig"]["ConnectEnabled"], false);
    assert_eq!(own["Meta"], json!({"consul-network-segment": ""}));

    agent.put_ok("/v1/agent/service/register", &json!({"Name": "a", "Port": 80}));
    let service = agent.get("/v1/agent/service/a");
    assert_eq!(service.json()["ContentHash"], "c1fa5dd261d1673c");
    assert_eq!(service.header("X-Consul-ContentHash"), Some("c1fa5dd261d1673c"));

    let session = ask(&agent, "PUT", "/v1/session/create", "").json()["ID"].as_str().expect("an id").to_owned();
    let other = agent.get(&format!("/v1/session/info/{}", session.replace('-', "")));
    assert_eq!((other.status, other.text().contains("UUID must be 36 characters")), (500, true));

    let unknown = agent.get("/v1/coordinate/node/nosuch");
    assert_eq!((unknown.status, unknown.index().is_some_and(|index| index > 0)), (404, true));

    for (method, path) in [("GET", "/v1/acl/tokens"), ("PUT", "/v1/acl/bootstrap"), ("PUT", "/v1/agent/token/default")]
    {
        let answer = ask(&agent, method, path, "");
        assert_eq!((answer.status, answer.text().as_str()), (401, "ACL support disabled"), "{path}");
    }
}

#[test]
fn every_metric_has_a_description_whatever_its_prefix() {
    for prefix in ["consul", "dns"] {
        let agent = AgentBuilder::dev().flag(&format!(r#"-hcl=telemetry {{ metrics_prefix = "{prefix}" }}"#)).start();
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Check": {"TTL": "1h"}}));
        agent.dns_answers("web.service.consul A");
        let text = usher_tests::poll::eventually("the query is counted", || {
            let text = agent.get("/v1/agent/metrics?format=prometheus").text().to_string();
            if text.contains("_dns_service_queries{") { Ok(text) } else { Err(text) }
        });
        let names = |start| Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix(start)?.split(' ').next()));
        assert_eq!(names("# HELP "), names("# TYPE "));
        assert!(text.contains("_usher_service_down{") && text.contains("_state_service_instances 2\n"), "{text}");
    }
}

#[test]
fn with_only_passing_a_service_with_warnings_is_down_in_the_metrics() {
    let agent = AgentBuilder::dev().flag("-hcl=dns_config { only_passing = true }").start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Check": {"TTL": "1h", "Status": "warning"}}));
    let reply = agent.get("/v1/agent/metrics?format=prometheus");
    assert!(reply.text().contains("consul_usher_service_down{service=\"web\"} 1"), "{}", reply.text());
}

#[test]
fn metrics_come_in_the_form_that_is_accepted() {
    let agent = AgentBuilder::dev().start();
    for (accepted, prometheus) in [
        ("text/plain", true),
        ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1", true),
        ("application/json, text/plain, */*", false),
        ("*/*", false),
    ] {
        let told = with_header(&agent, "/v1/agent/metrics", "Accept", accepted);
        assert_eq!(told.text().contains("# TYPE consul_runtime_alloc_bytes gauge"), prometheus, "{accepted}");
        let kind = if prometheus { "text/plain" } else { "application/json" };
        assert!(told.header("Content-Type").is_some_and(|it| it.starts_with(kind)), "{accepted}");
    }
}

#[test]
fn lists_of_services_are_filtered() {
    let agent = AgentBuilder::dev().start();
    for (node, rack, service, tag) in [("x", "r1", "web", "v1"), ("y", "r2", "web", "v2"), ("y", "r2", "db", "main")] {
        let body = json!({
            "Node": node, "Address": "10.0.0.1", "NodeMeta": {"rack": rack}, "Service": {"Service": service, "Tags": [tag]},
        });
        agent.put_ok("/v1/catalog/register", &body);
    }
    let listed = |filter: &str| agent.get(&format!("/v1/catalog/services?filter={filter}")).json();
    assert_eq!(listed("NodeMeta.rack==r2"), json!({"db": ["main"], "web": ["v2"]}));
    assert_eq!(listed("ServiceName==web"), json!({"web": ["v1", "v2"]}));
    assert_eq!(listed("v1+in+ServiceTags"), json!({"web": ["v1"]}));
    assert_eq!(listed("ServiceName==none"), json!({}));
    assert_eq!(agent.get("/v1/catalog/services?filter=nosuch==1").status, 500);
}

#[test]
fn an_agent_is_looked_into_where_that_is_allowed() {
    let closed = AgentBuilder::dev().config(json!({"enable_debug": false})).start();
    assert_eq!(closed.get("/debug/pprof/heap").status, 401);
    let open = AgentBuilder::dev().start();
    for (profile, holds) in [
        ("", "heap"),
        ("cmdline", "agent"),
        ("heap", "VmRSS"),
        ("goroutine", "tokio"),
        ("profile?seconds=1", "CPU time within 1 s"),
        ("trace?seconds=1", "The log within 1 s"),
    ] {
        let told = open.get(&format!("/debug/pprof/{profile}"));
        let is_of_linux = ["heap", "goroutine", "profile?seconds=1"].contains(&profile);
        let (status, holds) = if is_of_linux && !IS_LINUX { (501, "not available") } else { (200, holds) };
        assert_eq!((told.status, told.text().contains(holds)), (status, true), "{profile}: {}", told.text());
    }
    assert_eq!(open.get("/debug/pprof/nosuch").status, 404);
}

/// A client that closes its sending side after the request, as `printf ... | nc -N` does.
#[test]
fn who_has_said_everything_is_still_answered() {
    let agent = AgentBuilder::dev().start();
    let port = port(&agent);
    let ask = |path: &str| {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("connected");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").expect("sent");
        stream.shutdown(Shutdown::Write).expect("closed");
        stream
    };
    let read = |mut stream: TcpStream| {
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("an answer");
        text
    };
    assert!(read(ask("/v1/status/leader")).starts_with("HTTP/1.1 200 OK\r\n"));
    let index = agent.get("/v1/kv/?keys").index().expect("an index");
    let waiting = ask(&format!("/v1/kv/a?index={index}&wait=1m"));
    assert_eq!(self::ask(&agent, "PUT", "/v1/kv/a", "x").json(), true);
    let told = read(waiting);
    assert!(told.contains("\"Key\":\"a\"") || told.contains("\"Key\": \"a\""), "{told}");
}

#[test]
fn services_have_the_fields_and_selectors_of_later_versions() {
    let agent = AgentBuilder::dev().start();
    let check = json!({"TCP": "127.0.0.1:1", "Interval": "30s"});
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Datacenter": "dc1", "Check": check}));
    assert_eq!(agent.get("/v1/agent/service/web").json()["Datacenter"], "dc1");
    let service = &agent.get("/v1/health/service/web").json()[0]["Service"];
    let flat = &agent.get("/v1/catalog/service/web").json()[0];
    assert_eq!(
        [&service["Proxy"], &service["Connect"], &flat["ServiceProxy"], &flat["ServiceConnect"]],
        [&json!({}); 4]
    );
    for (filter, count) in [
        ("Service.PeerName!=x", 1),
        ("Service.SocketPath==x", 0),
        ("Checks.Interval==%2230s%22", 1),
        ("Checks.Interval==%2231s%22", 0),
    ] {
        let found = agent.get(&format!("/v1/health/service/web?filter={filter}")).json();
        assert_eq!(found.as_array().unwrap().len(), count, "{filter}");
    }
    agent.put_ok("/v1/catalog/register", &json!({"Node": "other", "Address": "10.0.0.1", "Service": service}));
}

/// Terraform compares what it reads with what it has written, and creates what it finds missing.
#[test]
fn terraform_recognises_unchanged_and_deleted_objects() {
    let root = "11111111-1111-4111-8111-111111111111";
    let acl = json!({"enabled": true, "tokens": {"initial_management": root, "default": root}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    let failover = json!({"NearestN": 0, "Datacenters": null, "Targets": [{"Datacenter": "dc2"}]});
    let query = json!({"Name": "q", "Service": {"Service": "web", "Failover": failover}});
    assert_eq!(agent.http().send(&Request::new("POST", "/v1/query").body(query.to_string())).unwrap().status, 200);
    assert_eq!(agent.get("/v1/query").json()[0]["Service"]["Failover"], failover);
    for kind in ["token", "policy"] {
        let missing = agent.get(&format!("/v1/acl/{kind}/22222222-2222-4222-8222-222222222222"));
        assert_eq!((missing.status, missing.text().contains("ACL not found")), (404, true));
    }
}
