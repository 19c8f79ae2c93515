//! Servers without a current catalog: new ones, those that lost their disk, and those waiting for others. Names unknown
//! to them may exist, so they answer no query with NXDOMAIN.

use std::time::Duration;

use serde_json::json;
use usher_tests::{
    binary,
    cluster::{ClusterHost, HostRole, TestCluster},
    dns::{self, QuestionOptions, TIMEOUT},
    poll::{MAX_WAIT, eventually, within},
};

const QUESTION: &str = "web.service.consul A";

/// Queries until the record is returned, and checks that its absence is never claimed before.
fn is_never_denied(host: &ClusterHost) {
    let found = within(MAX_WAIT, || match host.try_dns(QUESTION) {
        Err(reason) => Err(reason),
        Ok(reply) => match dns::code_text(reply.metadata.response_code).as_str() {
            "SERVFAIL" => Err("SERVFAIL".to_owned()),
            code => Ok((code.to_owned(), reply.answers.len())),
        },
    });
    assert_eq!(found, Ok(("NOERROR".to_owned(), 1)), "the first answer of {}", host.name);
}

/// Checks that DNS queries fail with the reason that this server is not ready, and that reads of the catalog fail.
fn knows_nothing(host: &ClusterHost) {
    let with_edns = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
    for question in [QUESTION, "s1.node.consul A", "9.9.9.10.in-addr.arpa PTR", "consul NS"] {
        let reply = eventually("a reply", || {
            dns::ask_at(host.dns_address(), question, &with_edns, TIMEOUT).map_err(|error| error.to_string())
        });
        assert_eq!(dns::code_text(reply.metadata.response_code), "SERVFAIL", "{question} at {}", host.name);
        if binary::is_ours() {
            assert_eq!(dns::extended_error(&reply).map(|(code, _)| code), Some(14), "{question} at {}", host.name);
        }
    }
    for target in ["/v1/catalog/services?stale", "/v1/health/service/web?stale", "/v1/kv/a?stale", "/v1/catalog/nodes"]
    {
        let response = host.try_get(target).unwrap();
        assert_eq!((response.status, response.text().trim()), (500, "No cluster leader"), "{target} at {}", host.name);
    }
    // Data about the agent itself is available.
    host.json("/v1/agent/self");
    host.json("/v1/agent/services");
    assert_eq!(host.json("/v1/status/leader"), "", "{}", host.name);
}

fn settings() -> serde_json::Value {
    json!({"performance": {"rpc_hold_timeout": "1s"}})
}

#[test]
#[ignore = "needs time"]
fn servers_that_wait_for_others_deny_nothing() {
    let mut cluster = TestCluster::loopback().with(settings());
    cluster.add("s1", HostRole::Server { bootstrap_expect: 3 }, json!({}));
    eventually("it runs", || cluster["s1"].try_json("/v1/agent/self"));
    knows_nothing(&cluster["s1"]);
    for name in ["s2", "s3"] {
        cluster.add(name, HostRole::Server { bootstrap_expect: 3 }, json!({}));
    }
    cluster.wait_until_formed();
    // With a catalog, the server knows which names do not exist.
    cluster.wait_for_answer_everywhere(QUESTION, &[]);
    for host in cluster.hosts() {
        let reply = host.try_dns(QUESTION).unwrap();
        assert_eq!(dns::code_text(reply.metadata.response_code), "NXDOMAIN", "{}", host.name);
    }
}

/// A new server that reaches no other, and a client agent that knows only this one. Later they join the cluster.
#[test]
#[ignore = "needs time"]
fn a_new_server_denies_nothing_nor_does_its_client() {
    let mut cluster = TestCluster::loopback().with(settings());
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, json!({"retry_join": null}));
    cluster.wait_until_formed();
    cluster["s1"].register_external("web");
    cluster.add("s2", HostRole::Server { bootstrap_expect: 0 }, json!({"retry_join": null}));
    let only = json!({"retry_join": [cluster.address("s2").to_string()]});
    cluster.add("c1", HostRole::Client, only);
    cluster.wait_for_members(&["c1"], &[("s2", "alive"), ("c1", "alive")]);
    knows_nothing(&cluster["s2"]);
    let denied = within(Duration::from_secs(1), || match cluster["c1"].try_dns(QUESTION) {
        Ok(reply) if dns::code_text(reply.metadata.response_code) == "SERVFAIL" => Err(()),
        Err(_) => Err(()),
        Ok(reply) => Ok(reply.to_string()),
    });
    assert_eq!(denied, Err(()), "a client agent knows no more than its server");
    cluster["s2"].cli_ok(&["join", &cluster.address("s1").to_string()]);
    is_never_denied(&cluster["s2"]);
    is_never_denied(&cluster["c1"]);
}

#[test]
#[ignore = "needs time"]
fn a_server_that_lost_its_disk_denies_nothing() {
    let mut cluster = TestCluster::loopback().with(settings()).servers(3).clients(1);
    cluster.wait_until_formed();
    let (leader, wiped) = cluster.wait_for_roles();
    for number in 0..200 {
        cluster[&leader].register_external(&format!("web{number}"));
    }
    cluster[&leader].register_external("web");
    cluster.wait_for_answer_everywhere(QUESTION, &["10.9.9.9"]);
    cluster[&wiped].kill();
    cluster[&wiped].wipe();
    cluster[&wiped].start();
    is_never_denied(&cluster[&wiped]);
    is_never_denied(&cluster["c1"]);
    cluster.wait_until_formed();
}

/// A restarted server answers from its stored data, even if it reaches no other, and reports the data's age.
#[test]
fn a_server_that_comes_back_alone_answers_what_it_knew() {
    let mut cluster = TestCluster::loopback().with(settings()).servers(3);
    cluster.wait_until_formed();
    // The commit index is stored with the entries that follow.
    for name in ["web", "second", "third", "last"] {
        cluster["s1"].register_external(name);
    }
    cluster.wait_for_answer_everywhere("last.service.consul A", &["10.9.9.9"]);
    cluster.hosts_mut().iter_mut().for_each(ClusterHost::kill);
    cluster["s2"].start();
    let host = &cluster["s2"];
    is_never_denied(host);
    let with_edns = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
    eventually("answers that say how old they may be", || {
        let reply =
            dns::ask_at(host.dns_address(), QUESTION, &with_edns, TIMEOUT).map_err(|error| error.to_string())?;
        dns::extended_error(&reply).filter(|(code, _)| *code == 3).ok_or(reply.to_string())
    });
    let stale = host.try_get("/v1/catalog/service/web?stale").unwrap();
    assert_eq!((stale.status, stale.header("X-Consul-KnownLeader")), (200, Some("false")), "{}", stale.text());
}
