//! DNS over UDP with io_uring, without it, and by hickory-server.

use serde_json::{Value, json};
use usher_tests::agent::{AgentBuilder, TestAgent};

/// Whether the agent has an io_uring instance open.
pub(super) fn has_ring(agent: &TestAgent) -> bool {
    let files = std::fs::read_dir(format!("/proc/{}/fd", agent.id())).unwrap();
    files
        .flatten()
        .any(|file| std::fs::read_link(file.path()).is_ok_and(|to| to.to_string_lossy().contains("io_uring")))
}

/// Starts an agent, and has it answer a query over UDP.
fn answering(dns_config: &Value) -> TestAgent {
    let agent = AgentBuilder::dev().config(json!({"dns_config": dns_config})).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Address": "10.0.0.1"}));
    assert_eq!(agent.dns_answers("web.service.consul A"), ["web.service.consul. 0 A 10.0.0.1"]);
    agent
}

#[test]
#[ignore = "needs io_uring"]
fn it_is_the_default() {
    assert!(has_ring(&answering(&json!({}))));
}

#[test]
fn it_can_be_switched_off() {
    assert!(!has_ring(&answering(&json!({"io_uring": false}))));
}

#[test]
fn hickory_serves_the_addresses_of_a_wildcard() {
    let settings = json!({"addresses": {"dns": "0.0.0.0"}, "dns_config": {"udp_backend": "hickory"}});
    let agent = AgentBuilder::dev().config(settings).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Address": "10.0.0.1"}));
    assert_eq!(agent.dns_answers("web.service.consul A"), ["web.service.consul. 0 A 10.0.0.1"]);
    let sockets = std::fs::read_to_string("/proc/net/udp").unwrap();
    assert!(sockets.contains(&format!("0100007F:{:04X} 00000000:0000", agent.ports.dns)), "{sockets}");
    assert!(!has_ring(&agent));
}
