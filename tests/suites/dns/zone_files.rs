//! Names from zone files, served beside those of services.

use std::fs;

use hickory_proto::op::ResponseCode;
use serde_json::json;
use tempfile::TempDir;
use usher_tests::{
    agent::AgentBuilder,
    dns::{self, QuestionOptions},
    poll::eventually,
};

#[test]
fn names_of_a_zone_file_are_answered_and_read_again() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("corp.zone");
    let write = |address: &str| {
        // Windows line ends.
        fs::write(&path, format!("$TTL 60\r\n@ IN A {address}\r\nwww IN CNAME @\r\n*.dev IN A 10.0.0.2\r\n")).unwrap();
    };
    write("10.0.0.1");
    let agent = AgentBuilder::dev().config(json!({"zones": {"Corp.example": path}})).start();
    let told = |question: &str| agent.dns_answers(question);
    assert_eq!(told("corp.example A"), ["corp.example. 60 A 10.0.0.1"]);
    assert_eq!(told("www.corp.example A"), ["www.corp.example. 60 CNAME corp.example.", "corp.example. 60 A 10.0.0.1"]);
    assert_eq!(told("x.dev.corp.example A"), ["x.dev.corp.example. 60 A 10.0.0.2"]);
    let missing = agent.dns("nobody.corp.example A");
    assert_eq!((missing.metadata.response_code, missing.metadata.authoritative), (ResponseCode::NXDomain, true));
    assert_eq!(
        agent.dns("nobody.example A").metadata.response_code,
        ResponseCode::Refused,
        "others are asked for others"
    );

    write("10.0.0.300");
    let refused = agent.cli(&["reload"]);
    assert!(refused.code != 0 && refused.err().contains("corp.zone line 2"), "{}", refused.err());
    assert_eq!(told("corp.example A"), ["corp.example. 60 A 10.0.0.1"], "what was there stays");
    for emptied in ["", "$TTL 60\n"] {
        fs::write(&path, emptied).unwrap();
        let refused = agent.cli(&["reload"]);
        assert!(refused.code != 0 && refused.err().contains("corp.zone has no records"), "{}", refused.err());
    }
    fs::write(directory.path().join("hosts"), "").unwrap();
    fs::write(&path, "$TTL 60\n@ IN A 10.0.0.9\n$INCLUDE hosts\n").unwrap();
    assert!(agent.cli(&["reload"]).err().contains("hosts has no records"));
    assert_eq!(told("corp.example A"), ["corp.example. 60 A 10.0.0.1"], "an empty file wipes nothing");
    write("10.0.0.3");
    assert_eq!(agent.cli(&["reload"]).code, 0);
    eventually("the new address", || match told("corp.example A") {
        records if records == ["corp.example. 60 A 10.0.0.3"] => Ok(()),
        records => Err(records),
    });
}

#[test]
fn a_file_that_is_invalid_at_the_start_fails_only_its_zone() {
    let directory = TempDir::new().unwrap();
    let [broken, empty, good] = ["broken", "empty", "good"].map(|name| directory.path().join(name));
    fs::write(&broken, "<html>503 Service Unavailable</html>\n").unwrap();
    fs::write(&empty, "").unwrap();
    fs::write(&good, "$TTL 60\nwww IN A 10.0.0.1\nalias IN CNAME www.broken.example.\n").unwrap();
    let zones = json!({"zones": {"broken.example": broken, "empty.example": empty, "example": good}});
    let agent = AgentBuilder::dev().config(zones.clone()).start();
    for name in ["broken.example", "www.broken.example", "alias.example"] {
        assert_eq!(agent.dns(&format!("{name} A")).metadata.response_code, ResponseCode::ServFail, "{name}");
    }
    assert_eq!(agent.dns_answers("www.example A"), ["www.example. 60 A 10.0.0.1"]);
    assert!(agent.wait_for_output("zone=example").contains("records=3"));
    eventually("the status names both files", || match agent.cli(&["status"]).out() {
        report if [&broken, &empty].iter().all(|path| report.contains(path.to_str().unwrap())) => Ok(()),
        report => Err(report),
    });

    let settings = directory.path().join("settings.json");
    fs::write(&settings, json!({"data_dir": directory.path(), "zones": zones["zones"]}).to_string()).unwrap();
    for command in [&["reload"][..], &["validate", settings.to_str().unwrap()]] {
        let refused = agent.cli(command);
        assert!(refused.code != 0 && refused.err().contains("broken line 1"), "{}", refused.err());
    }
    for path in [&broken, &empty] {
        fs::write(path, "$TTL 60\nwww IN A 10.0.0.2\n").unwrap();
    }
    assert_eq!(agent.cli(&["reload"]).code, 0);
    assert_eq!(agent.dns_answers("www.broken.example A"), ["www.broken.example. 60 A 10.0.0.2"]);
    ["zone-file-invalid", "zone-file-empty"].iter().for_each(|kind| agent.conditions().wait_until_cleared(kind));
}

#[test]
fn resolvers_get_a_hundred_records_of_a_larger_set() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("corp.zone");
    let records: Vec<String> = (1..=150).map(|host| format!("pool A 10.0.0.{host}")).collect();
    fs::write(&path, format!("$TTL 60\n{}\n", records.join("\n"))).unwrap();
    let agent = AgentBuilder::dev().config(json!({"zones": {"corp.example": path}})).start();
    let ask = |dnssec: bool| {
        let options = QuestionOptions { tcp: true, dnssec, ..QuestionOptions::default() };
        dns::lines(&dns::ask_with(agent.ports.dns, "pool.corp.example A", &options).unwrap().answers)
    };
    assert_eq!((ask(true).len(), ask(false).len()), (100, 150));
    let mut seen = std::collections::BTreeSet::new();
    eventually("every record is in some answer", || {
        seen.extend(ask(true));
        (seen.len() == 150).ok_or(seen.len())
    });
}
