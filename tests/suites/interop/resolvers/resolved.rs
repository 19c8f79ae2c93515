//! systemd-resolved. It runs without systemd, but needs its own system directories, which it gets in a mount namespace.

use std::{fs, path::Path};

use usher_tests::{
    agent::AgentBuilder,
    dns_frontend::{DnsFrontend, ProgramPlace},
    programs::{find_program, require_root},
};

use crate::interop::resolvers::expected_answers;

/// The user it runs as.
const USER: &str = "systemd-resolve";
/// Mounts the directories it reads and writes, and starts it. `$0` is the directory, `$1` the program.
const START: &str = "mount -t tmpfs tmpfs /run && mkdir /run/systemd && \
    mount --bind \"$0/etc\" /etc/systemd && mount --bind \"$0/passwd\" /etc/passwd && exec \"$1\"";

fn arrange(place: &ProgramPlace<'_>, resolved: &Path, zones: &str) -> Vec<String> {
    let text = format!(
        "{zones}LLMNR=no\nMulticastDNS=no\n\
         ResolveUnicastSingleLabel=yes\nDNSStubListener=no\nDNSStubListenerExtra=127.0.0.1:{port}\n",
        port = place.port(),
    );
    fs::create_dir(place.path("etc")).expect("a directory can be made");
    place.write("etc/resolved.conf", &text);
    let mut users = fs::read_to_string("/etc/passwd").expect("a host has users");
    if !users.lines().any(|user| user.split(':').next() == Some(USER)) {
        users += &format!("{USER}:x:65534:65534::/:/bin/false\n");
    }
    place.write("passwd", &users);
    let directory = place.directory.display().to_string();
    ["-m", "sh", "-c", START, &directory, &resolved.display().to_string()].map(str::to_owned).to_vec()
}

fn zones(usher: u16) -> String {
    let zones = expected_answers::ZONES.map(|zone| format!("~{zone}")).join(" ");
    format!("[Resolve]\nDNS=127.0.0.1:{usher}\nDomains={zones}\nDNSSEC=no\n")
}

#[test]
#[ignore = "needs root, systemd-resolved and unshare"]
fn it_sends_the_zone_to_usher() {
    require_root();
    let [resolved, unshare] = ["systemd-resolved", "unshare"].map(find_program);
    let agent = expected_answers::agent("consul", AgentBuilder::dev().config(expected_answers::reverse()));
    let resolved = DnsFrontend::start(&unshare, |place| arrange(place, &resolved, &zones(agent.ports.dns)));
    expected_answers::every_name(&resolved, "consul", &["consul"]);
    expected_answers::every_address(&resolved, "consul");
    expected_answers::news(&agent, &resolved, "consul");
    expected_answers::much(&resolved, "consul");
}
