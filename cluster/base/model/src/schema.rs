//! Definitions of services and checks, as in configuration files, `services register` and the HTTP API.
//!
//! ```text
//!   JSON value (from a file, HCL or a request) ─► known keys and types ─► ServiceDefinition, CheckSpec
//! ```
//!
//! Names are compared without case and underscores (`EnableTagOverride`, `enable_tag_override`). Keys of the service
//! mesh are accepted where Consul accepts them, and ignored. Pure. The registration validates the content, such as a
//! missing name or interval.

use std::{collections::BTreeMap, slice};

use crate::{
    Locality, NamedPort, ServiceAddress, Weights,
    check::{CHECK_SETTINGS, CheckSetting, CheckSpec, SettingType},
    definition::ServiceDefinition,
};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use usher_syntax::{
    duration,
    schema::{
        SchemaError,
        key::{DurationNs, KeyTable, SettingGroup, SettingKey, ValueType, enterprise, mesh, settings, used},
        normalise,
    },
};

pub use usher_syntax::schema::InputSource;

/// An invalid definition. The text names the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DefinitionError {
    /// An unknown key. Clients of the HTTP API match the text.
    #[error("json: unknown field \"{0}\"")]
    UnknownField(String),
    /// A value of the wrong type, or an invalid duration.
    #[error(transparent)]
    Value(SchemaError),
}

impl From<SchemaError> for DefinitionError {
    fn from(error: SchemaError) -> Self {
        match error {
            SchemaError::UnknownKeys(mut keys) if !keys.is_empty() => Self::UnknownField(keys.swap_remove(0).path),
            other => Self::Value(other),
        }
    }
}

/// A check in a file or a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RawCheck(CheckSpec);

impl SettingGroup for RawCheck {
    const TABLE: &'static KeyTable = &KeyTable {
        name: "RawCheck",
        any_style: true,
        effective: &CHECK_KEYS,
        ineffective: &[enterprise("namespace", ValueType::String), enterprise("partition", ValueType::String)],
    };
}

const CHECK_KEYS: [SettingKey; CHECK_SETTINGS.len()] = {
    let mut keys = [SettingKey::NONE; CHECK_SETTINGS.len()];
    let mut at = 0;
    while at < keys.len() {
        #[expect(clippy::indexing_slicing, reason = "both have the same length")]
        (keys[at] = check_key(&CHECK_SETTINGS[at]));
        at += 1;
    }
    keys
};

/// The key of a setting. Its name in the API is an alias.
const fn check_key(setting: &'static CheckSetting) -> SettingKey {
    SettingKey {
        name: setting.name,
        aliases: slice::from_ref(&setting.api_name),
        value_type: match setting.value_type {
            SettingType::Flag => ValueType::Bool,
            SettingType::Number => ValueType::Int,
            SettingType::Text | SettingType::Status => ValueType::String,
            SettingType::List => ValueType::StringList,
            SettingType::ListMap => ValueType::StringListMap,
            SettingType::Duration => ValueType::Duration,
        },
        default_text: setting.default,
        help: setting.help,
        ..SettingKey::NONE
    }
}

settings! {
    /// The keys of a service.
    pub struct RawService {
        any_style: true,
        ineffective: &[
            enterprise("namespace", ValueType::String),
            enterprise("partition", ValueType::String),
            mesh("kind", ValueType::String),
            mesh("proxy", ValueType::Any),
            mesh("connect", ValueType::Any),
        ],
    }
    name: String { help: "Name of the service. Required." }
    id: String { default_text: "the name", help: "ID of the instance, unique on this agent." }
    address: String { default_text: "the node's", help: "IP address or host name of the instance." }
    port: i64 { default: "0", help: "Port of the instance." }
    ports: Vec<RawPort> { help: "Named ports. DNS returns the default one." }
    tags: Vec<String> { help: "Tags by which instances are selected." }
    meta: BTreeMap<String, String> { help: "Metadata of the instance." }
    weights: Option<RawWeights> {}
    priority: Option<i64> { default_text: "`1`",
        help: "Tier, 0 to 65535. DNS returns it only while no lower tier has a healthy instance." }
    draining: bool { help: "Mark the instance as ending soon. DNS returns it with weight 0 and a TTL of at most 1 s." }
    tagged_addresses: BTreeMap<String, ServiceAddress> { help: "Additional addresses by purpose, such as `lan_ipv6`." }
    socket_path: String { help: "Unix socket of the instance. It is returned to clients, but not used here." }
    locality: RawLocality {}
    enable_tag_override: bool { help: "Allow others to change the tags in the catalog." }
    checks: Vec<RawCheck> { help: "[Checks](#checks) of the service. `service.check` is a single one." }
    lease: DurationNs { help: "DNS returns the instance only while it is renewed within this time." }
    lease_deregister_after: DurationNs { default_text: "three leases",
        help: "Time after the end of a lease at which the instance is removed." }
    token: String { help: "Token with which the service is registered in the catalog." }
    check: Option<RawCheck> {}
}

settings! {
    /// The location of a service.
    pub struct RawLocality { any_style: true }
    region: String { help: "Region of the instance. It is returned to clients, but not used here." }
    zone: String { help: "Zone of the instance. It is returned to clients, but not used here." }
}

settings! {
    /// A named port.
    pub struct RawPort { any_style: true }
    name: String { help: "Name by which the port is queried." }
    port: i64 { help: "Port number." }
    default: bool { default_text: "the first", help: "Whether DNS returns this port." }
}

settings! {
    /// SRV weights.
    pub struct RawWeights { any_style: true }
    passing: Option<i64> { default_text: "`1`", help: "SRV weight while all checks pass." }
    warning: Option<i64> { default_text: "`1`", help: "SRV weight while a check has a warning." }
}

/// Parses a service definition. `check` and `checks` may both be given.
pub fn service_from_json(value: &Value, source: InputSource) -> Result<ServiceDefinition, DefinitionError> {
    let normalised = normalise(value, RawService::TABLE, source)?;
    Ok(service_from_normalised(normalised.value, source))
}

/// Parses a check definition.
pub fn check_from_json(value: &Value, source: InputSource) -> Result<CheckSpec, DefinitionError> {
    let normalised = normalise(value, RawCheck::TABLE, source)?;
    Ok(check_from_normalised(&normalised.value))
}

/// Converts an object that was normalised by the table of [`RawService`].
pub fn service_from_normalised(object: Map<String, Value>, source: InputSource) -> ServiceDefinition {
    // The table has checked the types, so this cannot fail.
    let raw: RawService = serde_json::from_value(Value::Object(object)).unwrap_or_default();
    raw.into_definition(source)
}

impl From<RawPort> for NamedPort {
    fn from(RawPort { name, port, default }: RawPort) -> Self {
        Self { name, port, default }
    }
}

/// Converts an object that was normalised by the table of [`RawCheck`].
pub fn check_from_normalised(object: &Map<String, Value>) -> CheckSpec {
    CheckSpec::from_settings(|setting| object.get(setting.name).cloned().unwrap_or_default())
}

impl RawService {
    /// Converts the keys to a definition.
    pub fn into_definition(self, source: InputSource) -> ServiceDefinition {
        let mut checks: Vec<CheckSpec> = self.checks.into_iter().map(CheckSpec::from).collect();
        // As in Consul, `check` comes last in files and first in requests. An empty one is dropped.
        if let Some(check) = self.check.map(CheckSpec::from).filter(|check| *check != CheckSpec::default()) {
            let index = if source == InputSource::File { checks.len() } else { 0 };
            checks.insert(index, check);
        }
        let (port, ports) = NamedPort::normalise(self.port, self.ports.into_iter().map(NamedPort::from).collect());
        ServiceDefinition {
            id: self.id,
            name: self.name,
            tags: self.tags,
            address: self.address,
            tagged_addresses: self.tagged_addresses,
            meta: self.meta,
            port,
            ports,
            weights: self.weights.map(|weights| weights.resolve(source)),
            priority: self.priority,
            draining: self.draining,
            locality: Locality {
                socket_path: self.socket_path,
                region: self.locality.region,
                zone: self.locality.zone,
            }
            .non_empty(),
            enable_tag_override: self.enable_tag_override,
            checks,
            token: self.token,
            lease: self.lease.non_zero(),
            lease_deregister_after: self.lease_deregister_after.non_zero(),
        }
    }
}

impl RawWeights {
    /// As in Consul, a missing weight is 1 in a file and 0 in a request.
    fn resolve(&self, source: InputSource) -> Weights {
        let missing = match source {
            InputSource::File => 1,
            InputSource::Api => 0,
        };
        Weights { passing: self.passing.unwrap_or(missing), warning: self.warning.unwrap_or(missing) }
    }
}

/// An object that was normalised by the table.
impl<'de> Deserialize<'de> for RawCheck {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Map::deserialize(deserializer).map(|object| Self(check_from_normalised(&object)))
    }
}

impl From<RawCheck> for CheckSpec {
    fn from(raw: RawCheck) -> Self {
        raw.0
    }
}

/// Converts a check to a request: the settings that are set, by their names in the API. So the agent applies its own
/// defaults, and an older one gets no settings that it does not know.
pub fn check_to_json(spec: &CheckSpec) -> Map<String, Value> {
    let value = |setting: &CheckSetting, value: Value| match (setting.value_type, value.as_i64()) {
        (SettingType::Duration, Some(nanoseconds)) => duration::format(duration::from_nanos(nanoseconds)).into(),
        _ => value,
    };
    spec.settings().map(|(setting, json)| (setting.api_name.to_owned(), value(setting, json))).collect()
}

impl SettingGroup for ServiceAddress {
    const TABLE: &'static KeyTable = &KeyTable {
        name: "ServiceAddress",
        any_style: true,
        effective: &[
            used("address", ValueType::String, "Address for this purpose."),
            used("port", ValueType::Int, "Port for this purpose."),
        ],
        ineffective: &[],
    };
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use usher_syntax::schema::key::{KeyEffect, KeyTable, SettingKey};

    fn service(value: Value, source: InputSource) -> ServiceDefinition {
        service_from_json(&value, source).unwrap()
    }

    /// A value of the type that differs from the default.
    fn sample(kind: ValueType) -> Value {
        match kind {
            ValueType::Bool => json!(true),
            ValueType::Int => json!(7),
            ValueType::Float => json!(1.5),
            ValueType::String | ValueType::Any => json!("passing"),
            ValueType::Duration => json!("7s"),
            ValueType::StringList | ValueType::StringOrList => json!(["t"]),
            ValueType::StringMap => json!({"k": "v"}),
            ValueType::StringListMap => json!({"k": ["v"]}),
            ValueType::DurationMap => json!({"k": "7s"}),
            ValueType::Object(table) => full(table),
            ValueType::ObjectList(table) => json!([full(table)]),
            ValueType::ObjectMap(table) => json!({"k": full(table)}),
        }
    }

    /// A sample for a key. Keys of Consul Enterprise accept `default` alone.
    fn given(key: &SettingKey) -> Value {
        if key.effect == KeyEffect::Enterprise { json!("default") } else { sample(key.value_type) }
    }

    fn full(table: &KeyTable) -> Value {
        table.keys().map(|key| (key.name.to_owned(), given(key))).collect::<Map<_, _>>().into()
    }

    #[test]
    fn every_used_key_of_a_check_reaches_the_definition() {
        for key in RawCheck::TABLE.keys() {
            let spec = check_from_json(&json!({ key.name: given(key) }), InputSource::Api).unwrap();
            assert_eq!(spec != CheckSpec::default(), key.effect == KeyEffect::Used, "{}", key.name);
        }
    }

    #[test]
    fn every_used_key_of_a_service_reaches_the_definition() {
        for key in RawService::TABLE.keys() {
            let definition = service(json!({ key.name: given(key) }), InputSource::Api);
            let changed = definition != ServiceDefinition::default();
            assert_eq!(changed, key.effect == KeyEffect::Used, "{}", key.name);
        }
    }

    #[test]
    fn a_service_of_several_ports_has_the_default_one() {
        let port = |ports: Value| service(json!({"name": "web", "ports": ports}), InputSource::File).port;
        let http = json!({"name": "http", "port": 80});
        assert_eq!(port(json!([http, {"name": "admin", "port": 81, "default": true}])), 81);
        assert_eq!((port(json!([http])), port(json!([]))), (80, 0));
    }

    #[test]
    fn names_in_any_style() {
        let expected = service(
            json!({"name": "web", "enable_tag_override": true, "check": {"deregister_critical_service_after": "1m", "ttl": "5s"}}),
            InputSource::Api,
        );
        for value in [
            json!({"Name": "web", "EnableTagOverride": true, "Check": {"DeregisterCriticalServiceAfter": "1m", "TTL": "5s"}}),
            json!({"NAME": "web", "enabletagoverride": true, "check": {"deregistercriticalserviceafter": "60s", "Ttl": 5_000_000_000i64}}),
        ] {
            assert_eq!(service(value, InputSource::Api), expected);
        }
        assert_eq!(check_from_json(&json!({"CheckID": "a"}), InputSource::Api).unwrap().id, "a");
        assert_eq!(check_from_json(&json!({"ScriptArgs": ["a"]}), InputSource::Api).unwrap().args, ["a"]);
        assert!(check_from_json(&json!({"TLSSkipVerify": true}), InputSource::Api).unwrap().tls_skip_verify);
    }

    #[test]
    fn errors_name_the_key() {
        let table = [
            (json!({"name": "x", "chek": {}}), "json: unknown field \"chek\""),
            (json!({"name": "x", "check": {"bogus": 1}}), "json: unknown field \"check.bogus\""),
            (json!({"name": 5}), "'name' expected a string, got a number"),
            (json!({"name": "x", "port": "80"}), "'port' expected a whole number, got a string"),
            (json!({"name": "x", "port": 80.5}), "'port' expected a whole number, got a number"),
            (json!({"name": "x", "tags": "a"}), "'tags' expected a list of strings, got a string"),
            (json!({"name": "x", "tags": ["a", 1]}), "'tags[1]' expected a string, got a number"),
            (json!({"name": "x", "meta": {"a": 1}}), "'meta[a]' expected a string, got a number"),
            (json!({"checks": [{"ttl": "x"}]}), "checks[0].ttl: invalid duration: time: invalid duration \"x\""),
            (json!([]), "'the top level' expected a map, got a list"),
            (json!("x"), "'the top level' expected a map, got a string"),
            (json!(null), "'the top level' expected a map, got null"),
        ];
        for (value, expected) in table {
            let error = service_from_json(&value, InputSource::Api).unwrap_err();
            assert_eq!(error.to_string(), expected, "{value}");
        }
    }

    #[test]
    fn files_and_requests_differ_where_consul_does() {
        let wrapped = json!({"name": ["web"], "weights": [{"passing": 5}], "check": [{"ttl": "5s"}]});
        let definition = service(wrapped.clone(), InputSource::File);
        assert_eq!(definition.weights, Some(Weights { passing: 5, warning: 1 }));
        assert_eq!(definition.checks[0].ttl, Some(Duration::from_secs(5)));
        assert!(service_from_json(&wrapped, InputSource::Api).is_err());
        assert_eq!(
            service(json!({"weights": {"passing": 5}}), InputSource::Api).weights,
            Some(Weights { passing: 5, warning: 0 })
        );
        assert!(check_from_json(&json!({"ttl": 5}), InputSource::File).is_err());
        assert!(service_from_json(&json!({"check": [{"ttl": "5s"}, {"ttl": "6s"}]}), InputSource::File).is_err());
    }

    #[test]
    fn an_empty_check_is_none_and_a_single_one_comes_first() {
        assert!(service(json!({"check": {}}), InputSource::Api).checks.is_empty());
        let both = service(json!({"checks": [{"name": "b"}], "check": {"name": "a"}}), InputSource::Api);
        let names: Vec<&str> = both.checks.iter().map(|check| check.name.as_str()).collect();
        assert_eq!(names, ["a", "b"]);
    }

    #[test]
    fn mesh_keys_are_passed_over() {
        let definition = service(
            json!({"name": "x", "Kind": "connect-proxy", "Proxy": {"a": 1}, "Connect": {"Native": true}, "port": null}),
            InputSource::Api,
        );
        assert_eq!(definition, ServiceDefinition { name: "x".into(), ..ServiceDefinition::default() });
    }

    #[test]
    fn a_negative_time_is_kept_as_nothing_so_that_it_can_be_refused() {
        assert_eq!(check_from_json(&json!({"ttl": "-5s"}), InputSource::Api).unwrap().ttl, Some(Duration::ZERO));
        assert_eq!(check_from_json(&json!({"ttl": 0}), InputSource::Api).unwrap().ttl, None);
        let check = |size: i64| check_from_json(&json!({"OutputMaxSize": size}), InputSource::Api).unwrap();
        assert_eq!([-1, 0, 5].map(|size| check(size).output_max_size), [Some(0), None, Some(5)]);
        let harmless = json!({"Timeout": "-1s", "DeregisterCriticalServiceAfter": -5});
        assert_eq!(check_from_json(&harmless, InputSource::Api).unwrap(), CheckSpec::default());
    }
}
