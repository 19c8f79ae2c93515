//! Service instances, and the one table of their fields.
//!
//! ```text
//!   file, request, flags, labels, Consul's data ─► field: JSON value ─► ServiceDefinition ◄─► Service
//!                                   request, reply, hash, mirror ◄─ field: JSON value ◄─────────┘
//! ```
//!
//! The documentation of a field is also its help text in the manual and `-help`.

pub mod exec_id;
mod field;
pub mod meta;
mod origin;
mod parts;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use usher_syntax::schema::key::{SettingKey, ValueType};

use self::field::{FieldValue, is_unset, service_fields};
pub use self::{
    field::{FieldPresence, ServiceField},
    origin::ServiceOrigin,
    parts::{Locality, NamedPort, ServiceAddress, Weights},
};
use crate::{ServiceId, ServiceName, check::CheckSpec};

// Each field with its type, its name in the HTTP API and in Consul's data, and whether replies always have it. The names are
// also those in stored data. A new field is `IfSet`, and is not stored while it is unset.
service_fields! {
    /// ID of the instance, unique on this agent.
    id: ServiceId = "ID", Always, default_text: "the name";
    /// Name of the service. Required.
    name: ServiceName = "Service", Always;
    /// Tags by which instances are selected.
    tags: Vec<String> = "Tags", Always;
    /// IP address or host name of the instance.
    address: String = "Address", Always, default_text: "the node's";
    /// Additional addresses by purpose, such as `lan_ipv6`.
    tagged_addresses: BTreeMap<String, ServiceAddress> = "TaggedAddresses", Always;
    /// Metadata of the instance.
    meta: BTreeMap<String, String> = "Meta", Always;
    /// Metadata keys that TXT records omit.
    #[serde(skip_serializing_if = "is_unset")]
    private_meta: Vec<String> = "PrivateMeta", IfSet;
    /// Port of the instance.
    port: i64 = "Port", Always, default: "0";
    /// Named ports. DNS returns the default one.
    #[serde(skip_serializing_if = "is_unset")]
    ports: Vec<NamedPort> = "Ports", IfSet;
    /// SRV weights, by health.
    weights: Weights = "Weights", Always;
    /// Priority, 0 to 65535. DNS prefers the healthy instances with the lowest value.
    #[serde(skip_serializing_if = "is_unset")]
    priority: Option<u16> = "Priority", IfSet, default_text: "`1`";
    /// Mark the instance as draining before a shutdown. It gets no new clients while another one is healthy.
    #[serde(skip_serializing_if = "is_unset")]
    draining: bool = "Draining", IfSet;
    /// Region and zone.
    #[serde(skip_serializing_if = "is_unset", rename = "place")]
    locality: Option<Box<Locality>> = "Locality", IfSet;
    /// Allow others to change the tags in the catalog.
    enable_tag_override: bool = "EnableTagOverride", Always;
}

/// A field of its own for users, which is stored with the locality.
const SOCKET_PATH: ServiceField = ServiceField {
    key: SettingKey {
        name: "socket_path",
        value_type: ValueType::String,
        help: "Unix socket of the instance. The HTTP API returns it, and Usher does not connect to it.",
        ..SettingKey::NONE
    },
    api_name: "SocketPath",
    presence: FieldPresence::IfSet,
    declared: |definition| socket_path(&definition.locality),
    registered: |service| socket_path(&service.locality),
    set: |definition, value| {
        let others = definition.locality.take().unwrap_or_default();
        let socket_path = value.as_str().unwrap_or_default().to_owned();
        definition.locality = Locality { socket_path, ..*others }.non_empty();
    },
};

fn socket_path(locality: &Option<Box<Locality>>) -> Option<Value> {
    String::to_json(&locality.as_ref()?.socket_path)
}

impl ServiceDefinition {
    /// Builds a definition from the JSON values of its fields, `null` for those that are not set. A value of the wrong type
    /// counts as not set. The fields are asked for in the order of [`SERVICE_FIELDS`].
    pub fn from_fields(mut value: impl FnMut(&'static ServiceField) -> Value) -> Self {
        let mut definition = Self::default();
        for field in SERVICE_FIELDS {
            let value = value(field);
            if !value.is_null() {
                (field.set)(&mut definition, &value);
            }
        }
        (definition.port, definition.ports) =
            NamedPort::normalise(definition.port, std::mem::take(&mut definition.ports));
        definition
    }

    /// The id that the instance is registered with: its name, if none is given.
    pub fn effective_id(&self) -> ServiceId {
        if self.id.is_empty() { self.name.as_str().into() } else { self.id.clone() }
    }

    /// The fields that are set, with their values as the API has them.
    pub fn fields(&self) -> impl Iterator<Item = (&'static ServiceField, Value)> {
        SERVICE_FIELDS.iter().filter_map(|field| Some((field, (field.declared)(self)?)))
    }
}

impl Service {
    /// Its address, or else that of its node.
    pub fn address_or<'a>(&'a self, node_address: &'a str) -> &'a str {
        if self.address.is_empty() { node_address } else { &self.address }
    }

    /// Reads an instance as Consul or the API has it, without its indexes. Go writes unset weights as zeros.
    pub fn from_api(mut value: impl FnMut(&'static str) -> Value) -> Self {
        let mut definition = ServiceDefinition::from_fields(|field| value(field.api_name));
        definition.weights.take_if(|weights| *weights == Weights { passing: 0, warning: 0 });
        Self::from(&definition)
    }

    /// The fields that replies have only if they are set, with their values. Allocates only for those.
    #[inline]
    pub fn optional_fields(&self) -> impl Iterator<Item = (&'static ServiceField, Value)> {
        // Most instances have none, and every reply asks for each instance.
        let fields = if self.has_optional_fields() { SERVICE_FIELDS } else { &[] };
        let optional = fields.iter().filter(|field| field.presence == FieldPresence::IfSet);
        optional.filter_map(|field| Some((field, (field.registered)(self)?)))
    }

    /// The id that the instance is registered with: its name, if none is given.
    pub fn effective_id(&self) -> ServiceId {
        if self.id.is_empty() { self.name.as_str().into() } else { self.id.clone() }
    }

    /// The port of that name, if it has one.
    pub fn port_named(&self, name: &str) -> Option<i64> {
        self.ports.iter().find(|port| port.name.eq_ignore_ascii_case(name)).map(|port| port.port)
    }

    /// The SRV priority; 1 by default.
    pub fn srv_priority(&self) -> u16 {
        self.priority.unwrap_or(1)
    }
}
