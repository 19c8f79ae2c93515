//! DNS updates by existing programs: TXT records for certificates, reverse names, and records that cannot be removed.

use std::net::{Ipv4Addr, SocketAddr};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    cluster::{HostRole, TestCluster},
    command::{self, RunOptions},
    dns,
    environment::clean_command,
    poll::eventually,
    programs::find_program,
};

const SECRETS: [(&str, &str); 2] =
    [("one", "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="), ("two", "MTEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=")];

/// Settings of a server that accepts updates with either key.
fn settings() -> Value {
    let keys: std::collections::BTreeMap<_, _> = SECRETS.into_iter().collect();
    let dns = json!({"keys": keys, "updates": ["key:one", "key:two"], "transfers": {"consul": ["127.0.0.0/8"]}});
    json!({"dns_config": dns})
}

/// An agent that accepts updates with either key.
fn agent() -> TestAgent {
    AgentBuilder::dev().config(json!({"node_name": "s1"})).config(settings()).start()
}

/// Sends an update of a zone and returns the output of `nsupdate`.
fn update(agent: &TestAgent, key: &str, zone: &str, lines: &[&str]) -> String {
    update_at((Ipv4Addr::LOCALHOST, agent.ports.dns).into(), key, zone, lines)
}

fn update_at(agent: SocketAddr, key: &str, zone: &str, lines: &[&str]) -> String {
    let secret = SECRETS.iter().find(|(name, _)| *name == key).unwrap().1;
    let mut command = clean_command(find_program("nsupdate"));
    command.args(["-y", &format!("hmac-sha256:{key}:{secret}")]);
    let text = format!("server {} {}\nzone {zone}\n{}\nsend\n", agent.ip(), agent.port(), lines.join("\n"));
    let ended = command::run(&mut command, &RunOptions { stdin: text.into_bytes(), ..RunOptions::default() }).unwrap();
    format!("{}{}", ended.out(), ended.err()).trim().to_owned()
}

fn code(agent: &TestAgent, question: &str) -> String {
    dns::code_text(agent.dns(question).metadata.response_code)
}

/// Two ACME challenges for one name at once, as for a wildcard certificate.
#[test]
#[ignore = "needs nsupdate and dig"]
fn certificates_by_acme_are_proven() {
    let agent = agent();
    let meta = json!({"v": "1", "dns-publish": "v"});
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Address": "10.0.0.1", "Meta": meta}));
    let name = "_acme-challenge.web.service.consul";
    assert_eq!(code(&agent, &format!("{name} TXT")), "NXDOMAIN");
    let add = |value: &str| update(&agent, "one", "consul", &[&format!("update add {name} 60 TXT \"{value}\"")]);
    let said: Vec<String> = std::thread::scope(|scope| {
        let both = ["first", "second"].map(|value| scope.spawn(move || add(value)));
        both.into_iter().map(|it| it.join().unwrap()).collect()
    });
    assert_eq!(said, ["", ""]);
    let texts = |question: &str| {
        let mut lines = agent.dns_answers(question);
        lines.sort();
        lines
    };
    for form in [name, "_acme-challenge.web.service.dc1.consul"] {
        let want = ["first", "second"].map(|value| format!("{form}. 0 TXT \"{value}\""));
        assert_eq!(texts(&format!("{form} TXT")), want);
    }
    assert_eq!(code(&agent, &format!("{name} A")), "NOERROR", "the name exists for every type");
    assert_eq!(update(&agent, "two", "consul", &[&format!("update delete {name} TXT")]), "update failed: REFUSED");
    let line = format!("{name}. 0 IN TXT \"first\"");
    eventually("it is in copies", || {
        let zone = crate::interop::resolvers::secondaries::zone_at((Ipv4Addr::LOCALHOST, agent.ports.dns).into());
        zone.0.contains(&line).ok_or(zone.1)
    });
    assert_eq!(update(&agent, "one", "consul", &[&format!("update delete {name} TXT \"first\"")]), "");
    assert_eq!(texts(&format!("{name} TXT")), [format!("{name}. 0 TXT \"second\"")]);
    assert_eq!(update(&agent, "one", "consul", &[&format!("update delete {name} TXT")]), "");
    assert_eq!(code(&agent, &format!("{name} TXT")), "NXDOMAIN");
    // At a name with other TXT records, DNS returns all of them, and those of another owner cannot be removed.
    assert_eq!(update(&agent, "one", "consul", &["update add web.service.consul 60 TXT \"owner=dns\""]), "");
    assert_eq!(
        texts("web.service.consul TXT"),
        ["web.service.consul. 0 TXT \"owner=dns\"", "web.service.consul. 0 TXT \"v=1\""]
    );
    assert_eq!(update(&agent, "one", "consul", &["update delete web.service.consul TXT"]), "update failed: REFUSED");
}

/// ISC's DHCP server marks its names with TXT records, and writes reverse names at every lease.
#[test]
#[ignore = "needs nsupdate"]
fn hosts_are_registered_as_isc_dhcpd_does() {
    let agent = agent();
    let name = "laptop.node.consul";
    let forward = |condition: &str, lines: &[String]| {
        let lines: Vec<&str> = std::iter::once(condition).chain(lines.iter().map(String::as_str)).collect();
        update(&agent, "one", "consul", &lines)
    };
    let mark = "TXT \"31c5cd4a2b\"";
    let first = [format!("update add {name} 60 A 10.77.0.20"), format!("update add {name} 60 {mark}")];
    assert_eq!(forward(&format!("prereq nxdomain {name}"), &first), "");
    let again = [format!("update delete {name} A"), format!("update add {name} 60 A 10.77.0.21")];
    assert_eq!(forward(&format!("prereq nxdomain {name}"), &first), "update failed: YXDOMAIN");
    assert_eq!(forward(&format!("prereq yxrrset {name} TXT \"31other\""), &again), "update failed: NXRRSET");
    assert_eq!(forward(&format!("prereq yxrrset {name} {mark}"), &again), "");
    assert_eq!(agent.dns_answers(&format!("{name} A")), [format!("{name}. 0 A 10.77.0.21")]);

    let reverse = |number: u8, host: &str| {
        let owner = format!("{number}.0.77.10.in-addr.arpa");
        let lines = [format!("update delete {owner} PTR"), format!("update add {owner} 60 PTR {host}.")];
        update(&agent, "one", "77.10.in-addr.arpa", &lines.each_ref().map(String::as_str))
    };
    assert_eq!(reverse(21, name), "");
    assert_eq!(reverse(21, "other.node.consul"), "update failed: REFUSED");
    assert_eq!(reverse(22, name), "update failed: REFUSED", "it has another address");

    // At the end of the lease the address is removed, then the TXT record, then the reverse name.
    let gone = format!("update delete {name} A 10.77.0.21");
    assert_eq!(forward(&format!("prereq yxrrset {name} {mark}"), &[gone]), "");
    let unmarked = [format!("prereq nxrrset {name} A"), format!("update delete {name} {mark}")];
    assert_eq!(forward(&format!("prereq yxrrset {name} {mark}"), &unmarked), "");
    let pointer = ["update delete 21.0.77.10.in-addr.arpa PTR"];
    assert_eq!(update(&agent, "one", "77.10.in-addr.arpa", &pointer), "");
    assert_eq!(code(&agent, &format!("{name} A")), "NXDOMAIN");
}

#[test]
#[ignore = "needs nsupdate"]
fn what_is_still_answered_is_not_said_to_be_removed() {
    let agent = agent();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "db", "Address": "10.0.0.1"}));
    let one = |line: &str| update(&agent, "one", "consul", &[line]);
    assert_eq!(one("update add api.service.consul 60 SRV 1 1 80 0a000008.addr.consul."), "");
    for line in [
        "update delete db.service.consul A",
        "update delete db.service.consul A 10.0.0.1",
        // Its address results from the SRV record.
        "update delete api.service.consul A",
    ] {
        assert_eq!(one(line), "update failed: REFUSED", "{line}");
    }
    assert_eq!(one("update delete db.service.consul A 10.0.0.9"), "", "nobody has it");
    assert_eq!(one("update delete db.service.consul AAAA"), "");
    assert_eq!(one("update delete api.service.consul SRV"), "");
    assert_eq!(agent.dns_answers("api.service.consul A"), Vec::<String>::new());
    assert_eq!(agent.dns_answers("db.service.consul A"), ["db.service.consul. 0 A 10.0.0.1"]);
}

/// `nsupdate` verifies the signature of the response. The client agent knows none of the keys.
#[test]
#[ignore = "needs nsupdate"]
fn client_agents_pass_updates_on_to_a_server() {
    let mut cluster = TestCluster::loopback();
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, settings());
    cluster.add("c1", HostRole::Client, json!({}));
    cluster.wait_until_formed();
    let client = &cluster["c1"];
    let send = |lines: &[&str]| update_at(client.dns_address(), "one", "consul", lines);
    assert_eq!(send(&["update add web.service.consul 60 A 10.0.0.7"]), "");
    eventually("it is answered", || match client.answers("web.service.consul A")? {
        found if found == ["web.service.consul. 0 A 10.0.0.7"] => Ok(()),
        found => Err(format!("{found:?}")),
    });
    assert_eq!(
        send(&["prereq nxdomain web.service.consul", "update add web.service.consul 60 A 10.0.0.8"]),
        "update failed: YXDOMAIN"
    );
    let of_another = update_at(client.dns_address(), "two", "consul", &["update delete web.service.consul A"]);
    assert_eq!(of_another, "update failed: REFUSED");
    let unsigned = format!(
        "server {} {}\nzone consul\nupdate delete web.service.consul A\nsend\n",
        client.address,
        client.dns_address().port()
    );
    let options = RunOptions { stdin: unsigned.into_bytes(), ..RunOptions::default() };
    let ended = command::run(&mut clean_command(find_program("nsupdate")), &options).unwrap();
    assert!(ended.err().contains("update failed: NOTIMP"), "{}", ended.err());

    // certbot looks for the zone with signed queries. `dig` verifies the signature of the response.
    for number in 0..100 {
        let web =
            json!({"Node": format!("n{number}"), "Address": "10.0.1.1", "Service": {"Service": "big", "Port": 80}});
        cluster["s1"].put("/v1/catalog/register", &web);
    }
    for (key, question, status) in [
        ("one", ["consul", "SOA", "+notcp"], "status: NOERROR"),
        ("one", ["web.service.consul", "A", "+notcp"], "10.0.0.7"),
        ("one", ["big.service.consul", "SRV", "+tcp"], "ANSWER: 100,"),
        ("unknown", ["consul", "SOA", "+notcp"], "status: NOTAUTH"),
    ] {
        let mut dig = clean_command(find_program("dig"));
        dig.args([&format!("@{}", client.address), "-p", &client.dns_address().port().to_string()]).args(question);
        let ended =
            command::run(dig.args(["-y", &format!("hmac-sha256:{key}:{}", SECRETS[0].1)]), &RunOptions::default());
        let said = ended.unwrap().out();
        assert!(said.contains(status) && said.contains("Couldn't verify") == (key == "unknown"), "{said}");
    }
}

/// A resolver that minimises names asks for addresses first, and after NXDOMAIN for nothing at or below that name.
#[test]
#[ignore = "needs nsupdate"]
fn client_agents_do_not_deny_names_of_txt_records() {
    let mut cluster = TestCluster::loopback();
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, settings());
    cluster.add("c1", HostRole::Client, json!({}));
    cluster.wait_until_formed();
    let line = "update add owner.shop.service.consul 60 TXT \"external-dns\"";
    let last = "update add arrived.service.consul 60 TXT \"yes\"";
    assert_eq!(update_at(cluster["s1"].dns_address(), "one", "consul", &[line, last]), "");
    // The records reach the client agent after the response to the update.
    eventually("the update", || {
        (!cluster["c1"].answers("arrived.service.consul TXT")?.is_empty()).ok_or(String::new())
    });
    for (name, expected) in [("shop", "NOERROR"), ("owner.shop", "NOERROR"), ("other.shop", "NXDOMAIN")] {
        let code = eventually("an answer", || {
            let reply = cluster["c1"].try_dns(&format!("{name}.service.consul A"))?;
            Some(dns::code_text(reply.metadata.response_code))
                .filter(|code| code != "SERVFAIL")
                .ok_or("SERVFAIL".to_owned())
        });
        assert_eq!(code, expected, "{name}");
    }
}
