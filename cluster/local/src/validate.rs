//! Validation of definitions. Pure. The error texts are Consul's, which its clients match.
//!
//! Every definition is validated here once, whatever its source. Definitions that are valid but unwise (a name that DNS
//! cannot carry) are accepted. Their warnings are for the source to show: see [`service_warnings`].

use std::time::Duration;

pub use usher_model::discoverability::is_dns_label;
use usher_model::{
    CheckId, HealthStatus, NamedPort, SERF_HEALTH, ServiceDefinition, Weights,
    check::{CheckKind, CheckSpec, MAX_OUTPUT_BYTES},
    discoverability::{self, DottedNames, is_unspecified},
    limits,
    service::meta::{MetaOwner, validate_meta},
};

use super::{LocalError, RegistrationSource, from_definition};

/// Highest port of UDP and TCP.
const MAX_PORT: i64 = 65_535;
/// Highest weight of an SRV record (RFC 2782).
const MAX_WEIGHT: i64 = 65_535;
/// Kinds of checks whose missing interval Consul refuses with a text of its own.
const CONSUL_POLLED_KINDS: [CheckKind; 4] = [CheckKind::Script, CheckKind::Http, CheckKind::Tcp, CheckKind::Grpc];
/// Shortest lease, and shortest time for which a service is kept after its lease.
const MIN_LEASE: Duration = Duration::from_secs(1);
/// Longest lease. Leases are for applications that register themselves, which can renew them more often.
const MAX_LEASE: Duration = Duration::from_hours(24);

/// Whether checks may run commands, by the source of their definition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptPolicy {
    pub from_config: bool,
    pub from_api: bool,
}

impl ScriptPolicy {
    fn allows(self, source: RegistrationSource) -> bool {
        match source {
            RegistrationSource::Config => self.from_config,
            RegistrationSource::Api => self.from_api,
        }
    }
}

/// Refuses the same service definitions as Consul, in the same order.
pub(crate) fn service(
    definition: &ServiceDefinition,
    source: RegistrationSource,
    scripts: ScriptPolicy,
) -> Result<(), LocalError> {
    if definition.name.is_empty() {
        return Err(invalid("Missing service name"));
    }
    limits::check_definition(definition)?;
    // Consul refuses some values from clients, but starts with them in configuration files.
    let by_client = source == RegistrationSource::Api;
    if by_client && is_unspecified(&definition.address) {
        return Err(invalid("Invalid service address"));
    }
    if let Some(weights) = definition.weights {
        validate_weights(weights)?;
    }
    if let Some(priority) = definition.priority.filter(|priority| u16::try_from(*priority).is_err()) {
        return Err(invalid(format!("Invalid priority {priority}: it is 0 to 65535")));
    }
    if let Some(problem) = NamedPort::validation_error(definition.port, &definition.ports) {
        return Err(invalid(problem));
    }
    if let Some(port) = ports(definition).find(|port| by_client && *port > MAX_PORT) {
        return Err(invalid(format!("Invalid port {port}: it is 0 to {MAX_PORT}")));
    }
    validate_meta(&definition.meta, MetaOwner::Instance)
        .map_err(|reason| invalid(format!("Invalid Service Meta: {reason}")))?;
    validate_lease(definition)?;
    for check in &definition.checks {
        validate_check_kind(check, by_client)?;
    }
    if by_client && definition.checks.iter().any(|check| !has_known_status(check)) {
        return Err(invalid("Status for checks must 'passing', 'warning', 'critical'"));
    }
    for check in &definition.checks {
        validate_check_allowed(check, source, scripts)?;
    }
    Ok(())
}

/// Refuses the same check definitions as Consul, in the same order.
pub(crate) fn check(check: &CheckSpec, source: RegistrationSource, scripts: ScriptPolicy) -> Result<(), LocalError> {
    let by_client = source == RegistrationSource::Api;
    if check.name.is_empty() && (by_client || check.id.is_empty()) {
        return Err(invalid("Missing check name"));
    }
    if by_client && !has_known_status(check) {
        return Err(invalid("Bad check status"));
    }
    let id = &check.effective_id();
    limits::check_headers("check", id, check)?;
    validate_check_kind(check, by_client)?;
    if is_managed(id) {
        return Err(managed());
    }
    validate_check_allowed(check, source, scripts)
}

/// Validates a service of a configuration file as its registration would. `scripts` tells whether its checks may run
/// commands.
pub fn validate_declared_service(definition: &ServiceDefinition, scripts: bool) -> Result<(), LocalError> {
    let policy = ScriptPolicy { from_config: scripts, from_api: false };
    service(definition, RegistrationSource::Config, policy)
}

/// The same for a check that is declared on its own.
pub fn validate_declared_check(spec: &CheckSpec, scripts: bool) -> Result<(), LocalError> {
    check(spec, RegistrationSource::Config, ScriptPolicy { from_config: scripts, from_api: false })
}

/// Warnings about a definition that can be registered, but that DNS cannot answer as it is meant.
pub fn service_warnings(definition: &ServiceDefinition, dotted_names: DottedNames) -> Vec<String> {
    discoverability::service_warnings(&from_definition::service(definition), dotted_names)
}

/// All ports of a service.
fn ports(definition: &ServiceDefinition) -> impl Iterator<Item = i64> {
    let named = definition.ports.iter().map(|port| port.port);
    let tagged = definition.tagged_addresses.values().map(|address| address.port);
    std::iter::once(definition.port).chain(named).chain(tagged)
}

fn invalid(text: impl Into<String>) -> LocalError {
    LocalError::Invalid(text.into())
}

fn validate_weights(weights: Weights) -> Result<(), LocalError> {
    if weights.passing < 1 {
        return Err(invalid("Invalid Weights: Passing must be greater than 0"));
    }
    if weights.warning < 0 {
        return Err(invalid("Invalid Weights: Warning must be greater or equal than 0"));
    }
    if weights.passing > MAX_WEIGHT || weights.warning > MAX_WEIGHT {
        return Err(invalid("Invalid Weights: DNS Weight must be between 0 and 65535"));
    }
    Ok(())
}

/// Validates the kind of a check, in Consul's order and with its texts. Kinds that Consul does not have come last.
fn validate_check_kind(check: &CheckSpec, by_client: bool) -> Result<(), LocalError> {
    let kinds: Vec<CheckKind> = check.kinds().collect();
    let alias = kinds.contains(&CheckKind::Alias);
    let polled = kinds.iter().find(|kind| kind.is_polled());
    let has_consul_kind = kinds.iter().any(|kind| CONSUL_POLLED_KINDS.contains(kind));
    let interval = is_set(check.interval);
    let ttl = is_set(check.ttl);
    let reason = if interval && ttl {
        "Interval and TTL cannot both be specified"
    } else if has_consul_kind && !interval {
        "Interval must be > 0 for Script, HTTP, or TCP checks"
    } else if !interval && let Some(kind) = polled {
        return Err(invalid(format!("Invalid check: Interval must be > 0 for {} checks", kind.name().to_uppercase())));
    } else if polled.is_some() && alias {
        "Interval cannot be set for Alias checks"
    } else if alias && ttl {
        "TTL must be not be set for Alias checks"
    } else if polled.is_none() && !alias && !ttl {
        "TTL must be > 0 for TTL checks"
    } else if check.output_max_size == Some(0) {
        "MaxOutputMaxSize must be positive"
    } else if check.output_max_size.is_some_and(|size| size > MAX_OUTPUT_BYTES) {
        return Err(invalid(format!("Invalid check: OutputMaxSize must be at most {MAX_OUTPUT_BYTES}")));
    } else if by_client {
        // Consul finds out when the check runs. A client gets the error for a check that can never pass at once. In a
        // file, such a check must not keep an agent and all its other services from starting.
        return usher_probe::validate(check).map_err(|error| invalid(format!("Invalid check: {error}")));
    } else {
        return Ok(());
    };
    Err(invalid(format!("Invalid check: {reason}")))
}

/// Whether a time is set. Zero counts as missing.
fn is_set(duration: Option<Duration>) -> bool {
    duration.is_some_and(|duration| !duration.is_zero())
}

/// Validates the lease. One that ends before it can be renewed is useless.
fn validate_lease(definition: &ServiceDefinition) -> Result<(), LocalError> {
    let Some(lease) = definition.lease else {
        return match definition.lease_deregister_after {
            Some(_) => Err(invalid("Invalid lease: LeaseDeregisterAfter cannot be set without Lease")),
            None => Ok(()),
        };
    };
    if lease < MIN_LEASE {
        return Err(invalid(format!("Invalid lease: Lease must be at least {}s", MIN_LEASE.as_secs())));
    }
    if lease > MAX_LEASE {
        return Err(invalid(format!("Invalid lease: Lease must be at most {}h", MAX_LEASE.as_secs() / 3600)));
    }
    if definition.lease_deregister_after.is_some_and(|after| after < MIN_LEASE) {
        return Err(invalid(format!("Invalid lease: LeaseDeregisterAfter must be at least {}s", MIN_LEASE.as_secs())));
    }
    Ok(())
}

fn has_known_status(check: &CheckSpec) -> bool {
    !matches!(check.status, Some(HealthStatus::Other(_)))
}

fn validate_check_allowed(
    check: &CheckSpec,
    source: RegistrationSource,
    scripts: ScriptPolicy,
) -> Result<(), LocalError> {
    if is_managed(&check.id) {
        return Err(managed());
    }
    validate_script_allowed(check, source, scripts)
}

/// Refuses checks that run commands where that is not allowed.
pub(crate) fn validate_script_allowed(
    check: &CheckSpec,
    source: RegistrationSource,
    scripts: ScriptPolicy,
) -> Result<(), LocalError> {
    if !check.args.is_empty() && check.os_service_name().is_none() && !scripts.allows(source) {
        return Err(LocalError::ScriptsDisabled(source));
    }
    Ok(())
}

/// The leader writes this check from membership. Another writer could hide a live node, or show a dead one.
fn is_managed(check_id: &CheckId) -> bool {
    check_id == SERF_HEALTH
}

fn managed() -> LocalError {
    invalid(format!("CheckID \"{SERF_HEALTH}\" is managed by the cluster"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const SECOND: Option<Duration> = Some(Duration::from_secs(1));

    fn named(change: impl FnOnce(&mut ServiceDefinition)) -> ServiceDefinition {
        let mut definition = ServiceDefinition { name: "x".into(), ..ServiceDefinition::default() };
        change(&mut definition);
        definition
    }

    fn with_check(change: impl FnOnce(&mut CheckSpec)) -> ServiceDefinition {
        let mut check = CheckSpec::default();
        change(&mut check);
        named(|definition| definition.checks = vec![check])
    }

    fn refusal(definition: &ServiceDefinition) -> String {
        service(definition, RegistrationSource::Api, ScriptPolicy::default())
            .err()
            .map_or_default(|error| error.to_string())
    }

    #[test]
    fn services_are_refused_with_consuls_texts() {
        let pair = |key: &str, value: &str| {
            let (key, value) = (key.to_owned(), value.to_owned());
            named(|it| it.meta = BTreeMap::from([(key, value)]))
        };
        let weights = |passing, warning| named(|it| it.weights = Some(Weights { passing, warning }));
        let cases = [
            (ServiceDefinition::default(), "Missing service name"),
            (named(|it| it.address = "0.0.0.0".to_owned()), "Invalid service address"),
            (named(|it| it.address = "::".to_owned()), "Invalid service address"),
            (named(|it| it.address = "[::]".to_owned()), "Invalid service address"),
            (named(|it| it.port = 80_800), "Invalid port 80800: it is 0 to 65535"),
            (weights(0, 0), "Invalid Weights: Passing must be greater than 0"),
            (weights(-1, 1), "Invalid Weights: Passing must be greater than 0"),
            (weights(1, -1), "Invalid Weights: Warning must be greater or equal than 0"),
            (weights(70_000, 0), "Invalid Weights: DNS Weight must be between 0 and 65535"),
            (
                pair("a b", "c"),
                "Invalid Service Meta: Couldn't load metadata pair ('a b', 'c'): Key contains invalid characters",
            ),
            (pair("", "c"), "Invalid Service Meta: Couldn't load metadata pair ('', 'c'): Key cannot be blank"),
            (
                pair("consul-x", "c"),
                "Invalid Service Meta: Couldn't load metadata pair ('consul-x', 'c'): Key prefix 'consul-' is reserved for internal use",
            ),
            (with_check(|_| ()), "Invalid check: TTL must be > 0 for TTL checks"),
            (with_check(|it| it.ttl = Some(Duration::ZERO)), "Invalid check: TTL must be > 0 for TTL checks"),
            (with_check(|it| it.interval = SECOND), "Invalid check: TTL must be > 0 for TTL checks"),
            (with_check(|it| it.docker_container_id = "c".to_owned()), "Invalid check: TTL must be > 0 for TTL checks"),
            (
                with_check(|it| it.http = "http://127.0.0.1:1/".to_owned()),
                "Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks",
            ),
            (
                with_check(|it| it.grpc = "127.0.0.1:1".to_owned()),
                "Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks",
            ),
            (with_check(|it| it.udp = "127.0.0.1:1".to_owned()), "Invalid check: Interval must be > 0 for UDP checks"),
            (
                with_check(|it| (it.dns, it.alias_node, it.interval) = ("x".to_owned(), "n".into(), SECOND)),
                "Invalid check: Interval cannot be set for Alias checks",
            ),
            (
                with_check(|it| (it.ttl, it.output_max_size) = (SECOND, Some(0))),
                "Invalid check: MaxOutputMaxSize must be positive",
            ),
            (
                with_check(|it| (it.ttl, it.output_max_size) = (SECOND, Some(2_000_000))),
                "Invalid check: OutputMaxSize must be at most 1048576",
            ),
            (named(|it| it.lease = Some(Duration::from_millis(999))), "Invalid lease: Lease must be at least 1s"),
            (named(|it| it.lease = Some(Duration::ZERO)), "Invalid lease: Lease must be at least 1s"),
            (named(|it| it.lease = Some(Duration::from_secs(86_401))), "Invalid lease: Lease must be at most 24h"),
            (
                named(|it| (it.lease, it.lease_deregister_after) = (SECOND, Some(Duration::ZERO))),
                "Invalid lease: LeaseDeregisterAfter must be at least 1s",
            ),
            (
                named(|it| it.lease_deregister_after = SECOND),
                "Invalid lease: LeaseDeregisterAfter cannot be set without Lease",
            ),
            (
                with_check(|it| (it.http, it.interval) = ("nothttp".to_owned(), SECOND)),
                "Invalid check: Invalid HTTP \"nothttp\": relative URL without a base",
            ),
            (
                with_check(|it| (it.tcp, it.interval) = ("nowhere".to_owned(), SECOND)),
                "Invalid check: Invalid TCP \"nowhere\": missing port in address",
            ),
            (
                with_check(|it| (it.ttl, it.interval) = (SECOND, SECOND)),
                "Invalid check: Interval and TTL cannot both be specified",
            ),
            (
                with_check(|it| (it.ttl, it.alias_service) = (SECOND, "y".into())),
                "Invalid check: TTL must be not be set for Alias checks",
            ),
            (
                with_check(|it| (it.ttl, it.status) = (SECOND, Some(HealthStatus::from("bogus")))),
                "Status for checks must 'passing', 'warning', 'critical'",
            ),
            (
                with_check(|it| (it.args, it.interval) = (vec!["true".to_owned()], SECOND)),
                "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true",
            ),
            (
                with_check(|it| (it.id, it.ttl) = ("SerfHealth".into(), SECOND)),
                "CheckID \"serfHealth\" is managed by the cluster",
            ),
        ];
        for (definition, expected) in cases {
            assert_eq!(refusal(&definition), expected, "{definition:?}");
        }
    }

    #[test]
    fn sizes_of_metadata_are_limited() {
        let many = named(|it| it.meta = (0..65).map(|n| (format!("k{n}"), String::new())).collect());
        assert_eq!(refusal(&many), "Invalid Service Meta: Node metadata cannot contain more than 64 key/value pairs");
        let long_key = named(|it| it.meta = BTreeMap::from([("k".repeat(129), String::new())]));
        assert!(refusal(&long_key).ends_with("Key is too long (limit: 128 characters)"));
        let long_value = named(|it| it.meta = BTreeMap::from([("k".to_owned(), "v".repeat(513))]));
        assert!(refusal(&long_value).ends_with("Value is too long (limit: 512 characters)"));
        let most = named(|it| it.meta = (0..64).map(|n| (format!("{n:0>128}"), "v".repeat(512))).collect());
        assert_eq!(refusal(&most), "");
    }

    #[test]
    fn definitions_that_consul_accepts_are_accepted() {
        let cases = [
            named(|_| ()),
            named(|it| it.port = -5),
            named(|it| it.id = "bad/id".into()),
            named(|it| it.address = "db.example.com".to_owned()),
            with_check(|it| it.ttl = SECOND),
            with_check(|it| (it.http, it.interval) = ("http://127.0.0.1:1".to_owned(), SECOND)),
            with_check(|it| it.alias_service = "y".into()),
            with_check(|it| (it.udp, it.interval) = ("127.0.0.1:1".to_owned(), SECOND)),
            with_check(|it| (it.h2ping, it.interval) = ("127.0.0.1:1".to_owned(), SECOND)),
            with_check(|it| {
                (it.dns, it.dns_server, it.interval) = ("example.com".to_owned(), "127.0.0.1:53".to_owned(), SECOND);
            }),
            // Of several kinds, the first in the order of `CheckSpec::kind` counts.
            with_check(|it| (it.http, it.tcp, it.interval) = ("http://a/".to_owned(), "b:1".to_owned(), SECOND)),
            with_check(|it| (it.ttl, it.timeout) = (SECOND, SECOND)),
            named(|it| it.lease = SECOND),
            with_check(|it| (it.ttl, it.status) = (SECOND, Some(HealthStatus::Warning))),
        ];
        for definition in cases {
            assert_eq!(refusal(&definition), "", "{definition:?}");
        }
    }

    #[test]
    fn scripts_are_allowed_by_where_they_come_from() {
        let script = with_check(|it| (it.args, it.interval) = (vec!["true".to_owned()], SECOND));
        let from_config = ScriptPolicy { from_config: true, from_api: false };
        assert!(service(&script, RegistrationSource::Config, from_config).is_ok());
        assert!(service(&script, RegistrationSource::Api, from_config).is_err());
        let text = service(&script, RegistrationSource::Config, ScriptPolicy::default()).unwrap_err().to_string();
        assert!(text.contains("'enable_local_script_checks'"), "{text}");
    }

    #[test]
    fn files_may_say_what_clients_may_not() {
        let declared =
            |definition: &ServiceDefinition| validate_declared_service(definition, false).map_err(|it| it.to_string());
        assert_eq!(declared(&named(|it| it.address = "0.0.0.0".to_owned())), Ok(()));
        assert_eq!(
            declared(&with_check(|it| (it.ttl, it.status) = (SECOND, Some(HealthStatus::from("unknown"))))),
            Ok(())
        );
        let check = |id: &str| CheckSpec { id: id.into(), ttl: SECOND, ..CheckSpec::default() };
        assert!(
            validate_declared_check(&check("c"), false).is_ok() && validate_declared_check(&check(""), false).is_err()
        );
        let nowhere = with_check(|it| (it.tcp, it.interval) = ("db".to_owned(), SECOND));
        assert!(refusal(&nowhere).starts_with("Invalid check: Invalid TCP"));
        assert_eq!(declared(&nowhere), Ok(()));
        assert!(usher_probe::validate(&nowhere.checks[0]).is_err());
    }

    #[test]
    fn asking_for_a_unit_is_no_script() {
        use usher_model::check::systemd_unit_command;
        let asks = |args: Vec<String>| with_check(|it| (it.args, it.interval) = (args, SECOND));
        assert_eq!(refusal(&asks(systemd_unit_command("nginx.service"))), "");
        let mut more = systemd_unit_command("nginx.service");
        more.push("sshd.service".to_owned());
        assert!(refusal(&asks(more)).starts_with("Scripts are disabled"));
    }

    #[test]
    fn checks_alone_are_refused_with_consuls_texts() {
        let spec = |change: fn(&mut CheckSpec)| {
            let mut spec = CheckSpec { name: "x".to_owned(), ttl: SECOND, ..CheckSpec::default() };
            change(&mut spec);
            spec
        };
        let cases = [
            (spec(|_| ()), ""),
            (spec(|it| it.name.clear()), "Missing check name"),
            (spec(|it| it.status = Some(HealthStatus::from("bad"))), "Bad check status"),
            (spec(|it| it.ttl = None), "Invalid check: TTL must be > 0 for TTL checks"),
            (spec(|it| it.name = "serfHealth".to_owned()), "CheckID \"serfHealth\" is managed by the cluster"),
        ];
        for (case, expected) in cases {
            let refusal = check(&case, RegistrationSource::Api, ScriptPolicy::default()).err();
            assert_eq!(refusal.map_or_default(|error| error.to_string()), expected, "{case:?}");
        }
    }
}
