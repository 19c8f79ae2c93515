//! Agents that stop and start again: a restart keeps instances and locks, a shutdown and a reboot do not.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use hickory_proto::op::ResponseCode::{NXDomain, NoError};
use serde_json::{Value, json};
use usher_tests::{
    binary::usher,
    cluster::{ClusterHost, TestCluster},
    dns::{self, QuestionOptions},
    poll::{eventually, set_on_drop},
    process::{Signal, write_script},
    programs::{find_program, require_root},
};

use super::{WEB, ask, wait_for_command, wait_for_reply, with_web};

/// Settings of the packages, with a grace that outlasts a slow machine.
fn staying() -> Value {
    json!({"leave_on_terminate": false, "restart_grace": "10m"})
}

/// Takes the lock with the host's name, and returns the session.
fn take_lock(host: &ClusterHost) -> Value {
    let session = host.send("PUT", "/v1/session/create", &json!({}))["ID"].clone();
    let target = format!("/v1/kv/{}?acquire={}", host.name, session.as_str().unwrap());
    assert_eq!(host.send("PUT", &target, &Value::Null), true);
    session
}

fn holder(at: &ClusterHost, key: &str) -> Value {
    eventually("the lock is read", || at.try_json(&format!("/v1/kv/{key}")))[0]["Session"].clone()
}

fn wait_for_status(at: &ClusterHost, member: &str, status: &str) {
    eventually(&format!("{member} is {status}"), || match at.try_members()? {
        members if members.get(member).is_some_and(|it| it == status) => Ok(()),
        members => Err(format!("{members:?}")),
    });
}

#[test]
fn a_stopped_agent_keeps_its_instances_and_locks_for_its_grace() {
    let mut cluster = with_web(TestCluster::loopback().with(staying()).servers(1).clients(1));
    let session = take_lock(&cluster["c1"]);
    cluster["c1"].stop(Signal::TERM);
    wait_for_status(&cluster["s1"], "c1", "failed");
    wait_for_command(&cluster["s1"], "status", 0, &["all is well", "Host c1 is restarting"]);
    assert_eq!(ask(&cluster["s1"], WEB).unwrap().records, 1);

    cluster["c1"].change_settings(json!({"restart_grace": "1s"}));
    cluster["c1"].start();
    wait_for_status(&cluster["s1"], "c1", "alive");
    assert_eq!(holder(&cluster["s1"], "c1"), session);
    assert!(!cluster["s1"].log().contains("marking health critical"));

    cluster["c1"].stop(Signal::TERM);
    wait_for_reply(&cluster["s1"], WEB, (NXDomain, 0), "");
    assert_eq!(holder(&cluster["s1"], "c1"), Value::Null);
    wait_for_command(&cluster["s1"], "status", 2, &["Host c1 does not respond"]);
}

#[test]
fn the_locks_of_a_killed_agent_end_after_its_instances() {
    let mut cluster = with_web(TestCluster::loopback().servers(1).clients(1));
    take_lock(&cluster["c1"]);
    cluster["c1"].kill();
    wait_for_reply(&cluster["s1"], WEB, (NXDomain, 0), "");
    cluster["s1"].wait_for_output("member is gone or has rebooted, ending its session");
    assert_eq!(holder(&cluster["s1"], "c1"), Value::Null);
}

#[test]
fn a_shutdown_has_no_grace() {
    let mut cluster = with_web(TestCluster::loopback().with(staying()).servers(1).clients(1));
    take_lock(&cluster["c1"]);
    cluster["c1"].shut_down();
    wait_for_reply(&cluster["s1"], WEB, (NXDomain, 0), "");
    assert_eq!(holder(&cluster["s1"], "c1"), Value::Null);
    wait_for_command(&cluster["s1"], "status", 2, &["Host c1 does not respond", "the host was shut down"]);
    wait_for_command(&cluster["s1"], "dns explain web.service.consul", 0, &["the host was shut down"]);
}

#[test]
#[ignore = "needs root and unshare"]
fn a_reboot_ends_the_sessions_and_check_results_of_its_host() {
    require_root();
    let mut cluster = with_web(TestCluster::loopback().with(staying()).servers(1).clients(1));
    take_lock(&cluster["c1"]);
    cluster["c1"].stop(Signal::TERM);
    let [boot_id, rebooted] = ["boot_id", "rebooted"].map(|name| cluster["c1"].directory().join(name));
    fs::write(&boot_id, "00000000-0000-4000-8000-000000000000\n").unwrap();
    let script = format!(
        "#!/bin/sh\nexec {} --mount sh -c 'mount --bind {} /proc/sys/kernel/random/boot_id && exec \"$@\"' sh {} \"$@\"\n",
        find_program("unshare").display(),
        boot_id.display(),
        usher().display()
    );
    write_script(&rebooted, &script);
    cluster["c1"].run_binary(Some(rebooted));
    cluster["c1"].start();
    wait_for_reply(&cluster["s1"], WEB, (NXDomain, 0), "");
    cluster["s1"].wait_for_output("ending its session");
    assert_eq!(holder(&cluster["s1"], "c1"), Value::Null);

    let session = cluster["c1"].send("PUT", "/v1/session/create", &json!({}))["ID"].clone();
    cluster["c1"].put("/v1/agent/check/pass/service:web", &Value::Null);
    wait_for_reply(&cluster["s1"], WEB, (NoError, 1), "");
    assert_eq!(cluster["s1"].json("/v1/session/node/c1")[0]["ID"], session);
}

#[test]
#[ignore = "needs time"]
fn a_crash_loop_renews_no_ttl_and_is_reported_until_it_ends() {
    let mut cluster = TestCluster::loopback().with(staying()).servers(1).clients(1);
    cluster.wait_until_formed();
    let check = json!({"TTL": "10s", "Status": "passing"});
    cluster["c1"].put("/v1/agent/service/register", &json!({"Name": "web", "Check": check}));
    cluster["c1"].put("/v1/agent/check/warn/service:web", &Value::Null);
    eventually("the TTL has run out", || {
        cluster["c1"].kill();
        cluster["c1"].start();
        let started = Instant::now();
        let checks = eventually("it has run for a second", || match started.elapsed().as_secs() {
            0 => Err(String::new()),
            _ => cluster["c1"].try_json("/v1/agent/checks"),
        });
        (checks["service:web"]["Status"] == "critical").ok_or(checks)
    });
    wait_for_command(&cluster["s1"], "status", 2, &["The agent is in a crash loop on c1"]);
    wait_for_reply(&cluster["s1"], WEB, (NXDomain, 0), "");
    cluster["c1"].conditions().wait_until_cleared("crash-loop");
}

#[test]
#[ignore = "needs time"]
fn announced_stops_outlast_a_restart_of_all_servers() {
    let settings = json!({"leave_on_terminate": false, "restart_grace": "30s"});
    let mut cluster = with_web(TestCluster::loopback().with(settings).servers(1).clients(4));
    ["c1", "c2", "c3", "c4", "s1"].iter().for_each(|name| _ = cluster[*name].stop(Signal::TERM));
    ["s1", "c1"].iter().for_each(|name| cluster[*name].start());
    wait_for_reply(&cluster["s1"], WEB, (NoError, 1), "");
    assert!(!cluster["s1"].log().contains("holds back"));
}

#[test]
#[ignore = "needs time"]
fn hosts_that_are_shut_down_cause_no_hold_back() {
    let settings = json!({"leave_on_terminate": false, "restart_grace": "1s"});
    let mut cluster = with_web(TestCluster::loopback().with(settings).servers(1).clients(4));
    ["c1", "c2", "c3"].iter().for_each(|name| _ = cluster[*name].stop(Signal::TERM));
    wait_for_reply(&cluster["s1"], WEB, (NoError, 1), "");
    assert!(!cluster["s1"].log().contains("holds back"));
}

#[test]
#[ignore = "needs time"]
fn an_agent_that_left_on_a_signal_finds_its_peers_without_a_server() {
    // `retry_join` names the first three hosts, so no client agent is configured to join another.
    let mut cluster = with_web(TestCluster::loopback().servers(3).clients(2));
    for server in ["s1", "s2", "s3"] {
        cluster[server].kill();
    }
    cluster["c1"].stop(Signal::TERM);
    wait_for_status(&cluster["c2"], "c1", "left");
    cluster["c1"].start();
    wait_for_status(&cluster["c2"], "c1", "alive");
    wait_for_reply(&cluster["c2"], WEB, (NoError, 2), "");
}

#[test]
#[ignore = "needs time"]
fn a_rolling_restart_gives_no_wrong_answer_and_loses_no_lock() {
    const DOWNTIME: Duration = Duration::from_secs(3);
    let mut cluster = with_web(TestCluster::loopback().with(staying()).servers(3).clients(5));
    let names: Vec<String> = cluster.hosts().iter().map(|host| host.name.clone()).collect();
    let sessions: Vec<Value> = cluster.hosts().iter().map(take_lock).collect();
    let addresses: Vec<_> = cluster.hosts().iter().map(ClusterHost::dns_address).collect();
    let is_over = AtomicBool::new(false);
    let query_all = || {
        let options = QuestionOptions { edns: Some(1232), ..QuestionOptions::default() };
        let mut right = 0;
        for address in addresses.iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
            // The agent that is down gives no answer, and one that starts may say that it knows none yet.
            let Ok(reply) = dns::ask_at(*address, WEB, &options, DOWNTIME) else { continue };
            match (dns::code_text(reply.metadata.response_code).as_str(), reply.answers.len()) {
                ("NOERROR", 5) => right += 1,
                ("SERVFAIL", _) => {}
                wrong => return Err(format!("{address} answers {wrong:?}")),
            }
        }
        Ok(right)
    };
    let right = thread::scope(|scope| {
        let load = scope.spawn(query_all);
        let _ends_the_load = set_on_drop(&is_over);
        for name in &names {
            cluster[name].stop(Signal::TERM);
            let stopped = Instant::now();
            let other = if name == "s1" { "s2" } else { "s1" };
            wait_for_status(&cluster[other], name, "failed");
            eventually("the downtime is over", || (stopped.elapsed() >= DOWNTIME).ok_or(()));
            cluster[name].start();
            wait_for_command(&cluster[name], "status -ready -current", 0, &[]);
            wait_for_status(&cluster[other], name, "alive");
        }
        is_over.store(true, Ordering::Relaxed);
        load.join().unwrap()
    });
    assert!(right.unwrap() > 100);
    assert_eq!(names.iter().map(|name| holder(&cluster["c1"], name)).collect::<Vec<_>>(), sessions);
}
