//! Zone files of other programs: Usher serves the same records as BIND from the same files (`testdata/zones`).
//!
//! `named-compilezone` lists the names of each file, and both servers are queried for all records of each name.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use hickory_proto::{op::Message, rr::Record};
use serde_json::json;
use tempfile::TempDir;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{RunOptions, run},
    dns::{QuestionOptions, ask_with, code_text, lines},
    dns_frontend::{DnsFrontend, ProgramPlace},
    environment::clean_command,
    programs::find_program,
    workspace,
};

/// The zones of `testdata/zones`, each in a file with its name.
const ZONES: [&str; 3] = ["corp.example", "windows.example", "2.0.192.in-addr.arpa"];
/// Names that are in no file, or exist only through a wildcard, a DNAME or a delegation.
const OTHER_QUESTIONS: [&str; 12] = [
    "nobody.corp.example A",
    "x.dev.corp.example A",
    "x.dev.corp.example AAAA",
    "x.y.dev.corp.example A",
    "x.eu.dev.corp.example A",
    "_tcp.corp.example A",
    "www.old.corp.example A",
    "host.sub.corp.example A",
    "sub.corp.example DS",
    "www.corp.example A",
    "WWW.Corp.example AAAA",
    "7.0/25.2.0.192.in-addr.arpa PTR",
];

fn output(command: &mut Command) -> String {
    let ended = run(command, &RunOptions::default()).unwrap();
    assert_eq!(ended.code, 0, "{command:?}: {}{}", ended.out(), ended.err());
    ended.out()
}

/// The names with records in a zone, according to `named-compilezone`.
fn names(program: &Path, directory: &Path, zone: &str) -> BTreeSet<String> {
    let mut command = clean_command(program);
    // Name checks are off, since aliases and services may have names that are invalid for hosts.
    command.current_dir(directory).args(["-q", "-i", "none", "-k", "ignore", "-s", "full", "-o", "-", zone]);
    let text = output(command.arg(format!("{zone}.zone")));
    text.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}

/// Configures BIND with these zones, which any client may transfer.
fn named(place: &ProgramPlace<'_>, directory: &Path) -> Vec<String> {
    let zone = |zone: &str| format!("zone \"{zone}\" {{ type primary; file \"{zone}.zone\"; check-names ignore; }};\n");
    let text = format!(
        "options {{ directory \"{}\"; port {}; listen-on {{ 127.0.0.1; }}; listen-on-v6 {{ none; }}; pid-file none;
         session-keyfile none; lock-file none; recursion no; dnssec-validation no; notify no; check-integrity no;
         allow-transfer {{ any; }}; minimal-responses yes; }};\ncontrols {{ }};\n{}",
        directory.display(),
        place.port(),
        ZONES.map(zone).concat(),
    );
    ["-g", "-4", "-n", "1", "-c", &place.write("named.conf", &text)].map(str::to_owned).to_vec()
}

fn usher(directory: &Path) -> TestAgent {
    let zones = ZONES.map(|zone| (zone.to_owned(), json!(directory.join(format!("{zone}.zone")))));
    AgentBuilder::dev().config(json!({"zones": serde_json::Map::from_iter(zones)})).start()
}

/// Summarizes a response: the code, the AA bit, and the sorted records.
fn summary(reply: &Message) -> Vec<String> {
    let is_referral = !reply.metadata.authoritative;
    let mut summary = lines(&reply.answers);
    summary.extend(lines(&reply.authorities).into_iter().map(|line| format!("authority: {line}")));
    if is_referral {
        // Glue records. Addresses outside the delegated zone are optional.
        let is_glue = |record: &&Record| reply.authorities.iter().any(|cut| cut.name.zone_of(&record.name));
        let glue: Vec<Record> = reply.additionals.iter().filter(is_glue).cloned().collect();
        summary.extend(lines(&glue).into_iter().map(|line| format!("additional: {line}")));
    }
    summary.sort();
    summary.insert(0, format!("{}, authoritative: {}", code_text(reply.metadata.response_code), !is_referral));
    summary
}

#[test]
#[ignore = "needs named, named-compilezone and dig"]
fn usher_has_the_records_that_bind_reads() {
    let [program, compile, dig] = ["named", "named-compilezone", "dig"].map(find_program);
    let directory = workspace().join("testdata/zones");
    let named = DnsFrontend::start(&program, |place| named(place, &directory));
    // The output of `dig axfr` is a valid zone file, too.
    let copies = TempDir::new().unwrap();
    for zone in ZONES {
        let port = named.address.port().to_string();
        let copy = output(clean_command(&dig).args(["@127.0.0.1", "-p", &port, zone, "AXFR"]));
        fs::write(copies.path().join(format!("{zone}.zone")), copy).unwrap();
    }
    let agents = [usher(&directory), usher(copies.path())];

    let mut questions: Vec<String> = OTHER_QUESTIONS.map(str::to_owned).to_vec();
    for zone in ZONES {
        let names = names(&compile, &directory, zone);
        assert!(names.len() > 4, "{zone}: {names:?}");
        questions.extend(names.into_iter().map(|name| format!("{name} ANY")));
    }
    // Over UDP, ANY returns only one type.
    let options = QuestionOptions { tcp: true, recursion: false, ..QuestionOptions::default() };
    let mut wrong = Vec::new();
    for question in questions {
        let expected = summary(&named.ask_with(&question, &options));
        for (agent, source) in agents.iter().zip(["the file", "its copy by dig"]) {
            let actual = summary(&ask_with(agent.ports.dns, &question, &options).unwrap());
            if actual != expected {
                wrong.push(format!("{question} from {source}:\n  BIND:  {expected:#?}\n  Usher: {actual:#?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn files_from_windows_are_read_in_each_of_its_encodings() {
    let text = fs::read_to_string(workspace().join("testdata/zones/windows.example.zone")).unwrap();
    assert!(text.contains("\r\n"), "as Windows wrote it");
    let marked = format!("\u{FEFF}{text}");
    let encodings = [marked.clone().into_bytes(), marked.encode_utf16().flat_map(u16::to_le_bytes).collect()];
    let directory = TempDir::new().unwrap();
    let mut zones = serde_json::Map::new();
    for (number, bytes) in encodings.into_iter().enumerate() {
        let path = directory.path().join(format!("{number}.dns"));
        fs::write(&path, bytes).unwrap();
        zones.insert(format!("windows{number}.example"), json!(path));
    }
    let agent = AgentBuilder::dev().config(json!({"zones": zones})).start();
    for number in 0..2 {
        let name = format!("file.windows{number}.example");
        assert_eq!(agent.dns_answers(&format!("{name} A")), [format!("{name}. 3600 A 10.0.0.11")]);
    }
}

#[test]
fn a_file_may_have_up_to_256_mib() {
    let directory = TempDir::new().unwrap();
    let (zone, settings) = (directory.path().join("corp.zone"), directory.path().join("usher.json"));
    let config = json!({"data_dir": directory.path(), "bind_addr": "127.0.0.1", "zones": {"corp.example": zone}});
    fs::write(&settings, config.to_string()).unwrap();
    let validate = || {
        let options = RunOptions { timeout: Some(usher_tests::poll::MAX_WAIT), ..RunOptions::default() };
        run(clean_command(usher_tests::binary::usher()).arg("validate").arg(&settings), &options).unwrap()
    };
    // Comments are read faster than records.
    let comments = format!(";{}\n", "x".repeat(1022)).repeat(17 * 1024);
    fs::write(&zone, format!("$TTL 60\n{comments}www A 10.0.0.1\n")).unwrap();
    let taken = validate();
    assert_eq!(taken.code, 0, "{}", taken.err());
    fs::File::create(&zone).unwrap().set_len(256 * 1024 * 1024 + 1).unwrap();
    let refused = validate();
    assert!(refused.code != 0 && refused.err().contains("the maximum is 268435456"), "{}", refused.err());
}

#[test]
fn an_error_in_an_included_file_names_that_file() {
    let directory = TempDir::new().unwrap();
    let main = directory.path().join("corp.zone");
    let settings = directory.path().join("usher.json");
    fs::write(&main, "$TTL 60\n$INCLUDE hosts.zone dev\n").unwrap();
    fs::write(directory.path().join("hosts.zone"), "a A 10.0.0.1\nb A 10.0.0.300\n").unwrap();
    fs::write(&settings, json!({"data_dir": directory.path(), "zones": {"corp.example": main}}).to_string()).unwrap();
    let ended = run(clean_command(usher_tests::binary::usher()).arg("validate").arg(&settings), &RunOptions::default());
    let ended = ended.unwrap();
    let expected = format!(
        "{} line 2: A: \"10.0.0.300\" is not an IPv4 address such as 192.0.2.1",
        directory.path().join("hosts.zone").display()
    );
    assert!(ended.code != 0 && ended.err().contains(&expected), "{}{}", ended.out(), ended.err());
}

#[test]
fn an_alias_to_a_service_is_answered_with_its_addresses() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("corp.zone");
    fs::write(&path, "$TTL 60\nwww CNAME web.service.consul.\nold CNAME www\ngone CNAME nobody.service.consul.\n")
        .unwrap();
    let agent = AgentBuilder::dev().config(json!({"zones": {"corp.example": path}})).start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Address": "10.0.0.9"}));
    let aliases = ["old.corp.example. 60 CNAME www.corp.example.", "www.corp.example. 60 CNAME web.service.consul."];
    let address = "web.service.consul. 0 A 10.0.0.9";
    assert_eq!(agent.dns_answers("old.corp.example A"), [aliases[0], aliases[1], address]);
    assert_eq!(agent.dns_answers("www.corp.example CNAME"), [aliases[1]]);
    let missing = agent.dns("gone.corp.example A");
    assert_eq!((code_text(missing.metadata.response_code), missing.answers.len()), ("NXDOMAIN".to_owned(), 1));
}
