//! Signed updates whose message id is not the one that was signed (RFC 8945 section 4.2): through the proxy dnsdist, and
//! from Kea's DHCP-DDNS server.

use std::{
    fs,
    net::{Ipv4Addr, UdpSocket},
};

use serde_json::json;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{RunOptions, run},
    dns_frontend::{DnsFrontend, ProgramPlace},
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
    programs::find_program,
};

const SECRET: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=";

/// An agent that takes updates with the key `dhcp`.
fn agent() -> TestAgent {
    AgentBuilder::dev().config(json!({"dns_config": {"keys": {"dhcp": SECRET}, "updates": ["key:dhcp"]}})).start()
}

/// `nsupdate` verifies the signature of the response.
#[test]
#[ignore = "needs dnsdist and nsupdate"]
fn a_signed_update_passes_dnsdist() {
    let (dnsdist, nsupdate) = (find_program("dnsdist"), find_program("nsupdate"));
    let agent = agent();
    let dnsdist = DnsFrontend::start(&dnsdist, |place| {
        // Without the empty suffix it asks its makers whether its version is safe.
        let text = format!(
            "setSecurityPollSuffix('')\nsetLocal('{}')\nsetUDPTimeout(60)\nnewServer('127.0.0.1:{}'):setUp()\n",
            place.address, agent.ports.dns
        );
        ["--supervised", "--disable-syslog", "-C", &place.write("dnsdist.conf", &text)].map(str::to_owned).into()
    });
    let port = dnsdist.address.port();
    let text = format!("server 127.0.0.1 {port}\nzone consul\nupdate add web.service.consul 60 A 10.0.0.7\nsend\n");
    let options = RunOptions { stdin: text.into_bytes(), timeout: Some(MAX_WAIT), ..RunOptions::default() };
    let key = format!("hmac-sha256:dhcp:{SECRET}");
    let ended = run(clean_command(nsupdate).args(["-u", "60", "-y", &key]), &options).unwrap();
    assert_eq!((ended.code, ended.err()), (0, String::new()));
    assert_eq!(agent.dns_answers("web.service.consul A"), ["web.service.consul. 0 A 10.0.0.7"]);
}

/// Writes Kea's configuration, for forward and reverse names at Usher's port, and returns the path.
fn kea_configuration(place: &ProgramPlace<'_>, port: u16) -> String {
    let zone = |name: &str| {
        let servers = json!([{"ip-address": "127.0.0.1", "port": port}]);
        json!({"ddns-domains": [{"name": name, "key-name": "dhcp", "dns-servers": servers}]})
    };
    let settings = json!({"DhcpDdns": {
        "ip-address": "127.0.0.1", "port": place.port(), "dns-server-timeout": 60_000,
        "tsig-keys": [{"name": "dhcp", "algorithm": "HMAC-SHA256", "secret": SECRET}],
        "forward-ddns": zone("consul."), "reverse-ddns": zone("10.in-addr.arpa."),
        "loggers": [{"name": "kea-dhcp-ddns", "severity": "INFO", "output_options": [{"output": "stdout"}]}],
    }});
    place.write("kea.json", &settings.to_string())
}

/// Whether a UDP socket is bound to the port. Kea answers nothing there.
fn is_bound(place: &ProgramPlace<'_>) -> bool {
    let port = format!(":{:04X}", place.port());
    let sockets = fs::read_to_string("/proc/net/udp").unwrap();
    sockets.lines().filter_map(|line| line.split_whitespace().nth(1)).any(|local| local.ends_with(&port))
}

/// Reports a lease as Kea's DHCP server does: a name change request, after its length.
fn report_lease(kea: &DnsFrontend, address: &str) {
    let request = json!({
        "change-type": 0, "forward-change": true, "reverse-change": true, "use-conflict-resolution": true,
        "fqdn": "laptop.node.consul.", "ip-address": address, "dhcid": format!("000101{}", "5A".repeat(32)),
        "lease-expires-on": "20990101000000", "lease-length": 600,
    });
    let request = request.to_string();
    let packet = [&u16::try_from(request.len()).unwrap().to_be_bytes(), request.as_bytes()].concat();
    UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().send_to(&packet, kea.address).unwrap();
}

/// Kea replaces the address only after a response that it has verified has told it that the name is in use.
#[test]
#[ignore = "needs kea-dhcp-ddns"]
fn kea_moves_a_laptop_to_its_new_address() {
    let (kea, env) = (find_program("kea-dhcp-ddns"), find_program("env"));
    let agent = agent();
    let arguments = |place: &ProgramPlace<'_>| {
        let directories =
            ["KEA_PIDFILE_DIR", "KEA_LOCKFILE_DIR"].map(|name| format!("{name}={}", place.directory.display()));
        [
            directories.to_vec(),
            vec![kea.display().to_string(), "-c".to_owned(), kea_configuration(place, agent.ports.dns)],
        ]
        .concat()
    };
    let kea = DnsFrontend::start_until(&env, arguments, is_bound);
    for (leases, address) in [(1, "10.77.0.100"), (2, "10.78.0.150")] {
        report_lease(&kea, address);
        let log = eventually("the end of Kea's updates", || match kea.output() {
            log if log.contains("_ADD_FAILED") || log.matches("_ADD_SUCCEEDED").count() == leases => Ok(log),
            log => Err(log),
        });
        assert!(!log.contains("_ADD_FAILED") && !log.contains("_CORRUPT"), "{log}");
        assert_eq!(agent.dns_answers("laptop.node.consul A"), [format!("laptop.node.consul. 0 A {address}")]);
    }
}
