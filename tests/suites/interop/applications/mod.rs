//! The Spring and Go applications of `tests/clients` in a cluster: discovery, a deploy, an outage, and configuration.
//!
//! Each host has its own network and host name, so applications find their agent and register as they do by default.

mod application;
mod outages;

use std::{
    collections::BTreeSet,
    fmt::Debug,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    command::{RunOptions, run},
    poll::{eventually, within},
    process::Signal,
    programs::find_program,
};

use self::application::{Application, BILLING, EUREKA_LEASE_SECONDS, ORDERS, SERVICES, STOCK, Service};

/// The hosts with client agents.
const HOSTS: [&str; 2] = ["app1", "app2"];
/// So many calls miss one of two instances once in a billion times.
const SAMPLE: usize = 30;

fn start_cluster(servers: usize) -> TestCluster {
    start_cluster_with(servers, json!({}))
}

fn start_cluster_with(servers: usize, mut settings: Value) -> TestCluster {
    settings["client_addr"] = json!("0.0.0.0");
    let mut cluster = TestCluster::namespaces().with(settings);
    for number in 1..=servers {
        cluster.prepare(&format!("s{number}"), HostRole::Server { bootstrap_expect: servers }, json!({}));
    }
    let mut names = "127.0.0.1 localhost\n".to_owned();
    for name in HOSTS {
        let address = cluster.prepare(name, HostRole::Client, json!({})).address;
        names.push_str(&format!("{address} {name}\n"));
    }
    for host in cluster.hosts_mut() {
        host.use_own_names(&names);
        host.start();
    }
    cluster.wait_until_formed();
    cluster
}

/// The data of the records that `dig` gets from the agent of a host.
fn dig(host: &ClusterHost, service: Service, record_type: &str) -> BTreeSet<String> {
    let mut command = host.command(&find_program("dig"));
    command.args(["@127.0.0.1", "-p", "8600", "+short", &format!("{}.service.consul", service.name), record_type]);
    let ended = run(&mut command, &RunOptions::default()).unwrap();
    assert_eq!(ended.code, 0, "{}{}", ended.out(), ended.err());
    ended.out().lines().map(str::to_owned).collect()
}

/// Waits until both client agents answer each service's name with the addresses of exactly these hosts.
fn wait_for_addresses(cluster: &TestCluster, hosts: &[&str]) {
    let expected: BTreeSet<String> = hosts.iter().map(|host| cluster.address(host).to_string()).collect();
    for agent in HOSTS {
        for service in SERVICES {
            eventually(&format!("the addresses of {} at {agent}", service.name), || {
                let found = dig(&cluster[agent], service, "A");
                (found == expected).ok_or(found)
            });
        }
    }
}

/// Checks that both client agents have an SRV record with the port of each service.
fn all_are_in_dns(cluster: &TestCluster) -> Result<(), String> {
    for agent in HOSTS {
        for service in SERVICES {
            let records = cluster[agent].answers(&format!("{}.service.consul SRV", service.name))?;
            if !records.iter().any(|record| record.contains(&format!(" {} ", service.port))) {
                return Err(format!("{} is not in DNS at {agent}: {records:?}", service.name));
            }
        }
    }
    Ok(())
}

/// Lets each application call each service once.
fn call_all(callers: &[Application]) -> Result<(), String> {
    callers.iter().try_for_each(|caller| SERVICES.into_iter().try_for_each(|service| caller.call(service).map(drop)))
}

/// Waits until the calls of each application to each service reach exactly these hosts. No call may fail.
fn wait_until_calls_reach(callers: &[Application], hosts: &[&str]) {
    for caller in callers {
        for service in SERVICES {
            eventually(&format!("{} calls {} on {hosts:?}", caller.label, service.name), || {
                call_all(callers).unwrap();
                let reached: BTreeSet<String> = (0..SAMPLE).map(|_| caller.call(service).unwrap()).collect();
                reached.iter().eq(hosts).ok_or(reached)
            });
        }
    }
}

/// Waits for a condition, and fails if the invariant is broken at any poll, including the last.
fn holds_until<T, E: Debug>(
    invariant: impl Fn() -> Result<(), String>,
    what: &str,
    mut condition: impl FnMut() -> Result<T, E>,
) {
    eventually(what, || {
        let outcome = condition();
        invariant().unwrap_or_else(|reason| panic!("until {what}: {reason}"));
        outcome
    });
}

#[test]
#[ignore = "needs root, dig, java and the programs in USHER_APPLICATIONS"]
fn they_find_each_other_and_a_rolling_deploy_loses_no_request() {
    let cluster = start_cluster(1);
    let old = SERVICES.map(|service| service.start_on(&cluster["app1"]));
    eventually("they find each other", || call_all(&old));
    wait_for_addresses(&cluster, &["app1"]);

    // Spring's Eureka client sends `UP` while its web server still starts, so a call at that moment could be refused.
    let billing = BILLING.start_on(&cluster["app2"]);
    eventually("it listens", || billing.get("/host"));
    let new = [ORDERS.start_on(&cluster["app2"]), billing, STOCK.start_on(&cluster["app2"])];
    holds_until(|| call_all(&old), "the new instances work", || call_all(&new));
    wait_until_calls_reach(&old, &HOSTS);
    wait_until_calls_reach(&new, &HOSTS);
    wait_for_addresses(&cluster, &HOSTS);

    let drained_at = Instant::now();
    SERVICES.into_iter().for_each(|service| service.drain_on(&cluster["app1"]));
    wait_until_calls_reach(&new, &["app2"]);
    println!("all callers have moved after {:?}", drained_at.elapsed());
    wait_for_addresses(&cluster, &["app2"]);

    for (service, mut instance) in SERVICES.into_iter().zip(old) {
        instance.process.signal(Signal::TERM);
        let has_left = || {
            instance.process.exit_status().ok_or("it runs")?;
            let listed = cluster["app2"].json(&format!("/v1/catalog/service/{}", service.name));
            (listed.as_array().unwrap().len() == 1).ok_or_else(|| listed.to_string())
        };
        holds_until(|| call_all(&new), "the old instance has left", has_left);
    }
    wait_until_calls_reach(&new, &["app2"]);
}

/// Asserts that DNS and all calls work for longer than caches, gossip and Eureka's lease could hide a loss.
fn all_keep_working(cluster: &TestCluster, applications: &[Application]) {
    let all_work = || all_are_in_dns(cluster).and_then(|()| call_all(applications));
    let failure = within(Duration::from_secs(EUREKA_LEASE_SECONDS + 15), || all_work().err().ok_or(()));
    assert_eq!(failure.ok(), None);
}

#[test]
#[ignore = "needs root, java and the programs in USHER_APPLICATIONS"]
fn they_stay_in_dns_and_call_each_other_through_a_loss_of_quorum() {
    let mut cluster = start_cluster(3);
    let applications =
        [ORDERS.start_on(&cluster["app1"]), BILLING.start_on(&cluster["app2"]), STOCK.start_on(&cluster["app2"])];
    eventually("they find each other", || call_all(&applications));
    eventually("they are in DNS", || all_are_in_dns(&cluster));

    let (leader, follower) = cluster.wait_for_roles();
    cluster[&leader].kill();
    cluster[&follower].kill();
    all_keep_working(&cluster, &applications);

    cluster[&leader].start();
    cluster[&follower].start();
    all_keep_working(&cluster, &applications);
}

#[test]
#[ignore = "needs root, java and the programs in USHER_APPLICATIONS"]
fn a_changed_key_reaches_the_configuration_of_spring() {
    // Spring watches its prefixes in turn, each for 55 s. With more time, a change would arrive without waking a watch.
    const DEADLINE: Duration = Duration::from_secs(50);
    let cluster = start_cluster(1);
    let set_greeting = |text| cluster["app2"].cli_ok(&["kv", "put", "config/orders/greeting", text]);
    set_greeting("hello");
    let orders = ORDERS.start_on(&cluster["app1"]);
    assert_eq!(eventually("it has started", || orders.get("/greeting")), "hello");
    cluster["app2"].wait_for_service(ORDERS.name, &["app1"]);

    // The first change may come before the watches.
    for greeting in ["hola", "salut", "ciao"] {
        set_greeting(greeting);
        let arrived = within(DEADLINE, || match orders.get("/greeting")? {
            found if found == greeting => Ok(()),
            found => Err(found),
        });
        assert_eq!(arrived, Ok(()), "the greeting becomes {greeting}");
    }
}
