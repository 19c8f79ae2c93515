//! Requests without a token at every agent of a closed cluster: none may change anything. What they are told is judged by
//! the invariant `closed`.

use std::time::Duration;

use usher_catalog::{
    authz::Authorizer,
    command::Command,
    kv::{KvOperation, KvVerb},
};
use usher_cluster::agent::Agent;

use super::{board::SimulationBoard, faults::Host};

/// Tries to write a key through an agent, again and again.
pub(super) async fn run(shared: SimulationBoard, host: Host, agent: Agent) {
    // Its secret is empty, and servers judge by that.
    let Ok(datacenter) = agent.datacenter("", &Authorizer::allow_all()) else { return };
    loop {
        tokio::time::sleep(Duration::from_millis(rand::random_range(200..2_000))).await;
        let operation = KvOperation { key: "anonymous".to_owned(), verb: KvVerb::Set, ..KvOperation::default() };
        if datacenter.write(Command::Key(operation)).await.is_ok_and(|applied| applied.outcome.is_ok()) {
            shared.violate(format_args!("closed: a key was written through host {host} without a token"));
        }
    }
}
