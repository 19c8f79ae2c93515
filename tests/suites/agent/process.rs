//! The agent process: signals, reload, configured sockets and files, and invalid configurations.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpStream,
    os::unix::{fs::PermissionsExt as _, net::UnixDatagram},
    path::Path,
};

use serde_json::{Value, json};
use usher_platform::system;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    command::{RunOptions, run},
    environment::clean_command,
    http::HttpClient,
    poll::{MAX_WAIT, eventually},
    process::{ChildProcess, Signal},
};

fn services(agent: &TestAgent) -> Vec<String> {
    let services = agent.get("/v1/agent/services").json();
    let mut names: Vec<String> = services.as_object().map_or_default(|map| map.keys().cloned().collect());
    names.sort();
    names
}

#[test]
fn signals_end_it_as_the_configuration_says() {
    let table = [
        (json!({}), Signal::INT, 1),
        (json!({}), Signal::TERM, 1),
        (json!({"leave_on_terminate": true}), Signal::TERM, 0),
        (json!({"skip_leave_on_interrupt": false}), Signal::INT, 0),
        (json!({"skip_leave_on_interrupt": true, "leave_on_terminate": true}), Signal::INT, 1),
    ];
    for (config, signal, code) in table {
        let mut agent = AgentBuilder::dev().config(config.clone()).start();
        agent.signal(signal);
        let status = agent.wait();
        assert_eq!(status.code(), Some(code), "{config} {signal:?}: {status}");
        let output = agent.output();
        assert_eq!(output.contains("Gracefully shutting down"), code == 0, "{config} {signal:?}\n{output}");
    }
}

#[test]
fn leave_ends_it_with_zero() {
    let mut agent = AgentBuilder::dev().start();
    let left = agent.cli(&["leave"]);
    assert_eq!((left.code, left.out().trim()), (0, "Graceful leave complete"), "{}", left.err());
    assert_eq!(agent.wait().code(), Some(0));
}

#[test]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
fn changed_files_are_read_again_where_that_is_wanted() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("web.json");
    let write = |text: &str| fs::write(&file, text).unwrap();
    write(r#"{"service": {"name": "web", "port": 80}}"#);
    let manager = UnixDatagram::bind(directory.path().join("manager")).unwrap();
    manager.set_read_timeout(Some(MAX_WAIT)).unwrap();
    let told = || {
        let mut text = [0; 256];
        let length = manager.recv(&mut text).expect("the service manager is told");
        String::from_utf8_lossy(&text[..length]).into_owned()
    };
    let agent = AgentBuilder::dev()
        .flag("-auto-reload-config")
        .flag(&format!("-config-dir={}", directory.path().display()))
        .env("NOTIFY_SOCKET", &directory.path().join("manager").display().to_string())
        .start();
    assert_eq!(told().trim(), "READY=1");
    // An invalid file changes nothing.
    write("{");
    eventually("it is told", || match agent.output() {
        log if log.contains("The changed configuration is invalid") => Ok(()),
        log => Err(log),
    });
    assert_eq!(services(&agent), ["web"]);
    assert!(told().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(told().trim(), "READY=1");
    write(r#"{"service": {"name": "db", "port": 80}}"#);
    eventually("the new file counts", || match services(&agent) {
        now if now == ["db"] => Ok(()),
        other => Err(other),
    });
}

#[test]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
fn a_service_manager_at_an_abstract_address_is_notified() {
    use std::os::{linux::net::SocketAddrExt as _, unix::net::SocketAddr};

    let name = format!("usher-manager-{}", rand::random::<u64>());
    let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    manager.set_read_timeout(Some(MAX_WAIT)).unwrap();
    let mut messages = std::iter::repeat_with(|| {
        let mut text = [0; 256];
        let length = manager.recv(&mut text).expect("the service manager is notified");
        String::from_utf8_lossy(&text[..length]).into_owned()
    });
    let mut agent = AgentBuilder::dev().env("NOTIFY_SOCKET", &format!("@{name}")).start();
    assert_eq!(messages.next().unwrap(), "READY=1\n");
    agent.signal(Signal::TERM);
    assert!(messages.any(|message| message == "FDSTORE=1\nFDNAME=dns\n"));
}

#[test]
fn a_reload_adds_and_removes_services() {
    let (directory, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    write("one.json", r#"{"service": {"name": "one", "port": 1}}"#);
    write("two.hcl", "service {\n  name = \"two\"\n  port = 2\n}\n");
    let mut agent = AgentBuilder::server(&data.path().join("d"))
        .flag(&format!("-config-dir={}", directory.path().display()))
        .start();
    assert_eq!(services(&agent), ["one", "two"]);
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "by-api"}));

    fs::remove_file(directory.path().join("one.json")).unwrap();
    write("three.json", r#"{"services": [{"name": "three", "tags": ["new"]}, {"name": "two", "port": 22}]}"#);
    fs::remove_file(directory.path().join("two.hcl")).unwrap();
    agent.signal(Signal::HUP);
    eventually("the files' services, and the API's", || match services(&agent) {
        now if now == ["by-api", "three", "two"] => Ok(()),
        other => Err(other),
    });
    assert_eq!(agent.get("/v1/agent/service/two").json()["Port"], 22);
    eventually("the catalog follows", || match agent.get("/v1/catalog/services").json() {
        known if known.get("one").is_none() && known["three"] == json!(["new"]) => Ok(()),
        other => Err(other),
    });

    // An invalid file changes nothing, and its name is in the log.
    write("three.json", "{");
    agent.signal(Signal::HUP);
    agent.wait_for_output("three.json");
    assert_eq!(services(&agent), ["by-api", "three", "two"]);
    assert!(agent.exit_status().is_none());
}

#[test]
fn http_is_served_on_a_unix_socket() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("http.sock");
    let address = format!("unix://{}", socket.display());
    // A socket left by an earlier agent does not prevent the start.
    drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
    let config = json!({"addresses": {"http": &address}, "unix_sockets": {"mode": "0600"}});
    let mut agent = AgentBuilder::dev().config(config).spawn();
    let http = HttpClient::Unix(socket.clone());
    eventually("a leader", || match http.get("/v1/status/leader") {
        Ok(response) if response.json() != "" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let mode = fs::metadata(&socket).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    for flag in [vec![], vec![format!("-http-addr={address}")]] {
        let mut command = clean_command(usher());
        command.arg("members").args(&flag);
        if flag.is_empty() {
            command.env("CONSUL_HTTP_ADDR", &address);
        }
        let seen = run(&mut command, &RunOptions::default()).unwrap();
        assert_eq!(seen.code, 0, "{}", seen.err());
        assert!(seen.out().contains("alive"), "{}", seen.out());
    }
    agent.signal(Signal::TERM);
    agent.wait();
}

#[test]
fn it_writes_its_log_and_its_process_id_where_told() {
    let directory = tempfile::tempdir().unwrap();
    let pid = directory.path().join("agent.pid");
    let logs = directory.path().join("logs");
    fs::create_dir(&logs).unwrap();
    let mut agent = AgentBuilder::dev()
        .flag(&format!("-pid-file={}", pid.display()))
        .flag(&format!("-log-file={}", logs.join("agent.log").display()))
        .flag("-log-level=debug")
        .start();
    assert_eq!(fs::read_to_string(&pid).unwrap().trim(), agent.id().to_string());
    let text = || {
        let files = usher_tests::file_tree::list_files(&logs);
        let texts = files.iter().map(|file| fs::read_to_string(file).unwrap());
        texts.collect::<String>()
    };
    eventually("a log in the directory", || text().contains("[INFO]").ok_or_else(text));
    agent.signal(Signal::TERM);
    agent.wait();
    assert!(!pid.exists(), "the file of the process id goes with the process");
    assert!(text().contains("Caught"), "{}", text());
}

#[test]
fn the_log_is_json_where_asked() {
    let object = |text: &str| serde_json::from_str::<Value>(text).ok().filter(|line| line["@level"].is_string());
    let agent = AgentBuilder::dev().flag("-log-json").start();
    let found = eventually("a line of JSON", || agent.output().lines().find_map(object).ok_or_else(|| agent.output()));
    assert!(found["@message"].is_string() && found["@timestamp"].is_string(), "{found}");

    // `usher monitor` prints either format, whatever the agent's own is.
    for (flags, is_object) in [(&["-log-json"][..], true), (&[], false)] {
        let mut command = clean_command(usher());
        command.args(["monitor", "-log-level=debug"]).args(flags);
        command.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
        let follower = ChildProcess::spawn(&mut command, &agent.directory().join("followed")).unwrap();
        let line = eventually("a line that tells of a request", || {
            agent.get("/v1/status/leader");
            let output = follower.output();
            output.lines().find(|line| line.contains("Request finished")).map(str::to_owned).ok_or(output.clone())
        });
        assert_eq!(object(&line).is_some(), is_object, "{line}");
    }
}

#[test]
fn what_an_agent_does_is_recorded() {
    let agent = AgentBuilder::dev().start();
    let read = |archive: &str| {
        let packed = fs::File::open(agent.directory().join(archive)).unwrap();
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(packed));
        let unpack = |mut entry: tar::Entry<'_, _>| {
            assert!(entry.unpack_in(agent.directory()).unwrap());
            let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            path.split_once('/').map(|(_, name)| name.to_owned())
        };
        let mut names: Vec<String> = archive.entries().unwrap().map(Result::unwrap).filter_map(unpack).collect();
        names.sort();
        names
    };
    let saved = |flags: &[&str]| {
        let words = [&["debug", "-duration=2s", "-interval=1s", "-output=it/"], flags].concat();
        let ended = agent.cli(&words);
        assert!(ended.code == 0 && ended.out().ends_with("Saved it.tar.gz\n"), "{ended:?}");
        ended.err()
    };
    let problems = saved(&[]);
    let refusal = format!("is not available on {})\n", system::NAME);
    assert!(if system::IS_LINUX { problems.is_empty() } else { problems.ends_with(&refusal) }, "{problems}");
    let names = read("it.tar.gz");
    let expected = "\n1\n1/goroutine.prof\n1/heap.prof\n1/profile.prof\n2\n2/goroutine.prof\n2/heap.prof\n2/profile.prof\n\
                    agent.json\nagent.log\nhost.json\nindex.json\nmembers.json\nmetrics.json";
    let is_compared = |name: &&str| system::IS_LINUX || !name.starts_with(char::is_numeric);
    let names: Vec<&str> = names.iter().map(String::as_str).filter(is_compared).collect();
    assert_eq!(names, expected.lines().filter(is_compared).collect::<Vec<_>>());
    let text = |name: &str| fs::read_to_string(agent.directory().join("it").join(name)).unwrap();
    let own: Value = serde_json::from_str(&text("agent.json")).unwrap();
    assert_eq!(own["Config"]["NodeID"], agent.get("/v1/agent/self").json()["Config"]["NodeID"]);
    let metrics = text("metrics.json");
    let intervals: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(&metrics).into_iter().collect();
    let intervals = intervals.unwrap();
    assert!(intervals.len() == 2 && intervals[1]["Gauges"].is_array(), "{intervals:?}");
    assert!(text("agent.log").contains("Request finished: method=GET url=/v1/agent/metrics"), "{}", text("agent.log"));

    // Existing files are not overwritten.
    let again = agent.cli(&["debug", "-output=it"]);
    assert!(again.code == 1 && again.err().contains("cannot write it.tar.gz: "), "{again:?}");
    fs::remove_file(agent.directory().join("it.tar.gz")).unwrap();
    let again = agent.cli(&["debug", "-output=it"]);
    assert!(again.code == 1 && again.err().contains("cannot write it: "), "{again:?}");
    fs::remove_dir_all(agent.directory().join("it")).unwrap();
    saved(&["-capture=cluster"]);
    assert_eq!(read("it.tar.gz"), ["", "index.json", "members.json"]);

    let closed = AgentBuilder::dev().config(json!({"enable_debug": false})).start();
    let ended = closed.cli(&["debug", "-duration=1s", "-interval=1s", "-output=it", "-capture=pprof"]);
    assert!(
        ended.code == 0 && ended.err().contains("need enable_debug") && ended.err().lines().count() == 1,
        "{ended:?}"
    );
}

#[test]
fn a_bad_configuration_is_told_with_file_and_key() {
    // File name, content, and the expected texts on standard error beside the file's name.
    let table: [(&str, &str, &[&str]); 8] = [
        ("unknown.json", r#"{"prots": {"dns": 1}}"#, &["prots"]),
        ("nested.json", r#"{"ports": {"dsn": 1}}"#, &["dsn"]),
        ("service.json", r#"{"service": {"name": "a", "prot": 1}}"#, &["prot"]),
        ("type.json", r#"{"ports": {"dns": "many"}}"#, &["dns"]),
        ("type.hcl", "ports {\n  dns = [\"a\"]\n}\n", &["dns"]),
        ("syntax.json", "{\"server\": true,", &[]),
        ("syntax.hcl", "server = = true\n", &[]),
        ("unknown.hcl", "sevrer = true\n", &["sevrer"]),
    ];
    for (name, text, words) in table {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        let agent = AgentBuilder::dev().flag(&format!("-config-file={}", path.display())).start_refused();
        let validate = validate(&path);
        for (way, ended) in [("agent", agent), ("validate", validate)] {
            assert_ne!(ended.code, 0, "{way} {name}");
            let error = ended.err();
            for word in words.iter().chain([&name]) {
                assert!(error.contains(word), "{way}: {word} should be named:\n{error}\n{}", ended.out());
            }
            assert!(!error.contains("panicked"), "{error}");
        }
    }
}

fn validate(path: &Path) -> usher_tests::command::Finished {
    let mut command = clean_command(usher());
    run(command.arg("validate").arg(path), &RunOptions::default()).unwrap()
}

#[test]
fn impossible_settings_are_refused_in_words() {
    let table: [(Value, &[&str]); 5] = [
        (json!({"datacenter": "dc one"}), &["datacenter"]),
        (json!({"ports": {"dns": 70_000}}), &["dns", "70000"]),
        (json!({"log_level": "loud"}), &["log level", "loud"]),
        (json!({"node_id": "nonsense"}), &["node_id", "nonsense"]),
        (json!({"bind_addr": "nowhere.invalid"}), &["bind", "nowhere.invalid"]),
    ];
    for (config, words) in table {
        eprintln!("{config}");
        let error = AgentBuilder::dev().config(config.clone()).start_refused().err();
        let lower = error.to_lowercase().replace('_', " ");
        for word in words {
            assert!(lower.contains(&word.replace('_', " ")), "{config}: {word} should be named:\n{error}");
        }
    }
}

#[test]
fn a_missing_file_is_named() {
    let error = AgentBuilder::dev().flag("-config-file=/nowhere/at-all.json").start_refused().err();
    assert!(error.contains("/nowhere/at-all.json"), "{error}");
    let error = AgentBuilder::dev().flag("-no-such-flag").start_refused().err();
    assert!(error.contains("no-such-flag"), "{error}");
}

#[test]
fn a_known_key_without_effect_is_told_in_the_log() {
    let config = json!({"connect": {"enabled": false}, "primary_gateways": ["gateway"], "non_voting_server": false});
    let agent = AgentBuilder::dev().config(config.clone()).start();
    for key in config.as_object().unwrap().keys() {
        let line = agent.wait_for_output(key);
        assert!(line.contains("[WARN]"), "{line}");
    }
}

#[test]
fn ports_can_be_switched_off() {
    let mut agent = AgentBuilder::dev().config(json!({"ports": {"dns": -1}})).start();
    assert!(usher_tests::dns::ask(agent.ports.dns, "consul SOA").is_err());
    assert!(agent.exit_status().is_none());
}

#[test]
fn it_takes_more_connections_than_a_shell_lets_it() {
    let agent = AgentBuilder::dev().open_files(64).start();
    let index = agent.get("/v1/catalog/nodes").header("X-Consul-Index").expect("an index").to_owned();
    let request = format!("GET /v1/catalog/nodes?index={index}&wait=5m HTTP/1.1\r\nHost: a\r\n\r\n");
    let waiting: Vec<TcpStream> = (0..100)
        .map(|_| {
            let mut stream = TcpStream::connect(("127.0.0.1", agent.ports.http)).expect("taken");
            stream.write_all(request.as_bytes()).expect("sent");
            stream
        })
        .collect();
    assert_eq!(agent.get("/v1/status/leader").status, 200);
    drop(waiting);
}

#[test]
fn a_service_is_drained_before_it_goes() {
    let agent = AgentBuilder::dev().start();
    let web = json!({"Name": "web", "ID": "web1", "Address": "10.0.0.1", "Port": 80, "Tags": ["v1"], "Meta": {"k": "v"},
        "Priority": 7, "Check": {"TTL": "1h", "Status": "passing"}});
    agent.put_ok("/v1/agent/service/register", &web);
    assert_eq!(
        agent.dns_answers("web.service.consul SRV"),
        ["web.service.consul. 0 SRV 7 1 80 0a000001.addr.dc1.consul."]
    );
    let mut command = clean_command(usher());
    command.args(["services", "deregister", "-id=web1", "-drain=1h"]);
    command.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
    let mut draining = ChildProcess::spawn(&mut command, &agent.directory().join("draining")).unwrap();
    // Only the weight changes: DNS still returns the instance, and its check takes effect.
    eventually("it to be drained", || match agent.dns_answers("v1.web.service.consul SRV") {
        found if found == ["v1.web.service.consul. 0 SRV 7 0 80 0a000001.addr.dc1.consul."] => Ok(()),
        other => Err(other),
    });
    assert_eq!(agent.get("/v1/agent/checks").json()["service:web1"]["Status"], "passing");
    assert!(draining.exit_status().is_none());
    eventually("it to be told", || match draining.output() {
        told if told == "Draining service for 1h0m0s: web1\n" => Ok(()),
        other => Err(other),
    });

    let removed = agent.cli(&["services", "deregister", "-id=web1", "-drain=10ms"]);
    assert_eq!(
        (removed.code, removed.out().lines().last()),
        (0, Some("Deregistered service: web1")),
        "{}",
        removed.err()
    );
    assert_eq!(agent.get("/v1/agent/services").json(), json!({}));
    assert_eq!(agent.cli(&["services", "deregister", "-id=nosuch", "-drain=10ms"]).code, 0);
}

#[test]
#[ignore = "needs time"]
fn metrics_come_as_time_goes_on() {
    let agent = AgentBuilder::dev().start();
    let mut stream = TcpStream::connect(("127.0.0.1", agent.ports.http)).unwrap();
    stream.set_read_timeout(Some(MAX_WAIT)).unwrap();
    stream.write_all(b"GET /v1/agent/metrics/stream HTTP/1.0\r\n\r\n").unwrap();
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let told: Vec<Value> =
        lines.filter(|line| line.starts_with('{')).take(2).map(|line| serde_json::from_str(&line).unwrap()).collect();
    let gauges = told[0]["Gauges"].as_array().unwrap();
    assert!(gauges.iter().any(|gauge| gauge["Name"] == "consul.raft.applied_index"), "{gauges:?}");
    assert!(told[0]["Timestamp"].as_str() < told[1]["Timestamp"].as_str(), "{told:?}");
}
