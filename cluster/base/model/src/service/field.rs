//! A field of a service: its names and type, and how it is read from JSON and written as JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use usher_syntax::{
    schema::key::{KeyTable, SettingKey, ValueType, used},
    values::{go_bool, go_int},
};

use super::{Locality, NamedPort, Service, ServiceAddress, ServiceDefinition, Weights};
use crate::{ServiceId, ServiceName};

pub struct ServiceField {
    /// Its key in files. Flags have the name with dashes.
    pub key: SettingKey,
    /// Name in the HTTP API and in Consul's data.
    pub api_name: &'static str,
    pub presence: FieldPresence,
    pub(super) declared: fn(&ServiceDefinition) -> Option<Value>,
    pub(super) registered: fn(&Service) -> Option<Value>,
    pub(super) set: fn(&mut ServiceDefinition, &Value),
}

/// When replies have a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldPresence {
    /// It is one of Consul 1.8, which decides its place and its empty value in each reply, and its hash.
    Always,
    IfSet,
}

impl ServiceField {
    /// Whether flags and labels of containers set it by its name, with a single word.
    pub fn is_simple_option(&self) -> bool {
        self.presence == FieldPresence::IfSet
            && matches!(self.key.value_type, ValueType::Bool | ValueType::Int | ValueType::String)
    }

    /// Parses the value of such an option.
    pub fn parse(&self, text: &str) -> Option<Value> {
        match self.key.value_type {
            ValueType::Bool => go_bool(text).map(Value::from),
            ValueType::Int => go_int(text).ok().map(Value::from),
            _ => Some(text.into()),
        }
    }
}

/// A type that a field of [`Service`] can have.
pub trait FieldValue: Sized {
    /// Its type in a definition, which may be invalid.
    type Declared;
    const TYPE: ValueType;

    fn to_declared(&self) -> Self::Declared;
    fn from_declared(declared: &Self::Declared) -> Self;
    /// Its value in the API; `None` if it is not set.
    fn to_json(declared: &Self::Declared) -> Option<Value>;
    /// Sets it to a value of the API or of a file.
    fn set(declared: &mut Self::Declared, value: &Value);
}

pub(super) fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// For types that are the same in a definition.
macro_rules! field_values {
    ($($type:ty: $value_type:expr, $to_json:expr, $from_json:expr;)*) => {
        $(impl FieldValue for $type {
            type Declared = Self;
            const TYPE: ValueType = $value_type;

            fn to_declared(&self) -> Self {
                self.clone()
            }

            fn from_declared(declared: &Self) -> Self {
                declared.clone()
            }

            fn to_json(declared: &Self) -> Option<Value> {
                let to_json: fn(&Self) -> Value = $to_json;
                (!is_unset(declared)).then(|| to_json(declared))
            }

            fn set(declared: &mut Self, value: &Value) {
                let from_json: fn(&Value) -> Option<Self> = $from_json;
                *declared = from_json(value).unwrap_or_default();
            }
        })*
    };
}

field_values! {
    bool: ValueType::Bool, |flag| json!(flag), Value::as_bool;
    i64: ValueType::Int, |number| json!(number), Value::as_i64;
    String: ValueType::String, |text| json!(text), |value| Some(text(value));
    ServiceId: ValueType::String, |name| json!(name), |value| value.as_str().map(Self::from);
    ServiceName: ValueType::String, |name| json!(name), |value| value.as_str().map(Self::from);
    Vec<String>: ValueType::StringList, |list| json!(list), |value| Some(value.as_array()?.iter().map(text).collect());
    BTreeMap<String, String>: ValueType::StringMap, |map| json!(map), |value| map(value, text);
    BTreeMap<String, ServiceAddress>: ValueType::ObjectMap(ADDRESS),
        |map| map.iter().map(|(tag, it)| (tag.clone(), json!({"Address": it.address, "Port": it.port}))).collect(),
        |value| map(value, |it| ServiceAddress { address: text(part(it, "address")), port: number(part(it, "port")) });
    Vec<NamedPort>: ValueType::ObjectList(PORT),
        |ports| ports.iter().map(|it| json!({"Name": it.name, "Port": it.port, "Default": it.default})).collect(),
        |value| Some(value.as_array()?.iter().map(named_port).collect());
}

impl FieldValue for Weights {
    type Declared = Option<Self>;
    const TYPE: ValueType = ValueType::Object(WEIGHTS);

    fn to_declared(&self) -> Option<Self> {
        Some(*self)
    }

    fn from_declared(declared: &Option<Self>) -> Self {
        declared.unwrap_or_default()
    }

    fn to_json(declared: &Option<Self>) -> Option<Value> {
        declared.map(|Self { passing, warning }| json!({"Passing": passing, "Warning": warning}))
    }

    fn set(declared: &mut Option<Self>, value: &Value) {
        let weight = |name| number(part(value, name));
        *declared = value.is_object().then(|| Self { passing: weight("passing"), warning: weight("warning") });
    }
}

impl FieldValue for Option<u16> {
    type Declared = Option<i64>;
    const TYPE: ValueType = ValueType::Int;

    fn to_declared(&self) -> Option<i64> {
        self.map(i64::from)
    }

    fn from_declared(declared: &Option<i64>) -> Self {
        u16::try_from((*declared)?).ok()
    }

    fn to_json(declared: &Option<i64>) -> Option<Value> {
        declared.map(Value::from)
    }

    fn set(declared: &mut Option<i64>, value: &Value) {
        *declared = value.as_i64();
    }
}

/// Without the socket's path.
impl FieldValue for Option<Box<Locality>> {
    type Declared = Self;
    const TYPE: ValueType = ValueType::Object(LOCALITY);

    fn to_declared(&self) -> Self {
        self.clone()
    }

    fn from_declared(declared: &Self) -> Self {
        declared.clone()
    }

    fn to_json(declared: &Self) -> Option<Value> {
        let Locality { socket_path: _, region, zone } = declared.as_deref()?;
        (!region.is_empty() || !zone.is_empty()).then(|| json!({"Region": region, "Zone": zone}))
    }

    fn set(declared: &mut Self, value: &Value) {
        let socket_path = declared.take().unwrap_or_default().socket_path;
        *declared =
            Locality { socket_path, region: text(part(value, "region")), zone: text(part(value, "zone")) }.non_empty();
    }
}

const fn object(name: &'static str, effective: &'static [SettingKey]) -> KeyTable {
    KeyTable { name, any_style: true, effective, ineffective: &[] }
}

const ADDRESS: &KeyTable = &object(
    "ServiceAddress",
    &[
        used("address", ValueType::String, "Address for this purpose."),
        used("port", ValueType::Int, "Port for this purpose."),
    ],
);
const PORT: &KeyTable = &object(
    "NamedPort",
    &[
        used("name", ValueType::String, "Name by which the port is queried."),
        used("port", ValueType::Int, "Port number."),
        SettingKey { default_text: "the first", ..used("default", ValueType::Bool, "Whether DNS returns this port.") },
    ],
);
const WEIGHTS: &KeyTable = &object(
    "Weights",
    &[
        SettingKey { default_text: "`1`", ..used("passing", ValueType::Int, "SRV weight while all checks pass.") },
        SettingKey {
            default_text: "`1`",
            ..used("warning", ValueType::Int, "SRV weight while a check has a warning.")
        },
    ],
);
const LOCALITY: &KeyTable = &object(
    "Locality",
    &[
        used("region", ValueType::String, "Region of the instance. Without region and zone it has those of its agent."),
        used("zone", ValueType::String, "[Availability zone](dns.md#availability-zones) of the instance."),
    ],
);

/// A field of an object, by its name in any case.
fn part<'v>(object: &'v Value, name: &str) -> &'v Value {
    let mut parts = object.as_object().into_iter().flatten();
    parts.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

fn map<T>(object: &Value, convert: impl Fn(&Value) -> T) -> Option<BTreeMap<String, T>> {
    Some(object.as_object()?.iter().map(|(key, value)| (key.clone(), convert(value))).collect())
}

fn named_port(value: &Value) -> NamedPort {
    NamedPort {
        name: text(part(value, "name")),
        port: number(part(value, "port")),
        default: part(value, "default") == true,
    }
}

/// Declares [`Service`] and [`ServiceDefinition`], the conversions between them, and the list of fields.
macro_rules! service_fields {
    ($(
        $(#[doc = $help:literal])+
        $(#[serde($($serde:tt)+)])?
        $name:ident: $type:ty = $api_name:literal, $presence:ident $(, $attribute:ident: $given:expr)*;
    )+) => {
        /// One instance of a service on a node. Consul accepts any integer as a port, and DNS answers its low 16 bits.
        #[derive(Clone, Debug, Default, Eq, Hash, Serialize, Deserialize)]
        #[allow(clippy::derived_hash_with_manual_eq, reason = "equality only adds the case of names")]
        #[serde(default)]
        pub struct Service {
            $($(#[doc = $help])+ $(#[serde($($serde)+)])? pub $name: $type,)+
            /// The Raft indexes that created it and that last changed it.
            pub create_index: u64,
            pub modify_index: u64,
            /// The index that gave it its address and port, if they have outlasted a later change.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub kept_endpoint_index: Option<std::num::NonZeroU64>,
        }

        /// A service as declared. Files, flags and requests all become one of these, which is validated once, and stored.
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub struct ServiceDefinition {
            $($(#[doc = $help])+ $(#[serde($($serde)+)])? pub $name: <$type as FieldValue>::Declared,)+
            pub checks: Vec<CheckSpec>,
            pub token: String,
            /// The instance is returned only while its application renews the lease within this time. A lease is a TTL
            /// check with the id `lease:<id>` that starts as passing.
            pub lease: Option<Duration>,
            /// Time from the end of the lease to the removal of the service; `None` means three times the lease.
            pub lease_deregister_after: Option<Duration>,
            #[serde(skip_serializing_if = "ServiceOrigin::is_api")]
            pub origin: ServiceOrigin,
        }

        impl From<&ServiceDefinition> for Service {
            fn from(definition: &ServiceDefinition) -> Self {
                Self { $($name: FieldValue::from_declared(&definition.$name),)+ create_index: 0, modify_index: 0, kept_endpoint_index: None }
            }
        }

        impl From<&Service> for ServiceDefinition {
            fn from(service: &Service) -> Self {
                Self { $($name: service.$name.to_declared(),)+ ..Self::default() }
            }
        }

        impl Service {
            /// Whether both are equal but for their indexes.
            pub fn has_fields_of(&self, other: &Self) -> bool {
                self.id.is_spelled(&other.id) && self.name.is_spelled(&other.name) $(&& self.$name == other.$name)+
            }

            /// The index at which it has registered its address and port.
            pub fn endpoint_index(&self) -> u64 {
                self.kept_endpoint_index.map_or(self.modify_index, u64::from)
            }

            /// The `kept_endpoint_index` of this version, if it replaces an `earlier` one.
            pub fn endpoint_index_after(&self, earlier: &Self) -> Option<std::num::NonZeroU64> {
                let has_moved = self.address != earlier.address || self.port != earlier.port;
                if has_moved { None } else { std::num::NonZeroU64::new(earlier.endpoint_index()) }
            }


            /// Whether any field is set that replies have only then.
            #[inline]
            fn has_optional_fields(&self) -> bool {
                $(FieldPresence::$presence == FieldPresence::IfSet && !is_unset(&self.$name))||+
            }
        }

        /// Compares names with their case.
        impl PartialEq for Service {
            fn eq(&self, other: &Self) -> bool {
                self.has_fields_of(other)
                    && (self.create_index, self.modify_index) == (other.create_index, other.modify_index)
                    && self.kept_endpoint_index == other.kept_endpoint_index
            }
        }

        /// Compares names with their case. Where a definition is written does not change it.
        impl PartialEq for ServiceDefinition {
            fn eq(&self, other: &Self) -> bool {
                let Self { $($name,)+ checks, token, lease, lease_deregister_after, origin: _ } = self;
                self.id.is_spelled(&other.id)
                    && self.name.is_spelled(&other.name)
                    $(&& *$name == other.$name)+
                    && (checks, token) == (&other.checks, &other.token)
                    && (lease, lease_deregister_after) == (&other.lease, &other.lease_deregister_after)
            }
        }

        /// All fields of a service.
        pub const SERVICE_FIELDS: &[ServiceField] = &[$(ServiceField {
            key: SettingKey {
                name: stringify!($name),
                value_type: <$type>::TYPE,
                help: concat!($($help),+).trim_ascii(),
                $($attribute: $given,)*
                ..SettingKey::NONE
            },
            api_name: $api_name,
            presence: FieldPresence::$presence,
            declared: |definition| <$type>::to_json(&definition.$name),
            registered: |service| <$type>::to_json(&service.$name.to_declared()),
            set: |definition, value| <$type>::set(&mut definition.$name, value),
        },)+ SOCKET_PATH];
    };
}
pub(super) use service_fields;
