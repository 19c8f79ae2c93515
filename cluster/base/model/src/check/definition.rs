//! The part of a check's definition that the catalog stores and returns.
//!
//! Its encoding is that of the first release: settings of HTTP and TCP checks and the times, and the settings that came
//! later in an object of their own.

use std::{borrow::Cow, fmt, sync::LazyLock};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeSeed, IgnoredAny, MapAccess, Visitor},
    ser::SerializeMap,
};

use super::{CHECK_SETTINGS, CheckSetting, CheckSpec};

/// Settings in this order that are always encoded.
static FIRST: LazyLock<Vec<&'static CheckSetting>> = LazyLock::new(|| {
    settings_named(&["http", "tls_server_name", "tls_skip_verify", "header", "method", "body", "tcp"])
});
/// Settings that are encoded in this order in an object `later`, if one of them or of those after them is set.
static LATER: LazyLock<Vec<&'static CheckSetting>> = LazyLock::new(|| {
    settings_named(&[
        "disable_redirects",
        "tcp_use_tls",
        "udp",
        "h2ping",
        "h2ping_use_tls",
        "grpc",
        "grpc_use_tls",
        "dns",
        "dns_server",
        "dns_type",
        "dns_expect",
    ])
});
/// All other settings in the catalog. They follow in the same object, each only if it is set.
static OTHERS: LazyLock<Vec<&'static CheckSetting>> = LazyLock::new(|| {
    let is_listed = |setting: &CheckSetting| FIRST.iter().chain(&*LATER).any(|listed| listed.name == setting.name);
    CHECK_SETTINGS.iter().filter(|setting| setting.is_in_catalog() && !is_listed(setting)).collect()
});
static UNSET: LazyLock<CheckSpec> = LazyLock::new(CheckSpec::default);

fn settings_named(names: &[&str]) -> Vec<&'static CheckSetting> {
    names.iter().filter_map(|name| find_setting(name)).collect()
}

fn find_setting(name: &str) -> Option<&'static CheckSetting> {
    CHECK_SETTINGS.iter().find(|setting| setting.name == name)
}

/// The part of a check's definition that the catalog stores and returns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CheckDefinition {
    /// Nanoseconds between runs, 0 when not given.
    pub interval_ns: i64,
    /// Nanoseconds a run may take, 0 when not given.
    pub timeout_ns: i64,
    /// Nanoseconds after which a critical instance is removed, 0 for never.
    pub deregister_critical_service_after_ns: i64,
    /// The settings that are [in the catalog](CheckSetting::is_in_catalog), if any is set. Agents keep those of their own
    /// checks, so few checks have any here.
    pub target: Option<Box<CheckSpec>>,
}

impl CheckDefinition {
    /// Reads the value of a setting; `None` is one of a later version.
    fn read_setting<'de, A: MapAccess<'de>>(
        &mut self,
        setting: Option<&CheckSetting>,
        map: &mut A,
    ) -> Result<(), A::Error> {
        let Some(setting) = setting else { return map.next_value().map(|IgnoredAny| ()) };
        let value = map.next_value_seed(setting.value_type)?;
        // Agents store no more for their checks than times: nothing is allocated for them.
        if let Some(value) = value.filter(|value| *value != setting.get(&UNSET)) {
            setting.set(self.target.get_or_insert_default(), &value);
        }
        Ok(())
    }
}

impl Serialize for CheckDefinition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let target = self.target.as_deref().unwrap_or(&UNSET);
        let has_later = self.target.is_some() && LATER.iter().chain(&*OTHERS).any(|setting| setting.is_set(target));
        let mut map = serializer.serialize_map(Some(FIRST.len() + 3 + usize::from(has_later)))?;
        for setting in &*FIRST {
            map.serialize_entry(setting.name, &setting.get(target))?;
        }
        map.serialize_entry("interval_ns", &self.interval_ns)?;
        map.serialize_entry("timeout_ns", &self.timeout_ns)?;
        map.serialize_entry("deregister_critical_service_after_ns", &self.deregister_critical_service_after_ns)?;
        if has_later {
            map.serialize_entry("later", &LaterSettings(target))?;
        }
        map.end()
    }
}

struct LaterSettings<'a>(&'a CheckSpec);

impl Serialize for LaterSettings<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let others = OTHERS.iter().filter(|setting| setting.is_set(self.0));
        let settings: Vec<_> = LATER.iter().chain(others).collect();
        serializer.collect_map(settings.into_iter().map(|setting| (setting.name, setting.get(self.0))))
    }
}

/// A name in an encoded definition.
#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "snake_case")]
enum EncodedName<'a> {
    IntervalNs,
    TimeoutNs,
    DeregisterCriticalServiceAfterNs,
    Later,
    #[serde(borrow)]
    Setting(Cow<'a, str>),
}

impl<'de> Deserialize<'de> for CheckDefinition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct DefinitionVisitor;
        impl<'de> Visitor<'de> for DefinitionVisitor {
            type Value = CheckDefinition;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("the definition of a check")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<CheckDefinition, A::Error> {
                let mut definition = CheckDefinition::default();
                // Nearly always they come in this order.
                let mut first = FIRST.iter().copied();
                while let Some(name) = map.next_key()? {
                    match name {
                        EncodedName::IntervalNs => definition.interval_ns = map.next_value()?,
                        EncodedName::TimeoutNs => definition.timeout_ns = map.next_value()?,
                        EncodedName::DeregisterCriticalServiceAfterNs => {
                            definition.deregister_critical_service_after_ns = map.next_value()?;
                        }
                        EncodedName::Later => map.next_value_seed(LaterVisitor(&mut definition))?,
                        EncodedName::Setting(name) => {
                            let next = first.next().filter(|next| next.name == name);
                            definition.read_setting(next.or_else(|| find_setting(&name)), &mut map)?;
                        }
                    }
                }
                Ok(definition)
            }
        }
        deserializer.deserialize_map(DefinitionVisitor)
    }
}

/// Reads the object `later`.
struct LaterVisitor<'a>(&'a mut CheckDefinition);

impl<'de> DeserializeSeed<'de> for LaterVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for LaterVisitor<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("settings of a check")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<Cow<'_, str>>()? {
            self.0.read_setting(find_setting(&name), &mut map)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;
    use crate::msgpack;

    /// The encoding of the first release.
    #[derive(Default, Serialize)]
    struct Released {
        http: String,
        tls_server_name: String,
        tls_skip_verify: bool,
        header: BTreeMap<String, Vec<String>>,
        method: String,
        body: String,
        tcp: String,
        interval_ns: i64,
        timeout_ns: i64,
        deregister_critical_service_after_ns: i64,
        #[serde(skip_serializing_if = "Option::is_none")]
        later: Option<ReleasedLater>,
    }

    #[derive(Default, Serialize)]
    struct ReleasedLater {
        disable_redirects: bool,
        tcp_use_tls: bool,
        udp: String,
        h2ping: String,
        h2ping_use_tls: Option<bool>,
        grpc: String,
        grpc_use_tls: bool,
        dns: String,
        dns_server: String,
        dns_type: String,
        dns_expect: Vec<String>,
    }

    fn encode(value: &impl Serialize) -> Vec<u8> {
        let mut bytes = Vec::new();
        msgpack::encode(&mut bytes, value).unwrap();
        bytes
    }

    #[test]
    fn definitions_are_encoded_as_released() {
        let headers = BTreeMap::from([("a".to_owned(), vec!["b".to_owned(), "c".to_owned()])]);
        let http = CheckSpec { http: "http://a".into(), header: headers.clone(), ..CheckSpec::default() };
        let pinged = CheckSpec {
            h2ping: "a:1".into(),
            h2ping_use_tls: Some(false),
            dns_expect: vec!["b".into()],
            tls_skip_verify: true,
            ..CheckSpec::default()
        };
        let definition = |target: Option<CheckSpec>| CheckDefinition {
            interval_ns: 10_000_000_000,
            timeout_ns: -1,
            target: target.map(Box::new),
            ..CheckDefinition::default()
        };
        let released = || Released { interval_ns: 10_000_000_000, timeout_ns: -1, ..Released::default() };
        let later = ReleasedLater {
            h2ping: "a:1".into(),
            h2ping_use_tls: Some(false),
            dns_expect: vec!["b".into()],
            ..ReleasedLater::default()
        };
        for (definition, released) in [
            (definition(None), released()),
            (definition(Some(http)), Released { http: "http://a".into(), header: headers, ..released() }),
            (definition(Some(pinged)), Released { tls_skip_verify: true, later: Some(later), ..released() }),
        ] {
            let bytes = encode(&definition);
            assert_eq!(bytes, encode(&released), "{definition:?}");
            assert_eq!(msgpack::decode::<CheckDefinition>(&bytes).unwrap(), definition);
        }
    }

    #[test]
    fn settings_of_other_versions_are_passed_over() {
        let stored = json!({"http": "http://a", "newer": ["x"], "later": {"unknown": {"a": 1}, "udp": "a:1"}});
        let definition: CheckDefinition = msgpack::decode(&encode(&stored)).unwrap();
        let target = CheckSpec { http: "http://a".into(), udp: "a:1".into(), ..CheckSpec::default() };
        assert_eq!(definition, CheckDefinition { target: Some(target.into()), ..CheckDefinition::default() });
    }
}
