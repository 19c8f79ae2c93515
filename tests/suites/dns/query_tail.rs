//! `usher dns tail`: an agent's queries with their answers, as they happen.

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    dns::{QuestionOptions, ask_with},
    environment::clean_command,
    poll::eventually,
    process::ChildProcess,
};

/// Starts the command, and returns once it follows. `log` is the name of the file for its output.
fn follow(agent: &TestAgent, log: &str, words: &[&str]) -> ChildProcess {
    let mut command = clean_command(usher());
    command.args(["dns", "tail"]).args(words).env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
    let follower = ChildProcess::spawn(&mut command, &agent.directory().join(log)).unwrap();
    wait_for(&follower, "Following");
    follower
}

/// Waits until the output contains `part`, and returns all of it.
fn wait_for(follower: &ChildProcess, part: &str) -> String {
    eventually(part, || match follower.output() {
        output if output.contains(part) => Ok(output),
        output => Err(output),
    })
}

#[test]
fn queries_are_shown_with_their_answers() {
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Address": "10.0.0.7", "Port": 80}));
    let (all, failed) = (follow(&agent, "all", &[]), follow(&agent, "failed", &["-failed", "-format=json", "SERVICE"]));
    agent.get("/v1/agent/dns/explain?name=explained.service.consul");
    agent.dns("web.service.consul A");
    agent.dns("example.test A");
    let options = QuestionOptions { tcp: true, edns: Some(1232), ..QuestionOptions::default() };
    ask_with(agent.ports.dns, "wbe.service.consul SRV", &options).unwrap();
    wait_for(&all, "udp  web.service.consul. A  NOERROR  10.0.0.7");
    wait_for(&all, "udp  example.test. A  REFUSED");
    let output = wait_for(&all, "tcp  wbe.service.consul. SRV  NXDOMAIN  (no service \"wbe\")");
    assert!(!output.contains("explained"), "{output}");
    let output = wait_for(&failed, r#""Name":"wbe.service.consul.","Type":"SRV","Code":"NXDOMAIN""#);
    assert!(!output.contains("web.") && !output.contains("example"), "{output}");
}

#[test]
fn a_follower_sees_only_what_its_token_may_read() {
    let root = "11111111-1111-1111-1111-111111111111";
    let tokens = json!({"initial_management": root, "default": root, "agent": root});
    let agent = AgentBuilder::dev()
        .config(json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}))
        .start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Address": "10.0.0.7", "Port": 80}));
    let rules = r#"agent_prefix "" { policy = "read" } service "web" { policy = "read" }"#;
    agent.put_ok("/v1/acl/policy", &json!({"Name": "web", "Rules": rules}));
    let token = agent.put("/v1/acl/token", &json!({"Policies": [{"Name": "web"}]})).json();
    let follower = follow(&agent, "web", &[&format!("-token={}", token["SecretID"].as_str().unwrap())]);
    // Over TCP a query is recorded before its response is sent, so these two keep their order.
    let options = QuestionOptions { tcp: true, ..QuestionOptions::default() };
    for question in ["secret.service.consul A", "web.service.consul A"] {
        ask_with(agent.ports.dns, question, &options).unwrap();
    }
    let output = wait_for(&follower, "web.service.consul. A  NOERROR  (the token may not read the answer)");
    assert!(!output.contains("secret") && !output.contains("10.0.0.7"), "{output}");
}
