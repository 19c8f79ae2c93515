//! Computes Consul's `ContentHash` of a service registered on this agent. Clients keep it when they switch agents, and
//! some compute it themselves.
//!
//! The algorithm is that of Go's `hashstructure` over the fields of the reply, with 64-bit FNV-1: list elements are
//! hashed in order, fields and map entries are combined by XOR. Pure.

use std::collections::BTreeMap;

use serde_json::Value;
use usher_model::{Service, ServiceAddress};

/// The hash in hexadecimal, as in `X-Consul-ContentHash` and `ContentHash`.
pub(super) fn service_hash(service: &Service) -> String {
    let weights = object(
        "AgentWeights",
        &[("Passing", number(service.weights.passing)), ("Warning", number(service.weights.warning))],
    );
    let mut hash = object(
        "AgentService",
        &[
            ("Kind", text("")),
            ("ID", text(&service.id)),
            ("Service", text(&service.name)),
            ("Tags", service.tags.iter().fold(0, |hash, tag| joined(hash, text(tag)))),
            ("Meta", map(&service.meta, |value| text(value))),
            ("Port", number(service.port)),
            ("Address", text(&service.address)),
            ("TaggedAddresses", map(&service.tagged_addresses, address)),
            ("Weights", weights),
            ("EnableTagOverride", fnv([u8::from(service.enable_tag_override)])),
            // An agent's own services have no index, and none belongs to a service mesh.
            ("CreateIndex", number(0)),
            ("ModifyIndex", number(0)),
            ("ContentHash", text("")),
            ("Proxy", number(0)),
            ("Connect", number(0)),
        ],
    );
    // Fields that Consul lacks are hashed only if set, so that other services keep Consul's hash.
    for (field, value) in service.optional_fields() {
        hash ^= joined(text(field.api_name), json(&value));
    }
    format!("{hash:x}")
}

fn json(value: &Value) -> u64 {
    match value {
        Value::Null => 0,
        Value::Bool(flag) => fnv([u8::from(*flag)]),
        Value::Number(whole) => number(whole.as_i64().unwrap_or_default()),
        Value::String(string) => text(string),
        Value::Array(items) => items.iter().fold(0, |hash, item| joined(hash, json(item))),
        Value::Object(fields) => fields.iter().fold(0, |hash, (key, value)| hash ^ joined(text(key), json(value))),
    }
}

fn address(address: &ServiceAddress) -> u64 {
    object("ServiceAddress", &[("Address", text(&address.address)), ("Port", number(address.port))])
}

fn object(name: &str, fields: &[(&str, u64)]) -> u64 {
    fields.iter().fold(text(name), |hash, (field, value)| hash ^ joined(text(field), *value))
}

fn map<V>(map: &BTreeMap<String, V>, value_of: impl Fn(&V) -> u64) -> u64 {
    map.iter().fold(0, |hash, (key, value)| hash ^ joined(text(key), value_of(value)))
}

fn text(text: &str) -> u64 {
    fnv(text.bytes())
}

fn number(number: i64) -> u64 {
    fnv(number.to_le_bytes())
}

/// Hashes two hashes in order.
fn joined(first: u64, second: u64) -> u64 {
    fnv(first.to_le_bytes().into_iter().chain(second.to_le_bytes()))
}

/// 64-bit FNV-1.
fn fnv(bytes: impl IntoIterator<Item = u8>) -> u64 {
    let step = |hash: u64, byte: u8| hash.wrapping_mul(0x0100_0000_01b3) ^ u64::from(byte);
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    use usher_model::Weights;

    use super::*;

    fn named(name: &str) -> Service {
        Service { id: name.into(), name: name.into(), ..Service::default() }
    }

    // Recorded from Consul 1.8.7.
    #[test]
    fn hashes_are_consuls() {
        let at = |address: &str, port| ServiceAddress { address: address.to_owned(), port };
        let pairs = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        for (service, expected) in [
            (Service { port: 80, ..named("a") }, "c1fa5dd261d1673c"),
            (
                Service {
                    address: "10.0.0.9".to_owned(),
                    port: 443,
                    tags: vec!["x".to_owned(), "y".to_owned()],
                    enable_tag_override: true,
                    weights: Weights { passing: 5, warning: 2 },
                    meta: pairs(&[("k", "v"), ("q", "ü")]),
                    tagged_addresses: ["lan_ipv4", "wan_ipv4"].map(|it| (it.to_owned(), at("10.0.0.9", 443))).into(),
                    ..named("b")
                },
                "864f196a074a8f61",
            ),
            (
                Service { tagged_addresses: [("lan".to_owned(), at("10.1.1.1", 7))].into(), ..named("c") },
                "1ab4900f6c0c1ac9",
            ),
            (Service { id: "d-1".into(), port: -1, ..named("d") }, "17f5a7d0e264e61f"),
            (named("n14"), "a483d09e67f5724"),
        ] {
            assert_eq!(service_hash(&service), expected, "{}", service.name);
        }
    }

    #[test]
    fn everything_a_client_sees_counts_and_no_index() {
        let hash = service_hash(&named("web"));
        assert_ne!(hash, service_hash(&Service { draining: true, ..named("web") }));
        assert_ne!(hash, service_hash(&Service { priority: Some(1), ..named("web") }));
        assert_eq!(hash, service_hash(&Service { modify_index: 9, ..named("web") }));
    }
}
