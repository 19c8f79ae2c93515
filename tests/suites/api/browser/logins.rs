//! The end of a login ends its access.

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    browser::Browser,
    poll::eventually,
    ports::{Ports, free_port},
};

use super::url;
use crate::security::tls::Authority;

const ROOT: &str = "11111111-2222-4333-8444-555555555555";
const KEY: &str = "/ui/dc1/kv/secret";

fn closed() -> AgentBuilder {
    let tokens = json!({"initial_management": ROOT, "agent": ROOT});
    AgentBuilder::dev().config(json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}))
}

fn put_secret(agent: &TestAgent, value: &str) {
    eventually("the first token", || match agent.http().put(&format!("/v1/kv/secret?token={ROOT}"), &json!(value)) {
        Ok(done) if done.status == 200 => Ok(()),
        other => Err(other),
    });
}

fn log_in(browser: &Browser, token: &str) {
    browser.fill("token", token);
    browser.press("Log in");
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_logout_ends_the_access_of_other_windows_and_behind_the_back_button() {
    let (browser, agent) = (Browser::start(), closed().spawn());
    put_secret(&agent, "hunter1");
    browser.open(&url(&agent, "/ui/login"));
    assert!(!browser.text().contains("Log out"));
    browser.open(&url(&agent, KEY));
    log_in(&browser, ROOT);
    browser.wait_for_text("hunter1");
    let first = browser.open_window();
    browser.open(&url(&agent, KEY));
    browser.wait_for_text("hunter1");
    browser.open(&url(&agent, "/ui/login"));
    browser.press("Log out");
    browser.wait_for_text("You are not logged in");
    browser.back();
    browser.back();
    let assert_is_hidden = || {
        browser.wait_for_text("Not allowed");
        assert_eq!(browser.value_of("document.documentElement.outerHTML.includes('hunter')"), false);
    };
    assert_is_hidden();
    browser.switch_to(&first);
    put_secret(&agent, "hunter2");
    assert_is_hidden();
    browser.follow("Log in");
    log_in(&browser, ROOT);
    browser.wait_for_text("hunter2");

    browser.fill("value", "mine");
    put_secret(&agent, "hunter3");
    browser.press("Save");
    browser.wait_for_text("Replace the newer value?");
    browser.run_script("fetch('/ui/login', {method: 'POST', body: 'token='})", &json!([]));
    browser.wait_for_text("Not allowed");
    browser.wait_until_gone("hunter3");
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn typed_text_outlasts_a_deleted_token_and_a_restart_of_the_agent() {
    let builder = closed().ports(Ports::free());
    let (browser, mut agent) = (Browser::start(), builder.spawn());
    put_secret(&agent, "");
    let token =
        agent.put(&format!("/v1/acl/token?token={ROOT}"), &json!({"Policies": [{"Name": "global-management"}]})).json();
    browser.open(&url(&agent, "/ui/dc1/kv/"));
    log_in(&browser, token["SecretID"].as_str().unwrap());
    browser.fill("key", "note");
    browser.fill("value", "an hour of work");
    let id = format!("-id={}", token["AccessorID"].as_str().unwrap());
    assert_eq!(agent.cli(&["acl", "token", "delete", &id, &format!("-token={ROOT}")]).code, 0);
    browser.wait_for_text("ACL not found");
    log_in(&browser, ROOT);
    browser.wait_for_text("In this folder");

    agent.kill();
    browser.wait_for_text("the agent does not respond");
    let agent = builder.spawn();
    put_secret(&agent, "");
    browser.wait_for_text("You are not logged in");
    log_in(&browser, ROOT);
    browser.wait_until_gone("You are not logged in");
    browser.press("Save");
    browser.wait_for_text("last changed at index");
    assert_eq!(agent.get(&format!("/v1/kv/note?raw&token={ROOT}")).text(), "an hour of work");
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_login_by_https_follows_changes_and_is_unknown_without_tls() {
    let (authority, port) = (Authority::new(), free_port());
    authority.usher(&["tls", "cert", "create", "-server"]);
    let [cert, key] = [".pem", "-key.pem"].map(|end| authority.file(&format!("dc1-server-consul-0{end}")));
    let agent = closed().config(json!({"ports": {"https": port}, "cert_file": cert, "key_file": key})).spawn();
    put_secret(&agent, "hunter1");
    let browser = Browser::start();
    browser.open(&format!("https://usher.test:{port}{KEY}"));
    log_in(&browser, ROOT);
    browser.wait_for_text("hunter1");
    put_secret(&agent, "hunter2");
    browser.wait_for_text("hunter2");
    browser.open(&url(&agent, KEY));
    browser.wait_for_text("Not allowed");
}
