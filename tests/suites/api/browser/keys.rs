//! Keys in a browser: a write replaces only what its user has seen.

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    browser::Browser,
    http::Request,
};

use super::url;

const TYPED: &str = "document.querySelector('textarea')?.value";

fn put(agent: &TestAgent, target: &str, value: impl Into<Vec<u8>>) {
    assert_eq!(agent.http().send(&Request::new("PUT", &format!("/v1/kv/{target}")).body(value)).unwrap().status, 200);
}

/// Opens the key `a` with the value `first`.
fn start() -> (Browser, TestAgent) {
    let (browser, agent) = (Browser::start(), AgentBuilder::dev().config(json!({"node_name": "one"})).start());
    put(&agent, "a", "first");
    browser.open(&url(&agent, "/ui/dc1/kv/a"));
    browser.wait_until_live(true);
    (browser, agent)
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_conflict_needs_a_deliberate_second_step_and_keeps_the_flags() {
    let (browser, agent) = start();
    put(&agent, "a", "second");
    browser.wait_for_value(TYPED, "second");
    browser.fill("value", "mine");
    assert_eq!(browser.value_of("dispatchEvent(new Event('beforeunload', {cancelable: true}))"), false);
    put(&agent, "a?flags=18446744073709551615", "second");
    browser.wait_for_text("Flags 18446744073709551615");
    browser.double_click("Save");
    let question = browser.answer_dialog("Replace");
    assert!(question.contains("second") && question.contains("18446744073709551615"), "{question}");
    browser.wait_for_text("Saved.");
    assert!(agent.get("/v1/kv/a").text().contains("18446744073709551615"));

    browser.fill("value", "more");
    browser.wait_until_gone("Saved.");
    browser.press("Save");
    browser.wait_for_text("Saved.");
    assert_eq!(agent.get("/v1/kv/a?raw").text(), "more");
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn an_update_that_removes_the_editor_keeps_typed_text() {
    let (browser, agent) = start();
    browser.fill("value", "first!");
    put(&agent, "a", "second");
    browser.wait_for_value("document.querySelector('pre').textContent", "second");
    let undo = "{ const field = document.querySelector('textarea'); field.value = 'first'; \
                field.dispatchEvent(new Event('input', {bubbles: true})) }";
    browser.run_script(undo, &json!([]));
    browser.wait_for_value(TYPED, "second");
    browser.fill("value", "mine");
    put(&agent, "a", [0, 255]);
    browser.wait_for_text("2 bytes of binary data");
    browser.press("Save");
    assert!(browser.answer_dialog("Cancel").contains("00 ff"));
    assert_eq!(agent.get("/v1/kv/a?raw").body, [0, 255]);

    agent.http().send(&Request::new("DELETE", "/v1/kv/a")).unwrap();
    browser.wait_for_text("There is no key a.");
    browser.press("Save");
    browser.answer_dialog("Create");
    browser.wait_for_text("Saved.");
    assert_eq!(agent.get("/v1/kv/a?raw").text(), "mine");
    put(&agent, "a", [0, 255]);
    browser.wait_for_value(TYPED, json!(null));
    browser.wait_until_live(true);
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn every_key_and_folder_is_removed_after_a_dialog_that_says_what_goes() {
    let (browser, agent) = start();
    let session = agent.put("/v1/session/create", &json!({"Name": "nightly"})).json();
    put(&agent, &format!("jobs/x/.lock?acquire={}", session["ID"].as_str().unwrap()), "");
    put(&agent, "jobs/mixed", "a\r\nb\n");
    put(&agent, "jobs-other", "");
    browser.open(&url(&agent, "/ui/dc1/kv/jobs%2Fx%2F%2Elock"));
    browser.press("Remove");
    assert!(browser.answer_dialog("Cancel").contains("session \"nightly\" on one"));

    for (page, button, key) in [("jobs%2Fmixed", "Remove", "jobs/mixed"), ("jobs%2F", "Remove folder", "jobs/new")] {
        browser.open(&url(&agent, &format!("/ui/dc1/kv/{page}")));
        browser.press(button);
        put(&agent, key, [0]);
        browser.answer_dialog("Remove");
        browser.wait_for_text("Nothing was removed");
    }
    browser.press("Remove folder");
    let question = browser.answer_dialog("Remove");
    assert!(question.contains("3 keys") && question.contains("nightly"), "{question}");

    browser.follow("jobs-other");
    browser.follow("Keys");
    browser.fill("key", "..");
    browser.press("Save");
    browser.wait_for_text("The value is empty.");
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!(["..", "a", "jobs-other"]));
    browser.press("Remove");
    browser.answer_dialog("Remove");
    browser.wait_for_text("In this folder");
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!(["a", "jobs-other"]));
}

#[test]
#[ignore = "needs chromium and chromedriver"]
fn a_page_whose_script_has_failed_is_not_live() {
    let (browser, agent) = start();
    browser.run_script("DOMParser.prototype.parseFromString = () => null", &json!([]));
    put(&agent, "a", "second");
    browser.wait_for_text("its script has failed");
    browser.wait_until_live(false);
    browser.open("about:blank");
    assert!(!browser.take_script_errors().is_empty());
}
