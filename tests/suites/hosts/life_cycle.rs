//! The package from its installation to its removal.

use super::machines::{MachineNetwork, SERVER, WEB};

#[test]
#[ignore = "needs root, and the machines of .ci/install-programs"]
fn the_agent_returns_after_a_reboot() {
    let network = MachineNetwork::start();
    let host = network.boot("one", "resolved");
    host.start_agent(&format!("{SERVER}{WEB}"));
    host.wait_for_service("web", &host.address);
    host.control("reboot");
    host.wait_for_service("web", &host.address);
}
