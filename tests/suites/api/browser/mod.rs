//! The UI in a real browser, operated as by a user.

mod finding;
mod keys;
mod logins;
#[cfg(target_os = "linux")]
mod outages;

use serde_json::json;
#[cfg(target_os = "linux")]
use usher_tests::cluster::{HostRole, TestCluster};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    browser::Browser,
    http::Request,
    poll::eventually,
};

/// A name that is not `localhost`: browsers trust loopback like HTTPS, and send headers there that other hosts do not get.
fn url(agent: &TestAgent, path: &str) -> String {
    format!("http://usher.test:{}{path}", agent.ports.http)
}

fn register(agent: &TestAgent, id: &str, status: &str) {
    let check = json!({"TTL": "1h", "Status": status, "Name": "answers"});
    let address = format!("10.0.0.{}", id.trim_matches(char::is_alphabetic));
    let service = json!({"Name": "web", "ID": id, "Address": address, "Port": 80, "Check": check});
    agent.put_ok("/v1/agent/service/register", &service);
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_person_finds_a_broken_service_sees_why_and_takes_it_out() {
    let browser = Browser::start();
    let agent = AgentBuilder::dev().config(json!({"node_name": "one"})).start();
    register(&agent, "w1", "passing");
    register(&agent, "w2", "passing");
    browser.open(&url(&agent, "/"));
    browser.follow("web");
    browser.wait_for_text("2 instances");
    // Changes appear without reloading the page.
    agent.put_ok("/v1/agent/check/fail/service:w2?note=the+disk+is+full", &json!(null));
    browser.wait_for_text("the disk is full");
    browser.follow("Explain the DNS answer");
    browser.wait_for_text("left out");
    browser.wait_for_text("passing → critical");
    browser.follow("Services");
    browser.wait_for_text("1 instance of web: the disk is full");
    browser.click("//th/a[.='web']");
    browser.click("//summary[contains(., 'w2')]");
    browser.click("//details[contains(., 'w2')]//button[.='Maintenance']");
    assert!(browser.answer_dialog("Cancel").contains("Put w2 on one into maintenance?"));
    browser.click("//details[contains(., 'w2')]//button[.='Remove']");
    assert!(browser.answer_dialog("Remove").contains("DNS does not return this instance at the moment."));
    browser.wait_for_text("critical → gone");
    assert!(!browser.text().contains("maintenance"), "what was cancelled is not done: {}", browser.text());
    browser.click("//summary[contains(., 'w1')]");
    browser.click("//details[contains(., 'w1')]//button[.='Maintenance']");
    assert!(browser.answer_dialog("Start maintenance").contains("It is the last healthy instance of web"));
    browser.wait_for_text("1 in maintenance");
    eventually("the end of its answers", || match agent.dns_answers("web.service.consul A").as_slice() {
        [] => Ok(()),
        other => Err(other.to_vec()),
    });
    browser.wait_for_text("w1 is out of DNS on one.");
    browser.press("End maintenance");
    browser.wait_for_text("w1 is back in DNS on one.");
    browser.wait_until_gone("1 in maintenance");
    assert_eq!(agent.dns_answers("web.service.consul A").len(), 1);
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn an_update_keeps_rows_typed_text_and_what_was_unfolded() {
    let browser = Browser::start();
    let agent = AgentBuilder::dev().start();
    register(&agent, "w1", "passing");
    let report = |status: &str, note: &str| {
        agent.put_ok(&format!("/v1/agent/check/{status}/service:w1?note={note}"), &json!(null));
        browser.wait_for_text(note);
    };
    browser.open(&url(&agent, "/ui/names?name=web.service.consul"));
    [("fail", "first"), ("warn", "second"), ("fail", "third")]
        .into_iter()
        .for_each(|(status, note)| report(status, note));
    eventually("the registration and three changes", || {
        let rows = browser.run_script("return document.querySelectorAll('.changes tbody tr').length", &json!([]));
        (rows == 4).ok_or_else(|| browser.text())
    });

    browser.open(&url(&agent, "/ui/dc1/services"));
    browser.click("//summary[contains(., 'no healthy instance')]");
    browser.fill("filter", "half a wo");
    let other = json!({"Name": "api", "Check": {"TTL": "1h", "Status": "critical"}});
    agent.put_ok("/v1/agent/service/register", &other);
    browser.wait_for_text("api, web have no healthy instance");
    let kept = "return [document.activeElement.value, document.querySelectorAll('details[open]').length]";
    assert_eq!(browser.run_script(kept, &json!([])), json!(["half a wo", 1]));
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs chromium and chromedriver"]
fn an_instance_is_taken_out_by_the_agent_that_registered_it() {
    let browser = Browser::start();
    let mut cluster = TestCluster::loopback().servers(1);
    cluster.add("c1", HostRole::Client, json!({"ui": true}));
    cluster.add("c2", HostRole::Client, json!({}));
    cluster.wait_until_formed();
    cluster["c2"].register("web", 80);
    // The page names a client agent only if it caches the service.
    cluster["c2"].wait_for_answer("web.service.consul A", &[&cluster.address("c2").to_string()]);
    eventually("c2 to subscribe", || {
        let agents = cluster["s1"].try_json("/v1/internal/ui/answering?service=web&node=c2&id=web")?;
        (agents["With"] == json!(["c2", "s1"])).ok_or_else(|| agents.to_string())
    });
    browser.open(&format!("http://{}/ui/dc1/services/web", cluster["c1"].http()));
    browser.click("//summary[contains(., 'web')]");
    browser.press("Remove");
    browser.answer_dialog("Remove");
    browser.wait_for_text("There is no service web.");
    browser.wait_for_text("web is out of DNS on c2, s1.");
    eventually("its agent to forget it", || match cluster["c2"].json("/v1/agent/services") {
        none if none == json!({}) => Ok(()),
        some => Err(some),
    });
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_key_that_somebody_else_changed_is_not_overwritten_unseen() {
    let browser = Browser::start();
    let agent = AgentBuilder::dev().start();
    browser.open(&url(&agent, "/ui/dc1/kv/config%2F"));
    browser.fill("key", "config/a b/ü");
    browser.fill("value", "first");
    browser.press("Save");
    browser.wait_for_text("last changed at index");
    let key = "/v1/kv/config/a%20b/%C3%BC";
    let value = || agent.get(&format!("{key}?raw")).text();
    assert_eq!(value(), "first");
    browser.fill("value", "mine");
    agent.http().send(&Request::new("PUT", key).body("theirs")).unwrap();
    browser.press("Save");
    assert!(browser.answer_dialog("Cancel").contains("theirs"));
    assert_eq!(value(), "theirs");
    browser.press("Save");
    browser.answer_dialog("Replace");
    browser.wait_for_text("Saved.");
    assert_eq!(value(), "mine");
    // A value with Windows line ends keeps them.
    agent.http().send(&Request::new("PUT", key).body("one\r\ntwo\r\n")).unwrap();
    browser.open(&url(&agent, "/ui/dc1/kv/config%2Fa%20b%2F%C3%BC"));
    browser.press("Save");
    browser.wait_for_text("Saved.");
    assert_eq!(value(), "one\r\ntwo\r\n");
    browser.press("Remove");
    browser.answer_dialog("Remove");
    browser.wait_for_text("There are no keys here.");
    assert_eq!(agent.get(key).status, 404);
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn in_a_closed_cluster_a_person_logs_in() {
    let browser = Browser::start();
    let secret = "11111111-2222-4333-8444-555555555555";
    let tokens = json!({"initial_management": secret, "agent": secret});
    let acl = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let agent = AgentBuilder::dev().config(acl).spawn();
    let web = json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web"}}).to_string();
    let register = Request::new("PUT", &format!("/v1/catalog/register?token={secret}")).body(web);
    eventually("the first token", || match agent.http().send(&register) {
        Ok(done) if done.status == 200 => Ok(()),
        other => Err(other),
    });
    browser.open(&url(&agent, "/"));
    browser.wait_for_text("Log in");
    assert!(!browser.text().contains("web"), "{}", browser.text());
    browser.follow("Cluster");
    browser.wait_for_text(
        "Permission denied: no token was sent, and the anonymous token lacks permission 'operator:read'",
    );
    browser.follow("Log in");
    browser.wait_for_text("Not logged in: pages show only public data.");
    browser.fill("token", "nobody has this one");
    browser.press("Log in");
    browser.wait_for_text("ACL not found.");
    browser.fill("token", secret);
    browser.press("Log in");
    browser.wait_for_text("Log index");
    browser.follow("Services");
    browser.follow("web");
    browser.wait_for_text("1 instance");
    browser.follow("Tokens");
    browser.wait_for_text("global-management");
    browser.open(&url(&agent, "/ui/dc1/kv/"));
    browser.fill("key", "a");
    browser.fill("value", "1");
    browser.press("Save");
    browser.wait_for_text("last changed at index");
    browser.open(&url(&agent, "/ui/login"));
    browser.press("Log out");
    browser.wait_for_text("Log in");
    browser.wait_until_gone("web");
}

#[test]
#[cfg(unix)]
#[ignore = "needs chromium, chromedriver and nginx"]
fn behind_nginx_with_its_defaults_a_person_logs_in_and_sees_changes() {
    use usher_tests::{nginx::start_nginx, ports::free_port, programs::find_program};

    let secret = "11111111-2222-4333-8444-555555555555";
    let tokens = json!({"initial_management": secret, "agent": secret});
    let acl = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let agent = AgentBuilder::dev().config(acl).spawn();
    let web = json!({"Name": "web", "Check": {"TTL": "1h"}});
    eventually("the first token", || {
        match agent.http().put(&format!("/v1/agent/service/register?token={secret}"), &web) {
            Ok(done) if done.status == 200 => Ok(()),
            other => Err(other),
        }
    });
    let directory = tempfile::tempdir().unwrap();
    let identity = rcgen::generate_simple_self_signed(["ui.example".to_owned()]).unwrap();
    std::fs::write(directory.path().join("identity.pem"), identity.cert.pem() + &identity.signing_key.serialize_pem())
        .unwrap();
    let ports = [("http", free_port()), ("https", free_port())];
    let server = format!(
        "listen 127.0.0.1:{}; listen 127.0.0.1:{} ssl; ssl_certificate identity.pem; ssl_certificate_key identity.pem;
         location / {{ proxy_pass http://{}; }}",
        ports[0].1,
        ports[1].1,
        agent.http()
    );
    let nginx = start_nginx(&find_program("nginx"), directory.path(), &server);
    eventually("nginx listens", || std::net::TcpStream::connect(("127.0.0.1", ports[1].1)).map_err(|_| nginx.output()));

    let browser = Browser::start();
    for (scheme, port) in ports {
        let root = format!("{scheme}://ui.example:{port}/ui");
        browser.open(&format!("{root}/login"));
        browser.fill("token", secret);
        browser.press("Log in");
        browser.click("//th/a[.='web']");
        browser.wait_for_text("1 instance");
        browser.wait_until_live(true);
        for (number, status) in ["warn", "fail", "warn"].into_iter().enumerate() {
            let note = format!("{scheme}-{number}");
            agent.put_ok(&format!("/v1/agent/check/{status}/service:web?note={note}&token={secret}"), &json!(null));
            browser.wait_for_text(&note);
        }
        browser.open(&format!("{root}/dc1/kv/"));
        browser.fill("key", scheme);
        browser.fill("value", "1");
        browser.press("Save");
        browser.wait_for_text("last changed at index");
        browser.open(&format!("{root}/login"));
        browser.press("Log out");
        eventually("the first page", || {
            Some(browser.address()).filter(|it| !it.ends_with("login")).ok_or("no redirect")
        });
        assert!(!browser.text().contains("web"), "{}", browser.text());
    }
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_site_that_was_pointed_here_can_neither_read_nor_change_anything() {
    let browser = Browser::start();
    let agent = AgentBuilder::dev().config(json!({"http_config": {"host_names": ["good.example"]}})).start();
    let port = url(&agent, "").rsplit_once(':').unwrap().1.to_owned();
    browser.open(&format!("http://evil.example:{port}/v1/agent/self"));
    browser.wait_for_text("http_config.host_names");
    assert!(!browser.text().contains("Config"));
    browser.open(&format!("http://good.example:{port}/ui/"));
    browser.wait_for_text("Services");
    // A page of another site: browsers send such a POST without a preflight request.
    let post = "fetch(arguments[0], {method: 'POST', mode: 'no-cors', body: '{\"Name\": \"q\", \"Service\": {\"Service\": \"web\"}}'})\
        .then(() => arguments[1](true), () => arguments[1](false))";
    // Unlike the UI, this page has no content security policy that would stop the request.
    browser.open(&format!("http://good.example:{port}/v1/status/leader"));
    let script = post
        .replace("arguments[0]", &format!("'{}'", url(&agent, "/v1/query")))
        .replace("arguments[1]", "arguments[0]");
    browser.run_until_done(&script);
    assert_eq!(agent.get("/v1/query").json(), json!([]));
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn every_view_is_for_everybody() {
    let browser = Browser::start();
    let agent = AgentBuilder::dev().config(json!({"node_name": "one"})).start();
    register(&agent, "w1", "passing");
    register(&agent, "w2", "critical");
    register(&agent, "w3", "warning");
    agent.put_ok(&format!("/v1/agent/check/fail/service:w2?note={}", "long".repeat(60)), &json!(null));
    let tags =
        ["traefik.enable=true", "traefik.http.routers.recommendations.rule=Host(`recommendations.shop.example`)"];
    for (number, address) in
        ["10.200.113.201", "shop-main.cluster-c9akciq32.eu-central-1.db.example.com"].iter().enumerate()
    {
        let id = format!("_nomad-task-5b1c7e0{number}-93af-4d26-b7c4-0e8a61f3d952-group-recommendations-web-http");
        let service =
            json!({"Name": "web", "ID": id, "Tags": tags, "Address": address, "Port": 28080, "Check": {"TTL": "1h"}});
        agent.put_ok("/v1/agent/service/register", &service);
    }
    agent.put("/v1/kv/config/port", &json!(8080));
    agent.put_ok("/v1/session/create", &json!({"Name": "lock", "TTL": "1h"}));
    agent
        .http()
        .send(&Request::new("POST", "/v1/query").body(r#"{"Name": "q", "Service": {"Service": "web"}}"#))
        .unwrap();
    agent.put_ok("/v1/event/fire/deploy", &json!("v2"));
    agent.dns_answers("web.service.consul A");
    agent.dns_answers("wbe.service.consul A");
    let views = [
        "dc1/services",
        "dc1/services/web",
        "dc1/nodes",
        "dc1/nodes/one",
        "dc1/kv",
        "dc1/kv/config%2Fport",
        "names",
        "names?name=web.service.consul",
        "dc1/queries",
        "dc1/sessions",
        "events",
        "agent",
        "dc1/overview",
    ];
    let mut wrong = Vec::new();
    for view in views {
        browser.open(&url(&agent, &format!("/ui/{view}")));
        // The first pages have every colour.
        let schemes = if view.starts_with("dc1/services") { &["dark", "light"][..] } else { &["light"] };
        for scheme in schemes {
            browser.prefer_colors(scheme);
            wrong.extend(browser.accessibility_problems().into_iter().map(|it| format!("{view}, {scheme}: {it}")));
        }
        browser.resize(390);
        if browser.run_script("return document.documentElement.scrollWidth > 390", &json!([])) == true {
            wrong.push(format!("{view}: it is wider than a phone"));
        }
        browser.resize(1280);
        let scrolls = "return [...document.querySelectorAll('html, .card, .table')].some(it => it.scrollWidth > it.clientWidth + 1)";
        if browser.run_script(scrolls, &json!([])) == true {
            wrong.push(format!("{view}: it overflows at 1,280 pixels"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_person_drains_an_instance_and_shifts_traffic() {
    let browser = Browser::start();
    let agent = AgentBuilder::dev().config(json!({"node_name": "one"})).start();
    register(&agent, "w1", "passing");
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": "w2", "Tags": ["v=2"]}));
    let answers = || agent.dns_answers("web.service.consul A").len();
    browser.open(&url(&agent, "/ui/dc1/services/web"));
    let drain_w1 = || browser.click("//form[@data-id='w1']/button[.='Drain']");
    drain_w1();
    assert!(browser.answer_dialog("Drain").contains("One other healthy instance remains in service."));
    browser.wait_for_text("w1 is out of DNS on one.");
    assert_eq!(answers(), 1);
    browser.press("End draining");
    browser.wait_for_text("w1 is back in DNS on one.");
    browser.press("Close");

    for time in ["0s", "never", "1d", "10"] {
        browser.fill("time", time);
        assert_eq!(browser.value_of("document.querySelector('[name=time]').validity.valid"), false, "{time}");
    }
    browser.fill("time", "1h30m");
    browser.fill("shares", "half");
    browser.press("Set rule");
    browser.wait_for_text("Give tags with whole percentages");
    browser.press("Close");
    browser.fill("shares", "v=2=0");
    browser.press("Set rule");
    assert!(browser.answer_dialog("Set").contains("v=2 gets 0 %."));
    browser.wait_for_text("no share");
    assert_eq!(answers(), 1);
    browser.press("Close");
    drain_w1();
    assert!(browser.answer_dialog("Cancel").contains("Its clients will go to instances that have a share of 0"));
    browser.press("Remove shares");
    browser.answer_dialog("Remove");
    browser.wait_for_text("from v=2=0 to none");
    assert_eq!(answers(), 2);
}
