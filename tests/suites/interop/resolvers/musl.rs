//! A program with the resolver of musl, as in containers of Alpine. It tries the next domain of its search list only
//! after NXDOMAIN.

use std::{fs, net::Ipv4Addr, path::Path, process::Command};

use usher_tests::{
    agent::AgentBuilder,
    command::{RunOptions, run},
    dns::QuestionOptions,
    dns_frontend::{DnsFrontend, address_with_port},
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
    programs::find_program,
};

use crate::interop::resolvers::{unbound, validators};

/// Prints the first address of a host, or the error.
const PROGRAM: &str = r#"
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
int main(int count, char **words) {
    struct addrinfo hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM}, *found;
    int error = getaddrinfo(words[1], 0, &hints, &found);
    puts(error ? gai_strerror(error) : inet_ntoa(((struct sockaddr_in *)found->ai_addr)->sin_addr));
    return 0;
}
"#;

fn output_of(command: &mut Command) -> String {
    let ended = run(command, &RunOptions { timeout: Some(MAX_WAIT), ..RunOptions::default() }).unwrap();
    assert_eq!(ended.code, 0, "{ended:?}");
    ended.out().trim().to_owned()
}

/// Fills a root directory with the program `/lookup`, and a search list for this resolver.
fn install(compiler: &Path, root: &Path, resolver: Ipv4Addr) {
    fs::write(root.join("lookup.c"), PROGRAM).unwrap();
    output_of(clean_command(compiler).current_dir(root).args(["-static", "-o", "lookup", "lookup.c"]));
    fs::create_dir(root.join("etc")).unwrap();
    fs::write(root.join("etc/resolv.conf"), format!("nameserver {resolver}\nsearch service.consul corp.example\n"))
        .unwrap();
}

#[test]
#[ignore = "needs root, unbound, musl-gcc and chroot"]
fn the_search_goes_on_after_a_signed_denial() {
    let [unbound, compiler, chroot] = ["unbound", "musl-gcc", "chroot"].map(find_program);
    // musl queries no other port.
    let address = address_with_port(53);
    let root = tempfile::tempdir().unwrap();
    install(&compiler, root.path(), address);
    let (agent, key) = validators::signing("ecdsap256sha256", AgentBuilder::dev(), Ipv4Addr::LOCALHOST);
    let more = format!(
        "interface: {address}@53
        module-config: \"validator iterator\"
        trust-anchor: \"consul. DNSKEY {key}\"
        local-zone: corp.example. static
        local-data: \"wiki.corp.example. A 192.0.2.5\""
    );
    let zones = unbound::only_usher(agent.ports.dns);
    let unbound = DnsFrontend::start(&unbound, |place| unbound::arrange_validator(place, &more, &zones));
    let options = QuestionOptions { edns: Some(1232), authentic: true, ..QuestionOptions::default() };
    eventually("a validated denial", || match unbound.ask_with("nobody.service.consul A", &options) {
        reply if reply.metadata.authentic_data => Ok(()),
        reply => Err(reply.to_string()),
    });
    for (host, expected) in [("db", "10.0.0.9"), ("wiki", "192.0.2.5")] {
        let found = eventually("an answer in time", || {
            let found = output_of(clean_command(&chroot).arg(root.path()).args(["/lookup", host]));
            if found == "Try again" { Err(found) } else { Ok(found) }
        });
        assert_eq!(found, expected, "{host}");
    }
}
