//! Searches in a browser.

use serde_json::json;
use usher_tests::{agent::AgentBuilder, browser::Browser};

use super::url;

#[test]
#[ignore = "needs chromium and chromedriver"]
fn on_a_phone_the_exact_match_is_first_in_view_and_in_focus() {
    let (browser, agent) = (Browser::start(), AgentBuilder::dev().start());
    for name in (0..120).map(|number| format!("a{number}-db")).chain(["db".to_owned()]) {
        agent
            .put_ok("/v1/catalog/register", &json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Service": name}}));
    }
    browser.resize(390);
    for search in ["db", "DB.service.consul."] {
        browser.open(&url(&agent, "/ui/dc1/services#services"));
        browser.fill("filter", search);
        browser.press("Filter");
        browser.wait_for_text("121 of 122 services");
        browser.wait_for_value(
            "document.activeElement === document.querySelector('tbody a') && document.activeElement.text",
            "db",
        );
        assert_eq!(browser.value_of("document.activeElement.getBoundingClientRect().bottom + scrollY < 600"), true);
    }
    browser.open(&url(&agent, "/ui/dc1/services?page=99"));
    browser.wait_for_text("Page 2 of 2");
}
