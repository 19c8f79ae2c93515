//! Agents that reach no server: their copy of the catalog, their own knowledge, and the names that they cannot know.

use std::{fs, net::Ipv4Addr, os::unix::fs::PermissionsExt as _};

use hickory_proto::op::ResponseCode::{NXDomain, NoError, ServFail};
use serde_json::json;
use usher_tests::{
    backends::{
        dns::DnsBackend,
        http::{HttpBackend, HttpBehavior},
    },
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
    process::Signal,
};

use super::{WEB, ask, fail_check, register_checked, wait_for_page, wait_for_reply, with_web};

const OLD: &str = "s old: no leader or no reachable server";
const COPY: &str = "catalog-copy";

fn wait_for_saved_copy(host: &ClusterHost, texts: &[&str]) {
    eventually("the copy is saved", || {
        let bytes = fs::read(host.data_dir().join(COPY)).map_err(|error| error.to_string())?;
        let is_missing = |text: &&&str| !bytes.windows(text.len()).any(|window| window == text.as_bytes());
        texts.iter().find(is_missing).map_or(Ok(()), |text| Err(format!("it lacks {text}")))
    });
}

/// Waits until a host answers from data that is at least this many seconds old, and returns the age.
pub(super) fn wait_for_age(host: &ClusterHost, min_seconds: u32) -> u32 {
    eventually("an answer with its age", || {
        let reply = ask(host, WEB)?;
        let seconds = reply.reason.strip_prefix("this data is ").and_then(|rest| rest.split(' ').next()?.parse().ok());
        seconds.filter(|seconds| reply.records > 0 && *seconds >= min_seconds).ok_or(format!("{reply:?}"))
    })
}

#[test]
fn the_copy_outlives_a_crash_and_max_stale_bounds_it() {
    let mut cluster = with_web(TestCluster::loopback().servers(1).clients(1));
    cluster["s1"].register_external("database");
    cluster["s1"].register_external("unasked");
    let database = "database.service.consul A";
    cluster["c1"].wait_for_answer(database, &["10.9.9.9"]);
    // The instances, the list of all services and the TXT records are separate subscriptions, which arrive in any order.
    wait_for_saved_copy(&cluster["c1"], &["10.9.9.9", "unasked", "_dns-txt"]);
    cluster["s1"].kill();
    let client = &mut cluster["c1"];
    assert_eq!(fs::metadata(client.data_dir().join(COPY)).unwrap().permissions().mode() & 0o777, 0o600);
    client.kill();
    client.start();
    wait_for_reply(client, database, (NoError, 1), OLD);
    wait_for_reply(client, "nothing.service.consul A", (NXDomain, 0), OLD);
    wait_for_reply(client, "unasked.service.consul A", (ServFail, 0), "no server");

    client.reload_with(json!({"dns_config": {"max_stale": "1s"}}));
    wait_for_reply(client, database, (ServFail, 0), "max_stale");
    wait_for_reply(client, WEB, (NoError, 1), OLD);
}

#[test]
#[ignore = "needs time"]
fn a_living_host_overrules_its_failure_in_the_saved_copy() {
    let mut cluster = with_web(TestCluster::loopback().servers(1).clients(2));
    cluster["c2"].kill();
    wait_for_reply(&cluster["c1"], WEB, (NoError, 1), "");
    cluster["c1"].stop(Signal::TERM);
    cluster["s1"].kill();
    cluster["c1"].start();
    cluster["c2"].start();
    let other = cluster.address("c1").to_string();
    cluster["c2"].cli(&["join", &other]);
    wait_for_reply(&cluster["c1"], WEB, (NoError, 2), OLD);
}

#[test]
#[ignore = "needs time"]
fn the_copy_has_the_rights_of_its_tokens_and_counts_for_no_others() {
    let root = "11111111-1111-4111-8111-111111111111";
    let tokens = |default: &str| json!({"acl": {"tokens": {"master": root, "agent": root, "default": default}}});
    let mut settings = tokens(root);
    (settings["acl"]["enabled"], settings["acl"]["default_policy"]) = (true.into(), "deny".into());
    let mut cluster = with_web(TestCluster::loopback().with(settings).servers(1).clients(2));
    let [a, b, c, d] = cluster.address("c2").octets();
    let reverse = format!("{d}.{c}.{b}.{a}.in-addr.arpa PTR");
    wait_for_reply(&cluster["c1"], &reverse, (NoError, 1), "");
    cluster["s1"].kill();
    let client = &mut cluster["c1"];
    client.stop(Signal::TERM);
    let copy = fs::read(client.data_dir().join(COPY)).unwrap();
    assert!(!copy.windows(root.len()).any(|window| window == root.as_bytes()));
    client.start();
    wait_for_reply(client, WEB, (NoError, 2), OLD);
    wait_for_reply(client, &reverse, (NoError, 1), OLD);

    client.kill();
    client.change_settings(tokens("22222222-2222-4222-8222-222222222222"));
    client.start();
    client.wait_for_output("Ignoring the stored catalog cache: the tokens or the datacenter differ");
    wait_for_reply(client, WEB, (ServFail, 0), "no server");
}

#[test]
fn a_damaged_copy_is_dropped_and_own_services_are_answered_without_it() {
    let mut cluster = with_web(TestCluster::loopback().servers(1).clients(2));
    cluster["s1"].kill();
    let client = &mut cluster["c1"];
    client.stop(Signal::TERM);
    let mut bytes = fs::read(client.data_dir().join(COPY)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(client.data_dir().join(COPY), bytes).unwrap();
    client.start();
    client.wait_for_output(COPY);
    wait_for_reply(client, WEB, (NoError, 1), OLD);
    wait_for_reply(client, "nothing.service.consul A", (ServFail, 0), "no server");
}

#[test]
#[ignore = "needs time"]
fn own_checks_and_gossip_overrule_an_old_copy() {
    let mut cluster = with_web(TestCluster::loopback().with(json!({"ui": true})).servers(1).clients(3));
    cluster["s1"].kill();
    wait_for_reply(&cluster["c1"], WEB, (NoError, 3), OLD);
    fail_check(&cluster["c1"], "web");
    wait_for_reply(&cluster["c1"], WEB, (NoError, 2), "corrected by this agent's checks and gossip");
    cluster["c2"].kill();
    let client = &cluster["c1"];
    client.wait_for_answer(WEB, &[&cluster.address("c3").to_string()]);
    register_checked(client, "new");
    wait_for_reply(client, "new.service.consul A", (NoError, 1), OLD);

    let explained = client.cli(&["dns", "explain", "web.service.consul"]).out();
    assert!(explained.contains("Agent not live or unreachable from this agent"), "{explained}");
    wait_for_page(client, "/ui/agent", "This agent reaches no server");
}

#[test]
#[ignore = "needs time"]
fn a_result_from_before_a_long_downtime_counts_for_nothing() {
    let mut cluster = with_web(TestCluster::loopback().with(json!({"restart_grace": "5s"})).servers(1).clients(2));
    let backend = HttpBackend::start();
    let check = json!({"HTTP": backend.url("/"), "Interval": "1s", "Timeout": "1h"});
    cluster["c1"].put("/v1/agent/service/register", &json!({"Name": "database", "Check": check}));
    let database = "database.service.consul A";
    wait_for_reply(&cluster["s1"], database, (NoError, 1), "");
    // An agent that has just started may answer without having cached the service, or the data that a denial needs.
    eventually("the service is cached", || cluster["c1"].try_json("/v1/health/service/database?stale"));
    wait_for_reply(&cluster["c1"], "none.service.consul A", (NXDomain, 0), "");
    wait_for_reply(&cluster["c1"], database, (NoError, 1), "");
    cluster["s1"].kill();
    cluster["c1"].stop(Signal::TERM);
    // The check gets no new result.
    backend.set(HttpBehavior::Hang);
    wait_for_age(&cluster["c2"], 15);
    cluster["c1"].start();
    let checks = eventually("it runs", || cluster["c1"].try_json("/v1/agent/checks"));
    assert_eq!(checks["service:database"]["Status"], "critical");
    wait_for_reply(&cluster["c1"], database, (NXDomain, 0), "");
}

#[test]
#[ignore = "needs time"]
fn a_server_that_returns_alone_answers_its_last_write_and_tells_its_age() {
    let mut cluster = TestCluster::loopback().servers(3);
    cluster.wait_until_formed();
    cluster["s1"].register_external("web");
    cluster.wait_for_answer_everywhere(WEB, &["10.9.9.9"]);
    ["s2", "s3"].iter().for_each(|name| cluster[*name].kill());
    let server = &mut cluster["s1"];
    wait_for_age(server, 5);
    server.kill();
    server.start();
    let after_restart = wait_for_age(server, 0);
    assert!(after_restart >= 5, "{after_restart}");
}

#[test]
fn reverse_names_of_other_networks_go_to_the_recursors() {
    let recursor = DnsBackend::start();
    recursor.set("example.com.", &[Ipv4Addr::new(192, 0, 2, 1)]);
    let settings = json!({"recursors": [recursor.udp().address().to_string()]});
    let mut cluster = with_web(TestCluster::loopback().with(settings).servers(1).clients(1));
    cluster["s1"].freeze();
    let client = &cluster["c1"];
    wait_for_reply(client, "unasked.node.consul A", (ServFail, 0), "no server");
    client.wait_for_answer("example.com A", &["192.0.2.1"]);
    let asked = recursor.udp().count();
    wait_for_reply(client, "1.2.0.192.in-addr.arpa PTR", (NXDomain, 0), "");
    assert!(recursor.udp().count() > asked);
    let [a, b, c, _] = cluster.address("c1").octets();
    wait_for_reply(client, &format!("222.{c}.{b}.{a}.in-addr.arpa PTR"), (ServFail, 0), "no server");
}

#[test]
#[ignore = "needs time"]
fn failover_to_a_silent_datacenter_gives_what_is_known_and_denies_nothing() {
    let mut cluster = TestCluster::loopback().servers(1);
    let there = json!({"datacenter": "dc2", "retry_join": null, "retry_join_wan": [cluster.address("s1").to_string()]});
    cluster.add("t1", HostRole::Server { bootstrap_expect: 1 }, there);
    for service in ["asked", "unasked"] {
        eventually("a leader there", || cluster["t1"].try_register_external(service));
    }
    let create_query = |server: &ClusterHost, service: &str| {
        let query = json!({"Name": service, "Service": {"Service": service, "Failover": {"Datacenters": ["dc2"]}}});
        eventually("a leader here", || {
            server.try_send("POST", "/v1/query", &query)?.json().get("ID").cloned().ok_or(String::new())
        });
    };
    create_query(&cluster["s1"], "asked");
    cluster["s1"].wait_for_answer("asked.query.consul A", &["10.9.9.9"]);
    cluster["t1"].freeze();
    // Only now: a server fetches the services of its queries in advance.
    create_query(&cluster["s1"], "unasked");
    wait_for_reply(&cluster["s1"], "asked.query.consul A", (NoError, 1), " s old");
    wait_for_reply(&cluster["s1"], "unasked.query.consul A", (ServFail, 0), "");
}

#[test]
#[ignore = "needs time"]
fn a_host_that_was_out_stays_out_when_its_last_witness_restarts() {
    let settings = json!({"leave_on_terminate": false, "restart_grace": "10m"});
    let mut cluster = with_web(TestCluster::loopback().with(settings).servers(1).clients(2));
    wait_for_saved_copy(&cluster["c2"], &["service:web"]);
    cluster["s1"].kill();
    cluster["c1"].shut_down();
    wait_for_reply(&cluster["c2"], WEB, (NoError, 1), OLD);
    cluster["c2"].stop(Signal::TERM);
    cluster["c2"].start();
    wait_for_reply(&cluster["c2"], WEB, (NoError, 1), OLD);

    // The new leader has no word of that host, and awaits it.
    cluster["s1"].start();
    eventually("the file is removed", || {
        assert_eq!(ask(&cluster["c2"], WEB).map(|reply| reply.records), Ok(1));
        if cluster["c2"].data_dir().join("outage.json").exists() { Err(()) } else { Ok(()) }
    });
}

/// A single witness cannot tell a silent host from its own isolation, so it finds no death.
#[test]
#[ignore = "needs time"]
fn a_silent_host_stays_out_when_its_last_witness_restarts() {
    let mut cluster =
        with_web(TestCluster::loopback().with(json!({"leave_on_terminate": false})).servers(1).clients(2));
    wait_for_saved_copy(&cluster["c2"], &["service:web"]);
    cluster["s1"].kill();
    cluster["c1"].freeze();
    let witness = &mut cluster["c2"];
    wait_for_reply(witness, WEB, (NoError, 1), OLD);
    witness.stop(Signal::TERM);
    witness.start();
    wait_for_reply(witness, WEB, (NoError, 1), OLD);
}

#[test]
fn the_instances_of_a_server_leave_when_its_host_shuts_down() {
    let mut cluster = with_web(TestCluster::loopback().servers(2).clients(1));
    register_checked(&cluster["s2"], "web");
    wait_for_reply(&cluster["c1"], WEB, (NoError, 2), "");
    cluster["s1"].kill();
    cluster["s2"].shut_down();
    wait_for_reply(&cluster["c1"], WEB, (NoError, 1), OLD);
}

#[test]
#[ignore = "needs time"]
fn a_host_that_moves_is_followed_unless_only_a_token_proves_its_address() {
    let tokens = json!({"initial_management": "root", "agent": "root", "default": "root"});
    for acl in [json!({}), json!({"enabled": true, "default_policy": "deny", "tokens": tokens})] {
        let settings = json!({"acl": acl, "leave_on_terminate": false, "restart_grace": "10m"});
        let mut cluster = TestCluster::loopback().with(settings).servers(1).clients(2);
        cluster.wait_until_formed();
        register_checked(&cluster["c1"], "web");
        wait_for_reply(&cluster["c2"], WEB, (NoError, 1), "");
        let address = cluster.prepare("unused", HostRole::Client, json!({})).address.to_string();
        cluster["s1"].kill();
        cluster["c1"].stop(Signal::TERM);
        cluster["c1"].change_settings(json!({"bind_addr": address}));
        cluster["c1"].start();
        match acl["enabled"] == true {
            true => wait_for_reply(&cluster["c2"], WEB, (ServFail, 0), ""),
            false => cluster["c2"].wait_for_answer(WEB, &[&address]),
        }
    }
}

#[test]
#[ignore = "needs time"]
fn a_tag_that_moves_is_on_one_instance_and_stale_reads_agree() {
    const PRIMARY: &str = "primary.db.service.consul A";
    let mut cluster =
        TestCluster::loopback().with(json!({"performance": {"rpc_hold_timeout": "1s"}})).servers(1).clients(3);
    cluster.wait_until_formed();
    let register = |host: &ClusterHost, tag: &str| {
        host.put("/v1/agent/service/register", &json!({"Name": "db", "Port": 5432, "Tags": [tag]}));
    };
    register(&cluster["c1"], "primary");
    register(&cluster["c2"], "replica");
    cluster.hosts().iter().for_each(|host| wait_for_reply(host, "db.service.consul A", (NoError, 2), ""));
    wait_for_saved_copy(&cluster["c1"], &["primary"]);
    cluster["s1"].kill();
    register(&cluster["c1"], "replica");
    register(&cluster["c2"], "primary");
    let promoted = cluster.address("c2").to_string();
    for name in ["c1", "c2", "c3"] {
        cluster[name].wait_for_answer(PRIMARY, &[&promoted]);
        wait_for_reply(&cluster[name], "db.service.consul A", (NoError, 2), OLD);
    }
    let listed = cluster["c2"].json("/v1/health/service/db?stale&tag=primary");
    assert_eq!(listed.as_array().unwrap().iter().map(|it| &it["Node"]["Node"]).collect::<Vec<_>>(), ["c2"]);

    // The new process lists the change, too. It has done so when it has dropped the tag `starting`.
    cluster["c1"].kill();
    cluster["c1"].change_settings(json!({"advertise_reconnect_timeout": "99h"}));
    cluster["c1"].start();
    eventually("c1 has come up", || {
        let members = cluster["c3"].try_json("/v1/agent/members")?;
        let tags = &members.as_array().unwrap().iter().find(|member| member["Name"] == "c1").unwrap()["Tags"];
        if tags["rc_tm"].is_string() && tags["starting"].is_null() { Ok(tags.clone()) } else { Err(tags.to_string()) }
    })["instances"]
        .as_str()
        .expect("it lists its instance");
    ["c1", "c3"].iter().for_each(|name| cluster[*name].wait_for_answer(PRIMARY, &[&promoted]));
}

#[test]
#[ignore = "needs time"]
fn a_heartbeat_that_was_permitted_is_permitted_after_a_restart() {
    let root = "11111111-1111-4111-8111-111111111111";
    let secret = "33333333-3333-4333-8333-333333333333";
    let tokens = json!({"master": root, "agent": root, "default": root});
    let settings =
        json!({"leave_on_terminate": false, "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let mut cluster = with_web(TestCluster::loopback().with(settings).servers(1).clients(1));
    cluster["s1"].put("/v1/acl/token", &json!({"SecretID": secret, "ServiceIdentities": [{"ServiceName": "web"}]}));
    let beat = |host: &ClusterHost, token: &str| {
        host.http().put(&format!("/v1/agent/check/pass/service:web?token={token}"), &json!(null)).unwrap().status
    };
    assert_eq!(beat(&cluster["c1"], secret), 200);
    cluster["s1"].kill();
    let client = &mut cluster["c1"];
    client.stop(Signal::TERM);
    let copy = fs::read(client.data_dir().join(COPY)).unwrap();
    assert!(!copy.windows(secret.len()).any(|window| window == secret.as_bytes()));
    client.start();
    wait_for_reply(client, WEB, (NoError, 1), OLD);
    assert_eq!([secret, "44444444-4444-4444-8444-444444444444"].map(|token| beat(client, token)), [200, 403]);
}
