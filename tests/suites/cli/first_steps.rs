//! A new user's first steps: the first lines of an agent, near misses, and results for programs and terminals.

use std::fs;

use serde_json::{Value, json};
use usher_tests::{agent::AgentBuilder, environment::clean_command};

#[test]
fn an_agent_for_development_says_what_comes_next() {
    let agent = AgentBuilder::dev().config(json!({"log_level": null})).start();
    agent.wait_for_output("Ctrl-C stops the agent");
    let output = agent.output();
    assert!(output.contains(&format!("UI: http://127.0.0.1:{}/ui/", agent.ports.http)), "{output}");
    let next = output.lines().find_map(|line| line.trim().strip_prefix("usher ")).unwrap();
    assert_eq!(agent.cli(&next.split(' ').collect::<Vec<_>>()).out(), "Registered service: web\n");
    assert!(!agent.output().contains("[DEBUG]"), "{}", agent.output());

    let checked = agent.cli(&["dns", "check", "webb"]);
    assert!(checked.code == 2 && checked.out().contains("Did you mean web.service.consul?"), "{}", checked.out());
}

#[test]
fn near_misses_work_or_say_what_to_type() {
    let agent = AgentBuilder::dev().start();
    let port = format!("-port={}", agent.ports.http);
    let ended = agent.cli(&[
        "services",
        "register",
        "-name=shop",
        "-id=s1",
        &port,
        "-weight=7",
        "-check-http=/v1/status/leader",
    ]);
    assert_eq!((ended.code, ended.err().as_str()), (0, ""));
    assert_eq!(agent.get("/v1/agent/service/s1").json()["Weights"]["Passing"], 7);

    for (name, text) in [
        ("bare.json", r#"{"Name": "web", "Port": 80}"#),
        ("two.json", r#"{"services": [{"name": "shop"}, {"name": "gone"}]}"#),
        ("check.json", r#"{"service": {"name": "web", "check": {"tcp": "127.0.0.1:80"}}}"#),
        ("good.json", r#"{"service": {"name": "web", "check": {"args": ["true"], "interval": "9s"}}}"#),
        ("s.yaml", ""),
    ] {
        fs::write(agent.directory().join(name), text).unwrap();
    }
    for (line, code, advice) in [
        ("services register web -port=5000", 1, "write -name=web"),
        ("services register -name=web -check-tcp=true", 1, "Add -port"),
        ("services register -name=api -address=api", 0, "a host name with its domain"),
        ("services register bare.json", 1, r#"{"service": {"#),
        ("services register s.yaml", 1, "must end in .hcl or .json\n"),
        ("services deregister web", 1, "write -id=web"),
        ("services deregister -id=shop", 0, "its IDs here are: s1"),
        ("services deregister two.json", 0, "its IDs here are: s1"),
        ("validate check.json", 1, "Give the check an interval"),
        ("validate good.json", 0, "only services and checks"),
        ("agent", 1, "usher agent -dev"),
        ("register", 127, "'services register'"),
    ] {
        let ended = agent.cli(&line.split(' ').collect::<Vec<_>>());
        let error = ended.err();
        assert!(
            ended.code == code && error.contains(advice) && error.lines().count() <= 2,
            "{line}: {} {error}",
            ended.code
        );
    }
}

#[test]
fn data_is_printed_as_json_on_request() {
    let agent = AgentBuilder::dev().start();
    agent.cli(&["maint", "-enable", "-reason=disk"]);
    agent.cli(&["services", "fail-open", "web", "-below=50"]);
    for (line, pointer, expected) in [
        ("info", "/raft/state", json!("Leader")),
        ("maint", "/0/Notes", json!("disk")),
        ("services fail-open", "/0/Below", json!(50)),
        ("event -name=deploy", "/Name", json!("deploy")),
        ("secure check", "/0/Server", json!(true)),
        ("dns check nosuch", "/Findings/0/Status", json!("failed")),
    ] {
        let ended = agent.cli(&line.split(' ').chain(["-format=json"]).collect::<Vec<_>>());
        let printed: Value =
            serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| panic!("{line}: {}", ended.err()));
        assert_eq!(printed.pointer(pointer), Some(&expected), "{line}: {printed}");
    }
}

#[test]
fn a_reload_names_what_has_changed() {
    let directory = tempfile::tempdir().unwrap();
    let agent = AgentBuilder::dev().flag(&format!("-config-dir={}", directory.path().display())).start();
    assert!(agent.cli(&["reload"]).err().starts_with("No setting has changed"));
    fs::write(directory.path().join("more.hcl"), "datacenter = \"east\"\ndns_config { only_passing = true }").unwrap();
    let expected = "Changed and applied: dns_config.only_passing\nChanged, but needs a restart: datacenter\n";
    assert_eq!(agent.cli(&["reload"]).err(), expected);
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs script"]
fn a_terminal_gets_colours_and_signs_of_life() {
    use usher_tests::{
        binary::usher,
        poll::eventually,
        process::{ChildProcess, Signal},
        programs::find_program,
    };

    let mut agent = AgentBuilder::dev().start();
    let (log, address) = (agent.directory().join("terminal"), format!("127.0.0.1:{}", agent.ports.http));
    let shows = |no_colour: &str, expected: &str| {
        let mut command = clean_command(find_program("script"));
        command.args(["-qfc", "\"$USHER\" members", "/dev/null"]).env("USHER", usher()).env("SHELL", "/bin/sh");
        command.env("USHER_HTTP_ADDR", &address).env("TERM", "xterm").env("NO_COLOR", no_colour);
        let terminal = ChildProcess::spawn(&mut command, &log).unwrap();
        eventually(expected, || {
            Some(terminal.output()).filter(|it| it.contains(expected)).ok_or_else(|| terminal.output())
        });
    };
    shows("", "\u{1b}[32malive\u{1b}[0m");
    shows("1", "  alive  ");
    agent.signal(Signal::STOP);
    shows("", &format!("Waiting for a response from http://{address}"));
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs script"]
fn tables_with_long_ids_fit_a_terminal() {
    use usher_tests::{binary::usher, environment::clean_command, programs::find_program};

    let agent = AgentBuilder::dev().start();
    let id = "_nomad-task-5b1c7e00-93af-4d26-b7c4-0e8a61f3d952-group-storefront-storefront-http";
    let tags = ["traefik.http.routers.shop.rule=Host(`shop.example`)", "traefik.http.routers.shop.tls=true"];
    let service = serde_json::json!({"Name": "shop", "ID": id, "Tags": tags, "Check": {"TTL": "1h"}});
    agent.put_ok("/v1/agent/service/register", &service);
    assert!(agent.cli(&["services", "list"]).out().contains(&format!("  {id}  ")));
    assert!(!agent.cli(&["services", "list"]).out().contains("Tags"));
    let failure = serde_json::json!({"Status": "critical", "Output": "the disk is full, ".repeat(6)});
    agent.put_ok(&format!("/v1/agent/check/update/service:{id}"), &failure);
    for (words, expected) in [
        ("services list", "Tags: traefik"),
        ("dns explain shop", "shop"),
        ("catalog services -tags", "shop"),
        ("status", "shop"),
        ("members", "alive"),
        ("operator raft list-peers", "leader"),
    ] {
        let mut command = clean_command(find_program("script"));
        command.args(["-qc", &format!("stty rows 24 cols 80; \"$USHER\" {words}"), "/dev/null"]);
        command.env("USHER", usher()).env("SHELL", "/bin/sh").env("NO_COLOR", "1");
        command.env("USHER_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
        let shown = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert!(shown.contains(expected), "{shown}");
        assert!(shown.split(['\r', '\n']).all(|line| line.chars().count() <= 80), "{shown}");
    }
}
