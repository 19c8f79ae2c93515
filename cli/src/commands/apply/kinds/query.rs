//! Prepared queries. The token of a query is a secret: files do not have it, and an update keeps it.

use hyper::Method;
use serde_json::{Value, json};
use usher_consul::preview;
use usher_model::permission::Resource;
use usher_syntax::schema::key::{
    KeyTable, SettingKey,
    ValueType::{self, Bool, Int, ObjectList, StringList, StringMap},
};

use super::{
    super::{
        form,
        object::{Deletion, Kind, Object, Objects, Owner, Request, StoredObject},
    },
    field, table,
};

const TEXT: ValueType = ValueType::String;
const PATH: &str = "/v1/query";

pub(super) static PREPARED_QUERY: Kind = Kind {
    keyword: "prepared_query",
    fields: || &const { table(FIELDS) },
    list_path: PATH,
    read,
    identity: |query| query.name.to_lowercase(),
    write,
    deletion: |query| {
        let request = Request::delete(PATH, query.id());
        Some(Deletion { request, resource: Resource::Query, name: query.object.name.clone() })
    },
    ..Kind::USUAL
};

const FIELDS: &[SettingKey] = &[
    field("template", ValueType::Object(TEMPLATE)),
    field("service", ValueType::Object(SERVICE)),
    field("dns", ValueType::Object(&table(&[field("ttl", TEXT)]))),
];
const TEMPLATE: &KeyTable = &table(&[field("type", TEXT), field("regexp", TEXT), field("remove_empty_tags", Bool)]);
const SERVICE: &KeyTable = &table(&[
    field("service", TEXT),
    field("tags", StringList),
    field("only_passing", Bool),
    field("ignore_check_ids", StringList),
    field("near", TEXT),
    field("node_meta", StringMap),
    field("service_meta", StringMap),
    SettingKey { default: "0", ..field("limit", Int) },
    field("connect", Bool),
    field("failover", ValueType::Object(FAILOVER)),
]);
const FAILOVER: &KeyTable = &table(&[
    SettingKey { default: "0", ..field("nearest_n", Int) },
    field("datacenters", StringList),
    field("targets", ObjectList(&table(&[field("datacenter", TEXT)]))),
]);

fn read(item: &Value) -> Vec<StoredObject> {
    let query = PREPARED_QUERY.object(form::text(item, "Name"), item);
    if query.name.is_empty() && !query.form.contains_key("template") {
        return Vec::new();
    }
    let has = |field| !form::text(item, field).is_empty();
    let owner = if has("Session") { Owner::Fixed("a session holds a query of this name") } else { Owner::Files };
    vec![StoredObject { owner, omitted: has("Token").then_some("its token"), ..StoredObject::new(query, item) }]
}

fn write(query: &Object, objects: &Objects) -> Result<Vec<Request>, String> {
    let former = objects.former(query);
    let token = former.map_or("", |former| form::text(&former.item, "Token"));
    if token == preview::HIDDEN {
        return Err("the stored query has a token, which only a caller with acl:write can keep".to_owned());
    }
    let body = query.body([("Name", json!(query.name)), ("Token", json!(token))]);
    preview::prepared_query(&body)?;
    let method = if former.is_some() { Method::PUT } else { Method::POST };
    Ok(vec![Request { method, ..Request::put(PATH, former.map(StoredObject::id), body) }])
}
