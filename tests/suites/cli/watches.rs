//! Watches: `usher watch` and the `watches` of an agent's configuration, with real handlers.
//!
//! Handlers append each notification as a line to a file. To show without timing that a change causes no notification,
//! the tests make a later change and check that the next line is for that one.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::{
        http::{HttpBackend as HttpServer, HttpBehavior},
        tls::TestCa,
    },
    binary,
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
    process::{ChildProcess, Signal, is_running},
};

fn register(agent: &TestAgent, node: &str, service: &str) {
    let service = json!({"Service": service, "ID": service, "Port": 80});
    agent.put_ok("/v1/catalog/register", &json!({"Node": node, "Address": "10.0.0.1", "Service": service}));
}

/// A handler that appends its input to a file as one line.
fn appending(file: &Path) -> Value {
    json!(["sh", "-c", "echo \"$CONSUL_INDEX $(cat)\" >> \"$0\"", file])
}

/// The index and the JSON of every line of the file.
fn told(file: &Path) -> Vec<(u64, Value)> {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .filter_map(|(index, json)| Some((index.parse().ok()?, serde_json::from_str(json).ok()?)))
        .collect()
}

/// Waits until the file has this number of lines, and returns them.
fn told_times(file: &Path, times: usize) -> Vec<(u64, Value)> {
    eventually("a handler to be told", || {
        let told = told(file);
        if told.len() >= times { Ok(told) } else { Err(told) }
    })
}

/// The node names of a list of instances.
fn nodes(told: &Value) -> Vec<&str> {
    told.as_array().into_iter().flatten().filter_map(|instance| instance["Node"]["Node"].as_str()).collect()
}

/// Rewrites the agent's configuration with these watches, and reloads it.
fn reload(agent: &TestAgent, watches: &Value) {
    let mut config: Value = serde_json::from_slice(&fs::read(&agent.config).unwrap()).unwrap();
    config["watches"] = watches.clone();
    fs::write(&agent.config, config.to_string()).unwrap();
    agent.put_ok("/v1/agent/reload", &Value::Null);
}

fn files<const N: usize>() -> (tempfile::TempDir, [PathBuf; N]) {
    let directory = tempfile::tempdir().unwrap();
    let files = std::array::from_fn(|number| directory.path().join(number.to_string()));
    (directory, files)
}

#[test]
#[cfg(unix)]
fn an_agent_tells_its_handlers_what_changes_and_nothing_else() {
    let (_directory, [web, passing]) = files();
    let agent = AgentBuilder::dev()
        .config(json!({"watches": [
            {"type": "service", "service": "web", "args": appending(&web)},
            {"type": "checks", "state": "critical", "handler_type": "script", "args": appending(&passing)},
        ]}))
        .start();
    assert_eq!(told_times(&web, 1).first().map(|(_, json)| json.clone()), Some(json!([])));
    register(&agent, "other", "db");
    register(&agent, "n1", "web");
    let (index, json) = told_times(&web, 2).remove(1);
    assert_eq!(nodes(&json), ["n1"]);
    assert!(index > 1);
    register(&agent, "other", "cache");
    register(&agent, "n2", "web");
    let (after, json) = told_times(&web, 3).remove(2);
    assert_eq!(nodes(&json), ["n1", "n2"]);
    assert!(after > index);
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "n1"}));
    assert_eq!(nodes(&told_times(&web, 4)[3].1), ["n2"]);

    let check = json!({"Node": "n2", "Address": "10.0.0.1", "Check": {"Name": "c", "Status": "critical"}});
    agent.put_ok("/v1/catalog/register", &check);
    let told = told_times(&passing, 2);
    assert_eq!((&told[0].1, told[1].1[0]["Name"].as_str()), (&json!([]), Some("c")));
}

/// The names of the events in every line.
fn events(file: &Path, times: usize) -> Vec<Vec<String>> {
    let names = |json: Value| {
        let events = json.as_array().cloned().unwrap_or_default();
        events.iter().filter_map(|event| event["Name"].as_str().map(str::to_owned)).collect()
    };
    told_times(file, times).into_iter().map(|(_, json)| names(json)).collect()
}

#[test]
#[cfg(unix)]
fn each_event_is_told_once() {
    let (_directory, [all, deploys]) = files();
    let agent = AgentBuilder::dev()
        .config(json!({"watches": [
            {"type": "event", "args": appending(&all)},
            {"type": "event", "name": "deploy", "args": appending(&deploys)},
        ]}))
        .start();
    assert_eq!(events(&deploys, 1), [Vec::<String>::new()]);
    assert_eq!(events(&all, 1), [Vec::<String>::new()]);
    for (count, name) in ["deploy", "restart", "deploy"].iter().enumerate() {
        agent.put_ok(&format!("/v1/event/fire/{name}"), &Value::Null);
        assert_eq!(events(&all, count + 2)[count + 1], [*name]);
    }
    let deploys = events(&deploys, 3);
    assert_eq!(deploys[1..], [["deploy"], ["deploy"]]);
}

// The input of handlers has the format of Consul's watches.
#[test]
#[cfg(unix)]
fn keys_are_told_with_all_their_fields() {
    let (_directory, [key, prefix]) = files();
    let agent = AgentBuilder::dev()
        .config(json!({"watches": [
            {"type": "key", "key": "a/b", "args": appending(&key)},
            {"type": "keyprefix", "prefix": "a/", "args": appending(&prefix)},
        ]}))
        .start();
    assert_eq!((&told_times(&key, 1)[0].1, &told_times(&prefix, 1)[0].1), (&Value::Null, &Value::Null));
    agent.put_ok("/v1/kv/a/b?flags=7", &json!(5));
    let (index, told) = told_times(&key, 2).remove(1);
    let expected = json!({
        "Key": "a/b", "CreateIndex": index, "ModifyIndex": index, "LockIndex": 0, "Flags": 7, "Value": "NQ==", "Session": "",
    });
    assert_eq!(told, expected);
    assert_eq!(told_times(&prefix, 2)[1].1, json!([expected]));
    agent.put_ok("/v1/kv/a/c", &json!(6));
    assert_eq!(told_times(&prefix, 3)[2].1.as_array().map(Vec::len), Some(2));
    let deleted = agent.cli(&["kv", "delete", "-recurse", "a/"]);
    assert_eq!(deleted.code, 0, "{}", deleted.err());
    // The second key did not trigger the first watch.
    assert_eq!((&told_times(&key, 3)[2].1, &told_times(&prefix, 4)[3].1), (&Value::Null, &Value::Null));
}

#[test]
#[cfg(unix)]
fn watches_go_by_the_agents_unix_socket() {
    let (directory, [file]) = files();
    let socket = directory.path().join("http.sock");
    let agent = AgentBuilder::dev()
        .config(json!({
            "addresses": {"http": format!("unix://{} 127.0.0.1", socket.display())},
            "watches": [{"type": "services", "handler": format!("cat > {}", file.display())}],
        }))
        .start();
    register(&agent, "n1", "web");
    eventually("the services to be told", || {
        let told: Value = serde_json::from_slice(&fs::read(&file).unwrap_or_default()).unwrap_or_default();
        (told["web"] == json!([])).ok_or(told)
    });
}

#[test]
#[cfg(unix)]
fn a_reload_changes_the_watches_that_differ() {
    let (_directory, [kept, gone, new]) = files();
    let watch = |service: &str, file: &Path| json!({"type": "service", "service": service, "args": appending(file)});
    let agent = AgentBuilder::dev().config(json!({"watches": [watch("web", &kept), watch("web", &gone)]})).start();
    told_times(&kept, 1);
    told_times(&gone, 1);
    reload(&agent, &json!([watch("web", &new), watch("web", &kept)]));
    told_times(&new, 1);
    register(&agent, "n1", "web");
    // Watches kept by the reload do not report known data again, and removed ones report nothing.
    assert_eq!(nodes(&told_times(&kept, 2)[1].1), ["n1"]);
    assert_eq!(nodes(&told_times(&new, 2)[1].1), ["n1"]);
    assert_eq!(told(&gone).len(), 1);

    let mut config: Value = serde_json::from_slice(&fs::read(&agent.config).unwrap()).unwrap();
    config["watches"] = json!([watch("web", &kept), {"type": "nodes"}]);
    fs::write(&agent.config, config.to_string()).unwrap();
    let refused = agent.put("/v1/agent/reload", &Value::Null);
    assert_eq!(refused.status, 500);
    assert!(refused.text().contains("watches[1]: Must define a watch handler"), "{}", refused.text());
    register(&agent, "n2", "web");
    assert_eq!(nodes(&told_times(&new, 3)[2].1), ["n1", "n2"]);
}

#[test]
#[cfg(unix)]
fn a_registration_of_the_agent_is_watched_by_its_hash() {
    let (_directory, [file]) = files();
    let agent = AgentBuilder::dev()
        .config(json!({
            "service": {"name": "web", "id": "w1", "port": 1},
            "watches": [{"type": "agent_service", "service_id": "w1", "args": appending(&file)}],
        }))
        .start();
    told_times(&file, 1);
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "other", "Port": 9}));
    for port in [2, 3] {
        agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "ID": "w1", "Port": port}));
        let told = told_times(&file, port);
        assert_eq!(told[port - 1].1["Port"], port);
    }
    assert_eq!(told(&file).len(), 3);
}

#[test]
fn an_http_handler_gets_the_json_as_a_request() {
    let server = HttpServer::start();
    server.set(HttpBehavior::Status(500, "not now".into()));
    let agent = AgentBuilder::dev()
        .config(json!({"watches": [{
            "type": "service", "service": "web", "tag": "v1", "handler_type": "http",
            "http_handler_config": {
                "path": format!("{}?x=y", server.url("/hook")), "method": "PUT",
                "header": {"X-Own": ["a"]}, "timeout": "5s",
            },
        }]}))
        .start();
    let seen = |times: usize| {
        eventually("requests of the handler", || {
            let seen = server.requests();
            if seen.len() >= times { Ok(seen) } else { Err(seen.len()) }
        })
    };
    // The first request was refused. The next change is sent all the same.
    seen(1);
    let service = json!({"Service": "web", "Tags": ["v1"]});
    agent.put_ok("/v1/catalog/register", &json!({"Node": "n1", "Address": "10.0.0.1", "Service": service}));
    let request = seen(2).remove(1);
    assert_eq!((request.method.as_str(), request.target.as_str()), ("PUT", "/hook?x=y"));
    let header = |name: &str| request.headers.get(name).map(String::as_str);
    assert_eq!((header("x-own"), header("content-type")), (Some("a"), Some("application/json")));
    assert!(header("x-consul-index").and_then(|index| index.parse::<u64>().ok()).is_some_and(|index| index > 1));
    assert_eq!(nodes(&serde_json::from_slice(&request.body).unwrap()), ["n1"]);
}

#[test]
fn an_http_handler_is_verified_unless_that_is_not_wanted() {
    let authority = TestCa::new();
    let server = HttpServer::start_tls(&authority);
    let watch = |path: &str, skip: bool| {
        let config = json!({"path": server.url(path), "tls_skip_verify": skip});
        json!({"type": "nodes", "handler_type": "http", "http_handler_config": config})
    };
    let agent =
        AgentBuilder::dev().config(json!({"watches": [watch("/verified", false), watch("/any", true)]})).start();
    agent.wait_for_output("Failed to run watch handler");
    eventually("the other to be told", || (server.count() > 0).ok_or("nothing was sent"));
    assert!(server.requests().iter().all(|seen| seen.target == "/any"));
}

/// A shell command that writes the process ids of itself and a child, and then hangs.
fn hanging(file: &Path) -> String {
    format!("sleep 90 & echo $$ $! > {0}.new; mv {0}.new {0}; wait", file.display())
}

/// The process ids that a hanging handler has written.
fn hangs(file: &Path) -> Vec<u32> {
    eventually("a handler to hang", || {
        let text = fs::read_to_string(file).unwrap_or_default();
        let ids: Vec<u32> = text.split_whitespace().filter_map(|id| id.parse().ok()).collect();
        if ids.len() == 2 { Ok(ids) } else { Err(text) }
    })
}

fn all_gone(ids: &[u32]) {
    eventually("handlers to be gone", || match ids.iter().find(|id| is_running(**id)) {
        None => Ok(()),
        Some(id) => Err(*id),
    });
}

#[test]
#[cfg(unix)]
fn a_handler_that_hangs_ends_with_its_watch() {
    let (_directory, [reloaded, stopped]) = files();
    let watch = |file: &Path| json!({"type": "nodes", "handler": hanging(file)});
    let mut agent = AgentBuilder::dev().config(json!({"watches": [watch(&reloaded), watch(&stopped)]})).start();
    let (first, second) = (hangs(&reloaded), hangs(&stopped));
    reload(&agent, &json!([watch(&stopped)]));
    all_gone(&first);
    agent.signal(Signal::INT);
    agent.wait();
    all_gone(&second);
}

#[test]
fn handlers_that_fail_are_told_in_the_log_and_the_watch_goes_on() {
    let (_directory, [file]) = files();
    let line = format!("cat >> {0}; echo >> {0}; echo on purpose; exit 7", file.display());
    let agent = AgentBuilder::dev().config(json!({"watches": [{"type": "services", "handler": line}]})).start();
    agent.wait_for_output("Failed to run watch handler");
    assert!(agent.wait_for_output("exit status 7").contains("services"));
    register(&agent, "n1", "web");
    eventually("the second change", || {
        let text = fs::read_to_string(&file).unwrap_or_default();
        text.contains("\"web\"").ok_or(text)
    });
}

#[test]
fn watches_that_make_no_sense_stop_the_start_and_name_their_place() {
    for (watch, expected) in [
        (json!({"type": "bogus", "args": ["true"]}), "watches[0].type: Unsupported watch type: bogus"),
        (json!({"type": "service", "args": ["true"]}), "watches[0].service: Must specify a single service to watch"),
        (json!({"type": "nodes", "args": ["true"], "handler": "true"}), "Cannot specify both 'handler' and 'args'"),
        (json!({"type": "nodes", "args": "true"}), "'watches[0].args' expected a list of strings"),
        (json!({"type": "nodes", "bogus": 1}), "watches[0].bogus"),
    ] {
        let ended = AgentBuilder::dev().config(json!({"watches": [watch]})).start_refused();
        assert!(ended.err().contains(expected), "{}", ended.err());
    }
}

#[test]
fn the_command_prints_what_is_there() {
    let agent = AgentBuilder::dev().start();
    register(&agent, "n1", "web");
    let printed = |words: &[&str]| -> Value {
        let ended = agent.cli(&[&["watch"], words].concat());
        assert_eq!(ended.code, 0, "{words:?}: {}", ended.err());
        serde_json::from_slice(&ended.stdout).unwrap_or_else(|error| panic!("{words:?}: {error}: {}", ended.out()))
    };
    assert_eq!(printed(&["-type=services"])["web"], json!([]));
    assert!(printed(&["-type", "nodes"]).as_array().is_some_and(|nodes| nodes.len() == 2));
    assert_eq!(nodes(&printed(&["-type=service", "-service=web", "-passingonly=true"])), ["n1"]);
    assert_eq!(printed(&["-type=service", "-service=web", "-tag=nosuch"]), json!([]));
    assert_eq!(printed(&["-type=checks", "-state", "passing", "-stale"])[0]["CheckID"], "serfHealth");
    assert_eq!(printed(&["-type=checks", "-service=web"]), json!([]));

    for (words, expected) in [
        (&["-type=bogus"][..], "Unsupported watch type: bogus"),
        (&[], "Watch type must be specified"),
        (&["-type=key"], "Must specify a single key to watch"),
        (&["-type=nodes", "-service=a"], "Invalid parameters: [service]"),
        (&["-type=service", "-service=a", "-passingonly=maybe"], "-passingonly"),
        (&["-type=nodes", "-http-addr=127.0.0.1:1"], "Error querying agent: no agent responds"),
        (&["-type=nodes", "-http-addr=127.0.0.1:1", "true"], "Error querying agent: no agent responds"),
        (&["-type=nodes", "-filter=Rack == r1"], "Selector \"Rack\""),
        (&["-type=nodes", "-datacenter=nosuch"], "No path to datacenter"),
        (&["-type=nodes", "exit 3"], "Error executing handler: exit status 3"),
        (&["-type=nodes", "-shell=false", "/nonexistent"], "Error executing handler: cannot run /nonexistent"),
    ] {
        let ended = agent.cli(&[&["watch"], words].concat());
        assert!(ended.code == 1 && ended.err().contains(expected), "{words:?}: {} {}", ended.code, ended.err());
    }
}

#[test]
#[cfg(unix)]
fn the_command_runs_a_command_at_every_change() {
    let (directory, [file, ids]) = files();
    let agent = AgentBuilder::dev().start();
    let watch = |words: &[&str]| {
        let mut command = clean_command(binary::usher());
        command.args(["watch", "-type=service", "-service=web"]).args(words);
        command.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http)).env("SHELL", "/bin/sh");
        ChildProcess::spawn(&mut command, &directory.path().join("output")).unwrap()
    };
    let line = "echo \"$CONSUL_INDEX $(cat)\" >> \"$0\"";
    let mut process = watch(&["-shell=false", "sh", "-c", line, file.to_str().unwrap()]);
    told_times(&file, 1);
    register(&agent, "n1", "web");
    assert_eq!(nodes(&told_times(&file, 2)[1].1), ["n1"]);
    process.signal(Signal::TERM);
    assert_eq!(process.wait(MAX_WAIT).and_then(|status| status.code()), Some(0));

    let mut process = watch(&[&hanging(&ids)]);
    let running = hangs(&ids);
    process.signal(Signal::INT);
    assert_eq!(process.wait(MAX_WAIT).and_then(|status| status.code()), Some(0));
    all_gone(&running);
}

// The restarted agent has no data, so its indexes begin again.
#[test]
#[cfg(unix)]
fn the_command_outlasts_its_agent() {
    let (directory, [file]) = files();
    let builder = AgentBuilder::dev();
    let mut agent = builder.start();
    register(&agent, "filler", "filler");
    let mut command = clean_command(binary::usher());
    let line = format!("echo \"$CONSUL_INDEX $(cat)\" >> {}", file.display());
    command.args(["watch", "-type=service", "-service=web", &line]).env("SHELL", "/bin/sh");
    command.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
    let mut process = ChildProcess::spawn(&mut command, &directory.path().join("output")).unwrap();
    told_times(&file, 1);
    let ports = agent.ports;
    agent.kill();
    eventually("the watch to notice", || {
        let output = process.output();
        output.contains("Watch errored").ok_or(output)
    });
    let agent = builder.ports(ports).start();
    register(&agent, "n1", "web");
    assert_eq!(nodes(&told_times(&file, 2)[1].1), ["n1"]);
    assert!(process.exit_status().is_none());
}
