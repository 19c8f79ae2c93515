//! Registration by DNS update, with BIND's `nsupdate`, which reports the result.

use serde_json::json;
use tempfile::TempDir;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{self, RunOptions},
    dns,
    environment::clean_command,
    poll::eventually,
    programs::find_program,
};

const SECRETS: [(&str, &str); 2] =
    [("one", "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="), ("two", "MTEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=")];

fn settings() -> serde_json::Value {
    let keys: std::collections::BTreeMap<_, _> = SECRETS.into_iter().collect();
    json!({"node_name": "s1", "dns_config": {"keys": keys, "updates": ["key:one", "key:two", "127.0.0.0/8"]}})
}

/// Sends an update, signed if a key is given, and returns the output of `nsupdate`.
fn update(agent: &TestAgent, key: Option<&str>, more: &[&str], lines: &[&str]) -> String {
    let mut command = clean_command(find_program("nsupdate"));
    if let Some((name, secret)) = SECRETS.iter().find(|(name, _)| Some(*name) == key) {
        command.args(["-y", &format!("hmac-sha256:{name}:{secret}")]);
    }
    command.args(more);
    let text = format!("server 127.0.0.1 {}\nzone consul\n{}\nsend\n", agent.ports.dns, lines.join("\n"));
    let ended = command::run(&mut command, &RunOptions { stdin: text.into_bytes(), ..RunOptions::default() }).unwrap();
    format!("{}{}", ended.out(), ended.err()).trim().to_owned()
}

#[test]
#[ignore = "needs nsupdate"]
fn instances_come_and_go() {
    let agent = AgentBuilder::dev().config(settings()).start();
    let one = |lines: &[&str]| update(&agent, Some("one"), &[], lines);
    assert_eq!(
        one(&["update add web.service.consul 60 A 10.0.0.7", "update add web.service.consul 60 AAAA 2001:db8::7"]),
        ""
    );
    assert_eq!(one(&["update add _api._tcp.service.consul 60 SRV 2 30 8080 0a000008.addr.dc1.consul."]), "");
    assert_eq!(agent.dns_answers("web.service.consul A"), ["web.service.consul. 0 A 10.0.0.7"]);
    assert_eq!(agent.dns_answers("web.service.consul AAAA"), ["web.service.consul. 0 AAAA 2001:db8::7"]);
    let srv = ["api.service.consul. 0 SRV 2 30 8080 0a000008.addr.dc1.consul."];
    assert_eq!(agent.dns_answers("api.service.consul SRV"), srv);
    let told = agent.get("/v1/health/service/api").json();
    assert_eq!(told[0]["Checks"][0]["Notes"], "key:one");

    // Removes one record, all of a type, and everything.
    assert_eq!(
        one(&["update add web.service.consul 60 A 10.0.0.9", "update delete web.service.consul A 10.0.0.7"]),
        ""
    );
    assert_eq!(agent.dns_answers("web.service.consul A"), ["web.service.consul. 0 A 10.0.0.9"]);
    assert_eq!(one(&["update delete web.service.consul A"]), "");
    assert_eq!(agent.dns_answers("web.service.consul ANY"), ["web.service.consul. 0 AAAA 2001:db8::7"]);
    assert_eq!(one(&["update delete web.service.consul", "update delete api.service.consul"]), "");
    assert_eq!(agent.dns_answers("web.service.consul ANY"), Vec::<String>::new());
    assert_eq!(agent.get("/v1/catalog/services").json(), json!({"consul": []}));
}

#[test]
#[ignore = "needs nsupdate"]
fn nobody_changes_what_is_another_s() {
    let agent = AgentBuilder::dev().config(settings()).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "db", "Address": "10.0.0.1"}));
    let add = "update add web.service.consul 60 A 10.0.0.7";
    assert_eq!(update(&agent, Some("one"), &[], &[add]), "");
    for (key, more, line, said) in [
        (Some("two"), &[][..], "update delete web.service.consul", "update failed: REFUSED"),
        (Some("one"), &[], "update add s1.node.consul 60 A 10.6.6.6", "update failed: REFUSED"),
        (Some("one"), &[], "update add mail.service.consul 60 MX 1 mail.example.", "update failed: REFUSED"),
        (Some("one"), &[], "update add x.example 60 A 10.6.6.6", "update failed: NOTZONE"),
        // Source addresses can be forged over UDP.
        (None, &[], "update add new.service.consul 60 A 10.0.0.8", "update failed: REFUSED"),
        (None, &["-v"], "update add new.service.consul 60 A 10.0.0.8", ""),
        // Records of another owner are not removed.
        (Some("one"), &[], "update delete db.service.consul", ""),
    ] {
        assert_eq!(update(&agent, key, more, &[line]), said, "{line}");
    }
    for (name, address) in [("web.service", "10.0.0.7"), ("new.service", "10.0.0.8"), ("db.service", "10.0.0.1")] {
        assert_eq!(agent.dns_answers(&format!("{name}.consul A")), [format!("{name}.consul. 0 A {address}")]);
    }
    assert_eq!(agent.dns_answers("s1.node.consul A"), ["s1.node.consul. 0 A 127.0.0.1"]);
}

#[test]
#[ignore = "needs nsupdate"]
fn the_token_of_a_key_says_what_may_be_registered_with_it() {
    let secret = |number: u32| format!("11111111-2222-4333-8444-{number:012}");
    let tokens = json!({"initial_management": secret(0), "default": secret(0),
        "dns_clients": {"key:one": secret(1), "key:two": secret(2)}});
    let closed = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let agent = AgentBuilder::dev().config(settings()).config(closed).start();
    for (number, policy) in [(1, "write"), (2, "read")] {
        let rules = format!("service \"web\" {{ policy = \"{policy}\" }} node_prefix \"\" {{ policy = \"read\" }}");
        agent.put_ok("/v1/acl/policy", &json!({"Name": policy, "Rules": rules}));
        agent.put_ok("/v1/acl/token", &json!({"SecretID": secret(number), "Policies": [{"Name": policy}]}));
    }
    let add = "update add web.service.consul 60 A 10.0.0.7";
    eventually("who may write the service", || match update(&agent, Some("one"), &[], &[add]) {
        said if said.is_empty() => Ok(()),
        said => Err(said),
    });
    for (key, line) in
        [("two", "update add web.service.consul 60 A 10.0.0.8"), ("one", "update add db.service.consul 60 A 10.0.0.8")]
    {
        assert_eq!(update(&agent, Some(key), &[], &[line]), "update failed: REFUSED", "{key}: {line}");
    }
    assert_eq!(agent.dns_answers("web.service.consul A"), ["web.service.consul. 0 A 10.0.0.7"]);
}

#[test]
#[ignore = "needs nsupdate"]
fn a_name_that_leads_to_others_exists() {
    // No recursor listens there, and none is needed.
    let agent = AgentBuilder::dev().config(settings()).config(json!({"recursors": ["127.0.0.1:9"]})).start();
    let add = "update add shop.service.consul 60 SRV 1 1 80 printer.example.";
    assert_eq!(update(&agent, Some("one"), &[], &["prereq nxdomain shop.service.consul", add]), "");
    let again = update(&agent, Some("one"), &[], &["prereq nxdomain shop.service.consul", add]);
    assert_eq!(again, "update failed: YXDOMAIN");
}

/// Kea's procedure (RFC 4703): a client gets a name if it is free or already its own.
#[test]
#[ignore = "needs nsupdate"]
fn names_of_hosts_are_kept_apart_as_dhcp_servers_do() {
    let agent = AgentBuilder::dev().config(settings()).start();
    let name = "laptop.node.consul";
    let first = |id: &str, address: &str| {
        let lines = [
            format!("prereq nxdomain {name}"),
            format!("update add {name} 60 A {address}"),
            format!("update add {name} 60 DHCID {id}"),
        ];
        update(&agent, Some("one"), &[], &lines.each_ref().map(String::as_str))
    };
    let again = |id: &str, address: &str| {
        let lines = [
            format!("prereq yxrrset {name} DHCID {id}"),
            format!("update delete {name} A"),
            format!("update add {name} 60 A {address}"),
        ];
        update(&agent, Some("one"), &[], &lines.each_ref().map(String::as_str))
    };
    let (ours, theirs) =
        ("AAIBY2/AuCccgoJbsaxcQc9TUapptP69lOjxfNuVAA2kjEA=", "AAEBOSD+XR3Os/0LozeXVqcNc7FwCfQdWL3b/NaiUDlW2No=");
    assert_eq!(first(ours, "10.0.0.20"), "");
    assert_eq!(first(theirs, "10.0.0.21"), "update failed: YXDOMAIN");
    assert_eq!(again(theirs, "10.0.0.21"), "update failed: NXRRSET");
    assert_eq!(again(ours, "10.0.0.22"), "");
    assert_eq!(agent.dns_answers(&format!("{name} A")), [format!("{name}. 0 A 10.0.0.22")]);
    assert_eq!(
        agent.dns_answers("22.0.0.10.in-addr.arpa PTR")[0].split(' ').next_back(),
        Some("laptop.node.dc1.consul.")
    );
    assert_eq!(update(&agent, Some("one"), &[], &[&format!("update delete {name}")]), "");
    assert_eq!(agent.dns_answers(&format!("{name} A")), Vec::<String>::new());
}

#[test]
#[ignore = "needs nsupdate"]
fn of_many_who_want_a_name_first_one_gets_it() {
    let agent = AgentBuilder::dev().config(settings()).start();
    let won: Vec<usize> = std::thread::scope(|scope| {
        let wanting = (0..8).map(|number| {
            let agent = &agent;
            scope.spawn(move || {
                let add = format!("update add only.service.consul 60 A 10.0.0.{number}");
                update(agent, Some("one"), &[], &["prereq nxdomain only.service.consul", &add])
            })
        });
        let said: Vec<_> = wanting.collect::<Vec<_>>().into_iter().map(|it| it.join().unwrap()).collect();
        assert!(said.iter().all(|said| said.is_empty() || said == "update failed: YXDOMAIN"), "{said:?}");
        (0..8).filter(|number| said[*number].is_empty()).collect()
    });
    let [won] = won[..] else { panic!("{won:?} got it") };
    assert_eq!(agent.dns_answers("only.service.consul A"), [format!("only.service.consul. 0 A 10.0.0.{won}")]);
}

#[test]
#[ignore = "needs nsupdate"]
fn what_is_registered_outlives_the_agent_and_a_lease_does_not_last() {
    let directory = TempDir::new().unwrap();
    let mut agent = AgentBuilder::server(directory.path()).config(settings()).start();
    // A client without a key is identified by its address.
    assert_eq!(update(&agent, None, &["-v"], &["update add web.service.consul 60 A 10.0.0.7"]), "");
    agent.kill();
    let agent = AgentBuilder::server(directory.path()).config(settings()).start();
    eventually("it is still there", || match agent.dns_answers("web.service.consul A") {
        answer if answer == ["web.service.consul. 0 A 10.0.0.7"] => Ok(()),
        answer => Err(answer),
    });
    assert_eq!(leased(&agent, "10.0.0.8", 1), Some(1));
    assert_eq!(agent.dns_answers("web.service.consul A").len(), 2);
    eventually("its lease is over", || match agent.dns_answers("web.service.consul A").len() {
        1 => Ok(()),
        more => Err(more),
    });
    // A repeated update with a lease sets the lease.
    assert_eq!(leased(&agent, "10.0.0.7", 3600), Some(3600));
    assert_eq!(agent.get("/v1/health/service/web").json()[0]["Checks"].as_array().map(Vec::len), Some(1));
}

#[test]
fn leases_that_all_run_out_are_held_until_most_are_renewed() {
    let directory = TempDir::new().unwrap();
    let agent = AgentBuilder::server(directory.path()).config(settings()).start();
    let addresses = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
    // The second round is quick, however long the first one waits for a leader.
    for seconds in [3600, 4] {
        addresses.iter().for_each(|address| assert_eq!(leased(&agent, address, seconds), Some(seconds)));
    }
    agent.conditions().wait_until_raised("leases-held");
    assert_eq!(agent.dns_answers("web.service.consul A").len(), 3);
    leased(&agent, addresses[0], 3600);
    agent.conditions().wait_until_cleared("leases-held");
    eventually("the others expire", || match agent.dns_answers("web.service.consul A").len() {
        1 => Ok(()),
        more => Err(more),
    });
}

/// Adds an address with a lease, which `nsupdate` does not support, and returns the granted lease.
fn leased(agent: &TestAgent, address: &str, seconds: u32) -> Option<u32> {
    let octets = address.split('.').map(|octet| octet.parse::<u8>().unwrap());
    let mut packet = vec![0, 7, 0x28, 0, 0, 1, 0, 0, 0, 1, 0, 1];
    packet.extend(b"\x06consul\x00\x00\x06\x00\x01");
    packet.extend(b"\x03web\x07service\xc0\x0c\x00\x01\x00\x01\x00\x00\x00\x3c\x00\x04");
    packet.extend(octets);
    packet.extend([0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 8, 0, 2, 0, 4]);
    packet.extend(seconds.to_be_bytes());
    let reply = dns::exchange(agent.ports.dns, &packet, true, dns::TIMEOUT).unwrap();
    assert_eq!(reply[3] & 15, 0, "{reply:?}");
    let granted = reply.windows(8).find(|option| option[..4] == [0, 2, 0, 4])?;
    Some(u32::from_be_bytes(granted[4..].try_into().unwrap()))
}

#[test]
#[ignore = "needs nsupdate"]
fn removing_nothing_succeeds() {
    let agent = AgentBuilder::dev().config(settings()).start();
    let one = |lines: &[&str]| update(&agent, Some("one"), &[], lines);
    let name = "_acme-challenge.shop.service.consul";
    assert_eq!(one(&[&format!("update delete {name}"), &format!("update add {name} 60 TXT token")]), "");
    assert_eq!(agent.dns_answers(&format!("{name} TXT")).len(), 1);
    for line in ["update delete nothing.here.consul", "update delete a.b.consul A", "update delete s1.node.consul AAAA"]
    {
        assert_eq!(one(&[line]), "", "{line}");
    }
    for line in ["update delete 0a000001.addr.consul", "update delete s1.node.consul A", "update delete s1.node.consul"]
    {
        assert_eq!(one(&[line]), "update failed: REFUSED", "{line}");
    }
}

#[test]
#[ignore = "needs nsupdate"]
fn names_with_dots_are_services_unless_they_are_tags() {
    let agent = AgentBuilder::dev().config(settings()).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "db", "Tags": ["primary"]}));
    let one = |line: &str| update(&agent, Some("one"), &[], &[line]);
    assert_eq!(one("update add pay.api.service.consul 60 A 10.0.0.7"), "");
    assert_eq!(one("update add _pay.api._tcp.service.consul 60 SRV 1 1 80 0a000008.addr.consul."), "");
    assert_eq!(agent.get("/v1/catalog/service/pay.api").json().as_array().unwrap().len(), 2);
    assert_eq!(one("update add primary.db.service.consul 60 A 10.0.0.7"), "update failed: REFUSED");
    assert_eq!(one("update delete pay.api.service.consul"), "");
    assert_eq!(agent.get("/v1/catalog/service/pay.api").json(), json!([]));
}

#[test]
#[ignore = "needs nsupdate"]
fn a_text_that_metadata_has_too_is_answered_once() {
    let agent = AgentBuilder::dev().config(settings()).start();
    assert_eq!(update(&agent, Some("one"), &[], &["update add web.service.consul 0 TXT \"k=v\""]), "");
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Meta": {"k": "v"}}));
    assert_eq!(agent.dns_answers("web.service.consul TXT").len(), 1);
}
