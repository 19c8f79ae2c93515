//! `usher dns explain`: every step of resolving a query, from the agent that answers it.

use serde_json::json;
use usher_tests::{agent::AgentBuilder, backends::dns::DnsBackend, http::Request, poll::eventually};

#[test]
fn who_was_left_out_and_why() {
    let agent = AgentBuilder::dev().start();
    let instance = |node: &str, address: &str, status: &str, output: &str| {
        json!({
            "Node": node,
            "Address": address,
            "Service": {"Service": "web", "Port": 80, "Tags": ["v1"]},
            "Check": {"CheckID": "alive", "Status": status, "Output": output, "ServiceID": "web"},
        })
    };
    agent.put_ok("/v1/catalog/register", &instance("n1", "10.0.0.1", "passing", ""));
    agent.put_ok("/v1/catalog/register", &instance("n2", "10.0.0.2", "critical", "connect refused\nmore"));
    let said = agent.cli(&["dns", "explain", "v1.web.service.consul"]).out();
    let wanted = [
        "Query:     v1.web.service.consul. A",
        "Read as:   instances of service \"web\" with the tag \"v1\"",
        "           the catalog has 2 instances of this service",
        "           DNS may return 1 of 2 instances",
        "n1    web  10.0.0.1:80  yes       weight 1",
        "n2    web  10.0.0.2:80  no        critical: check \"alive\": connect refused more",
        "    answer v1.web.service.consul. 0 A 10.0.0.1",
    ];
    for line in wanted {
        assert!(said.lines().any(|said| said == line), "{line:?} is not in\n{said}");
    }
    let said = agent.cli(&["dns", "explain", "nosuch.service.consul", "SRV"]).out();
    assert!(said.contains("the catalog has no service \"nosuch\""), "{said}");
    assert!(said.contains("Reason:    no service \"nosuch\"\n"), "{said}");
    assert!(said.contains("\nReply:     NXDOMAIN (authoritative)\n"), "{said}");
    for (name, code, is_suggested) in
        [("web", 0, false), ("nosuch", 2, false), ("web.consul", 2, true), ("webb", 2, true)]
    {
        let ended = agent.cli(&["dns", "explain", "-fail", name]);
        assert_eq!(
            (ended.code, ended.out().contains("Did you mean web.service.consul?")),
            (code, is_suggested),
            "{name}"
        );
    }
    let said = agent.cli(&["dns", "explain", "a..b"]).err();
    assert!(said.contains("\"a..b\" is not a DNS name"), "{said}");
}

#[test]
fn what_is_wrong_in_metadata() {
    let agent = AgentBuilder::dev().start();
    let meta = json!({"dns-alpn": "h2", "dns-tlsa": "3 1 1 12", "dns-svcparams": "port=x"});
    let web = json!({"Service": "web", "Port": 443, "Meta": meta});
    agent.put_ok(
        "/v1/catalog/register",
        &json!({"Node": "n1", "Address": "10.0.0.1", "NodeMeta": {"dns-sshfp": "4"}, "Service": web}),
    );
    let said = agent.cli(&["dns", "explain", "web.service.consul", "HTTPS"]).out();
    for wanted in [
        "its metadata has no valid \"dns-alpn\"; ",
        "metadata dns-svcparams: port: \"x\" is not a valid value: it is ignored; ",
        "metadata dns-tlsa: needs usage 0 to 3, ",
    ] {
        assert!(said.contains(wanted), "{wanted:?} is not in\n{said}");
    }
    let said = agent.cli(&["dns", "explain", "n1.node.consul"]).out();
    assert!(said.contains("metadata dns-sshfp: a number up to 255 is missing: it is ignored"), "{said}");
}

#[test]
fn whom_a_prepared_query_means() {
    let agent = AgentBuilder::dev().start();
    for (node, tag, status) in [("a", "x", "passing"), ("b", "y", "passing"), ("c", "x", "critical")] {
        agent.put_ok(
            "/v1/catalog/register",
            &json!({
                "Node": node, "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80, "Tags": [tag]},
                "Check": {"CheckID": "alive", "Status": status, "ServiceID": "web"},
            }),
        );
    }
    let service = json!({"Service": "${name.suffix}", "Tags": ["x"], "Near": "a", "Limit": 1});
    let query = json!({"Name": "my-", "Template": {"Type": "name_prefix_match"}, "Service": service});
    let stored = agent.http().send(&Request::new("POST", "/v1/query").body(query.to_string())).unwrap();
    assert_eq!(stored.status, 200, "{}", stored.text());
    let said = agent.cli(&["dns", "explain", "my-web.query.consul"]).out();
    for line in [
        "Read as:   prepared query \"my-web\"",
        "           the template \"my-\" selects instances of service \"web\", with the tags [\"x\"], nearest to \"a\" first, at most 1",
        "           DNS may return 1 of 3 instances",
        "a     web  10.0.0.1:80  yes       weight 1",
        "b     web  10.0.0.1:80  no        its tags are [\"y\"], its metadata {}, its node's {}",
        "c     web  10.0.0.1:80  no        critical: check \"alive\"",
    ] {
        assert!(said.lines().any(|said| said == line), "{line:?} is not in\n{said}");
    }
    let said = agent.cli(&["dns", "explain", "other.query.consul"]).out();
    assert!(said.contains("the catalog has no prepared query \"other\""), "{said}");
}

#[test]
fn tier_and_end_of_an_instance_are_registered_and_shown() {
    let agent = AgentBuilder::dev().config(json!({"dns_config": {"service_ttl": {"*": "60s"}}})).start();
    let register = ["services", "register", "-name=web", "-address=10.0.0.1", "-port=80", "-priority=7"];
    assert_eq!(agent.cli(&register).out(), "Registered service: web\n");
    agent.put_ok("/v1/agent/service/register", &json!({"ID": "api", "Name": "api", "Address": "10.0.0.2"}));
    assert_eq!(
        agent.dns_answers("web.service.consul SRV"),
        ["web.service.consul. 60 SRV 7 1 80 0a000001.addr.dc1.consul."]
    );
    let shown = agent.get("/v1/agent/service/web").json();
    assert_eq!((&shown["Priority"], &shown["Draining"]), (&json!(7), &json!(null)));
    let again: Vec<&str> = register.into_iter().chain(["-draining"]).collect();
    assert_eq!(agent.cli(&again).out(), "Registered service: web\n");
    assert_eq!(
        agent.dns_answers("web.service.consul SRV"),
        ["web.service.consul. 1 SRV 7 0 80 0a000001.addr.dc1.consul."]
    );
    let shown = agent.get("/v1/catalog/service/web").json();
    assert_eq!((&shown[0]["ServicePriority"], &shown[0]["ServiceDraining"]), (&json!(7), &json!(true)));
    let other = agent.get("/v1/catalog/service/api").json();
    assert_eq!((&other[0]["ServicePriority"], &other[0]["ServiceDraining"]), (&json!(null), &json!(null)));
    let refused = agent.cli(&["services", "register", "-name=web", "-priority=70000"]).err();
    assert!(refused.contains("Invalid priority 70000: it is 0 to 65535"), "{refused}");
}

#[test]
fn an_external_name_without_an_address_has_a_reason() {
    let recursor = DnsBackend::start();
    recursor.set("db.cloud.example", &[]);
    let service = json!({"name": "db", "address": "DB.cloud.example"});
    let agent =
        AgentBuilder::dev().config(json!({"recursors": [recursor.udp().address()], "service": service})).start();
    let explain = |name: &str| agent.cli(&["dns", "explain", name]).out();
    let reason = "the host name db.cloud.example has no address: the recursors have no A record for it";
    eventually("the steps and the instance have it", || match explain("db") {
        text if text.matches(reason).count() == 2 => Ok(()),
        text => Err(text),
    });
    assert!(explain("gone.cloud.example.").contains("the recursors say that it does not exist"));

    recursor.set("db.cloud.example", &[[192, 0, 2, 7].into()]);
    assert_eq!(agent.cli(&["reload"]).code, 0);
    let text = explain("db");
    assert!(text.contains("192.0.2.7") && !text.contains("no address"), "{text}");
}
