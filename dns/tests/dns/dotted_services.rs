//! Services whose names have dots.

use usher_dns_core::policy::DnsPolicy;

use crate::common::{DnsFixture, instance, service, tagged};

fn fixture() -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    fixture.add("n1", "10.0.0.1", service("pay.api", "", 80));
    fixture.add("n2", "10.0.0.2", tagged(service("a.b.c", "", 80), &["v1", "x.v2"]));
    fixture.add("n3", "10.0.0.3", tagged(service("db", "", 80), &["master"]));
    fixture.add("n4", "10.0.0.4", service("master.db", "", 80));
    fixture.add("n5", "10.0.0.5", service("slave.db", "", 80));
    fixture
}

#[test]
fn the_shortest_service_that_fits_answers() {
    let mut fixture = fixture();
    let address = |fixture: &DnsFixture, name: &str| {
        fixture.ask(&format!("{name} A")).lines().nth(1).map(|line| line.rsplit(' ').next().unwrap().to_owned())
    };
    for (name, want) in [
        ("pay.api.service.consul", "10.0.0.1"),
        ("Pay.API.service.dc1.consul", "10.0.0.1"),
        ("a.b.c.service.consul", "10.0.0.2"),
        ("v1.a.b.c.service.consul", "10.0.0.2"),
        ("x.v2.a.b.c.service.consul", "10.0.0.2"),
        ("master.db.service.consul", "10.0.0.3"),
        ("slave.db.service.consul", "10.0.0.5"),
    ] {
        assert_eq!(address(&fixture, name).as_deref(), Some(want), "{name}");
    }
    // A tag counts as long as it is registered, whatever the health.
    fixture.check("n3", "10.0.0.3", "db", "critical");
    assert!(fixture.ask("master.db.service.consul A").starts_with("NON-EXISTENT DOMAIN"));
    fixture.add("n3", "10.0.0.3", instance("db", "db", 80));
    assert_eq!(address(&fixture, "master.db.service.consul").as_deref(), Some("10.0.0.4"));
}

#[test]
fn names_above_and_beside_them() {
    let fixture = fixture();
    for (name, code) in [
        ("api.service.consul", "NO ERROR"),
        ("b.c.service.consul", "NO ERROR"),
        ("c.service.dc1.consul", "NO ERROR"),
        ("v2.a.b.c.service.consul", "NO ERROR"),
        ("x.api.service.consul", "NON-EXISTENT DOMAIN"),
        ("v9.a.b.c.service.consul", "NON-EXISTENT DOMAIN"),
        ("b.service.consul", "NON-EXISTENT DOMAIN"),
    ] {
        let reply = fixture.ask(&format!("{name} A"));
        assert!(reply.starts_with(code) && reply.lines().count() == 2, "{name}: {reply}");
    }
    assert!(DnsFixture::new(DnsPolicy::consul_defaults()).ask("pay.api.service.consul A").starts_with("NON-EXISTENT"));
}
