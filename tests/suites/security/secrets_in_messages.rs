//! Command lines, credentials and queries of URLs, and the paths of webhooks reach neither the catalog nor the log.

use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    backends::http::{HttpBackend, HttpBehavior},
    poll::eventually,
};

const SECRET: &str = "hunter2";

#[test]
fn checks_and_watches_that_fail_show_no_secret() {
    let backend = HttpBackend::start();
    backend.set_script(|request| {
        HttpBehavior::Status(404, if request.method == "POST" { SECRET.to_owned() } else { String::new() })
    });
    let targets = [
        json!({"http": backend.url(&format!("/up?token={SECRET}"))}),
        json!({"http": format!("http://{SECRET}@127.0.0.1:1/up?token={SECRET}")}),
        json!({"http": format!("http://me:a/{SECRET}@127.0.0.1:1/")}),
        json!({"http": backend.url("/"), "header": {"Authorization": [format!("{SECRET}\n")]}}),
        json!({"tcp": format!("postgres://me:{SECRET}@127.0.0.1:1/db")}),
        json!({"args": [format!("mysqladmin -p{SECRET}")]}),
    ];
    let checks = targets.into_iter().enumerate().map(|(number, mut check)| {
        (check["name"], check["interval"]) = (json!(format!("check{number}")), json!("1s"));
        check
    });
    let webhook = json!({"path": backend.url(&format!("/hooks/{SECRET}"))});
    let watches = json!([
        {"type": "nodes", "handler_type": "http", "http_handler_config": webhook},
        {"type": "nodes", "args": [format!("notify --token {SECRET}")]},
    ]);
    let retry_join = [format!("exec=TOKEN={SECRET} false"), format!("api_token={SECRET} tag_name=a")];
    let settings = json!({
        "checks": checks.collect::<Vec<_>>(), "watches": watches, "retry_join": retry_join, "enable_local_script_checks": true,
    });
    let agent = AgentBuilder::dev().config(settings).start();
    for line in ["responded with 404", "cannot run notify", "Join cluster failed"] {
        agent.wait_for_output(line);
    }
    let checks = eventually("all results", || {
        let checks = agent.get("/v1/health/state/any").json();
        let outputs: Vec<&str> = checks.as_array().unwrap().iter().filter_map(|it| it["Output"].as_str()).collect();
        (outputs.len() == 7 && !outputs.contains(&"")).ok_or(checks.to_string()).map(|()| checks.to_string())
    });
    assert!(checks.contains("/up: 404") && !checks.contains(SECRET), "{checks}");
    assert!(!agent.output().contains(SECRET), "{}", agent.output());
}
