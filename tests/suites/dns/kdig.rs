//! Encrypted DNS with `kdig` (Knot DNS), an independent client with its own TLS and QUIC.

use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    backends::tls::TestCa,
    command::{RunOptions, run},
    environment::clean_command,
    poll::eventually,
    programs::find_program,
};

use crate::dns::encrypted_clients::{Files, Secure, register};

#[test]
#[ignore = "needs kdig"]
fn kdig_is_answered_over_tls_https_and_quic() {
    let (authority, ports) = (TestCa::new(), Secure::free());
    let agent = ports.agent(&Files::of(&authority));
    register(&agent, "web", 60);
    let ways = [(ports.tls, "+tls"), (ports.https, "+https"), (ports.https, "+https-get"), (ports.quic, "+quic")];
    for (port, way) in ways {
        let mut kdig = clean_command(find_program("kdig"));
        // Options for TLS imply +tls, unless a later option selects another transport.
        kdig.args(["@127.0.0.1", "-p", &port.to_string(), "web.service.consul", "SRV", "+timeout=20"])
            .arg(format!("+tls-ca={}", authority.file().display()))
            .args(["+tls-hostname=localhost", way]);
        let ended = run(&mut kdig, &RunOptions::default()).unwrap();
        let printed = ended.out();
        assert_eq!(ended.code, 0, "{way}: {printed}{}", ended.err());
        assert!(printed.contains("status: NOERROR"), "{way}: {printed}{}", ended.err());
        let records = printed.lines().filter(|line| line.contains("\tSRV\t")).count();
        assert_eq!(records, 60, "{way}: {printed}");
    }
}

#[test]
#[ignore = "needs kdig"]
fn kdig_refuses_a_certificate_it_does_not_trust() {
    let (authority, stranger, ports) = (TestCa::new(), TestCa::new(), Secure::free());
    let _agent = ports.agent(&Files::of(&authority));
    let mut kdig = clean_command(find_program("kdig"));
    kdig.args(["@127.0.0.1", "-p", &ports.tls.to_string(), "consul", "SOA", "+tls", "+timeout=5", "+retry=0"])
        .arg(format!("+tls-ca={}", stranger.file().display()))
        .arg("+tls-hostname=localhost");
    let ended = run(&mut kdig, &RunOptions::default()).unwrap();
    assert_ne!(ended.code, 0, "{}", ended.out());
}

/// Zone transfers over TLS (RFC 9103).
#[test]
#[ignore = "needs kdig"]
fn a_zone_is_copied_over_tls() {
    let (authority, ports) = (TestCa::new(), Secure::free());
    let files = Files::of(&authority);
    let copied = json!({"dns_config": {"transfers": {"consul": ["127.0.0.1"]}}});
    let agent = AgentBuilder::dev().config(ports.config(&files.certificate(), &files.key())).config(copied).start();
    register(&agent, "web", 3);
    let zone = eventually("the zone with what is registered", || {
        let mut kdig = clean_command(find_program("kdig"));
        kdig.args(["@127.0.0.1", "-p", &ports.tls.to_string(), "consul", "AXFR", "+tls", "+timeout=20"]);
        kdig.arg(format!("+tls-ca={}", authority.file().display())).arg("+tls-hostname=localhost");
        let printed = run(&mut kdig, &RunOptions::default()).unwrap().out();
        if printed.contains("node-2.node.consul.") { Ok(printed) } else { Err(printed) }
    });
    assert_eq!(zone.lines().filter(|line| line.contains("\tSOA\t")).count(), 2, "{zone}");
}
