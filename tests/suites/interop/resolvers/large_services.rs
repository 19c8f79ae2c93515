//! Services with more instances than a resolver keeps or a message holds: clients still get some of them.

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    dns::QuestionOptions,
    dns_frontend::DnsFrontend,
    poll::eventually,
    programs::find_program,
};

use crate::interop::resolvers::{bind, expected_answers, unbound};

/// One instance more than BIND keeps records of a type, and more than a TCP answer holds.
const SERVICES: [(&str, u16); 2] = [("large", 101), ("huge", 5000)];
/// Instances on one node, which one transaction registers.
const INSTANCES_PER_NODE: usize = 125;

fn register(agent: &TestAgent, service: &str, count: u16) {
    for numbers in (0..count).collect::<Vec<_>>().chunks(INSTANCES_PER_NODE) {
        let node = format!("{service}-{}", numbers[0]);
        let instance = |number: &u16| {
            let [high, low] = number.to_be_bytes();
            let address = format!("10.100.{high}.{low}");
            let instance = json!({"ID": address, "Service": service, "Address": address, "Port": 80});
            json!({"Service": {"Verb": "set", "Node": node, "Service": instance}})
        };
        let host = json!({"Node": {"Verb": "set", "Node": {"Node": node, "Address": "10.0.0.1"}}});
        agent.put_ok("/v1/txn", &[host].into_iter().chain(numbers.iter().map(instance)).collect::<Value>());
    }
}

#[test]
#[ignore = "needs named and unbound"]
fn bind_and_unbound_answer_with_a_hundred_instances() {
    let (named, unbound) = (find_program("named"), find_program("unbound"));
    let agent = AgentBuilder::dev().start();
    for (service, count) in SERVICES {
        register(&agent, service, count);
    }
    let port = agent.ports.dns;
    let forward = format!("zone \".\" {{ type forward; forward only; forwarders {{ 127.0.0.1 port {port}; }}; }};");
    let resolvers = [
        ("BIND", DnsFrontend::start(&named, |place| bind::resolver(place, place.port(), &forward))),
        ("Unbound", DnsFrontend::start(&unbound, |place| unbound::arrange(place, "", &unbound::only_usher(port)))),
    ];
    let options = QuestionOptions { tcp: true, ..QuestionOptions::default() };
    for (name, resolver) in &resolvers {
        for (service, _) in SERVICES {
            for question in ["A", "SRV"].map(|qtype| format!("{service}.service.consul {qtype}")) {
                // On a loaded machine a resolver may give up before the answer comes.
                eventually(&format!("{name} answers {question}"), || match resolver.ask_with(&question, &options) {
                    reply if reply.answers.len() == 100 => Ok(()),
                    reply => Err((expected_answers::code(&reply), reply.answers.len())),
                });
            }
        }
    }
}
