//! `usher kv` and `usher lock` against a real agent, with real programs.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary,
    command::{self, Finished, RunOptions},
    environment::clean_command,
    poll::{MAX_WAIT, eventually, within},
    ports::Ports,
    process::{ChildProcess, Signal, exit_code, is_running},
};

/// Time limit until a lock is lost: longer than the session's TTL and the time its program has to end.
const LOST: Duration = Duration::from_secs(60);

fn usher(agent: &TestAgent, words: &[&str]) -> Command {
    let mut command = clean_command(binary::usher());
    command.args(words).env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http)).env("SHELL", "/bin/sh");
    command
}

fn with_input(agent: &TestAgent, words: &[&str], input: &[u8]) -> Finished {
    let plan = RunOptions { stdin: input.to_vec(), ..RunOptions::default() };
    command::run(&mut usher(agent, words), &plan).unwrap()
}

/// Runs a command in the background, with its output in a file named after `name`.
fn start(agent: &TestAgent, directory: &Path, name: &str, words: &[&str]) -> ChildProcess {
    ChildProcess::spawn(&mut usher(agent, words), &directory.join(name)).unwrap()
}

/// The session that holds a lock.
fn holder(agent: &TestAgent, key: &str) -> Option<String> {
    let response = agent.get(&format!("/v1/kv/{key}"));
    (response.status == 200).then(|| response.json()[0]["Session"].as_str().map(str::to_owned)).flatten()
}

fn held(agent: &TestAgent, key: &str) -> String {
    eventually("somebody to hold the lock", || holder(agent, key).ok_or("nobody"))
}

/// Waits for `count` process ids in a file, written by programs.
fn ids(file: &Path, count: usize) -> Vec<u32> {
    eventually("programs to start", || {
        let text = fs::read_to_string(file).unwrap_or_default();
        let ids: Vec<u32> = text.lines().filter_map(|line| line.parse().ok()).collect();
        if ids.len() >= count { Ok(ids) } else { Err(text) }
    })
}

fn gone(ids: &[u32], limit: Duration) {
    let look = || if ids.iter().any(|id| is_running(*id)) { Err("somebody is left") } else { Ok(()) };
    within(limit, look).unwrap();
}

/// A shell script with a child process. Both write their process ids and then wait.
fn two_idle(file: &Path) -> String {
    format!("sh -c 'echo $$ >> {0}; exec sleep 600' & echo $$ >> {0}; wait", file.display())
}

fn directory() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("ids");
    (directory, file)
}

#[test]
#[cfg(unix)]
fn any_bytes_go_in_and_out_and_from_one_cluster_to_another() {
    let (one, other) = (AgentBuilder::dev().start(), AgentBuilder::dev().start());
    let bytes: Vec<u8> = (0..=255).collect();
    assert_eq!(
        with_input(&one, &["kv", "put", "-flags=7", "a/ü b", "-"], &bytes).out(),
        "Success! Data written to: a/ü b\n"
    );
    assert_eq!(one.cli(&["kv", "get", "a/ü b"]).stdout, [&bytes[..], b"\n"].concat());
    let certificate = "-----BEGIN CERTIFICATE-----";
    assert_eq!(one.cli(&["kv", "put", "a/pem", certificate]).code, 0);

    let exported = one.cli(&["kv", "export", "a/"]).stdout;
    assert_eq!(with_input(&other, &["kv", "import", "-"], &exported).out(), "Imported: a/pem\nImported: a/ü b\n");
    assert_eq!(other.cli(&["kv", "export"]).stdout, exported);
    assert_eq!(other.get("/v1/kv/a/pem?raw").text(), certificate);
}

#[test]
#[cfg(unix)]
fn many_keys_come_in_together() {
    let agent = AgentBuilder::dev().start();
    let keys = |value: &dyn Fn(usize) -> String| -> Vec<u8> {
        let entry = |number| json!({"key": format!("a/{number:04}"), "flags": number, "value": value(number)});
        json!((0..1000).map(entry).collect::<Vec<_>>()).to_string().into_bytes()
    };
    let index = || agent.get("/v1/kv/copy?keys").index().unwrap_or_default();
    let before = index();
    let imported = with_input(&agent, &["kv", "import", "-prefix=copy", "-"], &keys(&|_| "YQ==".to_owned()));
    assert_eq!((imported.code, imported.out().lines().count()), (0, 1000), "{}", imported.err());
    assert!(index() - before < 50, "{before} {}", index());
    let last = &agent.get("/v1/kv/copy/a/0999").json()[0];
    assert_eq!((&last["Flags"], &last["Value"]), (&json!(999), &json!("YQ==")));
    let names = agent.cli(&["kv", "get", "-keys", "-recurse", "copy/a/000"]).out();
    assert!(names.lines().eq((0..10).map(|number| format!("copy/a/{number:04}"))), "{names}");

    // The command works even if its output is not read.
    let mut unread = clean_command("sh");
    unread.args(["-c", r#""$0" kv import -prefix=unread - | true"#]).arg(binary::usher());
    unread.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
    let plan = RunOptions { stdin: keys(&|_| "YQ==".to_owned()), ..RunOptions::default() };
    assert_eq!(command::run(&mut unread, &plan).unwrap().code, 0);
    assert_eq!(agent.get("/v1/kv/unread/?keys").json().as_array().map(Vec::len), Some(1000));

    // The refused key is named; the keys before it are stored.
    let large = "A".repeat(1 << 20);
    let data = keys(&|number| if number == 70 { large.clone() } else { "Yg==".to_owned() });
    let refused = with_input(&agent, &["kv", "import", "-"], &data);
    assert!(refused.code == 1 && refused.err().contains("for key a/0070"), "{}", refused.err());
    assert_eq!(agent.cli(&["kv", "get", "-keys", "a/"]).out().lines().count(), 70);
    assert_eq!(refused.out().lines().count(), 70);
}

#[test]
fn what_is_not_whole_changes_nothing() {
    let agent = AgentBuilder::dev().start();
    for words in [
        &["kv", "put", "-base64", "a", "aGVsbG8"][..],
        &["kv", "import", r#"[{"key": "a", "value": "YQ=="}, {"key": "b", "value": "!"}]"#],
        &["kv", "put", "a", "@/nonexistent"],
    ] {
        let ended = agent.cli(words);
        assert!(ended.code == 1 && ended.err().lines().count() == 1, "{words:?}: {}", ended.err());
    }
    assert_eq!(agent.cli(&["kv", "get", "-keys"]).out(), "");
}

#[test]
#[cfg(unix)]
fn a_lock_reports_the_outcome_of_its_program() {
    let agent = AgentBuilder::dev().start();
    for (line, expected) in [
        ("lock job false", 2),
        ("lock -shell=false job /no/such/program", 2),
        ("lock job -timeout=5s true", 1),
        ("lock -child-exit-code=false job false", 0),
        ("lock -child-exit-code job false", 2),
        ("lock -child-exit-code job true", 0),
        ("lock -child-exit-code job -- true", 0),
    ] {
        let ended = agent.cli(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(ended.code, expected, "{line}: {}", ended.err());
    }
}

#[test]
#[cfg(unix)]
fn a_lock_lets_one_run_at_a_time_and_a_semaphore_a_few() {
    let (directory, file) = directory();
    let agent = AgentBuilder::dev().start();
    for limit in [1, 3] {
        let _ = fs::remove_file(&file);
        let line = format!("echo + >> {0}; sleep 0.05; echo - >> {0}", file.display());
        let n = format!("-n={limit}");
        let running: Vec<ChildProcess> = (0..8)
            .map(|number| start(&agent, directory.path(), &number.to_string(), &["lock", &n, "jobs/a", &line]))
            .collect();
        for mut process in running {
            assert_eq!(process.wait(MAX_WAIT).map(exit_code), Some(0), "{}", process.output());
        }
        let text = fs::read_to_string(&file).unwrap();
        let inside = text.lines().scan(0, |inside, line| {
            *inside += if line == "+" { 1 } else { -1 };
            Some(*inside)
        });
        assert_eq!((text.lines().count(), inside.max().unwrap() <= limit), (16, true), "{text}");
        // The command leaves no keys.
        assert_eq!(agent.get("/v1/kv/jobs/?recurse").status, 404);
        assert_eq!(agent.get("/v1/session/list").json(), json!([]));
    }
}

#[test]
#[cfg(unix)]
fn a_lock_of_another_client_is_waited_for_and_other_keys_are_left_alone() {
    let (directory, _) = directory();
    let agent = AgentBuilder::dev().start();
    // Locks as Consul's client libraries do.
    let session = agent.put("/v1/session/create", &json!({"Name": "other", "LockDelay": "0s"})).json();
    let session = session["ID"].as_str().unwrap();
    let key = "/v1/kv/jobs/b/.lock";
    let flags = "flags=3304740253564472344";
    assert_eq!(agent.put(&format!("{key}?acquire={session}&{flags}"), &Value::Null).json(), json!(true));
    let refused = agent.cli(&["lock", "-timeout=100ms", "jobs/b", "echo ran"]);
    assert_eq!((refused.code, refused.out().as_str()), (1, ""));
    let mut waiting = start(&agent, directory.path(), "waiting", &["lock", "jobs/b", "echo ran"]);
    eventually("it to wait", || match agent.get("/v1/session/list").json().as_array().map(Vec::len) {
        Some(2) => Ok(()),
        count => Err(count),
    });
    assert_eq!(agent.put(&format!("{key}?release={session}&{flags}"), &Value::Null).json(), json!(true));
    assert_eq!(waiting.wait(MAX_WAIT).map(exit_code), Some(0));
    assert_eq!(waiting.output(), "ran\n");

    agent.put(key, &json!("something else"));
    let refused = agent.cli(&["lock", "jobs/b", "echo ran"]);
    assert_eq!(refused.err(), "Lock acquisition failed: Existing key does not match lock use\n");
    assert_eq!(agent.get(&format!("{key}?raw")).json(), json!("something else"));
}

#[test]
fn a_session_waits_until_the_leader_vouches_for_a_new_agent() {
    let agent = AgentBuilder::dev().config(json!({"node_name": "one"})).start();
    let create = || agent.put("/v1/session/create", &json!({"Name": "early"}));
    eventually("the leader to vouch for it", || Some(create().status).filter(|it| *it == 200).ok_or(()));
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "one", "CheckID": "serfHealth"}));
    let entries = || {
        let index = &agent.get("/v1/agent/self").json()["Stats"]["raft"]["applied_index"];
        index.as_str().and_then(|index| index.parse::<u64>().ok()).unwrap()
    };
    let before = entries();
    std::thread::scope(|scope| {
        let early = scope.spawn(create);
        eventually("it to be tried", || Some(()).filter(|()| entries() > before + 1).ok_or(()));
        let health = json!({"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "passing"});
        let node = json!({"Node": "one", "Address": "127.0.0.1", "SkipNodeUpdate": true, "Check": health});
        agent.put_ok("/v1/catalog/register", &node);
        assert_eq!(early.join().unwrap().status, 200);
    });
}

#[test]
#[cfg(unix)]
fn a_lost_lock_ends_the_program_and_all_it_has_started() {
    let (directory, file) = directory();
    let agent = AgentBuilder::dev().start();
    let words = ["lock", "-verbose", "jobs/c", &format!("trap 'exit 0' TERM; PASSWORD=hunter2; {}", two_idle(&file))];
    let mut process = start(&agent, directory.path(), "output", &words);
    let running = ids(&file, 2);
    let session = held(&agent, "jobs/c/.lock");
    assert_eq!(agent.get("/v1/session/list").json()[0]["Name"], "Consul lock at 'jobs/c'");
    agent.put_ok(&format!("/v1/session/destroy/{session}"), &Value::Null);
    assert_eq!(process.wait(MAX_WAIT).map(exit_code), Some(2));
    gone(&running, MAX_WAIT);
    let output = process.output();
    for line in ["Starting handler", "Lock lost, killing child", "Child terminated", "Cleanup succeeded"] {
        assert!(output.lines().any(|said| said == line), "{output}");
    }
}

#[test]
#[cfg(unix)]
fn the_slot_of_an_ended_session_is_free_after_its_lock_delay() {
    let agent = AgentBuilder::dev().start();
    let flags = "flags=16210313421097356768";
    // Holds a slot as Consul's client libraries do.
    let contend = |delay: &str| {
        let session = agent.put("/v1/session/create", &json!({"Behavior": "delete", "LockDelay": delay})).json();
        let session = session["ID"].as_str().unwrap().to_owned();
        agent.put_ok(&format!("/v1/kv/jobs/{session}?acquire={session}&{flags}"), &Value::Null);
        session
    };
    let [slow, also_slow, quick] = ["60s", "60s", "1s"].map(contend);
    for session in [&slow, &also_slow, &quick] {
        agent.put_ok(&format!("/v1/session/destroy/{session}"), &Value::Null);
    }
    let list = |holders| agent.put_ok(&format!("/v1/kv/jobs/.lock?{flags}"), &json!({"Limit": 2, "Holders": holders}));
    list(json!({&slow: true, &also_slow: true}));
    let refused = agent.cli(&["lock", "-n=2", "-timeout=100ms", "jobs", "echo ran"]);
    assert_eq!((refused.code, refused.out().as_str()), (1, ""));

    list(json!({&slow: true, &quick: true}));
    assert_eq!(agent.cli(&["lock", "-n=2", "jobs", "echo ran"]).out(), "ran\n");
    assert_eq!(agent.get("/v1/kv/jobs/?keys").json(), json!(["jobs/.lock"]));
    assert_eq!(agent.get("/v1/kv/jobs/.lock?raw").json()["Holders"], json!({&slow: true}));
}

/// The session lives on, so its renewals notice nothing.
#[test]
#[cfg(unix)]
fn a_deleted_key_ends_the_program_of_a_lock_and_of_a_semaphore() {
    let agent = AgentBuilder::dev().start();
    for holders in ["-n=1", "-n=2"] {
        let (directory, file) = directory();
        let mut process =
            start(&agent, directory.path(), "output", &["lock", "-verbose", holders, "jobs", &two_idle(&file)]);
        let running = ids(&file, 2);
        assert!(agent.cli(&["kv", "delete", "jobs/.lock"]).out().contains("Success"));
        gone(&running, LOST);
        assert!(process.wait(MAX_WAIT).is_some());
        assert!(process.output().contains("Lock lost, killing child"), "{}", process.output());
    }
}

#[test]
#[cfg(unix)]
fn a_program_that_does_not_want_to_end_is_killed() {
    let (directory, file) = directory();
    let agent = AgentBuilder::dev().start();
    let line = format!("trap '' TERM; {}; while true; do sleep 600; done", two_idle(&file));
    let mut process = start(&agent, directory.path(), "output", &["lock", "-verbose", "jobs/d", &line]);
    let running = ids(&file, 2);
    process.signal(Signal::INT);
    assert_eq!(process.wait(MAX_WAIT).map(exit_code), Some(130), "{}", process.output());
    gone(&running, MAX_WAIT);
    assert!(process.output().contains("Killing child pid"), "{}", process.output());
    assert_eq!(agent.get("/v1/kv/jobs/d/.lock").status, 404);
}

// systemd takes an end by SIGTERM for a clean stop, and a shell for a failure.
#[test]
#[cfg(unix)]
fn a_lock_that_is_stopped_ends_as_its_program_does() {
    use std::os::unix::process::ExitStatusExt as _;
    let agent = AgentBuilder::dev().start();
    for (trap, expected) in [("", (None, Some(15))), ("trap 'exit 0' TERM;", (Some(0), None))] {
        let (directory, file) = directory();
        let mut process =
            start(&agent, directory.path(), "output", &["lock", "jobs/k", &format!("{trap} {}", two_idle(&file))]);
        ids(&file, 2);
        process.signal(Signal::TERM);
        let status = process.wait(MAX_WAIT).unwrap();
        assert_eq!((status.code(), status.signal()), expected, "{}", process.output());
        assert_eq!(agent.get("/v1/kv/jobs/k/.lock").status, 404);
    }
}

// After the session has expired another client may hold the lock, without any notice.
#[test]
#[ignore = "needs time"]
#[cfg(unix)]
fn an_agent_that_says_nothing_is_not_believed_for_long() {
    let (directory, file) = directory();
    let mut agent = AgentBuilder::dev().start();
    let mut process = start(&agent, directory.path(), "output", &["lock", "jobs/e", &two_idle(&file)]);
    let running = ids(&file, 2);
    held(&agent, "jobs/e/.lock");
    agent.signal(Signal::STOP);
    gone(&running, LOST);
    agent.signal(Signal::CONT);
    assert!(process.wait(LOST).is_some());
}

fn sessions(agent: &TestAgent, count: usize) -> Vec<String> {
    eventually("sessions", || {
        let list = agent.get("/v1/session/list").json();
        let mut ids: Vec<_> = list.as_array().unwrap().iter().map(|it| it["ID"].as_str().unwrap().to_owned()).collect();
        ids.sort();
        if ids.len() == count { Ok(ids) } else { Err(ids) }
    })
}

#[test]
#[cfg(unix)]
fn a_standby_replaces_its_lost_session() {
    let (directory, file) = directory();
    let agent = AgentBuilder::dev().start();
    let mut first = start(&agent, directory.path(), "first", &["lock", "jobs/g", &two_idle(&file)]);
    let holder = held(&agent, "jobs/g/.lock");
    let mut standby = start(&agent, directory.path(), "standby", &["lock", "jobs/g", "echo ran"]);
    let lost = sessions(&agent, 2).into_iter().find(|session| *session != holder).unwrap();
    agent.put_ok(&format!("/v1/session/destroy/{lost}"), &Value::Null);
    first.signal(Signal::TERM);
    assert_eq!((standby.wait(MAX_WAIT).map(exit_code), standby.output().as_str()), (Some(0), "ran\n"));
}

#[test]
#[ignore = "needs time"]
#[cfg(unix)]
fn a_holder_and_a_standby_last_through_a_restart_of_their_agent() {
    let data = tempfile::tempdir().unwrap();
    assert_locks_last_through_a_restart(AgentBuilder::server(data.path()));
}

#[test]
#[ignore = "needs time"]
#[cfg(unix)]
fn they_last_through_a_restart_of_a_client_agent_with_acls() {
    let cluster = crate::security::closed_cluster::ClosedCluster::start();
    let host = cluster.host("c1", &cluster.ticket(&[]));
    assert_locks_last_through_a_restart(host.config(json!({"acl": {"tokens": {"default": cluster.token()}}})));
}

#[test]
fn a_lock_delay_that_servers_would_shorten_is_refused() {
    let agent = AgentBuilder::dev().start();
    for flag in ["-lock-delay=61s", "-lock-delay=14s"] {
        let refused = agent.cli(&["lock", flag, "jobs/j", "echo ran"]);
        assert!(refused.out().is_empty() && refused.err().contains("between 15s and 60s"), "{}", refused.err());
    }
}

#[test]
#[ignore = "needs time"]
#[cfg(target_os = "linux")]
fn a_longer_lock_delay_keeps_the_command_through_a_longer_outage() {
    let (directory, file) = directory();
    let mut cluster = usher_tests::cluster::TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    let mut command = clean_command(binary::usher());
    let address = format!("-http-addr={}:8500", cluster.address("s1"));
    command.args(["lock", "-lock-delay=1m", &address, "jobs/j", &two_idle(&file)]);
    let mut holder = ChildProcess::spawn(&mut command, &directory.path().join("holder")).unwrap();
    let running = ids(&file, 2);
    assert_eq!(cluster["s1"].json("/v1/session/list")[0]["LockDelay"], 60_000_000_000_u64);

    cluster["s1"].freeze();
    assert_eq!(holder.wait(Duration::from_secs(13)), None, "{}", holder.output());
    assert!(running.iter().all(|id| is_running(*id)), "{}", holder.output());
    cluster["s1"].thaw();
}

/// The agent is away for longer than the lock delay and the TTL of the sessions.
#[cfg(unix)]
fn assert_locks_last_through_a_restart(builder: AgentBuilder) {
    let (directory, file) = directory();
    let builder = builder
        .config(json!({"restart_grace": "5m", "leave_on_terminate": false, "log_level": "debug"}))
        .ports(Ports::free());
    let mut agent = builder.start();
    let mut first = start(&agent, directory.path(), "first", &["lock", "jobs/h", &two_idle(&file)]);
    let running = ids(&file, 2);
    let mut standby = start(&agent, directory.path(), "standby", &["lock", "jobs/h", "echo ran"]);
    let before = sessions(&agent, 2);
    // A command learns of the stop by its blocking query, which it opens well before its first renewal.
    for renewal in before.iter().map(|id| format!("/v1/session/renew/{id}")) {
        eventually("a renewal", || agent.output().contains(&renewal).ok_or("none yet"));
    }

    agent.signal(Signal::TERM);
    agent.wait();
    assert_eq!(first.wait(Duration::from_secs(21)), None, "{}", first.output());
    let agent = builder.start();
    assert_eq!(sessions(&agent, 2), before);
    assert!(running.iter().all(|id| is_running(*id)), "{}", first.output());
    assert_eq!(standby.output(), "");

    first.signal(Signal::TERM);
    assert_eq!((standby.wait(MAX_WAIT).map(exit_code), standby.output().as_str()), (Some(0), "ran\n"));
}

#[test]
#[ignore = "needs time"]
#[cfg(target_os = "linux")]
fn a_standby_lasts_through_a_time_without_a_leader() {
    let (directory, _) = directory();
    let mut cluster = usher_tests::cluster::TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let holder = cluster["s1"].send("PUT", "/v1/session/create", &json!({"NodeChecks": []}))["ID"].clone();
    let key =
        |action: &str| format!("/v1/kv/jobs/i/.lock?flags=3304740253564472344&{action}={}", holder.as_str().unwrap());
    cluster["s1"].put(&key("acquire"), &Value::Null);
    let mut command = clean_command(binary::usher());
    command.args(["lock", "-verbose", &format!("-http-addr={}:8500", cluster.address("c1")), "jobs/i", "echo ran"]);
    let mut standby = ChildProcess::spawn(&mut command, &directory.path().join("standby")).unwrap();
    standby.wait_for_output("Attempting lock acquisition");

    cluster["s1"].kill();
    assert_eq!(standby.wait(Duration::from_secs(20)), None, "{}", standby.output());
    cluster["s1"].start();
    eventually("the lock is released", || cluster["s1"].try_put(&key("release"), &Value::Null));
    assert_eq!(standby.wait(MAX_WAIT).map(exit_code), Some(0), "{}", standby.output());
}

#[test]
#[cfg(unix)]
fn a_program_does_not_outlive_the_command_that_holds_its_lock() {
    let (directory, file) = directory();
    let agent = AgentBuilder::dev().start();
    let line = format!("echo $$ >> {}; exec sleep 600", file.display());
    let mut process = start(&agent, directory.path(), "output", &["lock", "jobs/f", &line]);
    let running = ids(&file, 1);
    process.signal(Signal::KILL);
    gone(&running, MAX_WAIT);
}

#[test]
fn a_key_that_may_be_missing_does_not_end_a_transaction() {
    let agent = AgentBuilder::dev().start();
    let maybe = |key: &str| json!({"KV": {"Verb": "get-or-empty", "Key": key}});
    let set = json!({"KV": {"Verb": "set", "Key": "here", "Value": "MQ=="}});
    // A transaction with a write goes through the Raft log, one without does not.
    for operations in [json!([maybe("gone"), set, maybe("here")]), json!([maybe("gone"), maybe("here")])] {
        let told = agent.put("/v1/txn", &operations);
        assert_eq!(told.status, 200, "{operations}: {}", told.text());
        let told = told.json();
        let found = told["Results"].as_array().unwrap().iter().map(|it| &it["KV"]);
        let found: Vec<_> = found.map(|it| (it["Key"].as_str().unwrap(), &it["Value"])).collect();
        assert_eq!((found.first(), found.last()), (Some(&("gone", &Value::Null)), Some(&("here", &json!("MQ==")))));
    }
    assert_eq!(agent.get("/v1/kv/gone").status, 404);
}

#[test]
fn keys_that_a_token_may_not_read_are_not_omitted_silently() {
    let acl = json!({"acl": {"enabled": true, "tokens": {"initial_management": "root"}}});
    let agent = AgentBuilder::dev().config(acl).start();
    eventually("the first token is valid", || {
        Some(agent.cli(&["kv", "put", "-token=root", "secret", "1"])).filter(|it| it.code != 0).map_or(Ok(()), Err)
    });
    agent.put_ok(
        "/v1/acl/policy?token=root",
        &json!({"Name": "none", "Rules": r#"key_prefix "s" { policy = "deny" }"#}),
    );
    let token = agent.put("/v1/acl/token?token=root", &json!({"Policies": [{"Name": "none"}]})).json();
    let token = format!("-token={}", token["SecretID"].as_str().unwrap());
    for (words, output) in [(&["kv", "get", "-recurse"][..], ""), (&["kv", "export"], "[]\n")] {
        let hidden = agent.cli(&[words, &[&token]].concat());
        assert_eq!((hidden.code, hidden.out().as_str()), (0, output));
        assert_eq!(hidden.err(), "The result omits what the token may not read.\n");
        assert_eq!(agent.cli(&[words, &["-token=root"]].concat()).err(), "");
    }
    assert_eq!(agent.cli(&["kv", "put", "open", "2"]).code, 0);
    let some = agent.cli(&["kv", "get", "-recurse", &token]);
    assert!(some.out() == "open:2\n" && some.err().contains("omits"), "{some:?}");
}
