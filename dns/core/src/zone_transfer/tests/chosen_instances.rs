//! The instances that a zone has where it cannot have all: in an alias, and in a list that is cut.

use usher_catalog::{
    command::{Command, Registration},
    fail_open::FailOpenRule,
    service_rules::RuleChange,
    traffic::{TrafficRule, TrafficShare},
};
use usher_model::{Check, HealthStatus, Service};

use super::{ORIGIN, ZoneFixture, service};
use crate::policy::{CompatMode, DnsPolicy};

fn weighted(mut service: Service, weight: i64) -> Service {
    (service.weights.passing, service.weights.warning) = (weight, weight);
    service
}

fn tagged(service: Service, tag: &str) -> Service {
    Service { tags: vec![tag.into()], ..service }
}

fn give_share(pattern: &str, tag: &str, percent: u8) -> Command {
    let shares = vec![TrafficShare { tag: tag.into(), percent }];
    Command::Traffic(RuleChange::Set(TrafficRule { pattern: pattern.into(), shares, addresses: 0, until: None }))
}

#[test]
fn the_alias_of_a_service_is_the_heaviest_instance_of_the_largest_share() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    for name in (0..8).map(|number| format!("s{number}")) {
        for (host, tag, weight) in [("main", "v1", 100), ("light", "v1", 99), ("canary", "v2", 1000)] {
            let instance = service(&format!("{name}-{host}"), &name, &format!("{host}.example"));
            fixture.register("n1", "10.0.0.1", Some(tagged(weighted(instance, weight), tag)));
        }
        let alias = format!("{name}.service.consul. 0 IN CNAME ");
        assert_eq!(fixture.published(&alias), ["canary.example."]);
        for (percent, host) in [(10, "main.example."), (60, "canary.example.")] {
            fixture.apply(give_share(&name, "v2", percent));
            assert_eq!(fixture.published(&alias), [host], "{percent}");
        }
    }
}

#[test]
fn the_alias_of_a_service_that_fails_open_is_healthy() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    fixture.register("n1", "10.0.0.1", Some(weighted(service("light", "web", "healthy.example"), 1)));
    fixture.apply(Command::Register(Registration {
        node: "n2".into(),
        address: "10.0.0.2".into(),
        datacenter: "dc1".into(),
        service: Some(weighted(service("heavy", "web", "failing.example"), 100)),
        checks: vec![Check {
            id: "c".into(),
            service_id: "heavy".into(),
            status: HealthStatus::Critical,
            ..Check::default()
        }],
        ..Registration::default()
    }));
    fixture.apply(Command::FailOpen(RuleChange::Set(FailOpenRule { pattern: "web".into(), below: 100, until: None })));
    assert_eq!(fixture.published("web.service.consul. 0 IN CNAME "), ["healthy.example."]);
}

#[test]
fn a_list_that_is_cut_has_light_instances_too() {
    let mut fixture = ZoneFixture::new(DnsPolicy::default(), ORIGIN);
    for (tag, network, weight, count) in [("v1", 1, 10, 110), ("v2", 2, 9, 20)] {
        for number in 0..count {
            let instance = service(&format!("{tag}-{number}"), "large", &format!("10.{network}.0.{number}"));
            fixture.register("n2", "10.0.0.2", Some(tagged(weighted(instance, weight), tag)));
        }
    }
    fixture.apply(give_share("large", "v2", 10));
    let addresses = fixture.published("large.service.consul. 0 IN A 10.2.").len();
    let targets = fixture.published("large.service.consul. 0 IN SRV ").iter().filter(|it| it.contains(" 0a02")).count();
    assert!(addresses >= 10 && targets >= 10, "{addresses} {targets}");
}

#[test]
fn a_list_that_is_cut_keeps_the_best_priority() {
    for compat in [CompatMode::Rfc, CompatMode::Consul] {
        let mut fixture = ZoneFixture::new(DnsPolicy { compat, ..DnsPolicy::default() }, ORIGIN);
        for number in 0..120 {
            let instance = service(&format!("i{number}"), "large", &format!("10.1.0.{number}"));
            let (priority, weight) = if number < 30 { (1, 1) } else { (2, 5) };
            let instance = Service { priority: Some(priority), ..weighted(instance, weight) };
            fixture.register("n2", "10.0.0.2", Some(instance));
        }
        assert_eq!(fixture.published("large.service.consul. 0 IN SRV 1 1 ").len(), 30, "{compat:?}");
    }
}
