//! Changes that hosts tell each other in gossip while there is no leader.

use hickory_proto::op::ResponseCode::{NXDomain, NoError, ServFail};
use serde_json::{Value, json};
use usher_tests::{
    binary::other_build,
    cluster::{ClusterHost, HostRole, TestCluster},
    poll::eventually,
    process::Signal,
};

use super::{WEB, ask, fail_check, impatient_cluster, register_checked, wait_for_reply, without_servers::wait_for_age};

const PRIMARY: &str = "primary.db.service.consul A";
const OLD: &str = "no leader or no reachable server";

fn register_database(host: &ClusterHost, address: &str, tag: &str) {
    host.put("/v1/agent/service/register", &json!({"ID": host.name, "Name": "db", "Address": address, "Tags": [tag]}));
}

/// Registers a primary at `c1` and a standby at `c2`, which every client agent caches. Then kills the server.
fn begin_outage(cluster: &mut TestCluster) {
    cluster.wait_until_formed();
    register_database(&cluster["c1"], "10.0.0.1", "primary");
    register_database(&cluster["c2"], "10.0.0.2", "standby");
    register_checked(&cluster["c1"], "web");
    let wait_for_all = |cluster: &TestCluster, reason| {
        for host in cluster.hosts().iter().filter(|host| !host.is_server()) {
            wait_for_reply(host, "db.service.consul A", (NoError, 2), reason);
            wait_for_reply(host, WEB, (NoError, 1), reason);
        }
    };
    wait_for_all(cluster, "");
    cluster["s1"].kill();
    wait_for_all(cluster, OLD);
}

fn switch_over(cluster: &TestCluster) {
    register_database(&cluster["c1"], "10.0.0.1", "standby");
    register_database(&cluster["c2"], "10.0.0.2", "primary");
}

#[test]
fn instances_leave_return_and_change_roles_and_no_answer_relapses() {
    let mut cluster = impatient_cluster(3);
    begin_outage(&mut cluster);
    let (host, reader) = (&cluster["c1"], &cluster["c3"]);
    host.put("/v1/agent/service/maintenance/web?enable=true", &Value::Null);
    wait_for_reply(reader, WEB, (ServFail, 0), "");
    host.put("/v1/agent/service/maintenance/web?enable=false", &Value::Null);
    wait_for_reply(reader, WEB, (NoError, 1), OLD);
    switch_over(&cluster);
    reader.wait_for_answer(PRIMARY, &["10.0.0.2"]);

    cluster["s1"].start();
    let reader = &cluster["c3"];
    eventually("the catalog has the switchover, and gossip does not", || {
        let addresses: Vec<_> = reader.try_dns(PRIMARY)?.answers.iter().map(|it| it.data.to_string()).collect();
        assert_eq!(addresses, ["10.0.0.2"]);
        let members = reader.try_json("/v1/agent/members")?;
        let has_record = members.as_array().unwrap().iter().any(|member| member["Tags"]["instances"].is_string());
        let reply = ask(reader, PRIMARY)?;
        if has_record || !reply.reason.is_empty() { Err(format!("{reply:?}")) } else { Ok(()) }
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_primary_keeps_its_name_when_its_predecessor_reports_first() {
    let settings = json!({"leave_on_terminate": false, "performance": {"rpc_hold_timeout": "1s"}});
    let mut cluster = TestCluster::namespaces().with(settings).servers(1).clients(3);
    begin_outage(&mut cluster);
    switch_over(&cluster);
    cluster["c3"].wait_for_answer(PRIMARY, &["10.0.0.2"]);
    cluster.network().close_port(cluster.address("c2"), cluster.address("s1"), 8300);

    cluster["s1"].start();
    eventually("the reader's copy has no primary", || {
        let tagged = cluster["c3"].try_json("/v1/catalog/service/db?tag=primary&consistent")?;
        let reply = ask(&cluster["c3"], "db.service.consul A")?;
        (tagged == json!([]) && !reply.reason.contains(OLD)).ok_or(format!("{tagged} {reply:?}"))
    });
    assert_eq!(ask(&cluster["c3"], PRIMARY).unwrap().records, 1);

    cluster["c3"].stop(Signal::TERM);
    cluster["c3"].start();
    cluster["c3"].wait_for_answer(PRIMARY, &["10.0.0.2"]);
}

#[test]
fn a_new_process_withdraws_an_instance_that_its_copy_on_disk_lacks() {
    let mut cluster = impatient_cluster(2);
    cluster.wait_until_formed();
    register_checked(&cluster["c1"], "web");
    wait_for_reply(&cluster["c2"], WEB, (NoError, 1), "");
    ["c1", "s1"].into_iter().for_each(|host| cluster[host].kill());
    wait_for_reply(&cluster["c2"], WEB, (NXDomain, 0), OLD);
    cluster["c1"].start();
    eventually("the agent serves", || cluster["c1"].try_json("/v1/agent/services"));
    cluster["c1"].put("/v1/agent/service/deregister/web", &Value::Null);
    register_checked(&cluster["c1"], "other");
    wait_for_reply(&cluster["c2"], WEB, (ServFail, 0), "");
}

#[test]
fn gossip_admits_no_address() {
    let mut cluster = impatient_cluster(2);
    cluster.wait_until_formed();
    wait_for_reply(&cluster["c2"], "new.service.consul A", (NXDomain, 0), "");
    begin_outage(&mut cluster);
    let (host, reader) = (&cluster["c1"], &cluster["c2"]);
    register_database(host, "10.0.0.9", "primary");
    register_checked(host, "new");
    for question in [PRIMARY, "c1.db.instance.consul A", "new.service.consul A"] {
        wait_for_reply(host, question, (NoError, 1), OLD);
        wait_for_reply(reader, question, (ServFail, 0), "");
    }
}

#[test]
fn a_tag_that_no_cached_instance_has_is_not_denied() {
    let mut cluster = impatient_cluster(2);
    begin_outage(&mut cluster);
    let promoted = json!({"ID": "c2", "Name": "db", "Address": "10.0.0.2", "Tags": ["standby", "new"]});
    cluster["c2"].put("/v1/agent/service/register", &promoted);
    wait_for_reply(&cluster["c1"], "new.db.service.consul A", (ServFail, 0), "");
    wait_for_reply(&cluster["c1"], "standby.db.service.consul A", (NoError, 1), OLD);
}

#[test]
fn a_full_record_is_broadcast_and_has_all_failures() {
    const MAX_BROADCAST_BYTES: usize = 1000;
    let mut cluster = impatient_cluster(2);
    cluster.wait_until_formed();
    let ids: Vec<String> = (0..50).map(|number| format!("many-{number}")).collect();
    for (port, id) in (1..).zip(&ids) {
        let check = json!({"TTL": "1h", "Status": "passing"});
        let body = json!({"ID": id, "Name": "many", "Port": port, "Tags": ["a"], "Check": check});
        cluster["c1"].put("/v1/agent/service/register", &body);
    }
    let wait_for_passing = |cluster: &TestCluster, count| {
        eventually("the passing instances", || {
            let passing = cluster["c2"].try_json("/v1/health/service/many?stale&passing")?;
            (passing.as_array().unwrap().len() == count).ok_or_else(|| passing.to_string())
        });
    };
    wait_for_passing(&cluster, ids.len());
    begin_outage(&mut cluster);
    ids[1..].iter().for_each(|id| fail_check(&cluster["c1"], id));
    wait_for_passing(&cluster, 1);
    let tags = cluster["c1"].json("/v1/agent/self")["Member"]["Tags"].to_string();
    assert!(tags.len() < MAX_BROADCAST_BYTES && tags.contains("instances"), "{tags}");
}

#[test]
#[ignore = "needs time"]
fn a_new_process_replaces_the_word_of_the_former_one_even_if_it_agrees_with_the_catalog() {
    let declared = |tag| json!({"service": {"name": "db", "address": "10.0.0.1", "tags": [tag]}});
    let mut cluster = TestCluster::loopback().servers(2).clients(1);
    cluster.add("c2", HostRole::Client, declared("standby"));
    cluster.wait_until_formed();
    register_database(&cluster["c1"], "10.0.0.2", "primary");
    wait_for_reply(&cluster["c1"], "db.service.consul A", (NoError, 2), "");
    cluster["s2"].kill();
    wait_for_reply(&cluster["c1"], PRIMARY, (NoError, 1), OLD);
    for (tag, primaries) in [("primary", 2), ("standby", 1)] {
        cluster["c2"].kill();
        cluster["c2"].change_settings(declared(tag));
        cluster["c2"].start();
        wait_for_reply(&cluster["c1"], PRIMARY, (NoError, primaries), OLD);
    }
}

#[test]
#[ignore = "needs time"]
fn a_registration_does_not_wait_for_a_leader_in_a_lasting_outage() {
    let settings = json!({"performance": {"rpc_hold_timeout": "1h"}});
    let mut cluster = TestCluster::loopback().with(settings).servers(3).clients(1);
    cluster.wait_until_formed();
    register_checked(&cluster["c1"], "web");
    ["s2", "s3"].iter().for_each(|name| cluster[*name].kill());
    for host in [&cluster["s1"], &cluster["c1"]] {
        wait_for_age(host, 7);
        // Each call finds the attempt in the background that the one before has caused.
        for _ in 0..3 {
            register_checked(host, "web");
            fail_check(host, "web");
            host.put("/v1/agent/service/deregister/web", &Value::Null);
        }
        register_checked(host, "late");
    }
    cluster["s2"].start();
    cluster["s1"].wait_for_service("late", &["c1", "s1"]);
    cluster["s1"].wait_for_service("web", &[]);
}

#[test]
#[ignore = "needs the release before in USHER_BEFORE"]
fn agents_of_two_releases_take_each_others_instances_away() {
    let mut cluster = impatient_cluster(1);
    for (name, binary) in [("c2", Some(other_build("USHER_BEFORE"))), ("c3", None)] {
        let host = cluster.prepare(name, HostRole::Client, json!({}));
        host.run_binary(binary);
        host.start();
    }
    begin_outage(&mut cluster);
    let (older, newer) = (&cluster["c2"], &cluster["c3"]);
    fail_check(&cluster["c1"], "web");
    wait_for_reply(older, WEB, (ServFail, 0), "");
    cluster["c1"].put("/v1/agent/check/pass/service:web", &Value::Null);
    wait_for_reply(older, WEB, (NoError, 1), OLD);
    switch_over(&cluster);
    older.wait_for_answer(PRIMARY, &["10.0.0.2"]);
    newer.wait_for_answer(PRIMARY, &["10.0.0.2"]);
    older.put("/v1/agent/service/deregister/c2", &Value::Null);
    newer.wait_for_answer("db.service.consul A", &["10.0.0.1"]);
}
