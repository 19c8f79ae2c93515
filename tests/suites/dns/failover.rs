//! Failover of a service to another datacenter, with resolvers that cache the responses.

use serde_json::json;
use usher_tests::{
    cluster::{HostRole, TestCluster},
    dns,
    poll::eventually,
};

/// A negative answer for one type must not deny the name: resolvers keep a denial for every type (RFC 2308 5).
#[test]
fn a_type_that_is_missing_there_is_no_missing_name() {
    let mut cluster = TestCluster::loopback().with(json!({"dns_config": {"failover": {"*": ["dc2"]}}}));
    let server = HostRole::Server { bootstrap_expect: 1 };
    cluster.add("s1", server, json!({"retry_join": null}));
    let here = cluster.address("s1").to_string();
    cluster.add("t1", server, json!({"retry_join": null, "datacenter": "dc2", "retry_join_wan": [here]}));
    let web = json!({"Node": "n", "Address": "10.2.0.7", "Service": {"Service": "web", "Port": 80, "Tags": ["a.b"]}});
    eventually("a leader there", || cluster["t1"].try_put("/v1/catalog/register", &web));
    eventually("it answers", || match cluster["s1"].answers("web.service.consul A")? {
        found if found == ["web.service.consul. 0 A 10.2.0.7"] => Ok(()),
        found => Err(format!("{found:?}")),
    });
    for (question, code) in [
        ("web.service.consul AAAA", "NOERROR"),
        ("web.service.consul TXT", "NOERROR"),
        ("b.web.service.consul A", "NOERROR"),
        ("c.web.service.consul A", "NXDOMAIN"),
        ("nobody.service.consul AAAA", "NXDOMAIN"),
    ] {
        let reply = cluster["s1"].try_dns(question).unwrap();
        assert_eq!(
            (dns::code_text(reply.metadata.response_code).as_str(), reply.answers.len()),
            (code, 0),
            "{question}"
        );
    }
}
