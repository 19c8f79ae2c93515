//! Commands that overwrite or delete something of the user's, each in cases in which it must not.
//!
//! | Further commands | Their tests |
//! |---|---|
//! | `lock` | `cli::kv_and_locks` |
//! | `registrar` | `cli::registrar`, `cli::registrar_kubernetes` |
//! | `dns install`, `dns uninstall` | the crate `usher-host-resolver`, `hosts::resolver` |
//! | `operator raft accept-renamed` | `cluster::clones` |
//! | `operator start-over` | `security::lost_servers` |

use std::{fmt::Debug, fs};

use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::{
        TcpBackend,
        http::{HttpBackend, HttpBehavior},
    },
    command::Finished,
    file_tree::read_tree,
};

use crate::security::closed_cluster::ClosedCluster;

pub(super) const ROOT: &str = "11111111-1111-1111-1111-111111111111";

fn run(agent: &TestAgent, line: &str) -> Finished {
    agent.cli(&line.split(' ').collect::<Vec<_>>())
}

pub(super) fn run_ok(agent: &TestAgent, line: &str) -> String {
    let ended = run(agent, line);
    assert_eq!(ended.code, 0, "{line}: {}", ended.err());
    ended.out()
}

/// Asserts that each command line fails for its reason, and leaves `state` as it is.
pub(super) fn assert_refused<T: Debug + PartialEq>(agent: &TestAgent, state: impl Fn() -> T, cases: &[(&str, &str)]) {
    let before = state();
    for (line, reason) in cases {
        let ended = run(agent, line);
        assert_eq!(state(), before, "{line}");
        assert!(ended.code != 0 && ended.err().contains(reason), "{line}: {}{}", ended.out(), ended.err());
    }
}

/// Writes a file in the directory in which commands run.
pub(super) fn write(agent: &TestAgent, name: &str, content: impl AsRef<[u8]>) {
    let path = agent.directory().join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

/// A server that announces a body of `length` bytes, and closes the connection after `body`.
fn server_that_sends(body: &[u8], length: usize) -> TcpBackend {
    let response = [format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n").as_bytes(), body].concat();
    TcpBackend::start(move |mut stream| {
        let response = response.clone();
        async move {
            let mut head = BufReader::new(&mut stream).lines();
            while head.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            stream.write_all(&response).await.unwrap();
        }
    })
}

#[test]
fn snapshot_save_keeps_the_last_good_backup() {
    let agent = AgentBuilder::dev().start();
    let whole = agent.get("/v1/snapshot").body;
    write(&agent, "files/backup.snap", &whole);
    let half = &whole[..whole.len() / 2];
    let mut damaged = whole.clone();
    damaged[half.len()] ^= 0xff;
    for (server, reason) in [
        (server_that_sends(&damaged, whole.len()), "Error verifying"),
        (server_that_sends(half, half.len()), "Error verifying"),
        (server_that_sends(b"", 0), "Error verifying"),
        (server_that_sends(half, whole.len()), "Error saving"),
    ] {
        let save = format!("snapshot save -http-addr={} files/backup.snap", server.address());
        assert_refused(&agent, || read_tree(&agent.directory().join("files")), &[(&save, reason)]);
    }
}

#[test]
fn snapshot_restore_takes_only_one_whole_file() {
    let agent = AgentBuilder::dev().start();
    let whole = agent.get("/v1/snapshot").body;
    write(&agent, "whole.snap", &whole);
    write(&agent, "half.snap", &whole[..whole.len() / 2]);
    write(&agent, "empty.snap", "");
    run_ok(&agent, "kv put later value");
    let cases = [
        ("snapshot restore half.snap", "Error restoring"),
        ("snapshot restore empty.snap", "Error restoring"),
        ("snapshot restore whole.snap half.snap", "Too many arguments"),
    ];
    assert_refused(&agent, || agent.get("/v1/kv/later?raw").text(), &cases);
}

#[test]
fn tls_overwrites_no_key_and_no_certificate() {
    let agent = AgentBuilder::dev().start();
    let read = |name: &str| fs::read_to_string(agent.directory().join(name)).ok();
    for (domain, existing) in [("one", "one-agent-ca.pem"), ("two", "two-agent-ca-key.pem")] {
        write(&agent, existing, "kept");
        let files = || ["ca", "ca-key"].map(|suffix| read(&format!("{domain}-agent-{suffix}.pem")));
        assert_refused(&agent, files, &[(&format!("tls ca create -domain={domain}"), "already exists")]);
    }

    run_ok(&agent, "tls ca create");
    let existing = ["dc1-server-consul-0.pem", "dc1-server-consul-1-key.pem"];
    existing.iter().for_each(|name| write(&agent, name, "kept"));
    assert!(run_ok(&agent, "tls cert create -server").contains("dc1-server-consul-2.pem"));
    assert_eq!(existing.map(|name| read(name).unwrap()), ["kept"; 2]);
}

#[test]
fn debug_takes_no_existing_directory_or_archive() {
    let agent = AgentBuilder::dev().start();
    write(&agent, "files/notes/index.json", "kept");
    write(&agent, "files/earlier.tar.gz", "kept");
    let cases = [
        ("debug -duration=1s -output=files/notes", "exists"),
        ("debug -duration=1s -output=files/notes -archive=false", "exists"),
        ("debug -duration=1s -output=files/earlier", "exists"),
    ];
    assert_refused(&agent, || read_tree(&agent.directory().join("files")), &cases);
}

#[test]
fn manual_replaces_only_its_own_pages() {
    let agent = AgentBuilder::dev().start();
    write(&agent, "man/other.1", "kept");
    run_ok(&agent, "manual man");
    let other = || fs::read_to_string(agent.directory().join("man/other.1")).unwrap();
    assert_eq!(other(), "kept");
    assert_refused(&agent, other, &[("manual man/other.1", "cannot write")]);
}

#[test]
fn login_keeps_the_former_token_without_a_new_one() {
    let agent = AgentBuilder::dev().start();
    write(&agent, "jwt", "signed");
    write(&agent, "files/token", "kept");
    let server = HttpBackend::start();
    let login =
        format!("login -http-addr={} -method=ci -bearer-token-file=jwt -token-sink-file=files/token", server.url(""));
    for (status, body, reason) in [(403, "expired", "expired"), (200, "{}", "no SecretID")] {
        server.set(HttpBehavior::Status(status, body.to_owned()));
        assert_refused(&agent, || read_tree(&agent.directory().join("files")), &[(&login, reason)]);
    }
}

#[test]
fn kv_changes_only_what_is_named_and_expected() {
    let agent = AgentBuilder::dev().start();
    for key in ["app", "app/port", "apple"] {
        run_ok(&agent, &format!("kv put {key} kept"));
    }
    let cases = [
        ("kv delete -recurse", "Missing KEY"),
        ("kv delete /", "Missing KEY"),
        ("kv delete -cas app", "-modify-index"),
        ("kv delete -modify-index=1 app", "without -cas"),
        ("kv delete -cas -modify-index=1 app", "CAS failed"),
        ("kv delete -cas -modify-index=1 -recurse app", "both -cas and -recurse"),
        ("kv put -cas -modify-index=1 app lost", "CAS failed"),
        ("kv put -acquire app lost", "Missing -session"),
        ("kv put -release app lost", "Missing -session"),
        ("kv put -base64 app !", "base 64"),
        ("kv put app @missing", "missing"),
        (r#"kv import [{"key":"app","value":""},{"key":"other","value":"!"}]"#, "base 64"),
        (r#"kv import [{"key":"app","value":""},{"value":""}]"#, "Missing key"),
    ];
    assert_refused(&agent, || agent.get("/v1/kv/?recurse").text(), &cases);

    run_ok(&agent, "kv delete app");
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!(["app/port", "apple"]));
    run_ok(&agent, "kv delete -recurse app/");
    assert_eq!(agent.get("/v1/kv/?keys").json(), json!(["apple"]));
}

#[test]
fn services_and_their_rules_outlast_unclear_commands() {
    let agent = AgentBuilder::dev().start();
    write(&agent, "web.json", r#"{"service": {"name": "web", "id": "web-1", "port": 81}}"#);
    write(&agent, "broken.json", r#"{"service": {"#);
    run_ok(&agent, "services register -name=web -id=web-1 -port=80 -tag=v1");
    run_ok(&agent, "services traffic web v1=100");
    run_ok(&agent, "services fail-open -below=50 web");
    run_ok(&agent, "maint -enable -reason=kept");
    let paths = ["agent/services", "agent/checks", "catalog/traffic", "catalog/fail-open"];
    let state = || paths.map(|path| agent.get(&format!("/v1/{path}")).json());
    let cases = [
        ("services deregister", "at least one argument"),
        ("services deregister -id=web-1 web.json", "not both"),
        ("services deregister web.json broken.json", "broken.json"),
        ("services register web.json broken.json", "broken.json"),
        ("services drain -id=web", "web"),
        ("services traffic -off", "Give a service"),
        ("services traffic -off web v1=50", "Give a service"),
        ("services traffic web v1=50 v2=x", "percentage"),
        ("services fail-open -off", "Give a service"),
        ("services fail-open -off -below=10 web", "Give a service"),
        ("maint -disable web-1", "Too many arguments"),
    ];
    assert_refused(&agent, state, &cases);

    let before = state();
    assert!(run(&agent, "services deregister -id=web").err().contains("That is a name"));
    assert_eq!(state(), before);
}

#[test]
fn reload_keeps_the_services_of_a_file_that_is_broken() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("web.json");
    fs::write(&file, r#"{"service": {"name": "web"}}"#).unwrap();
    let agent = AgentBuilder::dev().flag(&format!("-config-file={}", file.display())).start();
    fs::write(&file, r#"{"service": {"#).unwrap();
    assert_refused(&agent, || agent.get("/v1/agent/service/web").json(), &[("reload", "web.json")]);
}

#[test]
fn acl_changes_only_the_one_entry_that_is_named() {
    let tokens = json!({"initial_management": ROOT, "default": ROOT});
    let settings = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let agent = AgentBuilder::dev().config(settings).start();
    agent.put_ok("/v1/acl/policy", &json!({"Name": "reader", "Rules": r#"operator = "read""#}));
    agent.put_ok("/v1/acl/role", &json!({"Name": "reader", "Policies": [{"Name": "reader"}]}));
    for last in [1, 2] {
        let id = format!("aaaaaaaa-0000-0000-0000-00000000000{last}");
        agent.put_ok("/v1/acl/token", &json!({"AccessorID": id, "Policies": [{"Name": "reader"}]}));
    }
    let config = json!({"JWTValidationPubKeys": [rcgen::KeyPair::generate().unwrap().public_key_pem()]});
    agent.put_ok("/v1/acl/auth-method", &json!({"Name": "ci", "Type": "jwt", "Config": config}));
    agent.put_ok("/v1/acl/binding-rule", &json!({"AuthMethod": "ci", "BindType": "role", "BindName": "reader"}));
    let lists = ["tokens", "policies", "roles", "auth-methods", "binding-rules"];
    let cases = [
        ("acl token delete", "Must specify"),
        ("acl token delete -id=aaaaaaaa", "not unique"),
        ("acl token delete -id=anonymous", "anonymous"),
        ("acl token update -id=aaaaaaaa -description=lost", "not unique"),
        ("acl policy delete -name=read", "No such policy"),
        ("acl policy delete -name=global-management", "global-management"),
        ("acl policy create -name=reader", "already exists"),
        ("acl policy update -name=reader -rules=@missing", "missing"),
        ("acl role delete", "Must specify"),
        ("acl role update -description=lost", "-id"),
        ("acl binding-rule delete", "Must specify"),
        ("acl binding-rule update -description=lost", "-id"),
        ("acl auth-method delete", "Must specify"),
        ("acl auth-method update -name=ci -config=@missing", "missing"),
        ("acl set-agent-token default", "Missing TOKEN"),
        ("acl bootstrap", "no longer allowed"),
        ("logout", "Error destroying token"),
    ];
    assert_refused(&agent, || lists.map(|list| agent.get(&format!("/v1/acl/{list}")).json()), &cases);
}

#[test]
fn the_only_server_keeps_its_vote_its_key_and_its_settings() {
    const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";
    let agent = AgentBuilder::dev().config(json!({"encrypt": KEY, "node_name": "only"})).start();
    let paths = ["status/peers", "operator/keyring", "catalog/services"];
    let state = || {
        let status = agent.get("/v1/agent/members").json()[0]["Status"].take();
        let cleans_up = agent.get("/v1/operator/autopilot/configuration").json()["CleanupDeadServers"].take();
        (status, cleans_up, paths.map(|path| agent.get(&format!("/v1/{path}")).json()))
    };
    let cases = [
        ("operator raft remove-peer", "is required"),
        (&format!("operator raft remove-peer -id={}", agent.node_id()), "Error removing peer"),
        ("operator autopilot set-config -cleanup-dead-servers=false -max-trailing-logs=many", "many"),
        (&format!("keyring -remove={KEY}"), "primary key"),
        ("keyring -use=EBESExQVFhcYGRobHB0eHw==", "not in the keyring"),
        ("force-leave -prune only other", "A single node"),
        ("leave other", "Too many arguments"),
    ];
    assert_refused(&agent, state, &cases);
}

#[test]
fn secure_revokes_nothing_else_and_nothing_without_permission() {
    let cluster = ClosedCluster::start();
    let _host = cluster.join("host", &cluster.ticket(&[]));
    let [accessor, secret] = cluster.user_token("no ticket");
    let root = cluster.token();
    let tokens = [root.clone(), secret, cluster.host_token("host")];
    let cases = [
        ("secure revoke host", "denied"),
        (&format!("secure revoke -token={root} hos"), "hos"),
        ("secure rotate", "denied"),
        (&format!("secure ticket -token={root} -delete={accessor}"), "no ticket"),
    ];
    assert_refused(&cluster.server, || tokens.each_ref().map(|token| cluster.is_valid(token)), &cases);
}
