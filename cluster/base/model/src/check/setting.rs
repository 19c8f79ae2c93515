//! A setting of a check: its names and type, and how it is read from a check and written to one as JSON.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Deserializer, de::DeserializeSeed};
use serde_json::{Value, json};
use usher_syntax::schema::key::ValueType;

use super::{CheckKind, CheckSpec, HealthStatus};
use crate::{CheckId, NodeName, ServiceId};

/// A setting of a check.
#[derive(Debug)]
pub struct CheckSetting {
    /// Name in files and in stored data. Flags have it with dashes.
    pub name: &'static str,
    /// Name in the HTTP API and in Consul's data.
    pub api_name: &'static str,
    pub value_type: SettingType,
    pub applies_to: AppliesTo,
    /// Whose `HOST:PORT` it is, if it is an address.
    pub address_of: Option<AddressOf>,
    /// The default in Markdown; empty for an empty value and `false`.
    pub default: &'static str,
    pub help: &'static str,
    pub(super) get: fn(&CheckSpec) -> Value,
    pub(super) set: fn(&mut CheckSpec, &Value),
    pub(super) is_set: fn(&CheckSpec) -> bool,
}

/// The checks that have a setting.
#[derive(Clone, Copy, Debug)]
pub enum AppliesTo {
    Every,
    /// Those that the agent runs at each interval.
    Polled,
    /// Those of certain kinds.
    Of(&'static [CheckKind]),
}

/// The server at the address in a setting. An address without a host gets that of the check's service in either case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressOf {
    /// The service that is checked, so flags and labels of containers can leave out its port, too.
    Service,
    /// A server that is asked about something.
    Resolver,
}

/// The type of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingType {
    /// `true` or `false`.
    Flag,
    /// An integer that is not negative.
    Number,
    Text,
    /// `passing`, `warning` or `critical`.
    Status,
    List,
    ListMap,
    /// A duration: nanoseconds in JSON values.
    Duration,
}

impl SettingType {
    /// Its type in files and requests.
    pub const fn in_files(self) -> ValueType {
        match self {
            Self::Flag => ValueType::Bool,
            Self::Number => ValueType::Int,
            Self::Text | Self::Status => ValueType::String,
            Self::List => ValueType::StringList,
            Self::ListMap => ValueType::StringListMap,
            Self::Duration => ValueType::Duration,
        }
    }
}

impl CheckSetting {
    /// Its JSON value.
    pub fn get(&self, spec: &CheckSpec) -> Value {
        (self.get)(spec)
    }

    /// Sets it to a JSON value.
    pub fn set(&self, spec: &mut CheckSpec, value: &Value) {
        (self.set)(spec, value);
    }

    /// Whether it differs from its default.
    pub fn is_set(&self, spec: &CheckSpec) -> bool {
        (self.is_set)(spec)
    }

    /// Whether checks of this kind have it.
    pub fn applies_to(&self, kind: CheckKind) -> bool {
        match self.applies_to {
            AppliesTo::Every => true,
            AppliesTo::Polled => kind.is_polled(),
            AppliesTo::Of(kinds) => kinds.contains(&kind),
        }
    }

    /// Whether it alone makes a check of one kind.
    pub fn is_target(&self) -> bool {
        CheckKind::ALL.iter().any(|kind| kind.targets().contains(&self.name))
    }

    /// Whether it says how to run checks that the catalog has the definition of.
    pub fn is_in_catalog(&self) -> bool {
        matches!(self.applies_to, AppliesTo::Of(kinds) if kinds.iter().any(|kind| kind.is_in_catalog()))
    }
}

/// Reads a value of this type from stored data, which has no other way to tell types apart. `None` if it is empty.
impl<'de> DeserializeSeed<'de> for SettingType {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<Value>, D::Error> {
        Ok(match self {
            Self::Flag => Option::<bool>::deserialize(deserializer)?.map(Value::from),
            Self::Number | Self::Duration => Some(i64::deserialize(deserializer)?.into()),
            Self::Text | Self::Status => {
                let text = String::deserialize(deserializer)?;
                (!text.is_empty()).then(|| text.into())
            }
            Self::List => {
                let list = Vec::<String>::deserialize(deserializer)?;
                (!list.is_empty()).then(|| list.into())
            }
            Self::ListMap => {
                let map = BTreeMap::<String, Vec<String>>::deserialize(deserializer)?;
                (!map.is_empty()).then(|| map.into_iter().collect())
            }
        })
    }
}

/// A type that a field of [`CheckSpec`] can have.
pub(super) trait SettingField: Default + PartialEq {
    /// Type of the JSON value.
    const TYPE: SettingType;

    fn to_json(&self) -> Value;

    /// Converts a value. One of another type gives the default.
    fn from_json(value: &Value) -> Self;

    fn is_set(&self) -> bool {
        *self != Self::default()
    }
}

macro_rules! setting_fields {
    ($($type:ty: $value_type:ident, $to_json:expr, $from_json:expr;)*) => {
        $(impl SettingField for $type {
            const TYPE: SettingType = SettingType::$value_type;

            fn to_json(&self) -> Value {
                let to_json: fn(&Self) -> Value = $to_json;
                to_json(self)
            }

            fn from_json(value: &Value) -> Self {
                let from_json: fn(&Value) -> Option<Self> = $from_json;
                from_json(value).unwrap_or_default()
            }
        })*
    };
}

setting_fields! {
    bool: Flag, |flag| (*flag).into(), Value::as_bool;
    Option<bool>: Flag, |flag| json!(flag), |value| Some(value.as_bool());
    u32: Number, |number| json!(number), |value| value.as_i64().map(to_u32);
    // A negative number becomes zero instead of `None`, so that the registration can refuse it.
    Option<u32>: Number, |number| json!(number), |value| Some(value.as_i64().filter(|it| *it != 0).map(to_u32));
    String: Text, |text| text.as_str().into(), |value| value.as_str().map(str::to_owned);
    CheckId: Text, |name| json!(name), |value| value.as_str().map(Self::from);
    NodeName: Text, |name| json!(name), |value| value.as_str().map(Self::from);
    ServiceId: Text, |name| json!(name), |value| value.as_str().map(Self::from);
    Option<HealthStatus>: Status, |status| json!(status),
        |value| Some(value.as_str().filter(|text| !text.is_empty()).map(HealthStatus::from));
    Vec<String>: List, |list| json!(list), |value| Vec::deserialize(value).ok();
    BTreeMap<String, Vec<String>>: ListMap, |map| map.clone().into_iter().collect(),
        |value| BTreeMap::deserialize(value).ok();
    // Like a negative number.
    Option<Duration>: Duration, |time| json!(time.map(|time| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX))),
        |value| Some(value.as_i64().filter(|it| *it != 0).map(to_duration));
}

fn to_u32(number: i64) -> u32 {
    u32::try_from(number.max(0)).unwrap_or(u32::MAX)
}

fn to_duration(nanoseconds: i64) -> Duration {
    Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or_default())
}

/// Declares [`CheckKind`], [`CheckSpec`] with a field for each setting, and the list of settings.
macro_rules! check_settings {
    (@address_of) => { None };
    (@address_of $owner:ident) => { Some(AddressOf::$owner) };
    (
        kinds { $($(#[doc = $about:literal])+ $kind:ident = $kind_name:literal if $($target:ident),+;)+ }
        settings { $(
            $(#[doc = $help:literal])+
            $(#[serde($serde:ident)])?
            $name:ident: $type:ty = $api_name:literal, $applies_to:expr
                $(, address_of: $owner:ident)? $(, default: $default:literal)?;
        )+ }
    ) => {
        /// A kind of health check.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum CheckKind { $($(#[doc = $about])+ $kind,)+ }

        impl CheckKind {
            /// All kinds. Of several that a check has, the first counts.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// Name in the catalog.
            pub fn name(self) -> &'static str {
                match self { $(Self::$kind => $kind_name,)+ }
            }

            /// The settings of which one is enough to select the kind, by name.
            pub fn targets(self) -> &'static [&'static str] {
                match self { $(Self::$kind => &[$(stringify!($target)),+],)+ }
            }

            fn is_set(self, spec: &CheckSpec) -> bool {
                match self { $(Self::$kind => $(spec.$target.is_set())||+,)+ }
            }
        }

        /// A check as declared.
        #[derive(Clone, Debug, Default, Eq, Hash, Serialize, Deserialize)]
        #[allow(clippy::derived_hash_with_manual_eq, reason = "equality only adds the case of names")]
        #[serde(default)]
        pub struct CheckSpec { $($(#[doc = $help])+ $(#[serde($serde)])? pub $name: $type,)+ }

        impl CheckSpec {
            /// The settings that are addresses, whether they are set or not.
            pub fn addresses(&self) -> impl Iterator<Item = (AddressOf, &str)> {
                [$($((AddressOf::$owner, self.$name.as_str()),)?)+].into_iter()
            }

            /// The addresses of the checked service itself.
            pub fn service_addresses_mut(&mut self) -> impl Iterator<Item = &mut String> {
                self.addresses_mut().filter(|(owner, _)| *owner == AddressOf::Service).map(|(_, address)| address)
            }

            pub fn addresses_mut(&mut self) -> impl Iterator<Item = (AddressOf, &mut String)> {
                [$($((AddressOf::$owner, &mut self.$name),)?)+].into_iter()
            }
        }

        /// Compares names with their case.
        impl PartialEq for CheckSpec {
            fn eq(&self, other: &Self) -> bool {
                self.id.is_spelled(&other.id)
                    && self.service_id.is_spelled(&other.service_id)
                    && self.alias_node.is_spelled(&other.alias_node)
                    && self.alias_service.is_spelled(&other.alias_service)
                    $(&& self.$name == other.$name)+
            }
        }

        /// All settings of a check.
        pub const CHECK_SETTINGS: &[CheckSetting] = &[$(CheckSetting {
            name: stringify!($name),
            api_name: $api_name,
            value_type: <$type as SettingField>::TYPE,
            applies_to: $applies_to,
            address_of: check_settings!(@address_of $($owner)?),
            default: concat!($($default)?),
            help: concat!($($help),+).trim_ascii(),
            get: |spec| spec.$name.to_json(),
            set: |spec, value| spec.$name = SettingField::from_json(value),
            is_set: |spec| spec.$name.is_set(),
        }),+];
    };
}
pub(super) use check_settings;
