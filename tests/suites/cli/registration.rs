//! Registration from flags and files, and what the command says about it.

use usher_tests::agent::AgentBuilder;

#[test]
fn a_single_server_starts_with_both_bootstrap_flags() {
    let directory = tempfile::tempdir().unwrap();
    let agent = AgentBuilder::server(directory.path()).flag("-bootstrap").flag("-bootstrap-expect=1").start();
    assert_eq!(agent.cli(&["services", "register", "-name=web"]).out(), "Registered service: web\n");
}
