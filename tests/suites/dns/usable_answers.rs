//! Answers that programs can use, whatever was registered, and also without EDNS.

use hickory_proto::op::ResponseCode;
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    dns::{self, QuestionOptions},
    http::Request,
};

fn register(agent: &TestAgent, node: &str, service: Value) {
    agent.put_ok("/v1/catalog/register", &json!({"Node": node, "Address": "10.0.0.1", "Service": service}));
}

/// The data of the answers, in order of their text.
fn data(agent: &TestAgent, question: &str) -> Vec<String> {
    let mut all: Vec<_> =
        agent.dns_answers(question).iter().map(|line| line.splitn(4, ' ').last().unwrap().to_owned()).collect();
    all.sort();
    all
}

#[test]
fn srv_answers_have_all_instances_or_tc() {
    let agent = AgentBuilder::dev().start();
    for (service, count) in [("few", 6), ("many", 100)] {
        for port in 1..=count {
            register(&agent, "n1", json!({"ID": format!("{service}{port}"), "Service": service, "Port": port}));
        }
    }
    let few = agent.dns("few.service.consul SRV");
    assert_eq!((few.answers.len(), few.metadata.truncation), (6, false));
    assert!(agent.dns("many.service.consul SRV").metadata.truncation);
    let by_tcp = QuestionOptions { tcp: true, ..QuestionOptions::default() };
    assert_eq!(dns::ask_with(agent.ports.dns, "many.service.consul SRV", &by_tcp).unwrap().answers.len(), 100);
}

#[test]
fn limits_count_no_aliases() {
    let directory = tempfile::tempdir().unwrap();
    let zone = directory.path().join("zone");
    let aliases = (0..6).map(|number| format!("a{number} CNAME a{}\n", number + 1));
    let addresses = (1..=5).map(|number| format!("a6 A 10.5.0.{number}\n"));
    std::fs::write(&zone, aliases.chain(addresses).fold("$TTL 60\n".to_owned(), |text, line| text + &line)).unwrap();
    let cloud = AgentBuilder::dev().config(json!({"zones": {"db.example": zone}})).start();
    let agent = AgentBuilder::dev().flag(&format!("-recursor=127.0.0.1:{}", cloud.ports.dns)).start();
    register(&agent, "n1", json!({"Service": "db", "Address": "a0.db.example"}));
    let answers = agent.dns_answers("db.service.consul A");
    let count = |kind| answers.iter().filter(|line| line.contains(kind)).count();
    assert_eq!((count(" CNAME "), count(" A ")), (7, 3), "{answers:?}");
}

#[test]
fn targets_are_host_names_and_other_instances_are_left_out() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "10.0.0.1:9100", json!({"Service": "web", "Port": 80, "Priority": 2}));
    for address in ["http://web.example", "10.0.0.2:80", "{{ GetPrivateIP }}"] {
        register(&agent, "n2", json!({"ID": address, "Service": "web", "Address": address, "Port": 81}));
    }
    let query = json!({"Name": "web", "Service": {"Service": "web"}}).to_string();
    assert_eq!(agent.http().send(&Request::new("POST", "/v1/query").body(query)).unwrap().status, 200);
    for name in ["web.service.consul", "web.query.consul"] {
        assert_eq!(data(&agent, &format!("{name} SRV")), ["2 1 80 0a000001.addr.dc1.consul."], "{name}");
        assert_eq!(data(&agent, &format!("{name} A")), ["10.0.0.1"], "{name}");
        let explained = agent.cli(&["dns", "explain", name]).out();
        assert!(explained.contains("\"10.0.0.2:80\" is neither an IP address nor a host name"), "{explained}");
    }
}

#[test]
fn mongodb_gets_only_its_options_as_txt() {
    let agent = AgentBuilder::dev().start();
    for (service, tags) in [("mongo", json!(["_mongodb._tcp"])), ("other", json!([]))] {
        for rack in ["r1", "r2"] {
            let meta = json!({"rack": rack, "replicaSet": "rs0", "authSource": "admin", "dns-publish": "rack"});
            register(&agent, rack, json!({"Service": service, "Tags": tags, "Meta": meta, "Port": 27017}));
        }
    }
    let options = data(&agent, "mongo.service.consul TXT");
    assert!(options.len() == 1 && options[0].trim_matches('"') == "authSource=admin&replicaSet=rs0", "{options:?}");
    assert_eq!(data(&agent, "other.service.consul TXT").iter().filter(|text| text.contains("rack=")).count(), 2);
}

#[test]
fn keys_of_metadata_may_have_dots() {
    let agent = AgentBuilder::dev().start();
    let meta = json!({"management.port": "8081", "dns-publish": "management.port"});
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Meta": meta}));
    assert_eq!(agent.get("/v1/catalog/service/web").json()[0]["ServiceMeta"], meta);
    assert!(data(&agent, "web.service.consul TXT")[0].contains("management.port=8081"));
}

#[test]
fn reverse_names_have_the_ttl_of_their_node_or_service() {
    let agent =
        AgentBuilder::dev().config(json!({"dns_config": {"node_ttl": "30s", "service_ttl": {"web": "7s"}}})).start();
    register(&agent, "n1", json!({"Service": "Web", "Address": "10.0.0.2"}));
    let ttl = |question| agent.dns(question).answers[0].ttl;
    assert_eq!((ttl("1.0.0.10.in-addr.arpa PTR"), ttl("2.0.0.10.in-addr.arpa PTR")), (30, 7));
}

#[test]
fn targets_of_https_records_are_in_lower_case() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "SRV-Big", json!({"Service": "web", "Port": 443, "Meta": {"dns-alpn": "h2"}}));
    let query = dns::query("web.service.consul HTTPS", &QuestionOptions::default()).unwrap().to_vec().unwrap();
    let reply = dns::exchange(agent.ports.dns, &query, false, std::time::Duration::from_secs(30)).unwrap();
    let target = b"\x07srv-big\x04node\x03dc1\x06consul\0";
    assert!(reply.windows(target.len()).any(|bytes| bytes == target), "{reply:?}");
}

#[test]
fn names_with_dots_work_in_every_form() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "n1", json!({"ID": "one", "Service": "pay.api", "Port": 80, "Tags": ["a", "b"]}));
    for name in ["_pay.api._tcp.service", "_pay.api._tcp", "_pay.api._a.service", "a.b._and.pay.api.service"] {
        assert_eq!(data(&agent, &format!("{name}.consul SRV")), ["1 1 80 n1.node.dc1.consul."], "{name}");
    }
    for name in ["_pay.api._tcp.service", "_a._sub._pay.api._tcp.service"] {
        let instance = &data(&agent, &format!("{name}.consul PTR"))[0];
        assert_eq!(data(&agent, &format!("{instance} SRV")), ["1 1 80 n1.node.dc1.consul."], "{name}");
    }
    // Resolvers that minimise names ask for those on the way.
    for (name, code) in [
        ("api._tcp", ResponseCode::NoError),
        ("_and.pay.api", ResponseCode::NoError),
        ("x._tcp", ResponseCode::NXDomain),
    ] {
        assert_eq!(agent.dns(&format!("{name}.service.consul A")).metadata.response_code, code, "{name}");
    }
}

#[test]
fn a_longer_domain_with_recursors_wins_over_a_zone_file() {
    let directory = tempfile::tempdir().unwrap();
    let zone = |name: &str, text: &str| {
        std::fs::write(directory.path().join(name), format!("$TTL 60\n{text}\n")).unwrap();
        json!({"zones": {name: directory.path().join(name)}})
    };
    let controller = AgentBuilder::dev().config(zone("ad.eu.corp.example", "dc A 10.5.0.1")).start();
    let recursors = json!({"ad.eu.corp.example": [format!("127.0.0.1:{}", controller.ports.dns)]});
    let agent = AgentBuilder::dev().config(zone("corp.example", "login CNAME dc.ad.eu"));
    let agent = agent.config(json!({"dns_config": {"domain_recursors": recursors}})).start();
    assert_eq!(data(&agent, "dc.ad.eu.corp.example A"), ["10.5.0.1"]);
    assert_eq!(data(&agent, "login.corp.example A"), ["10.5.0.1", "dc.ad.eu.corp.example."]);
    let code = |question| agent.dns(question).metadata.response_code;
    assert_eq!((code("eu.corp.example A"), code("us.corp.example A")), (ResponseCode::NoError, ResponseCode::NXDomain));
}
