//! The agent accepts UDP queries up to the EDNS payload size that it advertises.

use hickory_proto::rr::rdata::opt::EdnsOption;
use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    dns::{self, QuestionOptions, TIMEOUT},
};

#[test]
fn a_request_as_long_as_is_told_is_read() {
    for size in [512, 1232, 8192] {
        let agent = AgentBuilder::dev().config(json!({"dns_config": {"udp_payload_size": size}})).start();
        let options = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
        let mut message = dns::query("consul SOA", &options).unwrap();
        let told = dns::ask_with(agent.ports.dns, "consul SOA", &options).unwrap().edns.unwrap().max_payload();
        let room = usize::from(told) - message.to_vec().unwrap().len() - 4;
        message.edns.as_mut().unwrap().options_mut().insert(EdnsOption::Unknown(65_001, vec![0; room]));
        let packet = message.to_vec().unwrap();
        assert_eq!(packet.len(), usize::from(told));
        let reply = dns::exchange(agent.ports.dns, &packet, false, TIMEOUT).unwrap();
        assert_eq!(dns::parse(&reply).unwrap().answers.len(), 1, "{told} bytes of udp_payload_size {size}");
    }
}
