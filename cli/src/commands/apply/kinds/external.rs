//! External services, and the nodes without an agent that they are on.
//!
//! A service that names no node gets one of its own. Its name is `external-` and that of the service, so that a
//! prefix in a policy covers a team's nodes, and no host.

use std::{collections::BTreeSet, sync::LazyLock};

use serde_json::{Value, json};
use usher_catalog::virtual_node::VirtualNode;
use usher_consul::preview;
use usher_mirror::catalog::ORIGIN_META_KEY;
use usher_model::{
    SERF_HEALTH, Service, ServiceDefinition, Weights,
    permission::Resource,
    service::{SERVICE_FIELDS, meta::SOURCE_META_KEY},
};
use usher_syntax::schema::key::{KeyTable, SettingKey, ValueType};

use super::{
    super::{
        form,
        object::{Deletion, Kind, Object, ObjectKey, Objects, Owner, Request, StoredObject},
    },
    field, table,
};

const LIST_PATH: &str = "/v1/internal/ui/nodes";
const REGISTER_PATH: &str = "/v1/catalog/register";

/// Never pruned, because that would remove whatever is on it.
pub(super) static NODE: Kind = Kind {
    keyword: "external_node",
    fields: || &const { table(NODE_FIELDS) },
    list_path: LIST_PATH,
    read: read_node,
    identity: |node| node.name.to_lowercase(),
    write: |node, objects| {
        let id = objects.former(node).map_or("", |former| form::text(&former.item, "ID"));
        let [address, tagged, meta] = ["address", "tagged_addresses", "meta"].map(|field| node.form.get(field));
        if address.is_none() {
            return Err("it needs an address".to_owned());
        }
        register(json!({"ID": id, "Node": node.name, "Address": address, "TaggedAddresses": tagged, "NodeMeta": meta}))
    },
    ..Kind::USUAL
};

const NODE_FIELDS: &[SettingKey] = &[
    field("address", ValueType::String),
    field("tagged_addresses", ValueType::StringMap),
    field("meta", ValueType::StringMap),
];

fn read_node(item: &Value) -> Vec<StoredObject> {
    let node = NODE.object(form::text(item, "Node"), item);
    let owner = match fixed_owner(item) {
        Some(owner) => owner,
        None if node.text("address") == VirtualNode::ADDRESS || has_meta(item, SOURCE_META_KEY) => Owner::Program,
        None => Owner::Files,
    };
    vec![StoredObject { owner, ..StoredObject::new(node, &json!({"ID": item.get("ID")})) }]
}

/// The owner of a node who decides on all that is on it.
fn fixed_owner(node: &Value) -> Option<Owner> {
    let has_agent = form::items(node.get("Checks")).iter().any(|check| form::text(check, "CheckID") == SERF_HEALTH);
    let reason = if has_agent {
        "an agent manages this node"
    } else if has_meta(node, ORIGIN_META_KEY) {
        "this node is a copy from another cluster"
    } else if VirtualNode::is_one(form::text(node, "Node"), form::text(node, "Address")) {
        "Usher manages this node"
    } else {
        return None;
    };
    Some(Owner::Fixed(reason))
}

fn has_meta(item: &Value, key: &str) -> bool {
    item.get("Meta").is_some_and(|meta| meta.get(key).is_some())
}

pub(super) static SERVICE: Kind = Kind {
    keyword: "external_service",
    fields: || &SERVICE_TABLE,
    list_path: LIST_PATH,
    read: read_services,
    complete: |service| {
        let stored = preview::registration(&registration(&service))?.service.unwrap_or_default();
        Ok(service_object(&stored, &node_name(&service)))
    },
    identity: |service| format!("{:?} on {:?}", id_of(service), node_name(service)).to_lowercase(),
    write: write_service,
    deletion: |StoredObject { object, .. }| {
        let body = json!({"Node": node_name(object), "ServiceID": id_of(object)});
        let request = Request::put("/v1/catalog/deregister", None, body);
        Some(Deletion { request, resource: Resource::Service, name: object.name.clone() })
    },
    uses: |service| vec![node_key(service)],
    used_kinds: &[&NODE],
    ..Kind::USUAL
};

static SERVICE_TABLE: LazyLock<KeyTable> = LazyLock::new(|| {
    let keys = SERVICE_FIELDS.iter().map(|field| field.key).filter(|key| key.name != "name");
    table(Vec::from_iter([field("node", ValueType::String)].into_iter().chain(keys)).leak())
});

fn read_services(node: &Value) -> Vec<StoredObject> {
    if fixed_owner(node).is_some() {
        return Vec::new();
    }
    let checked: BTreeSet<_> = form::items(node.get("Checks")).iter().map(|it| form::text(it, "ServiceID")).collect();
    let read = |item: &Value| {
        let service = Service::from_api(|field| item.get(field).cloned().unwrap_or_default());
        let has_source = has_meta(item, SOURCE_META_KEY) || has_meta(node, SOURCE_META_KEY);
        StoredObject {
            owner: if has_source { Owner::Program } else { Owner::Files },
            omitted: checked.contains(service.id.as_str()).then_some("its checks"),
            ..StoredObject::new(service_object(&service, form::text(node, "Node")), &Value::Null)
        }
    };
    form::items(node.get("Services")).iter().map(read).collect()
}

/// A service without the fields that have their defaults.
fn service_object(service: &Service, node: &str) -> Object {
    let mut definition = ServiceDefinition::from(service);
    definition.weights.take_if(|weights| *weights == Weights::default());
    let fields = definition.fields().map(|(field, value)| (field.key.name, value));
    let object = SERVICE.object(&service.name, &fields.collect());
    let object = if object.text("id") == object.name { object.with("id", Value::Null) } else { object };
    if node_name(&object).eq_ignore_ascii_case(node) { object } else { object.with("node", node.to_ascii_lowercase()) }
}

fn write_service(service: &Object, objects: &Objects) -> Result<Vec<Request>, String> {
    if let Some(StoredObject { owner: Owner::Fixed(reason), object, .. }) = objects.stored.get(&node_key(service)) {
        return Err(format!("it cannot be on {:?}, because {reason}: name another node", object.name));
    }
    let has_node_address =
        objects.require(&node_key(service)).is_ok_and(|it| it.text("address") != VirtualNode::ADDRESS);
    if service.text("address").is_empty() && !has_node_address {
        return Err("it needs an address, or an external_node that has one".to_owned());
    }
    register(registration(service))
}

/// Leaves the node as it is, or creates it without a real address.
fn registration(service: &Object) -> Value {
    let fields = service.with("node", Value::Null).body([("Service", json!(service.name))]);
    json!({"Node": node_name(service), "Address": VirtualNode::ADDRESS, "SkipNodeUpdate": true, "Service": fields})
}

fn register(body: Value) -> Result<Vec<Request>, String> {
    preview::registration(&body)?;
    Ok(vec![Request::put(REGISTER_PATH, None, body)])
}

fn id_of(service: &Object) -> &str {
    Some(service.text("id")).filter(|id| !id.is_empty()).unwrap_or(&service.name)
}

fn node_name(service: &Object) -> String {
    match service.text("node") {
        "" => format!("external-{}", service.name),
        name => name.to_owned(),
    }
}

fn node_key(service: &Object) -> ObjectKey {
    NODE.key(&node_name(service).to_lowercase())
}
