//! The UI as HTML: its contents, its paths, and the escaping of user data.

use serde_json::{Value, json};
#[cfg(target_os = "linux")]
use usher_tests::cluster::{ClusterHost, HostRole, TestCluster};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    http::{Request, Response},
    poll::eventually,
};

/// A name that would run as a script if it were not escaped.
const SCRIPT: &str = "<script>alert(1)</script>";

fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

fn page(agent: &TestAgent, path: &str) -> String {
    let response = agent.get(path);
    assert_eq!(response.status, 200, "{path}");
    let policy = response.header("content-security-policy").unwrap_or_default().to_owned();
    assert!(
        policy.starts_with("default-src 'none'; script-src 'self'") && !policy.contains("unsafe"),
        "{path}: {policy}"
    );
    text(&response)
}

fn text(response: &Response) -> String {
    response.text()
}

fn has(page: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(page.contains(part), "{part} is not in\n{page}"));
}

#[test]
fn a_reader_finds_a_broken_service_and_why_it_is_not_answered() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "one"})).start();
    for (id, status) in [("w1", "passing"), ("w2", "critical")] {
        let check = json!({"TTL": "1h", "Status": status, "Name": "answers", "Notes": "see the runbook"});
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": id, "Port": 80, "Check": check}));
    }
    assert_eq!(agent.get("/").header("location"), Some("/ui/"));
    assert_eq!(agent.get("/ui/").header("location"), Some("/ui/dc1/services"));
    eventually("both instances", || match page(&agent, "/ui/dc1/services?status=critical") {
        broken if broken.contains(">web</a>") => Ok(()),
        broken => Err(broken),
    });
    has(
        &page(&agent, "/ui/dc1/services/web"),
        &["2 instances", "w2", "critical", "see the runbook", "web.service.consul SRV"],
    );
    let why = page(&agent, "/ui/names?name=web.service.consul&type=SRV");
    has(&why, &["left out", "critical: check", "one.node.dc1.consul."]);
    has(&page(&agent, "/ui/dc1/nodes/one"), &["127.0.0.1", "Agent alive and reachable", ">web</a>"]);
    has(&page(&agent, "/ui/dc1/overview/server-status"), &["leader"]);
    assert_eq!(agent.get("/ui/dc1/services/nobody").status, 404);
    assert_eq!(agent.get("/ui/dc9/services").status, 404);
}

/// Waits until the first page of a host has all these parts.
#[cfg(target_os = "linux")]
fn wait_for_problems(host: &ClusterHost, parts: &[&str]) {
    eventually(&format!("{parts:?}"), || {
        let page = host.try_get("/ui/dc1/services")?.text();
        parts.iter().all(|part| page.contains(part)).ok_or(page)
    });
}

const NO_PROBLEMS: &str = ">No problems<";

#[test]
#[cfg(target_os = "linux")]
fn definitions_that_a_client_agent_left_out_are_problems_until_they_are_mended() {
    let mut cluster =
        TestCluster::loopback().with(json!({"ui": true, "dns_config": {"only_passing": true}})).servers(1);
    cluster.add("c1", HostRole::Client, json!({"services": [{"port": 81}, {"name": "web", "port": 80}]}));
    cluster.wait_until_formed();
    let problem = ["Host c1 left out an invalid definition", "nodes/c1\"", "service number 1: Missing service name"];
    for host in ["s1", "c1"] {
        wait_for_problems(&cluster[host], &problem);
    }
    cluster["s1"].wait_for_answer("web.service.consul A", &[&cluster.address("c1").to_string()]);
    cluster["c1"].reload_with(json!({"services": [{"name": "web", "port": 80}]}));
    wait_for_problems(&cluster["s1"], &[NO_PROBLEMS]);
}

/// Only the agent's own token may write the node, and only a reader of the node sees its problems.
#[test]
fn definitions_that_were_left_out_follow_access_control() {
    let secret = "11111111-2222-4333-8444-555555555555";
    let tokens = json!({"initial_management": secret, "agent": secret});
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    let agent = AgentBuilder::dev().config(json!({"acl": acl, "services": [{"port": 81}]})).spawn();
    let page = |query: &str| agent.http().get(&format!("/ui/dc1/services{query}")).map(|response| response.text());
    eventually("the problem", || match page(&format!("?token={secret}")) {
        Ok(page) if page.contains("left out an invalid definition") => Ok(()),
        other => Err(other),
    });
    let rules = json!({"Name": "services", "Rules": "service_prefix \"\" { policy = \"read\" }"});
    agent.put_ok(&format!("/v1/acl/policy?token={secret}"), &rules);
    let reader =
        agent.put(&format!("/v1/acl/token?token={secret}"), &json!({"Policies": [{"Name": "services"}]})).json();
    has(&page(&format!("?token={}", reader["SecretID"].as_str().unwrap())).unwrap(), &[">Status unknown<"]);
}

#[test]
#[cfg(target_os = "linux")]
fn a_server_that_went_is_a_problem() {
    let settings = json!({"ui": true, "autopilot": {"cleanup_dead_servers": false}});
    let mut cluster = TestCluster::loopback().with(settings).servers(3);
    cluster.wait_until_formed();
    let (leader, follower) = cluster.wait_for_roles();
    wait_for_problems(&cluster[&leader], &[NO_PROBLEMS]);
    cluster[&follower].kill();
    let parts = [format!("Host {follower} does not respond"), ">1 failed<".to_owned()];
    // Under load the leader may change.
    eventually("the host", || {
        let page = cluster[&cluster.try_leader()?].try_get("/ui/dc1/services")?.text();
        parts.iter().all(|part| page.contains(part)).ok_or(page)
    });
    let survivor = ["s1", "s2", "s3"].into_iter().find(|name| **name != leader && **name != follower).unwrap();
    cluster[survivor].kill();
    let overview =
        eventually("the loss of the majority", || match cluster[&leader].try_get("/ui/dc1/overview")?.text() {
            page if page.contains("The servers have had no leader") => Ok(page),
            page => Err(page),
        });
    assert!(!overview.contains("can fail") && !overview.contains("<td>leader</td>"), "{overview}");
}

#[test]
fn each_service_shows_its_last_hour() {
    let agent = AgentBuilder::dev().start();
    for name in ["web", "db"] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": name, "Port": 80, "Tags": ["v1"]}));
    }
    for question in ["web.service.consul A", "v1.web.service.consul SRV", "_web._tcp.service.consul SRV"] {
        eventually("an answer", || if agent.dns_answers(question).is_empty() { Err(question) } else { Ok(()) });
    }
    let row = |page: &str, name: &str| {
        page.split("<tr ").find(|row| row.starts_with(&format!("data-key=\"{name}\""))).unwrap().to_owned()
    };
    eventually("the queries for all names of web", || {
        let page = page(&agent, "/ui/dc1/services");
        let (web, db) = (row(&page, "web"), row(&page, "db"));
        let queries = |row: &str| row.rsplit("\"number\">").next()?.split('<').next()?.parse::<u32>().ok();
        let is_counted = queries(&web) >= Some(3) && web.contains("Queries by minute") && queries(&db) == Some(0);
        (is_counted && web.contains("Healthy instances over time, at least 1")).ok_or(web + &db)
    });
    // The history reads the catalog's changes ten times a second.
    eventually("the registration in the history", || match page(&agent, "/ui/dc1/services/web") {
        page if page.contains("registered") => Ok(()),
        page => Err(page),
    });
    let instances_history_and_clients = ["1 instance", "registered", "<h2>Clients</h2>", "Queries by minute"];
    has(&page(&agent, "/ui/dc1/services/web"), &instances_history_and_clients);
    agent.put_ok("/v1/agent/service/deregister/web", &json!(null));
    eventually("the past of a service that is gone", || match agent.get("/ui/dc1/services/web") {
        gone if gone.status == 404 && gone.text().contains("deregistered") => Ok(()),
        other => Err(other.text()),
    });
}

#[test]
fn bookmarks_of_consul_lead_to_the_same_things() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "one"})).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web"}));
    agent.put("/v1/kv/config/web/port", &json!(8080));
    for (path, title) in [
        ("/ui/dc1", "Services"),
        ("/ui/dc1/services?filter=web&status=passing", "Services"),
        ("/ui/dc1/services/web/instances", "web"),
        ("/ui/dc1/services/web/instances/one/web/health-checks", "web"),
        ("/ui/dc1/nodes", "Nodes"),
        ("/ui/dc1/nodes/one/service-instances", "one"),
        ("/ui/dc1/kv", "Keys"),
        ("/ui/dc1/kv/config/web/", "config/web/"),
        ("/ui/dc1/kv/config/web/port/edit", "config/web/port"),
        ("/ui/dc1/overview/server-status", "Cluster"),
    ] {
        has(&page(&agent, path), &[&format!("<h1>{title}</h1>")]);
    }
}

#[test]
fn a_key_with_the_name_of_a_folder_does_not_hide_it() {
    let agent = AgentBuilder::dev().start();
    agent.put("/v1/kv/config/", &json!("of the directory"));
    agent.put("/v1/kv/config/currency", &json!("euro"));
    has(&page(&agent, "/ui/dc1/kv/config%2F"), &["currency", "/ui/dc1/kv/config%2F/edit"]);
    has(&page(&agent, "/ui/dc1/kv/config%2F/edit"), &["of the directory"]);
}

#[test]
fn what_users_registered_stays_text_on_every_page() {
    let agent = AgentBuilder::dev().config(json!({"node_meta": {"a": SCRIPT}, "node_name": "one"})).start();
    let service = json!({"Name": SCRIPT, "ID": SCRIPT, "Tags": [SCRIPT], "Meta": {"a": SCRIPT}, "Port": 80,
        "Check": {"TTL": "1h", "Name": SCRIPT, "Notes": SCRIPT, "Status": "critical"}});
    agent.put_ok("/v1/agent/service/register", &service);
    let name = encoded(SCRIPT);
    agent.put(&format!("/v1/kv/{name}"), &json!(SCRIPT));
    agent.put_ok("/v1/session/create", &json!({"Name": SCRIPT}));
    agent.put_ok(&format!("/v1/event/fire/{name}"), &json!(SCRIPT));
    let query = json!({"Name": SCRIPT, "Service": {"Service": SCRIPT, "Tags": [SCRIPT]}}).to_string();
    agent.http().send(&Request::new("POST", "/v1/query").body(query)).unwrap();
    agent.dns("<script>alert(1)</script>.service.consul A");
    for path in [
        "/ui/dc1/services".to_owned(),
        format!("/ui/dc1/services?filter={name}&sort={name}&status={name}"),
        format!("/ui/dc1/services/{name}"),
        "/ui/dc1/nodes/one".to_owned(),
        format!("/ui/dc1/nodes?filter={name}"),
        "/ui/dc1/kv".to_owned(),
        format!("/ui/dc1/kv?filter={name}"),
        "/ui/agent".to_owned(),
        "/ui/dc1/queries".to_owned(),
        "/ui/dc1/sessions".to_owned(),
        "/ui/events".to_owned(),
        "/ui/names".to_owned(),
        format!("/ui/dc1/kv/{name}"),
        format!("/ui/names?name={name}.service.consul&type={name}"),
    ] {
        let page = page(&agent, &path);
        assert!(!page.contains("<script>"), "{path}:\n{page}");
        assert!(page.contains("&lt;script&gt;"), "{path}:\n{page}");
    }
    assert!(!page(&agent, &format!("/ui/dc1/services/{name}")).contains("dig @"), "no command to paste has the name");
    for path in
        [format!("/ui/{name}/services"), format!("/ui/dc1/services/{name}/{name}x"), format!("/ui/dc1/nodes/{name}")]
    {
        assert!(!text(&agent.get(&path)).contains("<script>"), "{path}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_client_agent_has_the_page_where_its_own_settings_say() {
    let mut cluster = TestCluster::loopback().servers(1);
    cluster.add("c1", HostRole::Client, json!({"ui": true, "ui_content_path": "tools"}));
    cluster.wait_until_formed();
    let get = |host: &str, path: &str| cluster[host].http().get(path).unwrap();
    assert_eq!(get("s1", "/ui/").status, 404, "it is off where nobody asks for it");
    has(&text(&get("s1", "/ui/")), &["-ui", "ui = true"]);
    assert_eq!(text(&get("s1", "/")), "Consul Agent");
    assert_eq!(get("c1", "/").header("location"), Some("/tools/"));
    assert_eq!(get("c1", "/ui/dc1/nodes").status, 404);
    eventually("the server's catalog", || {
        let page = text(&get("c1", "/tools/dc1/nodes"));
        let parts = [
            "href=\"/tools/dc1/nodes/s1\"",
            "href=\"/tools/dc1/nodes/c1\"",
            "/tools/assets/style.css",
            "Agent <b>c1</b>",
        ];
        parts.iter().all(|part| page.contains(part)).ok_or(page)
    });
    assert_eq!(get("c1", "/tools/").header("location"), Some("/tools/dc1/services"));
    assert_eq!(get("c1", "/tools/assets/style.css").header("content-type"), Some("text/css; charset=utf-8"));
    let _: Value = get("c1", "/v1/internal/ui/nodes").json();
}

#[test]
fn hosts_have_the_version_of_usher() {
    let agent = AgentBuilder::dev().start();
    let version: Value = serde_json::from_str(&agent.cli(&["version", "-format=json"]).out()).unwrap();
    has(&page(&agent, "/ui/dc1/overview"), &[&format!("<td>{}</td>", version["Version"].as_str().unwrap())]);
}

#[test]
fn keys_are_found_below_a_folder() {
    let agent = AgentBuilder::dev().start();
    for key in ["app/web/Port", "app/web/host", "other/port"] {
        agent.put(&format!("/v1/kv/{key}"), &json!(1));
    }
    let found = page(&agent, "/ui/dc1/kv/app%2F?filter=port");
    assert!(found.contains(">web/Port</a>") && !found.contains("host</a>") && !found.contains("other/"), "{found}");
}

#[test]
fn a_button_on_the_page_of_another_datacenter_changes_nothing_in_this_one() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "one"})).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web"}));
    let order = json!({"Node": "one", "ServiceID": "web", "Do": "remove"});
    assert_eq!(agent.put("/v1/internal/ui/order?dc=dc2", &order).status, 409);
    assert!(agent.get("/v1/agent/services").json().get("web").is_some());
    agent.put_ok("/v1/internal/ui/order?dc=dc1", &order);
}

/// The session cookie is sent only over TLS if it was set over TLS.
#[test]
fn who_logs_in_over_tls_is_not_known_without() {
    let agent = AgentBuilder::dev().start();
    let cookie = |scheme: &str| {
        let origin = format!("{scheme}://127.0.0.1:{}", agent.ports.http);
        let mut request = Request::new("POST", "/ui/login").body("token=");
        request.headers.push(("Origin".to_owned(), origin));
        let response = agent.http().send(&request).unwrap();
        assert_eq!(response.status, 303, "{}", response.text());
        response.header("set-cookie").unwrap().to_owned()
    };
    assert!(cookie("https").contains("; Secure"));
    assert!(!cookie("http").contains("; Secure"));
}

#[test]
fn services_and_instances_are_found_by_address() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Address": "10.1.2.3", "Port": 80}));
    for page in ["services", "services/web"] {
        for (filter, is_found) in [("10.1.2.3", true), ("10.1.2.3:80", true), ("10.1.2.3:81", false)] {
            let text = agent.get(&format!("/ui/dc1/{page}?filter={filter}")).text();
            assert_eq!(text.contains(" matches."), !is_found, "{page} {filter}");
        }
    }
}

#[test]
fn a_page_offers_and_claims_only_what_its_token_allows() {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "root"}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).spawn();
    let check = json!({"TTL": "1h", "Status": "critical"});
    let service = json!({"Name": "web", "Tags": ["blue"], "Check": check});
    eventually("the first token", || match agent.http().put("/v1/agent/service/register?token=root", &service) {
        Ok(done) if done.status == 200 => Ok(()),
        other => Err(other),
    });
    agent.put_ok("/v1/kv/secret?token=root", &json!(1));
    let reader = json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]});
    let reader = agent.put("/v1/acl/token?token=root", &reader).json()["SecretID"].as_str().unwrap().to_owned();
    let page = |path: &str, token: &str| agent.get(&format!("/ui/dc1/{path}?token={token}")).text();

    for control in ["value=\"drain\"", "value=\"maintain\"", "value=\"remove\"", "data-traffic"] {
        assert!(page("services/web", "root").contains(control), "{control}");
        assert!(!page("services/web", &reader).contains(control), "{control}");
    }
    let shown = page("services/web", &reader);
    assert!(shown.split("</summary>").next().unwrap().contains(">blue<"), "a failing instance has its tags: {shown}");
    assert!(page("kv/", &reader).contains("no keys here that this token may read"));
    assert!(page("kv/empty/", "root").contains("There are no keys here.<"));
    assert!(page("kv/", "root").contains("New key") && !page("kv/", &reader).contains("New key"));

    let instance =
        json!({"instance": {"instanceId": "i1", "app": "SHOP", "hostName": "10.0.0.1", "ipAddr": "10.0.0.1"}});
    let mut request = Request::new("POST", "/eureka/apps/SHOP?token=root").body(instance.to_string());
    request.headers.push(("Content-Type".to_owned(), "application/json".to_owned()));
    assert_eq!(agent.http().send(&request).unwrap().status, 204);
    let owner = agent.put("/v1/acl/token?token=root", &json!({"ServiceIdentities": [{"ServiceName": "shop"}]})).json();
    let as_owner = page("services/shop", owner["SecretID"].as_str().unwrap());
    assert!(as_owner.contains("value=\"drain\"") && !as_owner.contains("value=\"remove\""), "{as_owner}");
    assert!(!page("services/shop", &reader).contains("value=\"drain\""));
}

#[test]
fn the_warning_before_a_removal_counts_only_instances_in_service() {
    let agent = AgentBuilder::dev().start();
    for (id, tag) in [("a", "v1"), ("b", "v2"), ("c", "v2")] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "shop", "ID": id, "Tags": [tag]}));
    }
    let expect = |command: &str, id: &str, effect: &str| {
        assert_eq!(agent.cli(&command.split(' ').collect::<Vec<_>>()).code, 0);
        eventually(&format!("after {command}: {effect}"), || {
            let page = agent.get("/ui/dc1/services/shop").text();
            page.contains(&format!("data-id=\"{id}\" data-effect=\"{effect}")).ok_or(page)
        });
    };
    expect("services drain -id=c", "a", "One other healthy instance");
    expect("services drain -id=c -off", "a", "2 other healthy instances");
    expect("services traffic shop v2=0", "a", "No other instance");
    expect("maint -enable -service=a", "b", "No other instance");
    expect("services traffic shop -off", "b", "One other healthy instance");
    expect("services drain -id=b", "c", "No other instance");
    expect("services drain -id=c", "b", "No other instance");
    expect("services deregister -id=c", "b", "It is the last healthy instance");
}
