//! Replaces the addresses in another datacenter's replies by its WAN addresses (`translate_wan_addrs`).

use std::borrow::Cow;

use serde_json::{Map, Value};

use super::reply::{ApiError, Reply, ReplyBody};

/// The tag of WAN addresses.
const WAN: &str = "wan";
/// Fields with tagged addresses, each with the fields for the effective address and port.
const ADDRESS_FIELDS: [(&str, &str, &str); 2] =
    [("TaggedAddresses", "Address", "Port"), ("ServiceTaggedAddresses", "ServiceAddress", "ServicePort")];

/// Replaces the addresses in a JSON reply. Other replies stay as they are.
pub(crate) async fn translate_reply(mut reply: Reply) -> Result<Reply, ApiError> {
    let json = match reply.body {
        ReplyBody::Json(json) => json,
        ReplyBody::Shared(body, _) if body.may_indent => body.plain.to_vec(),
        ReplyBody::Pieces(Cow::Owned(kind), mut pieces) if kind == "application/json" => {
            let mut json = Vec::new();
            while let Some(piece) = pieces.recv().await {
                // A truncated reply is an error.
                json.extend_from_slice(&piece.map_err(|error| ApiError::internal(error.to_string()))?);
            }
            json
        }
        _ => return Ok(reply),
    };
    reply.body = ReplyBody::Json(match serde_json::from_slice(&json) {
        Ok(mut value) => {
            translate(&mut value);
            serde_json::to_vec(&value).unwrap_or(json)
        }
        Err(_) => json,
    });
    Ok(reply)
}

fn translate(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(translate),
        Value::Object(object) => {
            use_node_wan_address(object);
            ADDRESS_FIELDS.iter().for_each(|names| use_wan_address(object, *names));
            object.values_mut().for_each(translate);
        }
        _ => {}
    }
}

/// Gives the node's WAN address to the instances at its address. One that has a WAN address itself gets that later.
fn use_node_wan_address(object: &mut Map<String, Value>) {
    // The catalog's list of instances has the fields of node and instance in one object.
    let node = object.get("Node").and_then(Value::as_object).unwrap_or(object);
    let wan = node.get("TaggedAddresses").and_then(|tagged| tagged.get(WAN)).filter(|wan| wan.is_string());
    let (Some(lan), Some(wan)) = (node.get("Address").cloned(), wan.cloned()) else { return };
    let replace = |address: &mut Value| {
        if *address == lan {
            address.clone_from(&wan);
        }
    };
    let replace_in = |instance: &mut Value| instance.get_mut("Address").into_iter().for_each(replace);
    for (name, value) in object {
        match (name.as_str(), value) {
            ("ServiceAddress", address) => replace(address),
            ("Service", instance) => replace_in(instance),
            ("Services", Value::Array(instances)) => instances.iter_mut().for_each(replace_in),
            ("Services", Value::Object(instances)) => instances.values_mut().for_each(replace_in),
            _ => {}
        }
    }
}

fn use_wan_address(object: &mut Map<String, Value>, (tagged, address, port): (&str, &str, &str)) {
    if !object.contains_key(address) {
        return;
    }
    match object.get(tagged).and_then(|tagged| tagged.get(WAN)).cloned() {
        Some(wan_address @ Value::String(_)) => _ = object.insert(address.to_owned(), wan_address),
        Some(Value::Object(wan_address)) => {
            for (name, from) in [(address, "Address"), (port, "Port")] {
                if let Some(value) = wan_address.get(from) {
                    object.insert(name.to_owned(), value.clone());
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_address_for_others_takes_the_place_of_the_own_one() {
        let mut value = json!([
            {"Node": "a", "Address": "10.0.0.1", "TaggedAddresses": {"lan": "10.0.0.1", "wan": "198.51.100.1"},
             "ServiceAddress": "", "ServicePort": 80,
             "ServiceTaggedAddresses": {"wan": {"Address": "198.51.100.5", "Port": 8080}}},
            {"Node": {"Address": "10.0.0.2", "TaggedAddresses": null}, "Service": {"Address": "", "Port": 1,
             "TaggedAddresses": {"lan": {"Address": "10.0.0.2", "Port": 1}}, "Meta": {"wan": "x"}}},
        ]);
        let mut expected = value.clone();
        expected[0]["Address"] = "198.51.100.1".into();
        expected[0]["ServiceAddress"] = "198.51.100.5".into();
        expected[0]["ServicePort"] = 8080.into();
        translate(&mut value);
        assert_eq!(value, expected);
    }
}
