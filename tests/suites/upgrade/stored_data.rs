//! Data of released versions opens completely, and features that only those versions had still work.
//!
//! `testdata/released` has a directory for each release: a data directory and a snapshot with the API responses for
//! their data, and recorded steps.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use flate2::{Crc, read::GzDecoder};
use hickory_proto::rr::RData;
use serde_json::{Map, Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    conformance::{case::RecordedCase, pending::PendingSteps, run::run},
    dns::{self, QuestionOptions},
    http::Request,
    poll::eventually,
    ports::free_port,
    released,
};

/// Requests with responses that depend only on the snapshot. Others depend on the server that wrote it.
const IN_SNAPSHOTS: [&str; 9] = [
    "/v1/catalog/fail-open",
    "/v1/catalog/traffic",
    "/v1/catalog/service/db",
    "/v1/catalog/service/shop",
    "/v1/kv/?recurse",
    "/v1/query",
    COORDINATES,
    "/v1/acl/",
    ZONE_KEYS,
];
const COORDINATES: &str = "/v1/coordinate/nodes";
/// The entry of `expected.json` with the DNSKEY records of the signed zone, which resolvers may trust for years.
const ZONE_KEYS: &str = "DNSKEY of consul";
/// The address for other servers in the recorded data.
const RECORDED_SERVER: &str = "127.0.0.1:18300";

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn unpack(archive: &Path, directory: &Path) {
    tar::Archive::new(GzDecoder::new(File::open(archive).unwrap())).unpack(directory).unwrap();
}

/// Changes the results of checks as if the server had ended a moment ago, on this host. The TTLs of the recorded checks are
/// ten days, and rightly end while no agent runs, or with a reboot.
fn end_just_now(data: &Path) {
    let path = data.join("check-results");
    let heard = json!({"heard": UNIX_EPOCH.elapsed().unwrap().as_millis()}).to_string();
    let mut checksum = Crc::new();
    checksum.update(heard.as_bytes());
    let renewed = format!("{:08x} {heard}", checksum.sum());
    let recorded = read(&path);
    let lines = recorded.lines().filter(|line| !line.contains(r#" {"boot":"#));
    let lines = lines.map(|line| if line.contains(r#" {"heard":"#) { &renewed } else { line });
    fs::write(path, lines.map(|line| format!("{line}\n")).collect::<String>()).unwrap();
}

/// A server with its state on disk and the recorded configuration, but on free ports.
fn start(release: &Path, data: &Path) -> TestAgent {
    let mut config: Value = serde_json::from_str(&read(&release.join("agent.json"))).unwrap();
    config.as_object_mut().unwrap().remove("ports");
    AgentBuilder::server(data).config(config).start()
}

/// The secret of the management token that the recorded configuration sets, if it has access control.
fn management_token(release: &Path) -> Option<String> {
    let config: Value = serde_json::from_str(&read(&release.join("agent.json"))).unwrap();
    config["acl"]["tokens"]["initial_management"].as_str().map(str::to_owned)
}

/// The response to a request of `expected.json`.
fn response(agent: &TestAgent, target: &str, token: Option<&str>) -> Value {
    if target == ZONE_KEYS {
        let records = agent.dns("consul DNSKEY").answers;
        let mut keys: Vec<String> = records.iter().filter_map(|record| rdata_hex(&record.data)).collect();
        keys.sort();
        return json!(keys);
    }
    if let Some((qtype, name)) = target.split_once(" of ") {
        let over_tcp = QuestionOptions { tcp: true, ..QuestionOptions::default() };
        let reply = dns::ask_with(agent.ports.dns, &format!("{name} {qtype}"), &over_tcp).unwrap();
        return dns::lines(&reply.answers).iter().filter_map(|line| line.splitn(4, ' ').nth(3)).collect();
    }
    let mut request = Request::new("GET", target);
    request.headers.extend(token.map(|token| ("X-Consul-Token".to_owned(), token.to_owned())));
    let mut response = agent.http().send(&request).unwrap().json();
    if target == COORDINATES {
        // The server's own coordinate changes all the time and is not recorded.
        let own = agent.get("/v1/agent/self").json()["Config"]["NodeName"].clone();
        response.as_array_mut().unwrap().retain(|coordinate| coordinate["Node"] != own);
    }
    response
}

fn rdata_hex(data: &RData) -> Option<String> {
    let RData::Unknown { rdata, .. } = data else { return None };
    Some(rdata.anything.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Waits until the agent's responses to these requests contain all recorded data.
fn tells(agent: &TestAgent, release: &Path, is_kept: impl Fn(&str) -> bool) {
    let own = format!("127.0.0.1:{}", agent.ports.server);
    let recorded = read(&release.join("expected.json")).replace(RECORDED_SERVER, &own);
    let mut recorded: Map<String, Value> = serde_json::from_str(&recorded).unwrap();
    // The server has another port here, which changes the Raft configuration.
    recorded["/v1/operator/raft/configuration"].as_object_mut().unwrap().remove("Index");
    let kept: Vec<_> = recorded.iter().filter(|(request, _)| is_kept(request)).collect();
    assert!(!kept.is_empty());
    let token = management_token(release);
    // The agent compares its own registrations with the catalog first.
    eventually("all that was stored", || {
        let lacks = kept.iter().find_map(|(request, expected)| {
            let told = response(agent, request, token.as_deref());
            lack(expected, &told).map(|lack| format!("{request}{lack}"))
        });
        lacks.map_or(Ok(()), Err)
    });
}

/// The first expected part that a value lacks, with its path. Objects may have additional keys, and the order of lists
/// does not matter.
fn lack(expected: &Value, told: &Value) -> Option<String> {
    match (expected, told) {
        (Value::Object(expected), Value::Object(told)) => {
            expected.iter().find_map(|(key, value)| match told.get(key) {
                Some(told) => lack(value, told).map(|lack| format!(".{key}{lack}")),
                None => Some(format!(".{key}: missing")),
            })
        }
        (Value::Array(expected), Value::Array(told)) => {
            if expected.len() != told.len() {
                return Some(format!(": {} items instead of {}", told.len(), expected.len()));
            }
            let mut left: Vec<&Value> = told.iter().collect();
            expected.iter().find_map(|item| match left.iter().position(|told| lack(item, told).is_none()) {
                Some(place) => {
                    left.swap_remove(place);
                    None
                }
                None => Some(format!(": no item like {item}")),
            })
        }
        _ if expected == told => None,
        _ => Some(format!(": {told} instead of {expected}")),
    }
}

#[test]
fn a_data_directory_opens_whole() {
    for release in released::all() {
        let directory = tempfile::tempdir().unwrap();
        unpack(&release.join("data.tgz"), directory.path());
        let data = directory.path().join("data");
        end_just_now(&data);
        let mut agent = start(&release, &data);
        tells(&agent, &release, |_| true);
        // Data written by this version opens as well.
        agent.kill();
        tells(&start(&release, &data), &release, |_| true);
    }
}

#[test]
fn a_snapshot_restores_whole() {
    for release in released::all() {
        let directory = tempfile::tempdir().unwrap();
        let agent = start(&release, directory.path());
        let snapshot = release.join("backup.snap");
        let token = management_token(&release).map(|token| format!("-token={token}"));
        let args = ["snapshot", "restore"].into_iter().chain(token.as_deref()).chain(snapshot.to_str());
        let restored = agent.cli(&args.collect::<Vec<_>>());
        assert_eq!(restored.code, 0, "{}", restored.err());
        tells(&agent, &release, |request| IN_SNAPSHOTS.iter().any(|prefix| request.starts_with(prefix)));
    }
}

#[test]
fn a_secured_data_directory_stays_secured_and_its_secrets_work() {
    let archives: Vec<PathBuf> =
        released::all().iter().map(|it| it.join("secure.tgz")).filter(|it| it.exists()).collect();
    assert!(archives.len() >= 2, "{archives:?}");
    archives.iter().for_each(|archive| assert_stays_secured(archive));
}

fn assert_stays_secured(archive: &Path) {
    let directory = tempfile::tempdir().unwrap();
    unpack(archive, directory.path());
    let data = directory.path().join("secured");
    let secure = |name: &str| data.join("secure").join(name);
    // The settings name the directory's own path.
    let settings = read(&secure("agent.json")).replace("DIRECTORY", data.to_str().unwrap());
    fs::write(secure("agent.json"), settings).unwrap();
    let https = free_port();
    let agent = AgentBuilder::server(&data).config(json!({"node_name": "secured", "ports": {"https": https}})).spawn();
    let over_tls = [
        format!("-http-addr=https://127.0.0.1:{https}"),
        format!("-ca-file={}", secure("ca.pem").display()),
        format!("-token-file={}", secure("token").display()),
    ];
    eventually("the service, with the stored authority and token", || {
        let listed = agent.cli(&[&["catalog", "services"], &over_tls.each_ref().map(String::as_str)[..]].concat());
        listed.out().lines().any(|line| line == "web").ok_or_else(|| listed.err())
    });
    assert_eq!(agent.get("/v1/catalog/services").json(), json!({}), "without a token");
    assert!(agent.wait_for_output("Encrypt: ").contains("Gossip: true, TLS-Outgoing: true, TLS-Incoming: true"));
}

#[test]
fn what_consul_does_not_have_works_as_recorded() {
    let files = released::all().into_iter().flat_map(|release| fs::read_dir(release).unwrap());
    let is_recording = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with("own_");
    let recordings: Vec<PathBuf> = files.map(|entry| entry.unwrap().path()).filter(is_recording).collect();
    assert!(recordings.len() >= 3, "{recordings:?}");
    for path in recordings {
        let mut case = RecordedCase::read(&path).unwrap_or_else(|error| panic!("{error:#}"));
        if path.ends_with("7142e2d/own_registration.json") {
            // The upgrade step of the changelog for programs that read metadata from TXT records.
            case.config.insert("dns_config".into(), json!({"enable_service_meta_txt": true}));
        }
        let report = run(usher(), &case, &PendingSteps::Nothing);
        assert!(report.is_good(), "{} ({})\n{report}", path.display(), case.name);
    }
}

#[test]
fn what_is_lacking_is_told_with_its_place() {
    let value = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let expected = value(r#"{"a": [{"x": 1}, {"x": 2}], "b": "t"}"#);
    for (told, lacks) in [
        (r#"{"b": "t", "a": [{"x": 2, "y": 0}, {"x": 1}], "c": 0}"#, None),
        (r#"{"a": [{"x": 2}, {"x": 2}], "b": "t"}"#, Some(r#".a: no item like {"x":1}"#)),
        (r#"{"a": [], "b": "t"}"#, Some(".a: 0 items instead of 2")),
        (r#"{"a": [{"x": 1}, {"x": 2}]}"#, Some(".b: missing")),
        (r#"{"a": [{"x": 1}, {"x": 2}], "b": 1}"#, Some(r#".b: 1 instead of "t""#)),
    ] {
        assert_eq!(lack(&expected, &value(told)).as_deref(), lacks, "{told}");
    }
}
