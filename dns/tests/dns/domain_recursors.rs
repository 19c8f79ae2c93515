//! Recursors for single domains, and the next recursor for names that the first does not have.

use usher_dns_core::policy::DnsPolicy;

use crate::{
    recursors::{RecursingAgent, good, policy},
    upstream::{ScriptedUpstream, a, reply},
};

#[tokio::test]
async fn a_domain_has_recursors_of_its_own() {
    let (general, corp) = (ScriptedUpstream::new(good), ScriptedUpstream::new(good));
    let domains = [
        ("corp.example", vec![corp.address]),
        ("10.in-addr.arpa", vec![corp.address]),
        ("lan.corp.example", Vec::new()),
    ];
    let domain_recursors = domains.map(|(name, recursors)| (name.to_owned(), recursors)).to_vec();
    let with_general = DnsPolicy { domain_recursors, ..policy(&[general.address]) };
    let alone = DnsPolicy { recursors: Vec::new(), ..with_general.clone() };
    let agent = RecursingAgent::start(with_general).await;
    for (question, answers) in [
        ("www.example.com A", 1),
        ("notcorp.example A", 1),
        ("Corp.example A", 1),
        ("db.eu.corp.example A", 1),
        ("9.0.0.10.in-addr.arpa PTR", 1),
        ("printer.lan.corp.example A", 0),
        // An alias to a name of another domain, and a reverse name that the catalog has.
        ("ext.service.consul A", 2),
        ("1.0.0.10.in-addr.arpa PTR", 1),
    ] {
        let reply = agent.ask(question).await;
        assert_eq!(reply.lines().filter(|line| line.starts_with("an ")).count(), answers, "{question}: {reply}");
    }
    assert_eq!(general.received_names(), ["www.example.com", "notcorp.example"]);
    assert_eq!(corp.received_names(), ["Corp.example", "db.eu.corp.example", "9.0.0.10.in-addr.arpa"]);
    agent.server.shutdown().await;

    let agent = RecursingAgent::start(alone).await;
    assert!(agent.ask("www.example.com A").await.starts_with("QUERY REFUSED"));
    assert!(agent.ask("www.corp.example A").await.starts_with("NO ERROR"));
    agent.server.shutdown().await;
}

#[tokio::test]
async fn the_next_recursor_may_have_the_name() {
    let first = ScriptedUpstream::new(|received| Some(reply(&received.packet, 3, &[])));
    let second = ScriptedUpstream::new(|received| match received.name().as_str() {
        "www.example.com" => Some(reply(&received.packet, 0, &[a(80, 300)])),
        "broken.example.com" => Some(reply(&received.packet, 2, &[])),
        _ => Some(reply(&received.packet, 3, &[])),
    });
    let recursors = policy(&[first.address, second.address]);
    for (recursor_retry_nxdomain, www) in [(false, "NON-EXISTENT DOMAIN"), (true, "NO ERROR")] {
        let agent = RecursingAgent::start(DnsPolicy { recursor_retry_nxdomain, ..recursors.clone() }).await;
        assert!(agent.ask("www.example.com A").await.starts_with(www), "{recursor_retry_nxdomain}");
        assert!(agent.ask("nobody.example.com A").await.starts_with("NON-EXISTENT DOMAIN"));
        // The recursor that fails may have the name.
        let broken = if recursor_retry_nxdomain { "SERVER FAILURE" } else { "NON-EXISTENT DOMAIN" };
        assert!(agent.ask("broken.example.com A").await.starts_with(broken));
        assert_eq!(second.received_names().len(), if recursor_retry_nxdomain { 3 } else { 0 });
        agent.server.shutdown().await;
    }
}
