//! Migrates a whole Consul cluster host by host, while every host sends DNS queries continuously.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::json;
use usher_tests::{
    binary,
    cluster::{ClusterHost, TestCluster},
    dns,
    environment::clean_command,
    poll::{eventually, set_on_drop},
    process::ChildProcess,
    programs::find_program,
};

const HOSTS: usize = 10;
/// Pause between two queries of a host.
const PAUSE: Duration = Duration::from_millis(10);
/// Time without a response after which the next server is queried, as resolvers do.
const SILENCE: Duration = Duration::from_millis(500);

/// Registers services and returns their addresses by name: one on every host, and one for each third of the hosts.
/// Two instances are too few: while one migrates, a Consul server that has missed a removal may delete the copy of the other.
fn register(hosts: &[&ClusterHost]) -> BTreeMap<String, Vec<String>> {
    let mut services: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (number, host) in hosts.iter().enumerate() {
        for name in ["web".to_owned(), format!("group{}", number % 3)] {
            let check = json!({"TCP": format!("{}:8301", host.address), "Interval": "1s", "Status": "passing"});
            host.put("/v1/agent/service/register", &json!({"Name": name, "Port": 80, "Check": check}));
            services.entry(name).or_default().push(host.address.to_string());
        }
    }
    services
}

/// Waits until this host's cluster has every service on all its hosts.
fn knows_all(host: &ClusterHost, services: &BTreeMap<String, Vec<String>>) {
    for (name, addresses) in services {
        eventually(&format!("{name} at {}", host.name), || {
            let found = host.try_json(&format!("/v1/health/service/{name}?passing"))?;
            let found: Vec<&str> =
                found.as_array().unwrap().iter().filter_map(|it| it["Node"]["Address"].as_str()).collect();
            let all = found.len() == addresses.len() && addresses.iter().all(|it| found.contains(&&**it));
            all.ok_or_else(|| format!("{found:?}"))
        });
    }
}

/// Waits until Consul has forgotten a member. It deletes the node once more then, even if that is a copy already.
fn wait_until_forgotten(server: &ClusterHost, name: &str) {
    eventually(&format!("{name} is no member at {}", server.name), || {
        let members = server.try_json("/v1/agent/members")?;
        let member = members.as_array().unwrap().iter().find(|member| member["Name"] == name);
        member.map_or(Ok(()), |member| Err(member.to_string()))
    });
}

/// Queries a host, and the next one without a response. Returns the error if the response is wrong.
fn ask(servers: [SocketAddr; 2], name: &str, addresses: &[String]) -> Option<String> {
    let question = format!("{name}.service.consul A");
    let mut last = String::new();
    for server in servers {
        let answer = match dns::ask_at(server, &question, &dns::QuestionOptions::default(), SILENCE) {
            Ok(answer) if answer.metadata.response_code.low() != 2 => answer,
            other => {
                last = format!("{other:?}");
                continue;
            }
        };
        let found: Vec<String> = answer.answers.iter().map(|record| record.data.to_string()).collect();
        let right = !found.is_empty() && found.iter().all(|address| addresses.contains(address));
        return (!right).then(|| format!("{server} answers {question} with {found:?}"));
    }
    Some(format!("{question}: nobody answers: {last}"))
}

#[test]
#[ignore = "needs consul"]
fn every_name_is_answered_while_the_hosts_of_consul_come_over() {
    let consul = find_program("consul");
    let quick = json!({"performance": {"raft_multiplier": 1, "leave_drain_time": "200ms"}});
    let mut old = TestCluster::loopback().with_binary(&consul).with(quick).servers(3).clients(HOSTS);
    let new = TestCluster::loopback().servers(3);
    new.wait_until_formed();
    old.wait_until_formed();
    let names: Vec<String> = (1..=HOSTS).map(|number| format!("c{number}")).collect();
    let services = register(&names.iter().map(|name| &old[name]).collect::<Vec<_>>());
    knows_all(&old["s1"], &services);

    let mut command = clean_command(binary::usher());
    command.args(["follow", "-both", &format!("http://{}:8500", old["s1"].address)]);
    command.env("USHER_HTTP_ADDR", format!("{}:8500", new["s1"].address));
    let _following = ChildProcess::spawn(&mut command, &new["s1"].directory().join("following")).unwrap();
    knows_all(&new["s1"], &services);

    let servers: Vec<SocketAddr> = names.iter().map(|name| old[name].dns_address()).collect();
    let (done, wrong) = (AtomicBool::new(false), Mutex::new(Vec::new()));
    let join: Vec<String> = (1..=3).map(|number| new[&format!("s{number}")].address.to_string()).collect();
    thread::scope(|scope| {
        let _done = set_on_drop(&done);
        for number in 0..HOSTS {
            let (servers, services, done, wrong) = (&servers, &services, &done, &wrong);
            scope.spawn(move || {
                let asked = [servers[number], servers[(number + HOSTS / 2) % HOSTS]];
                for (name, addresses) in services.iter().cycle() {
                    let began = Instant::now();
                    wrong.lock().unwrap().extend(ask(asked, name, addresses));
                    if done.load(Ordering::Relaxed) {
                        return;
                    }
                    thread::sleep(PAUSE.saturating_sub(began.elapsed()));
                }
            });
        }
        for name in &names {
            let host = &mut old[name];
            // Consul may end before it has responded to the command.
            host.cli(&["leave"]);
            host.wait();
            // Usher starts on the same data directory and takes over the services registered there.
            host.run_binary(None);
            host.change_settings(json!({ "retry_join": join }));
            host.start();
            wait_until_forgotten(&old["s1"], name);
            knows_all(&old["s2"], &services);
            knows_all(&new["s2"], &services);
        }
    });
    let wrong = wrong.into_inner().unwrap();
    assert!(wrong.is_empty(), "{} answers were wrong or missing:\n{}", wrong.len(), wrong.join("\n"));
}
