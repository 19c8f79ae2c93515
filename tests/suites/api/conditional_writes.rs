//! Concurrent changes of the same data by DNS updates and Eureka clients: no acknowledged change is lost.

use std::{
    net::SocketAddr,
    sync::Barrier,
    thread,
    time::{Duration, Instant},
};

use hickory_proto::{
    op::{Message, MessageType, OpCode, Query},
    rr::{DNSClass, RData, Record, RecordType, rdata::TXT},
};
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
#[cfg(target_os = "linux")]
use usher_tests::cluster::TestCluster;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    dns,
    http::Request,
    poll::eventually,
    size::small_or_full,
};

/// Settings that allow updates over TCP from this host.
fn settings() -> Value {
    json!({"dns_config": {"updates": ["127.0.0.0/8"]}})
}

fn addition(name: &str, address: &str) -> Record {
    Record::from_rdata(dns::parse_name(name).unwrap(), 60, RData::from(address.parse::<std::net::IpAddr>().unwrap()))
}

/// The record that deletes an RRset (RFC 2136 section 2.5.2).
fn removal(name: &str, rtype: RecordType) -> Record {
    let mut record = Record::update0(dns::parse_name(name).unwrap(), 0, rtype);
    record.dns_class = DNSClass::ANY;
    record
}

/// Sends an update to a server and returns the response code.
fn update(server: SocketAddr, changes: Vec<Record>) -> String {
    let mut message = Message::new(7, MessageType::Query, OpCode::Update);
    message.add_query(Query::query(dns::parse_name("consul.").unwrap(), RecordType::SOA));
    message.authorities = changes;
    // Records belong to their client, and gVisor would select another source address for each server.
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    socket.connect(&server.into()).unwrap();
    socket.set_read_timeout(Some(dns::TIMEOUT * 2)).unwrap();
    let mut stream = socket.into();
    dns::send_framed(&mut stream, &message.to_vec().unwrap()).unwrap();
    let reply = dns::read_framed(&mut stream).unwrap();
    dns::code_text(dns::parse(&reply).unwrap().metadata.response_code)
}

/// A DHCPv4 and a DHCPv6 server each update a different server.
#[test]
#[cfg(target_os = "linux")]
fn updates_by_dns_lose_nothing_of_each_other() {
    let cluster = TestCluster::loopback().with(settings()).servers(3);
    cluster.wait_for_leader();
    let [one, other, last] = ["s1", "s2", "s3"].map(|name| &cluster[name]);
    for host in [one, other, last] {
        eventually("a server that takes updates", || {
            match update(host.dns_address(), vec![addition("first.node.consul.", "10.1.0.1")]) {
                code if code == "NOERROR" => Ok(()),
                code => Err(code),
            }
        });
    }
    for number in 1..=small_or_full(5, 20) {
        let name = format!("host{number}.node.consul.");
        let records =
            [(one.dns_address(), format!("10.1.0.{number}")), (other.dns_address(), format!("fd00::{number}"))];
        let codes = thread::scope(|scope| {
            let updates = records.each_ref().map(|(server, address)| {
                let change = addition(&name, address);
                scope.spawn(move || update(*server, vec![change]))
            });
            updates.map(|update| update.join().unwrap())
        });
        assert_eq!(codes, ["NOERROR", "NOERROR"], "{name}");
        for (rtype, (_, address)) in ["A", "AAAA"].into_iter().zip(&records) {
            last.wait_for_answer(&format!("{name} {rtype}"), &[address]);
        }
    }
    // An address is replaced at one server after the other.
    let name = "moving.service.consul.";
    for (number, host) in (1..=12).zip([one, other, last].into_iter().cycle()) {
        let changes = vec![removal(name, RecordType::A), addition(name, &format!("10.2.0.{number}"))];
        assert_eq!(update(host.dns_address(), changes), "NOERROR", "{number}");
    }
    for host in [one, other, last] {
        host.wait_for_answer(&format!("{name} A"), &["10.2.0.12"]);
    }
}

fn eureka(agent: &TestAgent, method: &str, path: &str, body: &str) -> (u16, String) {
    let mut request = Request::new(method, &format!("/eureka/apps/ORDERS{path}")).body(body);
    request.headers.push(("Accept".to_owned(), "application/json".to_owned()));
    let response = agent.http().send(&request).unwrap();
    (response.status, response.text())
}

#[test]
fn metadata_by_eureka_that_is_set_at_once_is_all_there() {
    // Writers that conflict try again for this long.
    let agent = AgentBuilder::dev().config(json!({"performance": {"rpc_hold_timeout": "3m"}})).start();
    let instance = json!({"instance": {"instanceId": "one", "ipAddr": "10.0.0.7", "status": "UP"}}).to_string();
    assert_eq!(eureka(&agent, "POST", "", &instance).0, 204);
    for round in 0..3 {
        let keys: Vec<String> = (0..16).map(|number| format!("k{round}-{number}")).collect();
        let start = Barrier::new(keys.len() + 1);
        thread::scope(|scope| {
            let (agent, start) = (&agent, &start);
            let change = |path: String| {
                scope.spawn(move || {
                    start.wait();
                    assert_eq!(eureka(agent, "PUT", &path, "").0, 200, "{path}");
                });
            };
            keys.iter().for_each(|key| change(format!("/one/metadata?{key}=1")));
            change("/one/status?value=OUT_OF_SERVICE".to_owned());
        });
        let (_, text) = eureka(&agent, "GET", "/one", "");
        let told: Value = serde_json::from_str(&text).unwrap();
        let lost: Vec<&String> = keys.iter().filter(|key| told["instance"]["metadata"][key] != "1").collect();
        assert!(lost.is_empty() && told["instance"]["status"] == "OUT_OF_SERVICE", "{lost:?} are lost: {text}");
        assert_eq!(eureka(&agent, "DELETE", "/one/status", "").0, 200);
    }
}

/// The follower is frozen, so the second registration waits in the log while the leader finds that the lease has ended.
#[test]
#[cfg(target_os = "linux")]
fn an_instance_that_registers_again_as_its_lease_ends_stays() {
    const LEASE: Duration = Duration::from_secs(2);
    let mut cluster = TestCluster::loopback().servers(2);
    cluster.wait_until_formed();
    let (leader, follower) = cluster.wait_for_roles();
    let http = cluster[&leader].http();
    let register = |lease: Duration| {
        let lease = json!({"durationInSecs": lease.as_secs()});
        let body = json!({"instance": {"instanceId": "one", "ipAddr": "10.0.0.7", "status": "UP", "leaseInfo": lease}});
        eventually("a registration", || {
            match http.send(&Request::new("POST", "/eureka/apps/ORDERS").body(body.to_string())) {
                Ok(response) if response.status == 204 => Ok(()),
                other => Err(format!("{:?}", other.map(|response| response.text()))),
            }
        });
    };
    register(LEASE);
    let registered = Instant::now();
    let wait = |time| eventually("time passes", || (registered.elapsed() > time).ok_or("not yet"));
    wait(LEASE * 3 / 4);
    cluster[&follower].freeze();
    thread::scope(|scope| {
        scope.spawn(|| register(100 * LEASE));
        wait(LEASE * 5 / 4);
        cluster[&follower].thaw();
    });
    // The removal comes before this write.
    eventually("a write", || cluster[&leader].try_put("/v1/kv/after", &json!("x")));
    assert_eq!(cluster[&leader].answers("orders.service.consul A").unwrap().len(), 1);
}

#[test]
fn hosts_may_have_any_name() {
    let agent = AgentBuilder::dev().config(settings()).start();
    let server = SocketAddr::from(([127, 0, 0, 1], agent.ports.dns));
    assert_eq!(update(server, vec![addition("dns.node.consul.", "10.0.0.9")]), "NOERROR");
    assert_eq!(update(server, vec![addition("shop.service.consul.", "10.3.0.1")]), "NOERROR");
    agent.put_ok("/v1/catalog/register", &json!({"Node": "eureka", "Address": "10.0.0.8"}));
    let instance = json!({"instance": {"instanceId": "one", "ipAddr": "10.3.0.2", "status": "UP"}}).to_string();
    assert_eq!(eureka(&agent, "POST", "", &instance).0, 204);

    assert_eq!(update(server, vec![removal("dns.node.consul.", RecordType::A)]), "NOERROR");
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "eureka"}));
    assert_eq!(agent.dns_answers("dns.node.consul A"), Vec::<String>::new());
    assert_eq!(agent.dns_answers("shop.service.consul A"), ["shop.service.consul. 0 A 10.3.0.1"]);
    assert_eq!(agent.dns_answers("orders.service.consul A"), ["orders.service.consul. 0 A 10.3.0.2"]);

    agent.put_ok("/v1/catalog/register", &json!({"Node": "dns-txt", "Address": "10.0.0.7"}));
    let text = RData::TXT(TXT::try_new(["token".as_bytes()].into_iter()).unwrap());
    assert_eq!(
        update(server, vec![Record::from_rdata(dns::parse_name("proof.consul.").unwrap(), 60, text)]),
        "NOERROR"
    );
    assert_eq!(agent.dns_answers("dns-txt.node.consul A"), ["dns-txt.node.consul. 0 A 10.0.0.7"]);
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "dns-txt"}));
    assert_eq!(agent.dns_answers("proof.consul TXT"), ["proof.consul. 0 TXT \"token\""]);
}
