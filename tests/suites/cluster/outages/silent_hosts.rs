//! Servers that lose nearly all hosts, and hosts that return.

use hickory_proto::op::ResponseCode::{NXDomain, NoError};
use serde_json::json;
use usher_tests::{cluster::TestCluster, poll::eventually, process::Signal};

use super::{WEB, ask, register_checked, wait_for_command, wait_for_gauge, wait_for_page, wait_for_reply, with_web};

const CLIENTS: [&str; 4] = ["c1", "c2", "c3", "c4"];
const MARKED: &str = "member failed, marking health critical";

fn all_with_status(status: &str) -> Vec<(&str, &str)> {
    CLIENTS.iter().map(|name| (*name, status)).chain([("s1", "alive")]).collect()
}

#[test]
#[ignore = "needs time"]
fn a_leader_that_hears_no_host_holds_back_until_they_return() {
    let mut cluster = with_web(TestCluster::loopback().with(json!({"ui": true})).servers(1).clients(4));
    CLIENTS.iter().for_each(|name| cluster[*name].freeze());
    cluster.wait_for_members(&["s1"], &all_with_status("failed"));
    let server = &cluster["s1"];
    wait_for_reply(server, WEB, (NoError, 4), "and hold back");
    server.wait_for_output("4 of 4 hosts became unreachable at once");
    wait_for_gauge(server, "usher.members.held_back", 4.0);
    wait_for_page(server, "/ui/dc1/services", "holds back");

    CLIENTS.iter().for_each(|name| cluster[*name].thaw());
    cluster["s1"].wait_for_output("the leader does not hold back any more");
    wait_for_gauge(&cluster["s1"], "usher.members.held_back", 0.0);
    assert!(!cluster["s1"].log().contains(MARKED));
}

#[test]
#[ignore = "needs root, ip and nft"]
fn hosts_that_reply_only_over_udp_are_not_silent() {
    let mut cluster = with_web(TestCluster::namespaces().servers(1).clients(4));
    for name in CLIENTS {
        cluster.network().close_port(cluster.address("s1"), cluster.address(name), 8301);
    }
    cluster["c4"].kill();
    cluster["s1"].wait_for_output(MARKED);
    wait_for_reply(&cluster["s1"], WEB, (NoError, 3), "");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn hosts_that_send_but_hear_nothing_are_silent() {
    let cluster = with_web(TestCluster::namespaces().servers(1).clients(4));
    for name in CLIENTS {
        cluster.network().cut_one_way(cluster.address("s1"), cluster.address(name));
    }
    cluster["s1"].wait_for_output("4 of 4 hosts became unreachable at once");
    assert!(!cluster["s1"].log().contains(MARKED));
}

/// Gossip reports their failures, and their returns, one by one.
#[test]
#[ignore = "needs root, ip and nft"]
fn a_server_that_loses_all_hosts_and_gets_them_back_prefers_none() {
    let cluster = with_web(TestCluster::namespaces().servers(1).clients(4));
    let server = &cluster["s1"];
    let ask_until_all_are = |status: &str| {
        eventually(&format!("all hosts are {status}"), || {
            assert_eq!(ask(server, WEB)?.records, CLIENTS.len());
            let members = server.try_members()?;
            CLIENTS.iter().all(|name| members[*name] == status).ok_or(format!("{members:?}"))
        });
    };
    cluster.network().isolate(cluster.address("s1"));
    ask_until_all_are("failed");
    server.wait_for_output("4 of 4 hosts became unreachable at once");
    cluster.network().heal();
    ask_until_all_are("alive");
}

#[test]
#[ignore = "needs time"]
fn refusals_count_like_silence_and_only_an_operator_removes_a_host() {
    let mut cluster = with_web(TestCluster::loopback().servers(1).clients(5));
    ["c1", "c2"].iter().for_each(|name| cluster[*name].freeze());
    ["c3", "c4", "c5"].iter().for_each(|name| cluster[*name].kill());
    wait_for_reply(&cluster["s1"], WEB, (NoError, 5), "and hold back");
    let mut failed = all_with_status("failed");
    failed.push(("c5", "failed"));
    cluster.wait_for_members(&["s1"], &failed);
    cluster["s1"].cli_ok(&["force-leave", "c4"]);
    wait_for_reply(&cluster["s1"], WEB, (NoError, 4), "and hold back");
    assert!(!cluster["s1"].log().contains(MARKED));
}

#[test]
#[ignore = "needs time"]
fn hosts_that_only_a_snapshot_has_cause_no_hold_back() {
    let former = with_web(TestCluster::loopback().servers(1).clients(3));
    let directory = tempfile::tempdir().unwrap();
    let snapshot = directory.path().join("hosts.snap");
    former["s1"].cli_ok(&["snapshot", "save", snapshot.to_str().unwrap()]);
    drop(former);
    let cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    cluster["s1"].cli_ok(&["snapshot", "restore", snapshot.to_str().unwrap()]);
    wait_for_command(&cluster["s1"], "status", 2, &["c1, c2, c3 of a restored snapshot have not joined"]);
    wait_for_reply(&cluster["s1"], WEB, (NXDomain, 0), "");
}

#[test]
fn silent_hosts_are_marked_when_the_time_of_holding_back_is_over() {
    let mut cluster =
        with_web(TestCluster::loopback().with(json!({"hold_back": {"max_time": "3s"}})).servers(1).clients(3));
    CLIENTS[..3].iter().for_each(|name| cluster[*name].freeze());
    cluster["s1"].wait_for_output("are still unreachable after 3s");
    wait_for_reply(&cluster["s1"], WEB, (NXDomain, 0), "");
}

#[test]
#[ignore = "needs time"]
fn half_of_the_hosts_leave_dns_without_holding_back() {
    let mut cluster = with_web(TestCluster::loopback().servers(1).clients(4));
    CLIENTS[..2].iter().for_each(|name| cluster[*name].freeze());
    wait_for_reply(&cluster["s1"], WEB, (NoError, 2), "");
    assert!(!cluster["s1"].log().contains("became unreachable at once"));
}

/// While it is alone, the host takes all others for dead.
#[test]
#[ignore = "needs root, ip and nft"]
fn a_host_that_returns_fails_nobody() {
    let cluster = with_web(TestCluster::namespaces().servers(1).clients(4));
    let seen_alone = CLIENTS.map(|name| (name, if name == "c4" { "alive" } else { "failed" }));
    for _ in 0..2 {
        cluster.network().isolate(cluster.address("c4"));
        cluster.wait_for_members(&["c4"], &[&seen_alone[..], &[("s1", "failed")]].concat());
        wait_for_reply(&cluster["s1"], WEB, (NoError, 3), "");
        cluster["c4"].wait_for_answer(WEB, &[&cluster.address("c4").to_string()]);
        cluster.network().heal();
        cluster.wait_for_members(&["s1", "c1", "c2", "c3", "c4"], &all_with_status("alive"));
        wait_for_reply(&cluster["s1"], WEB, (NoError, 4), "");
    }
    let log = cluster["s1"].log();
    let wronged: Vec<&str> = log.lines().filter(|line| line.contains(MARKED) && !line.contains("member=c4")).collect();
    assert_eq!(wronged, Vec::<&str>::new());
}

#[test]
#[ignore = "needs time"]
fn without_a_quorum_the_instances_of_silent_servers_stay_only_if_they_are_the_last() {
    let mut cluster = with_web(TestCluster::loopback().servers(2).clients(1));
    for service in ["web", "single"] {
        register_checked(&cluster["s2"], service);
    }
    for name in ["s1", "c1"] {
        wait_for_reply(&cluster[name], WEB, (NoError, 2), "");
        wait_for_reply(&cluster[name], "single.service.consul A", (NoError, 1), "");
    }
    cluster["s2"].freeze();
    for host in [&cluster["s1"], &cluster["c1"]] {
        host.wait_for_answer(WEB, &[&cluster.address("c1").to_string()]);
        assert_eq!(ask(host, "single.service.consul A").unwrap().records, 1);
        assert_eq!(host.json("/v1/health/service/web?passing").as_array().unwrap().len(), 1);
    }
}

/// The remaining server answers the new process, which so is in sync without a leader.
#[test]
#[ignore = "needs time"]
fn a_dead_server_stays_out_when_a_client_agent_restarts() {
    let mut cluster = TestCluster::loopback().with(json!({"leave_on_terminate": false})).servers(2).clients(1);
    cluster.wait_until_formed();
    ["s1", "s2"].iter().for_each(|name| register_checked(&cluster[*name], "web"));
    wait_for_reply(&cluster["c1"], WEB, (NoError, 2), "");
    // An agent that has only just started gossips all its instances in an outage, and that alone keeps the findings.
    cluster["s1"]
        .put("/v1/agent/service/register", &json!({"Name": "timer", "Check": {"TTL": "6s", "Status": "passing"}}));
    wait_for_reply(&cluster["s1"], "timer.service.consul A", (NXDomain, 0), "");
    cluster["s2"].freeze();
    let reader = &mut cluster["c1"];
    wait_for_reply(reader, WEB, (NoError, 1), "");
    reader.stop(Signal::TERM);
    reader.start();
    eventually("the agent has noticed the outage", || {
        let reply = ask(reader, WEB)?;
        assert!(reply.records < 2, "{reply:?}");
        (reply.records == 1 && reply.reason.contains("no leader")).ok_or(format!("{reply:?}"))
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_firewall_between_two_hosts_keeps_no_dead_server_in_dns() {
    let mut cluster = with_web(TestCluster::namespaces().servers(2).clients(2));
    register_checked(&cluster["s2"], "web");
    wait_for_reply(&cluster["c1"], WEB, (NoError, 3), "");
    cluster.network().cut(cluster.address("c1"), cluster.address("c2"));
    cluster["s2"].kill();
    let living = ["c1", "c2"].map(|name| cluster.address(name).to_string());
    cluster["c1"].wait_for_answer(WEB, &living.each_ref().map(String::as_str));
}

#[test]
#[ignore = "needs time"]
fn while_the_leader_holds_back_the_hosts_that_respond_get_the_clients() {
    let mut cluster = with_web(TestCluster::loopback().servers(1).clients(4));
    ["c1", "c2", "c3"].iter().for_each(|name| cluster[*name].freeze());
    wait_for_gauge(&cluster["s1"], "usher.members.held_back", 3.0);
    for name in ["s1", "c4"] {
        cluster[name].wait_for_answer(WEB, &[&cluster.address("c4").to_string()]);
    }
    assert!(!cluster["s1"].log().contains(MARKED));
}
