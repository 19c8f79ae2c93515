//! The pages show what DNS and the status report say, and offer only what works. These tests need no browser.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpStream,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::Request,
    poll::{MAX_WAIT, eventually},
};

/// Waits until a page has all of the first texts, and none of the others.
#[track_caller]
fn expect(agent: &TestAgent, path: &str, present: &[&str], absent: &[&str]) {
    eventually(&format!("{path} with {present:?}, without {absent:?}"), || {
        let page = agent.get(&format!("/ui/{path}")).text();
        (present.iter().all(|it| page.contains(it)) && !absent.iter().any(|it| page.contains(it))).ok_or(page)
    });
}

fn start_with(services: &[Value]) -> TestAgent {
    let agent = AgentBuilder::dev().config(json!({"node_name": "one"})).start();
    services.iter().for_each(|service| agent.put_ok("/v1/agent/service/register", service));
    agent
}

#[test]
fn addresses_and_names_are_those_of_dns() {
    let tagged = json!({"lan_ipv4": {"Address": "10.0.0.2"}, "lan_ipv6": {"Address": "fd00::2"}});
    let agent = start_with(&[
        json!({"Name": "web", "Tags": ["v1"], "Address": "10.0.0.1", "Port": 80, "TaggedAddresses": tagged}),
        json!({"Name": "alias", "Address": "gone.service.consul"}),
        json!({"Name": "v1.web"}),
        json!({"Name": "v2.web"}),
        json!({"Name": "a b"}),
    ]);
    for page in ["dc1/services/web", "dc1/nodes/one"] {
        expect(&agent, page, &["10.0.0.2:80", "[fd00::2]:80"], &["10.0.0.1:80"]);
    }
    expect(&agent, "names?name=web.service.consul&type=AAAA", &["[fd00::2]:80"], &["10.0.0.1"]);
    expect(&agent, "dc1/services/alias", &[">down<", "is a name that DNS does not resolve"], &[]);
    expect(&agent, "dc1/services", &["1 problem", "is a name that DNS does not resolve"], &[]);
    expect(&agent, "names?name=alias.service.consul&type=A", &["left out"], &[">returned<"]);
    for name in ["v1.web", "a%20b"] {
        expect(&agent, &format!("dc1/services/{name}"), &[">not in DNS<"], &["dig @", ">healthy<", ".instance.consul"]);
    }
    expect(&agent, "dc1/services/v2.web", &["dig @", ">healthy<"], &[]);
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "gone"}));
    expect(&agent, "dc1/services/alias", &[">healthy<"], &[]);
    agent.put_ok("/v1/catalog/register", &json!({"Node": "printer", "Address": "10.0.0.9"}));
    expect(&agent, "dc1/nodes/printer", &[">no agent<"], &[]);
}

#[test]
fn a_link_leads_to_exactly_its_service() {
    let agent = start_with(&[json!({"Name": "web"}), json!({"Name": "web/"})]);
    expect(&agent, "dc1/services/web%2F", &["<h1>web/</h1>"], &[]);
    for name in ["web%2Fadmin", "web/admin", "web%2Finstances"] {
        assert_eq!(agent.get(&format!("/ui/dc1/services/{name}")).status, 404, "{name}");
    }
}

#[test]
fn a_button_is_offered_only_where_it_works() {
    let agent = start_with(&[json!({"Name": "web"})]);
    agent.put_ok("/v1/catalog/register", &json!({"Node": "rack", "Address": "10.0.0.1", "Service": {"Service": "db"}}));
    let [drain, resume, remove] = ["drain", "resume", "remove"].map(|action| format!("value=\"{action}\""));
    expect(&agent, "dc1/services/consul", &["The leader manages"], &[&drain, &remove]);
    expect(&agent, "dc1/services/db", &["its node has none", &remove], &[&drain]);
    expect(&agent, "dc1/services/web?from=dc2", &["an agent in its datacenter"], &[&drain, &remove]);
    expect(&agent, "dc1/services/web", &["registered", &drain], &[]);
    agent.put_ok("/v1/agent/maintenance?enable=true", &Value::Null);
    expect(&agent, "dc1/services/web", &[" → <span class=\"status paused\">maintenance"], &[&resume]);
    expect(&agent, "dc1/nodes/one", &[&resume], &[]);
    agent.put_ok("/v1/agent/maintenance?enable=false", &Value::Null);
    expect(&agent, "dc1/services/web", &[">maintenance</span> → "], &[">critical<"]);
    assert_eq!(agent.cli(&["services", "drain", "-id=web"]).code, 0);
    expect(&agent, "dc1/nodes/one", &[">draining<"], &[]);
    expect(&agent, "dc1/services/web", &["DNS still returns it"], &[]);
}

#[test]
fn the_cache_is_sorted_before_it_is_cut_and_a_search_begins_with_the_exact_match() {
    let agent = start_with(&[json!({"Name": "zz", "Check": {"TTL": "1h"}}), json!({"Name": "db"})]);
    for batch in 0..5 {
        let set = |number| {
            let service = json!({"Service": format!("a{batch}-{number}-db")});
            json!({"Service": {"Verb": "set", "Node": "rack", "Service": service}})
        };
        agent.put_ok("/v1/catalog/register", &json!({"Node": "rack", "Address": "10.0.0.1"}));
        agent.put_ok("/v1/txn", &(0..101).map(set).collect());
    }
    expect(&agent, "agent", &["<tbody><tr data-key=\"zz\"", "508 services", "Page 1 of 2"], &[]);
    for search in ["db", "DB", "db.service.consul"] {
        expect(
            &agent,
            &format!("dc1/services?filter={search}"),
            &["<tbody><tr data-key=\"db\"", "506 of 508", "autofocus>db<"],
            &[],
        );
    }
    ["db", "db.service.consul"].into_iter().for_each(|key| agent.put_ok(&format!("/v1/kv/{key}"), &Value::Null));
    expect(&agent, "dc1/kv?filter=db.service.consul", &["1 matching key"], &[]);
    expect(&agent, "dc1/nodes?filter=rack.node.consul", &["1 of 2 nodes"], &[]);
}

#[test]
fn semaphores_and_queries_show_who_holds_what_and_which_rules_apply() {
    let agent = start_with(&[]);
    let flags = 0xe0f6_9a2b_aa41_4de0_u64;
    let [a, b, _] = ["a", "b", "c"].map(|name| {
        let id = agent.put("/v1/session/create", &json!({"Name": name})).json()["ID"].as_str().unwrap().to_owned();
        agent.put_ok(&format!("/v1/kv/job/{id}?acquire={id}&flags={flags}"), &Value::Null);
        id
    });
    agent.put_ok(&format!("/v1/kv/job/.lock?flags={flags}"), &json!({"Limit": 2, "Holders": {a: true, b: true}}));
    for path in ["kv/job%2F", "sessions"] {
        let page = agent.get(&format!("/ui/dc1/{path}")).text();
        assert_eq!([">holds a slot<", ">waits for a slot<"].map(|label| page.matches(label).count()), [2, 1], "{page}");
    }
    let [a, b, c] = ["a", "b", "c"].map(|name| format!("session &quot;{name}&quot; on one"));
    expect(&agent, "dc1/kv/job%2F.lock", &["2 of 2 slots taken", &a, &b], &[&c]);
    expect(&agent, "dc1/kv/job%2F", &["This removes 4 keys"], &[]);

    let service = json!({"Service": "${name.suffix}", "IgnoreCheckIDs": ["disk"], "Failover": {"NearestN": 2, "Datacenters": ["far"]}});
    let query = json!({"Name": "geo-", "Template": {"Type": "name_prefix_match"}, "Service": service});
    agent.http().send(&Request::new("POST", "/v1/query").body(query.to_string())).unwrap();
    expect(
        &agent,
        "dc1/queries",
        &["ignoring the checks", "the nearest 2 datacenters, then far"],
        &["names?name", "/services/"],
    );
}

#[test]
fn a_login_shows_what_its_token_may_read_and_its_stream_ends_with_it() {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "root"}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).spawn();
    eventually("the first token", || match agent.http().put("/v1/kv/secret?token=root", &json!("hunter1")) {
        Ok(done) if done.status == 200 => Ok(()),
        other => Err(other),
    });
    let team = agent.put("/v1/acl/token?token=root", &json!({"ServiceIdentities": [{"ServiceName": "web"}]})).json();
    let team = team["SecretID"].as_str().unwrap();
    expect(&agent, &format!("dc1/sessions?token={team}"), &["no sessions that this token may read"], &[]);
    expect(&agent, &format!("dc1/kv/secret?token={team}"), &["Not allowed"], &["Log in", "hunter"]);
    expect(&agent, &format!("names?name=web.service.consul&token={team}"), &["Answer of this agent"], &[]);
    let rules = r#"session_prefix "" { policy = "read" } key "a/hidden" { policy = "deny" } key_prefix "a/" { policy = "write" }"#;
    agent.put_ok("/v1/acl/policy?token=root", &json!({"Name": "a", "Rules": rules}));
    let writer = agent.put("/v1/acl/token?token=root", &json!({"Policies": [{"Name": "a"}]})).json();
    let writer = writer["SecretID"].as_str().unwrap();
    let session = eventually("a session", || {
        let created = agent.put("/v1/session/create?token=root", &json!({"NodeChecks": [], "Checks": []}));
        if created.status == 200 { Ok(created.json()["ID"].as_str().unwrap().to_owned()) } else { Err(created.text()) }
    });
    for key in ["hidden", "shown"] {
        agent.put_ok(&format!("/v1/kv/a/{key}?acquire={session}&token=root"), &Value::Null);
    }
    expect(&agent, &format!("dc1/sessions?token={writer}"), &["a/shown"], &["a/hidden"]);
    expect(&agent, &format!("dc1/kv/a%2F?token={writer}"), &["New key"], &["Remove folder"]);
    expect(&agent, "dc1/kv/secret", &["Not allowed", "name=\"token\""], &["hunter"]);
    assert_eq!(agent.get("/ui/dc1/kv/secret?token=root").header("cache-control"), Some("no-store"));

    let submit = |token: &str, cookie: &str| {
        let mut request = Request::new("POST", "/ui/login").body(format!("token={token}"));
        request
            .headers
            .extend([("Cookie", cookie), ("X-Usher", "page")].map(|(name, value)| (name.into(), value.into())));
        agent.http().send(&request).unwrap().header("set-cookie").unwrap().split(';').next().unwrap().to_owned()
    };
    // The stream also ends if the login has the agent's default token.
    agent.put_ok("/v1/agent/token/default?token=root", &json!({"Token": "root"}));
    let cookie = submit("root", "");
    let mut stream = TcpStream::connect(("127.0.0.1", agent.ports.http)).unwrap();
    stream.set_read_timeout(Some(MAX_WAIT)).unwrap();
    write!(stream, "GET /ui/live?path=/ui/dc1/kv/secret HTTP/1.0\r\nCookie: {cookie}\r\nX-Usher: page\r\n\r\n")
        .unwrap();
    let mut events = BufReader::new(stream).lines().map(Result::unwrap).filter(|line| line.starts_with("data:"));
    assert!(events.next().unwrap().contains("hunter1"));
    submit("", &cookie);
    agent.put_ok("/v1/kv/secret?token=root", &json!("hunter2"));
    let rest: Vec<_> = events.inspect(|event| assert!(!event.contains("hunter2"))).collect();
    assert!(rest.last().unwrap().contains("the login has ended"), "{rest:?}");
}

#[test]
#[cfg(target_os = "linux")]
fn without_a_leader_the_nodes_have_the_states_of_the_status_report() {
    let mut cluster = usher_tests::cluster::TestCluster::loopback().with(json!({"ui": true})).servers(2).clients(1);
    cluster.wait_until_formed();
    cluster["c1"].register("web", 80);
    cluster["s1"].wait_for_service("web", &["c1"]);
    ["s2", "c1"].into_iter().for_each(|host| cluster[host].kill());
    eventually("two failed hosts", || {
        let page = cluster["s1"].try_get("/ui/dc1/nodes")?.text();
        (page.matches("status dead").count() == 2 && page.contains("data-behind")).ok_or(page)
    });
    let page = cluster["s1"].try_get("/ui/dc1/services/web").unwrap().text();
    assert!(page.contains("its agent, which is down") && !page.contains("value=\"drain\""), "{page}");
}

#[test]
fn an_alias_is_not_judged_by_the_dns_token_of_the_server_that_renders_the_page() {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "root"}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).spawn();
    for service in [json!({"Name": "db"}), json!({"Name": "alias", "Address": "db.service.consul"})] {
        eventually("the first token", || match agent.http().put("/v1/agent/service/register?token=root", &service) {
            Ok(done) if done.status == 200 => Ok(()),
            other => Err(other),
        });
    }
    expect(&agent, "dc1/services/alias?token=root", &[">healthy<"], &[]);
}
