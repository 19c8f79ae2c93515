//! Definitions of services and checks, as in configuration files, `services register` and the HTTP API.
//!
//! ```text
//!   JSON value (from a file, HCL or a request) ─► known keys and types ─► ServiceDefinition, CheckSpec
//! ```
//!
//! Names are compared without case and underscores (`EnableTagOverride`, `enable_tag_override`). Keys of the service
//! mesh are accepted where Consul accepts them, and ignored. Pure. The registration validates the content, such as a
//! missing name or interval.

use std::slice;

use serde::Deserialize;
use serde_json::{Map, Value};
pub use usher_syntax::schema::InputSource;
use usher_syntax::{
    duration,
    schema::{
        SchemaError,
        key::{DurationNs, KeyTable, SettingGroup, SettingKey, ValueType, enterprise, ignored, mesh, used},
        normalise,
    },
};

use crate::{
    ServiceDefinition,
    check::{CHECK_SETTINGS, CheckSetting, CheckSpec, SettingType},
    service::{SERVICE_FIELDS, ServiceField},
};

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

/// The keys of a check in a file or a request. [`check_from_normalised`] reads their values.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct RawCheck {}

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
        value_type: setting.value_type.in_files(),
        default_text: setting.default,
        help: setting.help,
        ..SettingKey::NONE
    }
}

/// The keys of a service in a file or a request. [`service_from_normalised`] reads their values.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct RawService {}

impl SettingGroup for RawService {
    const TABLE: &'static KeyTable = &KeyTable {
        name: "RawService",
        any_style: true,
        effective: &SERVICE_KEYS,
        ineffective: &[
            enterprise("namespace", ValueType::String),
            enterprise("partition", ValueType::String),
            // Scripts send back what they have read from the agent.
            ignored("datacenter", ValueType::String),
            mesh("kind", ValueType::String),
            mesh("proxy", ValueType::Any),
            mesh("connect", ValueType::Any),
        ],
    };
}

/// The keys that only a definition has.
const DEFINITION_KEYS: [SettingKey; 5] = [
    used(
        "checks",
        ValueType::ObjectList(RawCheck::TABLE),
        "[Checks](configuration.md#checks) of the service. `service.check` is a single one.",
    ),
    used("lease", ValueType::Duration, "DNS returns the instance only while its lease is renewed within this time."),
    SettingKey {
        default_text: "three leases",
        ..used(
            "lease_deregister_after",
            ValueType::Duration,
            "Delay between the expiry of the lease and the deregistration of the instance.",
        )
    },
    used("token", ValueType::String, "Token with which the service is registered in the catalog."),
    used("check", ValueType::Object(RawCheck::TABLE), ""),
];

#[expect(clippy::indexing_slicing, reason = "the length is the sum of both")]
const SERVICE_KEYS: [SettingKey; SERVICE_FIELDS.len() + DEFINITION_KEYS.len()] = {
    let mut keys = [SettingKey::NONE; SERVICE_FIELDS.len() + DEFINITION_KEYS.len()];
    let mut at = 0;
    while at < keys.len() {
        keys[at] =
            if at < SERVICE_FIELDS.len() { SERVICE_FIELDS[at].key } else { DEFINITION_KEYS[at - SERVICE_FIELDS.len()] };
        at += 1;
    }
    keys
};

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
pub fn service_from_normalised(mut object: Map<String, Value>, source: InputSource) -> ServiceDefinition {
    // As in Consul, a missing weight is 1 in a file and 0 in a request.
    if let (InputSource::File, Some(Value::Object(weights))) = (source, object.get_mut("weights")) {
        ["passing", "warning"].into_iter().for_each(|name| _ = weights.entry(name).or_insert(1.into()));
    }
    let mut take = |name: &str| object.remove(name).unwrap_or_default();
    let mut definition = ServiceDefinition::from_fields(|field| take(field.key.name));
    let check = |value: &Value| value.as_object().map(check_from_normalised);
    definition.checks = take("checks").as_array().into_iter().flatten().filter_map(check).collect();
    // As in Consul, `check` comes last in files and first in requests. An empty one is dropped.
    if let Some(single) = check(&take("check")).filter(|check| *check != CheckSpec::default()) {
        definition.checks.insert(if source == InputSource::File { definition.checks.len() } else { 0 }, single);
    }
    definition.checks.shrink_to_fit();
    definition.token = take("token").as_str().unwrap_or_default().to_owned();
    [definition.lease, definition.lease_deregister_after] =
        ["lease", "lease_deregister_after"].map(|name| DurationNs(take(name).as_i64()?).non_zero());
    definition
}

/// Converts a definition to a request, as [`check_to_json`] does.
pub fn service_to_json(definition: &ServiceDefinition) -> Value {
    let ServiceDefinition { checks, token, lease, lease_deregister_after, .. } = definition;
    let name = |field: &ServiceField| if field.key.name == "name" { "Name" } else { field.api_name };
    let others = [
        ("Token", (!token.is_empty()).then(|| token.as_str().into())),
        ("Lease", lease.map(|time| duration::format(time).into())),
        ("LeaseDeregisterAfter", lease_deregister_after.map(|time| duration::format(time).into())),
        ("Checks", (!checks.is_empty()).then(|| checks.iter().map(check_to_json).collect())),
    ];
    let others = others.into_iter().filter_map(|(name, value)| Some((name, value?)));
    definition.fields().map(|(field, value)| (name(field), value)).chain(others).collect()
}

/// Converts an object that was normalised by the table of [`RawCheck`].
pub fn check_from_normalised(object: &Map<String, Value>) -> CheckSpec {
    CheckSpec::from_settings(|setting| object.get(setting.name).cloned().unwrap_or_default())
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;
    use usher_syntax::schema::key::{KeyEffect, KeyTable, SettingKey};

    use super::*;
    use crate::Weights;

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
        let repeated = json!({"check": [{"ttl": "5s"}, {"ttl": "6s"}]});
        assert!(service_from_json(&repeated, InputSource::Api).is_err());
        assert_eq!(service(repeated, InputSource::File).checks.len(), 2);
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

    // The reader that the agent uses for requests must return the same definition.
    #[test]
    fn the_agent_reads_the_same_definition() {
        let given = json!({
            "ID": "w", "Name": "web", "Tags": ["a"], "Address": "h", "Port": 80, "Meta": {"k": "v"},
            "TaggedAddresses": {"lan": {"Address": "1.1.1.1", "Port": 4}},
            "Weights": {"Passing": 2, "Warning": 3}, "EnableTagOverride": true, "Token": "t",
            "Checks": [
                {"TTL": "1h30m0s", "Status": "passing", "Notes": "n"},
                {"CheckID": "c", "Name": "n", "HTTP": "http://x", "Header": {"a": ["b", "c"]}, "Method": "POST", "Body": "b",
                 "Interval": "10s", "Timeout": "1.5s", "DeregisterCriticalServiceAfter": "1m0s", "TLSSkipVerify": true,
                 "TLSServerName": "s", "SuccessBeforePassing": 2, "FailuresBeforeCritical": 3, "OutputMaxSize": 9},
                {"TCP": "x:1", "Interval": "5s"},
                {"GRPC": "x:1", "GRPCUseTLS": true, "Interval": "5s"},
                {"ScriptArgs": ["a", "b"], "DockerContainerID": "d", "Shell": "/bin/sh", "Interval": "5s"},
                {"AliasNode": "n", "AliasService": "s"},
            ],
        });
        let definition = service_from_json(&given, InputSource::Api).unwrap();
        let sent = service_to_json(&definition);
        assert_eq!(service_from_json(&sent, InputSource::Api).unwrap(), definition);
        assert_eq!(sent, given);
    }

    #[test]
    fn unset_fields_are_not_sent() {
        let service = ServiceDefinition { name: "web".into(), ..ServiceDefinition::default() };
        assert_eq!(service_to_json(&service), json!({"Name": "web"}));
    }
}
