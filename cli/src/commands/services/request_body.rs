//! Converts a definition to the request body of the agent's HTTP API. Pure.
//!
//! It has only the fields that are set, so that the agent applies its defaults, and an older agent gets no fields that
//! it does not know.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Map, Value, json};
use usher_model::{NamedPort, definition::ServiceDefinition, schema::check_to_json};
use usher_syntax::duration;

/// Body of a request to `/v1/agent/service/register`.
pub fn registration_body(service: &ServiceDefinition) -> Value {
    let mut body = SparseObject::default();
    body.string("ID", &service.id);
    body.string("Name", &service.name);
    body.strings("Tags", &service.tags);
    body.string("Address", &service.address);
    let addresses: Map<String, Value> = service
        .tagged_addresses
        .iter()
        .map(|(purpose, address)| (purpose.clone(), json!({"Address": address.address, "Port": address.port})))
        .collect();
    body.map("TaggedAddresses", addresses);
    body.string_map("Meta", &service.meta);
    body.number("Port", service.port);
    if !service.ports.is_empty() {
        let port = |port: &NamedPort| json!({"Name": port.name, "Port": port.port, "Default": port.default});
        body.0.insert("Ports".into(), service.ports.iter().map(port).collect());
    }
    if let Some(weights) = &service.weights {
        body.0.insert("Weights".into(), json!({"Passing": weights.passing, "Warning": weights.warning}));
    }
    if let Some(priority) = service.priority {
        body.0.insert("Priority".into(), priority.into());
    }
    body.boolean("Draining", service.draining);
    body.boolean("EnableTagOverride", service.enable_tag_override);
    body.string("Token", &service.token);
    body.duration("Lease", service.lease);
    body.duration("LeaseDeregisterAfter", service.lease_deregister_after);
    if !service.checks.is_empty() {
        body.0.insert("Checks".into(), service.checks.iter().map(check_to_json).collect());
    }
    Value::Object(body.0)
}

/// A JSON object that omits empty values.
#[derive(Default)]
struct SparseObject(Map<String, Value>);

impl SparseObject {
    fn string(&mut self, key: &str, text: &str) {
        if !text.is_empty() {
            self.0.insert(key.into(), text.into());
        }
    }

    fn strings(&mut self, key: &str, texts: &[String]) {
        if !texts.is_empty() {
            self.0.insert(key.into(), texts.into());
        }
    }

    fn map(&mut self, key: &str, map: Map<String, Value>) {
        if !map.is_empty() {
            self.0.insert(key.into(), map.into());
        }
    }

    fn string_map(&mut self, key: &str, map: &BTreeMap<String, String>) {
        self.map(key, map.iter().map(|(name, value)| (name.clone(), value.clone().into())).collect());
    }

    fn number(&mut self, key: &str, number: i64) {
        if number != 0 {
            self.0.insert(key.into(), number.into());
        }
    }

    fn boolean(&mut self, key: &str, value: bool) {
        if value {
            self.0.insert(key.into(), true.into());
        }
    }

    fn duration(&mut self, key: &str, time: Option<Duration>) {
        if let Some(time) = time {
            self.0.insert(key.into(), duration::format(time).into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use usher_model::schema::{InputSource, service_from_json};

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
        let sent = registration_body(&definition);
        assert_eq!(service_from_json(&sent, InputSource::Api).unwrap(), definition);
        assert_eq!(sent, given);
    }

    #[test]
    fn unset_fields_are_omitted() {
        let service = ServiceDefinition { name: "web".into(), ..ServiceDefinition::default() };
        assert_eq!(registration_body(&service), json!({"Name": "web"}));
    }
}
