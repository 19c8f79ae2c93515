//! Converts definitions to catalog entries, with missing ids, names and addresses filled in. Pure.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    time::Duration,
};

use usher_model::{
    Check, HealthStatus, Service, ServiceAddress, ServiceDefinition,
    check::{CheckDefinition, CheckSpec},
    lease_check_id,
};

use crate::check_ids::repeated_id;

/// Default time for which a service is kept after its lease has ended, in leases.
const LEASES_KEPT: u32 = 3;

/// Service instance that a definition declares.
pub(crate) fn service(definition: &ServiceDefinition) -> Service {
    Service { id: definition.effective_id(), tagged_addresses: tagged_addresses(definition), ..definition.into() }
}

/// Checks that a definition declares, with id, name and service filled in. Of several with one id the last one keeps it.
pub fn checks(definition: &ServiceDefinition) -> Vec<CheckSpec> {
    let service_id = &definition.effective_id();
    let numbered = definition.checks.len() > 1;
    let mut specs: Vec<CheckSpec> = Vec::with_capacity(definition.checks.len() + 1);
    for (position, declared) in definition.checks.iter().chain(&lease(definition)).enumerate() {
        let mut spec = declared.clone();
        spec.service_id = service_id.to_owned();
        if spec.id.is_empty() {
            spec.id = if numbered {
                format!("service:{service_id}:{}", position + 1).into()
            } else {
                format!("service:{service_id}").into()
            };
        }
        if spec.name.is_empty() {
            spec.name = format!("Service '{}' check", definition.name);
        }
        specs.push(spec);
    }
    let last: HashMap<_, _> = specs.iter().enumerate().map(|(position, spec)| (spec.id.clone(), position)).collect();
    for (position, spec) in specs.iter_mut().enumerate().filter(|(position, spec)| last.get(&spec.id) != Some(position))
    {
        spec.id = repeated_id(&spec.id, service_id, position + 1);
    }
    specs
}

/// Check that represents a lease: a TTL check that starts as passing, and has the service deregistered after it
/// expired.
fn lease(definition: &ServiceDefinition) -> Option<CheckSpec> {
    let lease = definition.lease?;
    Some(CheckSpec {
        id: lease_check_id(&definition.effective_id()).into(),
        name: format!("Service '{}' lease", definition.name),
        status: Some(HealthStatus::Passing),
        ttl: Some(lease),
        deregister_critical_service_after: definition.lease_deregister_after.or_else(|| lease.checked_mul(LEASES_KEPT)),
        ..CheckSpec::default()
    })
}

/// A check as registered in the catalog, without the tags of its service. `prior` has its last status and output.
///
/// The target of the check stays on this agent, as in Consul. Interval and timeout are registered.
pub(crate) fn check(
    node: &str,
    spec: &CheckSpec,
    kind: &str,
    service: Option<&Service>,
    prior: Option<&Check>,
) -> Check {
    Check {
        node: node.into(),
        id: spec.id.clone(),
        name: spec.name.clone(),
        status: prior.map(|prior| prior.status.clone()).or_else(|| spec.status.clone()).unwrap_or_default(),
        notes: spec.notes.clone(),
        output: prior.map_or_default(|prior| prior.output.clone()),
        service_id: service.map_or_default(|service| service.id.clone()),
        service_name: service.map_or_default(|service| service.name.clone()),
        kind: kind.to_owned(),
        definition: CheckDefinition {
            interval_ns: nanos(spec.interval),
            timeout_ns: nanos(spec.timeout),
            ..CheckDefinition::default()
        },
        ..Check::default()
    }
}

fn nanos(time: Option<Duration>) -> i64 {
    i64::try_from(time.unwrap_or_default().as_nanos()).unwrap_or(i64::MAX)
}

/// Tagged addresses of a service. An IP address is also listed by its family, for the LAN and the WAN, unless the
/// definition sets these tags.
fn tagged_addresses(definition: &ServiceDefinition) -> BTreeMap<String, ServiceAddress> {
    let mut addresses = definition.tagged_addresses.clone();
    let Ok(ip) = definition.address.parse::<IpAddr>() else {
        return addresses;
    };
    let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
    for network in ["lan", "wan"] {
        addresses
            .entry(format!("{network}_{family}"))
            .or_insert_with(|| ServiceAddress { address: definition.address.clone(), port: definition.port });
    }
    addresses
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use usher_model::HealthStatus;

    use super::*;

    fn spec(id: &str, name: &str) -> CheckSpec {
        CheckSpec { id: id.into(), name: name.to_owned(), ttl: Some(Duration::from_secs(1)), ..CheckSpec::default() }
    }

    #[test]
    fn checks_are_named_and_numbered_as_consul_does() {
        type Case = (Vec<CheckSpec>, &'static [(&'static str, &'static str)]);
        let cases: [Case; 4] = [
            (vec![spec("", "")], &[("service:s1", "Service 'web' check")]),
            (vec![spec("mine", "named")], &[("mine", "named")]),
            (vec![spec("", "first"), spec("mine", "")], &[("service:s1:1", "first"), ("mine", "Service 'web' check")]),
            (
                vec![spec("dup", "a"), spec("", ""), spec("DUP", "b")],
                &[("dup~s1~1", "a"), ("service:s1:2", "Service 'web' check"), ("DUP", "b")],
            ),
        ];
        for (declared, expected) in cases {
            let definition = ServiceDefinition {
                id: "s1".into(),
                name: "web".into(),
                checks: declared,
                ..ServiceDefinition::default()
            };
            let specs = checks(&definition);
            let specs: Vec<_> = specs.iter().map(|check| (check.id.as_str(), check.name.as_str())).collect();
            assert_eq!(specs, expected);
        }
    }

    #[test]
    fn an_ip_address_is_shown_by_its_family_too() {
        let at = |address: &str, port| ServiceAddress { address: address.to_owned(), port };
        let named = |address: &str| ServiceDefinition {
            name: "web".into(),
            address: address.to_owned(),
            port: 80,
            ..ServiceDefinition::default()
        };
        let keys = |definition: &ServiceDefinition| service(definition).tagged_addresses;
        assert_eq!(
            keys(&named("10.0.0.9")),
            BTreeMap::from([("lan_ipv4".to_owned(), at("10.0.0.9", 80)), ("wan_ipv4".to_owned(), at("10.0.0.9", 80))])
        );
        assert_eq!(
            keys(&named("2001:db8::5")),
            BTreeMap::from([
                ("lan_ipv6".to_owned(), at("2001:db8::5", 80)),
                ("wan_ipv6".to_owned(), at("2001:db8::5", 80))
            ])
        );
        assert!(keys(&named("")).is_empty());
        assert!(keys(&named("db.example.com")).is_empty());
        let mut given = named("10.0.0.9");
        given.tagged_addresses.insert("wan_ipv4".to_owned(), at("192.0.2.1", 1));
        assert_eq!(keys(&given).get("wan_ipv4"), Some(&at("192.0.2.1", 1)));
    }

    #[test]
    fn a_check_known_before_keeps_its_result() {
        let declared = CheckSpec { status: Some(HealthStatus::Warning), ..spec("c", "c") };
        let prior = Check { status: HealthStatus::Passing, output: "fine".to_owned(), ..Check::default() };
        assert_eq!(check("n1", &declared, "ttl", None, None).status, HealthStatus::Warning);
        assert_eq!(check("n1", &spec("c", "c"), "ttl", None, None).status, HealthStatus::Critical);
        let again = check("n1", &declared, "ttl", None, Some(&prior));
        assert_eq!((again.status, again.output.as_str()), (HealthStatus::Passing, "fine"));
    }
}
