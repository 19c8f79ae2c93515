//! Panics in background tasks and threads, which a debug build injects on request.

use usher_tests::{agent::AgentBuilder, binary::built, poll::eventually};

#[test]
fn a_background_task_runs_again_after_a_panic_and_raises_a_condition() {
    // This task publishes the conditions as metrics, so the metric shows that it runs.
    let agent = AgentBuilder::dev().binary(built()).env("USHER_INJECT_PANIC", "self-check").start();
    agent.wait_for_output("A task has panicked, restarting it");
    eventually("the condition is in the metrics", || {
        let metrics = agent.get("/v1/agent/metrics").json();
        let mut gauges = metrics["Gauges"].as_array().into_iter().flatten();
        let raised =
            gauges.any(|gauge| gauge["Labels"]["kind"] == "task-ended" && gauge["Value"].as_f64() == Some(1.0));
        raised.ok_or(metrics)
    });
    assert!(agent.cli(&["status"]).out().contains("A task has panicked"));
}

#[test]
fn a_panic_in_an_essential_task_or_thread_ends_the_agent_with_a_message() {
    for task in ["gossip", "registrations", "raft-compaction", "http", "dns-udp-0", "log"] {
        let mut agent = AgentBuilder::dev().binary(built()).env("USHER_INJECT_PANIC", task).spawn();
        assert_eq!(agent.wait().code(), Some(1), "{task}");
        agent.wait_for_output(&format!("==> The agent exits because its task \"{task}\" has panicked"));
    }
}
