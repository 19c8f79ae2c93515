//! Faults that an agent reports of itself: on its host, and in the report of the servers.

use std::{fs, net::Ipv4Addr};

use serde_json::{Value, json};
use usher_tests::{
    backends::dns::DnsBackend,
    cluster::{HostRole, TestCluster},
    poll::eventually,
};

use super::{ask, wait_for_command, wait_for_page};

const ROOT: &str = "11111111-1111-4111-8111-111111111111";
const CREATED_LATER: &str = "22222222-2222-4222-8222-222222222222";
const NEVER_CREATED: &str = "33333333-3333-4333-8333-333333333333";
const RECOVERY: &str = "44444444-4444-4444-8444-444444444444";

#[test]
fn a_condition_is_reported_through_the_servers_and_without_them() {
    let mut cluster = TestCluster::loopback().with(json!({"ui": true})).servers(1).clients(1);
    cluster.wait_until_formed();
    let client = &mut cluster["c1"];
    let zone = client.directory().join("corp.zone");
    let records = "@ 60 IN SOA ns admin 1 60 60 60 60\n@ 60 IN NS ns\nns 60 IN A 10.0.0.1\n";
    fs::write(&zone, records).unwrap();
    client.reload_with(json!({"zones": {"corp.example": zone}}));
    fs::remove_file(&zone).unwrap();
    assert_ne!(client.cli(&["reload"]).code, 0);

    let summary = "The last reload has failed on c1";
    wait_for_command(&cluster["c1"], "status", 2, &[summary, "corp.zone"]);
    wait_for_command(&cluster["s1"], "status", 2, &[summary]);
    wait_for_page(&cluster["s1"], "/ui/dc1/services", summary);
    cluster["s1"].kill();
    let client = &cluster["c1"];
    wait_for_command(client, "status", 2, &["no answer from a server", summary, "corp.zone"]);
    wait_for_page(client, "/ui/agent", summary);
    client.conditions().wait_until_raised("reload-failed");

    fs::write(&zone, records).unwrap();
    client.cli_ok(&["reload"]);
    client.conditions().wait_until_cleared("reload-failed");
}

#[test]
fn dead_recursors_are_reported_until_one_responds() {
    let recursor = DnsBackend::start();
    recursor.udp().down();
    let address = recursor.udp().address().to_string();
    let settings = json!({"recursors": [address], "dns_config": {"recursor_timeout": "200ms"}});
    let cluster = TestCluster::loopback().with(settings).servers(1);
    cluster.wait_until_formed();
    (0..6).for_each(|number| _ = ask(&cluster["s1"], &format!("name{number}.example.com A")).unwrap());
    wait_for_command(&cluster["s1"], "status", 2, &["No recursor responds on s1", &address]);

    recursor.udp().up();
    let mut number = 0;
    eventually("an answer of the recursor", || {
        // Failures are cached.
        number += 1;
        let name = format!("back{number}.example.com");
        recursor.set(&name, &[Ipv4Addr::new(10, 0, 0, 1)]);
        let reply = ask(&cluster["s1"], &format!("{name} A"))?;
        (reply.records == 1).ok_or_else(|| format!("{reply:?}"))
    });
    wait_for_command(&cluster["s1"], "status", 0, &["all is well"]);
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_follower_reports_the_closed_port_of_its_leader_until_it_opens() {
    let cluster = TestCluster::namespaces().servers(3);
    cluster.wait_until_formed();
    let follower = eventually("the condition", || {
        // On a busy host the leader may change.
        let leader = cluster.try_leader()?;
        let follower = cluster.hosts().iter().find(|host| host.name != leader).unwrap();
        cluster.network().close_port(follower.address, cluster.address(&leader), 8300);
        follower.conditions().is_raised("leader-unreachable")?.then_some(follower).ok_or("none".to_owned())
    });
    cluster.network().heal();
    follower.conditions().wait_until_cleared("leader-unreachable");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn an_agent_reports_an_advertised_address_until_it_is_reached_there() {
    let mut cluster = TestCluster::namespaces();
    // A join at the client's real address would count as a member that reaches it.
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, json!({"retry_join": null}));
    let [a, b, c, d] = cluster.address("s1").octets();
    let advertised = Ipv4Addr::new(a, b, c, d + 100);
    let settings = json!({"bind_addr": "0.0.0.0", "advertise_addr": advertised, "retry_join": [cluster.address("s1")]});
    cluster.add("c1", HostRole::Client, settings).conditions().wait_until_raised("address-unreachable");
    cluster.network().ip(cluster.address("c1"), &format!("address add {advertised}/24 dev lan0"));
    cluster["c1"].conditions().wait_until_cleared("address-unreachable");
}

#[test]
#[ignore = "needs time"]
fn an_agent_whose_token_is_unknown_is_reported_to_those_who_may_see_it() {
    let acl = |tokens: Value| json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}});
    let mut cluster = TestCluster::loopback().with(json!({"dns_config": {"dnssec": {"enabled": true}}}));
    cluster.add("s1", HostRole::Server { bootstrap_expect: 1 }, acl(json!({"master": ROOT, "agent": ROOT})));
    let status = format!("status -token={ROOT}");
    wait_for_command(&cluster["s1"], &status, 0, &["all is well"]);
    let mut settings = acl(json!({"agent": CREATED_LATER, "dns": NEVER_CREATED, "agent_master": RECOVERY}));
    settings["services"] = json!([{"name": "pay", "port": 80}]);
    cluster.add("c1", HostRole::Client, settings);

    let summaries = ["A token of the agent does not exist on c1", "The servers refuse registrations on c1"];
    wait_for_command(&cluster["s1"], &status, 2, &summaries);
    wait_for_command(&cluster["c1"], &status, 2, &["acl.tokens: agent", "service=pay"]);
    wait_for_command(&cluster["c1"], &format!("{status} -datacenter=dc1"), 2, &["acl.tokens: agent"]);
    let explained = cluster["c1"].cli(&["dns", "explain", &format!("-token={ROOT}"), "pay"]);
    assert!(explained.err().contains("an instance of \"pay\" that is not in the catalog"), "{explained:?}");
    for host in cluster.hosts() {
        let report = host.json("/v1/status/problems");
        assert_eq!(
            [&report["Healthy"], &report["Verdict"], &report["Problems"]],
            [&json!(false), &json!("unknown"), &json!([])]
        );
        wait_for_command(host, "status -token=anonymous", 1, &["The status is not known"]);
    }

    let conditions = cluster["c1"].conditions().with_token(RECOVERY);
    ["token-invalid", "sync-refused", "dnssec-unsigned"].iter().for_each(|kind| conditions.wait_until_raised(kind));
    let token = json!({"SecretID": CREATED_LATER, "Policies": [{"Name": "global-management"}]});
    cluster["s1"].put(&format!("/v1/acl/token?token={ROOT}"), &token);
    conditions.wait_until_cleared("dnssec-unsigned");
    wait_for_command(&cluster["c1"], &status, 2, &["acl.tokens: dns"]);
    let set_token = |cluster: &TestCluster, name: &str, secret: &str| {
        cluster["c1"].put(&format!("/v1/agent/token/{name}?token={RECOVERY}"), &json!({"Token": secret}));
    };
    set_token(&cluster, "default", ROOT);
    conditions.wait_until_cleared("sync-refused");

    // A token that is replaced needs no server to be forgotten.
    cluster["s1"].kill();
    wait_for_command(&cluster["c1"], &status, 2, &["no answer from a server", "acl.tokens: dns"]);
    set_token(&cluster, "dns", ROOT);
    conditions.wait_until_cleared("token-invalid");
}
