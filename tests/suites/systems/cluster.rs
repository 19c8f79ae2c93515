//! A cluster on one address, by ports.

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::built,
    poll::eventually,
    ports::Ports,
};

use super::wait_for_answer;

#[test]
fn a_server_and_a_client_agent_work_with_other_servers() {
    let (data, ports) = (tempfile::tempdir().unwrap(), [(); 4].map(|()| Ports::free()));
    let join = ports.map(|it| format!("127.0.0.1:{}", it.serf_lan));
    let agent = |number: usize, name: &str| {
        let expect = if name.starts_with('s') { 3 } else { 0 };
        AgentBuilder::from_directory(data.path()).ports(ports[number]).config(json!({
            "node_name": name, "data_dir": data.path().join(name), "server": expect > 0, "bootstrap_expect": expect,
            "retry_join": join, "retry_interval": "1s",
        }))
    };
    let mut s1 = agent(0, "s1").binary(built()).spawn();
    let s2 = agent(1, "s2").binary(built()).spawn();
    let (s3, c1) = (agent(2, "s3").start(), agent(3, "c1").start());
    c1.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 80}));
    for agent in [&c1, &s2, &s3] {
        wait_for_answer(agent, "web.service.consul SRV", &["web.service.consul. 0 SRV 1 1 80 c1.node.dc1.consul."]);
    }
    // From here on every write needs the server under test.
    s1.kill();
    let has_failed = |agent: &TestAgent| agent.cli(&["members", "-status=failed"]).out().contains("s1");
    eventually("s1 has failed", || has_failed(&c1).ok_or("alive"));
    c1.put_ok("/v1/agent/service/register", &json!({"Name": "api", "Address": "10.0.0.2"}));
    wait_for_answer(&s2, "api.service.consul A", &["api.service.consul. 0 A 10.0.0.2"]);
}
