//! Blocking queries: only changes of the requested data end them, and thousands of them cost little.
//!
//! To show without timing that an unrelated change does not end a query, the tests make many such changes and then a
//! related one. The single response must have the index of the related change.

use std::time::Duration;

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::{Connection, Request, Response},
    open_files::require_open_files,
    poll::eventually,
};

/// Wait time of the queries, longer than any of these tests.
const WAIT: &str = "wait=9m";
const SILENCE: Duration = Duration::from_secs(90);

fn register(agent: &TestAgent, node: &str, more: Value) {
    let mut body = json!({"Node": node, "Address": "10.0.0.1"});
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    agent.put_ok("/v1/catalog/register", &body);
}

fn service(name: &str) -> Value {
    json!({"Service": {"Service": name, "Port": 80}})
}

/// Starts a blocking query at the current index. Returns the index and the connection.
fn watch(agent: &TestAgent, target: &str) -> (u64, Connection) {
    let now = agent.get(target).index().unwrap_or_else(|| panic!("{target} has an index"));
    let joint = if target.contains('?') { '&' } else { '?' };
    let request = Request::new("GET", &format!("{target}{joint}index={now}&{WAIT}")).timeout(SILENCE);
    (now, agent.http().open(&request).unwrap())
}

fn answer(connection: Connection) -> Response {
    let response = connection.response().unwrap_or_else(|error| panic!("a blocking query was not answered: {error}"));
    assert_eq!(response.status, 200);
    response
}

/// A blocking query and the change that ends it.
struct BlockingQuery {
    target: &'static str,
    related: fn(&TestAgent),
}

fn critical(agent: &TestAgent) {
    register(agent, "n1", json!({"Check": {"Name": "c", "ServiceID": "web", "Status": "critical"}}));
}

fn another_web(agent: &TestAgent) {
    register(agent, "n2", service("web"));
}

fn a_web_gone(agent: &TestAgent) {
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "n1", "ServiceID": "web"}));
}

const WATCHED: [BlockingQuery; 9] = [
    BlockingQuery { target: "/v1/health/service/web", related: critical },
    BlockingQuery { target: "/v1/health/service/web?passing", related: critical },
    BlockingQuery { target: "/v1/health/service/web", related: another_web },
    BlockingQuery { target: "/v1/health/service/web", related: a_web_gone },
    BlockingQuery { target: "/v1/catalog/service/web", related: another_web },
    BlockingQuery { target: "/v1/catalog/service/web", related: a_web_gone },
    BlockingQuery { target: "/v1/health/checks/web", related: critical },
    BlockingQuery { target: "/v1/catalog/node/n1", related: a_web_gone },
    BlockingQuery { target: "/v1/health/node/n1", related: critical },
];

#[test]
#[ignore = "needs time"]
fn only_what_was_asked_for_wakes_a_query() {
    for BlockingQuery { target, related } in WATCHED {
        let agent = AgentBuilder::dev().start();
        register(&agent, "n1", service("web"));
        register(&agent, "n1", json!({"Check": {"Name": "c", "ServiceID": "web", "Status": "passing"}}));
        let watches: Vec<(u64, Connection)> = (0..20).map(|_| watch(&agent, target)).collect();
        for number in 0..50 {
            let node = format!("other-{number}");
            register(&agent, &node, service("db"));
            register(&agent, &node, json!({"Check": {"Name": "c", "ServiceID": "db", "Status": "critical"}}));
            agent.put_ok("/v1/catalog/deregister", &json!({"Node": node}));
        }
        related(&agent);
        let after = agent.get(target).index().unwrap();
        for (before, connection) in watches {
            let index = answer(connection).index().unwrap();
            assert!(after > before, "{target}: the index grows");
            assert_eq!(index, after, "{target}: woken by the change it waited for, and by that alone");
        }
    }
}

#[test]
fn a_query_for_what_is_not_there_wakes_when_it_comes() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "n1", service("db"));
    let targets = ["/v1/health/service/new", "/v1/catalog/service/new", "/v1/catalog/services", "/v1/catalog/nodes"];
    let watches = targets.map(|target| (target, watch(&agent, target)));
    register(&agent, "n9", service("new"));
    for (target, (before, connection)) in watches {
        let response = answer(connection);
        assert!(response.index().unwrap() > before, "{target}");
        assert!(response.text().contains("n"), "{target}");
        assert!(!response.json().is_null(), "{target}");
    }
}

#[test]
fn a_query_ends_when_its_time_is_over() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "n1", service("web"));
    let index = agent.get("/v1/health/service/web").index().unwrap();
    let response = agent.get(&format!("/v1/health/service/web?index={index}&wait=50ms"));
    assert_eq!((response.status, response.index()), (200, Some(index)));
}

/// Memory limit per query: far above what a waiting query needs, and far below a leaked buffer or task.
const BYTES_A_QUERY: u64 = 64 * 1024;
const QUERIES: usize = 2_000;

#[test]
#[ignore = "needs 8,000 open files"]
#[cfg(target_os = "linux")]
fn thousands_of_waiting_queries_cost_little_and_all_wake() {
    require_open_files(4 * QUERIES as u64);
    let agent = AgentBuilder::dev().config(json!({"limits": {"http_max_conns_per_client": 10_000}})).start();
    register(&agent, "n1", service("web"));
    let before = agent.resident_memory();
    let watches: Vec<Connection> = (0..QUERIES).map(|_| watch(&agent, "/v1/health/service/web").1).collect();
    // When a later request is answered, the agent has read all queries, and no more will follow.
    register(&agent, "elsewhere", service("db"));
    let early = watches.iter().filter(|connection| connection.readable().unwrap()).count();
    assert_eq!(early, 0, "nobody is answered before there is something to tell");
    let each = agent.resident_memory().saturating_sub(before) / QUERIES as u64;
    assert!(each < BYTES_A_QUERY, "{each} bytes for each waiting query");
    another_web(&agent);
    for connection in watches {
        assert_eq!(answer(connection).json().as_array().map(Vec::len), Some(2));
    }
    assert_eq!(agent.dns_answers("web.service.consul A").len(), 1, "both are at the same address");
}

#[test]
fn one_client_has_so_many_connections_and_no_more() {
    let agent = AgentBuilder::dev().config(json!({"limits": {"http_max_conns_per_client": 10}})).start();
    let mut open = Vec::new();
    eventually("a connection is refused", || {
        // One of them may be refused, too, while the agent has not noticed the end of a former one.
        open.push(agent.http().connect(SILENCE).unwrap());
        match agent.http().get("/v1/status/leader") {
            _ if open.len() < 10 => Err(None),
            Ok(response) if response.status != 429 => Err(Some(response.status)),
            _ => Ok(()),
        }
    });
    assert!(open.len() < 30, "{} connections were accepted", open.len());
    drop(open);
    eventually("room again", || agent.http().get("/v1/status/leader"));
}

/// Gateways read the instances again when one of these has a new index.
#[test]
fn lists_of_services_and_checks_wake_when_an_instance_comes_moves_or_goes() {
    let agent = AgentBuilder::dev().start();
    let second = |port: u16| json!({"Service": {"ID": "web2", "Service": "web", "Port": port}});
    register(&agent, "n1", service("web"));
    let of_catalog = [
        "/v1/catalog/services",
        "/v1/catalog/services?filter=ServicePort==81",
        "/v1/health/state/any",
        "/v1/health/state/critical",
    ];
    let all = [&of_catalog[..], &["/v1/health/checks/web", "/v1/health/node/n1"]].concat();
    let wakes = |targets: &[&str], change: &dyn Fn()| {
        let watches: Vec<_> = targets.iter().map(|target| (target, watch(&agent, target))).collect();
        change();
        for (target, (before, connection)) in watches {
            assert!(agent.get(target).index().unwrap() > before, "{target}");
            assert!(answer(connection).index().unwrap() > before, "{target}");
        }
    };
    wakes(&all, &|| register(&agent, "n1", second(80)));
    wakes(&of_catalog, &|| register(&agent, "n1", second(81)));
    wakes(&of_catalog, &|| register(&agent, "n1", json!({"Address": "10.0.0.2"})));

    let indexes = || [of_catalog[0], all[4], all[5]].map(|target| agent.get(target).index());
    let before = indexes();
    register(&agent, "n1", json!({"Address": "10.0.0.2", "Service": second(81)["Service"]}));
    assert_eq!(indexes(), before, "nothing has changed");
    wakes(&all, &|| agent.put_ok("/v1/catalog/deregister", &json!({"Node": "n1", "ServiceID": "web2"})));
}

/// After a restart of `agent -dev`, or on a rebuilt cluster, the change may come before the client does.
#[test]
fn an_index_from_another_history_ends_the_wait() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "a", service("web"));
    let current = agent.get("/v1/health/service/web").index().unwrap();
    register(&agent, "b", service("db"));
    let queries = [format!("index={}", current + 1), "index=5000&stale".to_owned()].map(|query| {
        let request = Request::new("GET", &format!("/v1/health/service/web?{query}&{WAIT}"));
        agent.http().open(&request.timeout(SILENCE)).unwrap()
    });
    assert_eq!(queries.map(|query| answer(query).index()), [Some(current); 2]);
}

/// Spring Cloud Consul watches prefixes in turn, and keeps the first index of an empty one.
#[test]
fn an_empty_prefix_follows_its_folder() {
    let agent = AgentBuilder::dev().start();
    let write = |key: &str, value: u8| {
        agent.put_ok(&format!("/v1/kv/{key}"), &json!(value));
        agent.get(&format!("/v1/kv/{key}")).index()
    };
    write("config/stock/pool", 1);
    let (first, empty) = watch(&agent, "/v1/kv/config/application/?recurse");
    let unrelated =
        ["config/stock/", "jobs/", "other/orders/"].map(|it| (it, watch(&agent, &format!("/v1/kv/{it}?recurse")).1));
    let changed = write("config/orders/pool", 1);
    let response = empty.response().unwrap();
    assert_eq!((response.status, response.index()), (404, changed));
    assert_eq!(agent.get(&format!("/v1/kv/config/application/?recurse&index={first}&{WAIT}")).index(), changed);
    for (prefix, query) in unrelated {
        let changed = write(&format!("{prefix}pool"), 2);
        assert_eq!(answer(query).index(), changed, "{prefix}");
    }
}
