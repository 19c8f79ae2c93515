//! Zone transfers: the records of the zone, and notification of secondaries.

use std::{
    collections::HashSet,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::mpsc,
    time::Duration,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::dns::DnsBackend,
    http::Request,
    poll::eventually,
    ports::free_port,
    programs::find_program,
};

use crate::interop::resolvers::secondaries::{ZoneLines, zone_at};

fn primary(more: Value) -> TestAgent {
    let copied = json!({"dns_config": {"transfers": {"consul": ["127.0.0.0/8"]}}});
    AgentBuilder::dev().config(copied).config(more).start()
}

fn register(agent: &TestAgent, node: &str, address: &str, service: &Value) {
    agent.put_ok("/v1/catalog/register", &json!({"Node": node, "Address": address, "Service": service}));
}

/// Transfers the zone until it has this line.
fn zone_with(agent: &TestAgent, line: &str) -> ZoneLines {
    eventually(line, || match zone_at((Ipv4Addr::LOCALHOST, agent.ports.dns).into()) {
        (records, Some(_)) if records.contains(line) => Ok(records),
        (records, serial) => Err(format!("{serial:?}: {} records", records.len())),
    })
}

#[test]
#[ignore = "needs dig"]
fn a_server_whose_name_has_a_domain_has_a_zone() {
    for (node, server) in [("ns1.corp.example", "ns1.corp.example.node.dc1.consul."), ("vm_1", "ns.consul.")] {
        let agent = primary(json!({"node_name": node}));
        let zone = zone_with(&agent, &format!("consul. 0 IN NS {server}"));
        assert!(zone.contains(&format!("{server} 0 IN A 127.0.0.1")), "{zone:?}");
    }
}

#[test]
#[ignore = "needs dig"]
fn a_zone_has_every_instance_at_the_name_of_its_node() {
    let resolver = DnsBackend::start();
    resolver.set("app1.example.", &[[192, 0, 2, 1].into()]);
    let agent = primary(json!({"recursors": [resolver.udp().address()]}));
    for (node, address) in [("app2.example", "10.0.0.2"), ("app3", "10.0.0.3"), ("app1.example", "10.0.0.1")] {
        register(&agent, node, address, &json!({"Service": "web", "Address": node}));
    }
    let zone = zone_with(&agent, "web.service.consul. 0 IN A 192.0.2.1");
    for address in ["10.0.0.2", "10.0.0.3"] {
        assert!(zone.contains(&format!("web.service.consul. 0 IN A {address}")), "{zone:?}");
    }
}

#[test]
#[ignore = "needs dig"]
fn a_change_of_a_rule_alone_makes_a_new_version() {
    let agent = primary(json!({}));
    register(&agent, "old", "10.0.0.1", &json!({"Service": "web"}));
    register(&agent, "new", "10.0.0.2", &json!({"Service": "web", "Tags": ["v2"]}));
    for (percent, node) in [(100, "new"), (0, "old"), (100, "new")] {
        agent.put_ok("/v1/catalog/traffic/web", &json!({"Shares": [{"Tag": "v2", "Percent": percent}]}));
        zone_with(&agent, &format!("web.service.consul. 0 IN SRV 1 65535 0 {node}.node.dc1.consul."));
    }
}

#[test]
#[ignore = "needs dig"]
fn no_zone_is_sent_once_the_token_of_dns_is_deleted() {
    const MANAGEMENT: &str = "11111111-2222-4333-8444-555555555555";
    let acl = json!({"enabled": true, "default_policy": "deny",
        "tokens": {"initial_management": MANAGEMENT, "agent": MANAGEMENT}});
    let transfers = json!({"transfers": {"consul": ["127.0.0.0/8"]}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl, "dns_config": transfers})).spawn();
    let send = |method: &str, target: &str, body: Value| {
        eventually(target, || {
            let mut request = Request::new(method, target).body(body.to_string());
            request.headers.push(("X-Consul-Token".to_owned(), MANAGEMENT.to_owned()));
            let response = agent.http().send(&request).map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(response) } else { Err(response.text()) }
        })
    };
    let service = json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "payroll", "Port": 80}});
    send("PUT", "/v1/catalog/register", service);
    let rules = "service_prefix \"\" { policy = \"read\" } node_prefix \"\" { policy = \"read\" }";
    send("PUT", "/v1/acl/policy", json!({"Name": "dns", "Rules": rules}));
    let token = send("PUT", "/v1/acl/token", json!({"Policies": [{"Name": "dns"}]})).json();
    send("PUT", "/v1/agent/token/dns", json!({"Token": token["SecretID"]}));
    zone_with(&agent, "payroll.service.consul. 0 IN A 10.0.0.1");
    send("DELETE", &format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()), json!({}));
    eventually("no zone", || match zone_at((Ipv4Addr::LOCALHOST, agent.ports.dns).into()) {
        (records, None) if records.is_empty() => Ok(()),
        (records, serial) => Err(format!("{serial:?}: {} records", records.len())),
    });
}

#[test]
#[ignore = "needs dig"]
fn no_name_is_a_wildcard() {
    let agent = primary(json!({}));
    register(&agent, "n1", "10.0.0.1", &json!({"Service": "web", "Port": 80, "Tags": ["*", "a.*", "v1"]}));
    let zone = zone_with(&agent, "v1.web.service.consul. 0 IN A 10.0.0.1");
    assert!(!zone.iter().any(|line| line.starts_with("*.") || line.contains(".*.")), "{zone:?}");
}

/// BIND accepts at most 100 records of one type at a name.
#[test]
#[ignore = "needs dig"]
fn no_rrset_is_larger_than_secondaries_take() {
    let agent = primary(json!({}));
    let add = |number: usize, service: &str| {
        let (node, address) = (format!("n{number}"), format!("10.0.{}.{}", number / 200, number % 200 + 1));
        let instance = json!({"ID": service, "Service": service, "Port": 1000 + number});
        [
            json!({"Node": {"Verb": "set", "Node": {"Node": node, "Address": address}}}),
            json!({"Service": {"Verb": "set", "Node": node, "Service": instance}}),
        ]
    };
    for numbers in [0..30, 30..60, 60..90, 90..120] {
        let many: Vec<Value> = numbers.clone().flat_map(|number| add(number, "many")).collect();
        agent.put_ok("/v1/txn", &json!(many));
        let each: Vec<Value> = numbers.flat_map(|number| add(number, &format!("s{number}"))).collect();
        agent.put_ok("/v1/txn", &json!(each));
    }
    let zone = zone_with(&agent, "s119.service.consul. 0 IN A 10.0.0.120");
    for rrset in [
        "many.service.consul. 0 IN A ",
        "many.service.consul. 0 IN SRV ",
        "_services._dns-sd._udp.service.consul. 0 IN PTR ",
    ] {
        assert_eq!(zone.iter().filter(|line| line.starts_with(rrset)).count(), 100, "{rrset}");
    }
}

/// `master.db` is the tag of one service and the name of another. If either is removed, the name stays in the zone as
/// long as DNS answers it.
#[test]
#[ignore = "needs dig and knotd"]
fn a_name_that_two_services_have_stays_until_both_are_gone() {
    let knotd = find_program("knotd");
    let agent = primary(json!({}));
    register(&agent, "n1", "10.0.0.1", &json!({"Service": "db", "ID": "one", "Port": 1, "Tags": ["master"]}));
    register(&agent, "n2", "10.0.0.2", &json!({"Service": "master.db", "ID": "two", "Port": 2}));
    zone_with(&agent, "master.db.service.consul. 0 IN A 10.0.0.1");
    let secondary = usher_tests::dns_frontend::DnsFrontend::start(&knotd, |place| {
        let directory = place.directory.display();
        let text = format!(
            "server:\n  listen: 127.0.0.1@{}\n  rundir: \"{directory}\"\ndatabase:\n  storage: \"{directory}\"\n\
             template:\n  - id: default\n    storage: \"{directory}\"\nlog:\n  - target: stderr\n    any: info\n\
             remote:\n  - id: usher\n    address: 127.0.0.1@{}\nacl:\n  - id: usher\n    address: 127.0.0.1\n    \
             action: [notify, transfer]\nzone:\n  - domain: consul\n    master: usher\n    acl: usher\n    \
             refresh-min-interval: 2\n    refresh-max-interval: 2\n",
            place.port(),
            agent.ports.dns
        );
        vec!["-c".into(), place.write("knot.conf", &text)]
    });
    let follows = |address: Option<&str>| {
        let want: Vec<String> =
            address.iter().map(|address| format!("master.db.service.consul. 0 A {address}")).collect();
        assert_eq!(agent.dns_answers("master.db.service.consul A"), want);
        eventually(&format!("{want:?}"), || {
            match usher_tests::dns::lines(&secondary.ask("master.db.service.consul A").answers) {
                found if found == want => Ok(()),
                found => Err(found),
            }
        });
    };
    follows(Some("10.0.0.1"));
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "n1", "ServiceID": "one"}));
    follows(Some("10.0.0.2"));
    register(&agent, "n1", "10.0.0.1", &json!({"Service": "db", "ID": "one", "Port": 1, "Tags": ["master"]}));
    follows(Some("10.0.0.1"));
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "n2", "ServiceID": "two"}));
    follows(Some("10.0.0.1"));
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "n1", "ServiceID": "one"}));
    follows(None);
}

/// A restarting secondary refuses the NOTIFY of a change. It is notified again when it is back.
#[test]
#[ignore = "needs time"]
fn a_secondary_that_was_away_is_notified() {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    let socket = UdpSocket::bind(address).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let agent = primary(json!({"dns_config": {"notify": [address.to_string()]}}));
    // The serial of the next NOTIFY, which is accepted.
    let notified = |socket: &UdpSocket| {
        eventually("a NOTIFY", || {
            let mut message = [0; 512];
            let (length, from) = socket.recv_from(&mut message).map_err(|error| error.to_string())?;
            if message[2] & 0x78 != 0x20 {
                return Err("a query for its serial".to_owned());
            }
            let serial = u32::from_be_bytes(message[length - 20..length - 16].try_into().unwrap());
            message[2] |= 0x80;
            socket.send_to(&message[..length], from).map_err(|error| error.to_string())?;
            Ok::<_, String>(serial)
        })
    };
    let first = notified(&socket);
    drop(socket);
    register(&agent, "n1", "10.0.0.1", &json!({"Service": "web", "Port": 80}));
    agent.wait_for_output("a name server does not accept NOTIFY");
    agent.conditions().wait_until_raised("notify-failing");
    let back = UdpSocket::bind(address).unwrap();
    back.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    assert!(notified(&back) > first);
    agent.conditions().wait_until_cleared("notify-failing");
}

/// Answers NOTIFY, and queries for the SOA record of its copy, which has the serial of the first NOTIFY for ever.
/// Calls `on_notify` with the serial of each NOTIFY.
fn secondary_that_stays_behind(socket: &UdpSocket, on_notify: impl Fn(u32)) {
    let (mut message, mut copy) = ([0; 512], Vec::new());
    while let Ok((length, from)) = socket.recv_from(&mut message) {
        let request = &mut message[..length];
        request[2] |= 0x80;
        let is_notify = request[2] & 0x78 == 0x20;
        if is_notify && copy.is_empty() {
            copy = request.to_vec();
            copy[2] = 0x84;
        }
        if is_notify {
            on_notify(u32::from_be_bytes(request[length - 20..length - 16].try_into().unwrap()));
        } else {
            copy[..2].copy_from_slice(&request[..2]);
        }
        socket.send_to(if is_notify { request } else { &copy }, from).unwrap();
    }
}

#[test]
fn a_secondary_that_accepts_a_notify_and_stays_behind_is_notified_again() {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let agent = primary(json!({"dns_config": {"notify": [socket.local_addr().unwrap().to_string()]}}));
    let (notified, serials) = mpsc::channel();
    std::thread::spawn(move || secondary_that_stays_behind(&socket, |serial| notified.send(serial).unwrap_or(())));
    let first = eventually("the first NOTIFY", || serials.try_recv());
    register(&agent, "n1", "10.0.0.1", &json!({"Service": "web", "Port": 80}));
    let mut seen = HashSet::new();
    eventually("a second NOTIFY of one version", || {
        let is_repeated = serials.try_iter().any(|serial| serial != first && !seen.insert(serial));
        is_repeated.ok_or_else(|| format!("{seen:?}"))
    });
}

#[test]
fn the_command_shows_what_secondaries_have() {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let (address, away) = (socket.local_addr().unwrap().to_string(), format!("127.0.0.1:{}", free_port()));
    let agent = primary(json!({"dns_config": {"notify": [address, away]}}));
    std::thread::spawn(move || secondary_that_stays_behind(&socket, |_| ()));
    let secondaries = |is_wanted: &dyn Fn(&Value, &Value) -> bool| {
        eventually("the secondaries", || {
            let shown: Value = serde_json::from_slice(&agent.cli(&["dns", "secondaries", "-format=json"]).stdout)
                .map_err(|error| error.to_string())?;
            if is_wanted(&shown[0], &shown[1]) { Ok(shown[0].clone()) } else { Err(shown.to_string()) }
        })
    };
    let first = secondaries(&|one, other| {
        one["Serial"].is_u64()
            && one["Serial"] == one["NewestSerial"]
            && one["Notified"] != ""
            && other["Serial"].is_null()
            && other["Error"].as_str().is_some_and(|error| error.starts_with("NOTIFY: "))
    });
    assert_eq!((&first["Server"], &first["Zone"]), (&json!(address), &json!("consul.")));
    register(&agent, "n1", "10.0.0.1", &json!({"Service": "web", "Port": 80}));
    secondaries(&|one, _| one["Serial"] == first["Serial"] && one["NewestSerial"] != first["Serial"]);
    let text = agent.cli(&["dns", "secondaries"]).out();
    assert!(text.contains(&address) && text.contains(&away), "{text}");
    let page = agent.get("/ui/names").text();
    assert!(["Secondary name servers", &address, &away, "NOTIFY: "].iter().all(|part| page.contains(part)), "{page}");
    eventually("the metrics of both", || {
        let metrics = agent.get("/v1/agent/metrics").json();
        let gauges = |name: &'static str| {
            metrics["Gauges"].as_array().unwrap().iter().filter(move |it| it["Name"].as_str().unwrap().ends_with(name))
        };
        let has_serial = gauges("dns.notify.serial").any(|gauge| gauge["Labels"]["server"] == address);
        let are_behind = gauges("dns.secondaries.behind").any(|gauge| gauge["Value"] == 2.0);
        if has_serial && are_behind { Ok(()) } else { Err(metrics["Gauges"].to_string()) }
    });
}
