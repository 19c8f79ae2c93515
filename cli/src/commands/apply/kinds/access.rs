//! Policies, roles, auth methods and binding rules.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use usher_catalog::acl::AclPolicy;
use usher_consul::preview;
use usher_model::permission::Resource;
use usher_syntax::schema::key::{
    KeyTable, SettingKey,
    ValueType::{self, Duration, ObjectList, StringList, StringMap},
};

use super::{
    super::{
        form::{self, Form},
        object::{Deletion, Kind, Object, ObjectKey, Objects, Owner, Request, StoredObject},
    },
    field, table,
};

const TEXT: ValueType = ValueType::String;
const POLICY_PATH: &str = "/v1/acl/policy";
const ROLE_PATH: &str = "/v1/acl/role";
const METHOD_PATH: &str = "/v1/acl/auth-method";
const BINDING_PATH: &str = "/v1/acl/binding-rule";

pub(in super::super) static KINDS: [&Kind; 4] = [&POLICY, &ROLE, &AUTH_METHOD, &BINDING_RULE];

pub(super) static POLICY: Kind = Kind {
    keyword: "policy",
    fields: || &const { table(POLICY_FIELDS) },
    list_path: "/v1/acl/policies",
    read: read_policy,
    item_path: Some(POLICY_PATH),
    hash: Some(|policy| {
        let datacenters = texts(policy.form.get("datacenters"));
        preview::policy_hash(&policy.name, policy.text("description"), policy.text("rules"), &datacenters)
    }),
    complete: |policy| Ok(with_trimmed_rules(&policy)),
    write: |policy, objects| {
        let body = policy.body([("Name", json!(policy.name))]);
        preview::policy(&body)?;
        Ok(vec![put(POLICY_PATH, policy, objects, body)])
    },
    deletion: |policy| Some(deletion(POLICY_PATH, policy)),
    ..Kind::USUAL
};

const POLICY_FIELDS: &[SettingKey] =
    &[field("description", TEXT), field("datacenters", StringList), field("rules", TEXT)];

fn read_policy(item: &Value) -> Vec<StoredObject> {
    let name = form::text(item, "Name");
    let is_built_in = form::text(item, "ID") == AclPolicy::MANAGEMENT.to_string() || name.starts_with("builtin/");
    let owner = if is_built_in { Owner::Fixed("this policy is built in") } else { Owner::Files };
    vec![StoredObject { owner, ..StoredObject::new(with_trimmed_rules(&POLICY.object(name, item)), item) }]
}

/// A heredoc ends with a newline, and a string seldom does.
fn with_trimmed_rules(policy: &Object) -> Object {
    let rules = policy.text("rules").trim_end();
    policy.with("rules", if rules.is_empty() { String::new() } else { format!("{rules}\n") })
}

pub(super) static ROLE: Kind = Kind {
    keyword: "role",
    fields: || &const { table(ROLE_FIELDS) },
    list_path: "/v1/acl/roles",
    read: |item| {
        let role = ROLE.object(form::text(item, "Name"), item).with("policies", linked_names(item, "Policies"));
        vec![StoredObject::new(with_sorted_policies(&role), item)]
    },
    complete: |role| Ok(with_sorted_policies(&role)),
    write: |role, objects| {
        policies_of(role).iter().try_for_each(|policy| objects.require(policy).map(drop))?;
        let links = texts(role.form.get("policies")).into_iter().map(|name| json!({"Name": name})).collect();
        let body = role.body([("Name", json!(role.name)), ("policies", links)]);
        preview::role(&body)?;
        Ok(vec![put(ROLE_PATH, role, objects, body)])
    },
    deletion: |role| Some(deletion(ROLE_PATH, role)),
    uses: policies_of,
    used_kinds: &[&POLICY],
    ..Kind::USUAL
};

const VARIABLES: &KeyTable = &table(&[field("name", TEXT)]);
const ROLE_FIELDS: &[SettingKey] = &[
    field("description", TEXT),
    field("policies", StringList),
    field("service_identities", ObjectList(&table(&[field("service_name", TEXT), field("datacenters", StringList)]))),
    field("node_identities", ObjectList(&table(&[field("node_name", TEXT), field("datacenter", TEXT)]))),
    field("templated_policies", ObjectList(TEMPLATED_POLICY)),
];
const TEMPLATED_POLICY: &KeyTable = &table(&[
    field("template_name", TEXT),
    field("template_variables", ValueType::Object(VARIABLES)),
    field("datacenters", StringList),
]);

fn with_sorted_policies(role: &Object) -> Object {
    role.with("policies", Vec::from_iter(BTreeSet::from_iter(texts(role.form.get("policies")))))
}

fn policies_of(role: &Object) -> Vec<ObjectKey> {
    texts(role.form.get("policies")).into_iter().map(|name| POLICY.key(name)).collect()
}

pub(super) static AUTH_METHOD: Kind = Kind {
    keyword: "auth_method",
    fields: || &const { table(METHOD_FIELDS) },
    list_path: "/v1/acl/auth-methods",
    read: |item| {
        let owner = if form::text(item, "Type") == "jwt" { Owner::Files } else { Owner::Fixed("its type is not jwt") };
        vec![StoredObject { owner, ..StoredObject::new(AUTH_METHOD.object(form::text(item, "Name"), item), item) }]
    },
    item_path: Some(METHOD_PATH),
    complete: |method| Ok(if method.text("type").is_empty() { method.with("type", "jwt") } else { method }),
    write: |method, objects| {
        let body = method.body([("Name", json!(method.name)), ("config", config_of(method).into())]);
        preview::auth_method(&body)?;
        Ok(vec![put(METHOD_PATH, method, objects, body)])
    },
    deletion: |method| Some(deletion(METHOD_PATH, method)),
    ..Kind::USUAL
};

const METHOD_FIELDS: &[SettingKey] = &[
    field("type", TEXT),
    field("display_name", TEXT),
    field("description", TEXT),
    field("max_token_ttl", Duration),
    SettingKey { default: "local", ..field("token_locality", TEXT) },
    field("config", ValueType::Object(CONFIG)),
];
/// The server keeps the names in a `Config` as they are sent, so each field has that of the API as its alias.
const CONFIG: &KeyTable = &table(&[
    SettingKey { aliases: &["OIDCDiscoveryURL"], ..field("oidc_discovery_url", TEXT) },
    SettingKey { aliases: &["OIDCDiscoveryCACert"], ..field("oidc_discovery_ca_cert", TEXT) },
    SettingKey { aliases: &["JWKSURL"], ..field("jwks_url", TEXT) },
    SettingKey { aliases: &["JWKSCACert"], ..field("jwks_ca_cert", TEXT) },
    SettingKey { aliases: &["JWTValidationPubKeys"], ..field("jwt_validation_pub_keys", StringList) },
    SettingKey { aliases: &["JWTSupportedAlgs"], ..field("jwt_supported_algs", StringList) },
    SettingKey { aliases: &["BoundIssuer"], ..field("bound_issuer", TEXT) },
    SettingKey { aliases: &["BoundAudiences"], ..field("bound_audiences", StringList) },
    SettingKey { aliases: &["ClaimMappings"], ..field("claim_mappings", StringMap) },
    SettingKey { aliases: &["ListClaimMappings"], ..field("list_claim_mappings", StringMap) },
    SettingKey { aliases: &["ExpirationLeeway"], ..field("expiration_leeway", Duration) },
    SettingKey { aliases: &["NotBeforeLeeway"], ..field("not_before_leeway", Duration) },
    SettingKey { aliases: &["ClockSkewLeeway"], ..field("clock_skew_leeway", Duration) },
]);

/// The `Config` of a method as the API has it.
fn config_of(method: &Object) -> Form {
    let renamed = |key: &SettingKey| {
        Some(((*key.aliases.first()?).to_owned(), method.form.get("config")?.get(key.name)?.clone()))
    };
    CONFIG.keys().filter_map(renamed).collect()
}

/// A binding rule has no name in the API, so its description is one.
pub(super) static BINDING_RULE: Kind = Kind {
    keyword: "binding_rule",
    fields: || &const { table(BINDING_FIELDS) },
    list_path: "/v1/acl/binding-rules",
    read: |item| vec![StoredObject::new(BINDING_RULE.object(form::text(item, "Description"), item), item)],
    has_loose_names: true,
    write: write_binding_rule,
    deletion: |rule| Some(deletion(BINDING_PATH, rule)),
    uses: |rule| {
        let bound = [&POLICY, &ROLE].into_iter().filter(|kind| kind.keyword == rule.text("bind_type"));
        bound.map(|kind| kind.key(rule.text("bind_name"))).chain([method_of(rule)]).collect()
    },
    used_kinds: &[&POLICY, &ROLE, &AUTH_METHOD],
    ..Kind::USUAL
};

const BINDING_FIELDS: &[SettingKey] = &[
    field("auth_method", TEXT),
    field("selector", TEXT),
    field("bind_type", TEXT),
    field("bind_name", TEXT),
    field("bind_vars", ValueType::Object(VARIABLES)),
];

fn write_binding_rule(rule: &Object, objects: &Objects) -> Result<Vec<Request>, String> {
    if rule.name.is_empty() {
        return Err("it needs a name".to_owned());
    }
    let body = rule.body([("Description", json!(rule.name))]);
    preview::binding_rule(&body, &config_of(objects.require(&method_of(rule))?))?;
    Ok(match objects.former(rule) {
        // The method of a rule cannot change.
        Some(former) if method_of(&former.object) != method_of(rule) => {
            vec![Request::delete(BINDING_PATH, former.id()), Request::put(BINDING_PATH, None, body)]
        }
        _ => vec![put(BINDING_PATH, rule, objects, body)],
    })
}

fn method_of(rule: &Object) -> ObjectKey {
    AUTH_METHOD.key(rule.text("auth_method"))
}

/// The objects that must not be deleted, with the reasons. A token links to an ID, so a new object of the same name would not
/// give it its rights back. `unknown_use` is the reason why `tokens` may lack some that have a policy or a role.
pub(in super::super) fn protected(
    objects: &Objects,
    own_token: &Value,
    tokens: &[Value],
    unknown_use: Option<&str>,
) -> BTreeMap<ObjectKey, String> {
    let stored = || objects.stored.values().map(|stored| &stored.object);
    let mut protected = BTreeMap::new();
    for token in tokens {
        let reason = || format!("the token {} has it", form::text(token, "AccessorID"));
        protected.extend(links_of(token).map(|key| (key, reason())));
    }
    let method = AUTH_METHOD.key(form::text(own_token, "AuthMethod"));
    let rules = stored().filter(|object| object.kind == &BINDING_RULE && method_of(object) == method).map(Object::key);
    let own = rules.chain(links_of(own_token)).chain([method.clone()]);
    protected.extend(own.map(|key| (key, "the token of this command has its rights from it".to_owned())));
    if let Some(reason) = unknown_use {
        let shared = stored().filter(|object| [&POLICY, &ROLE].contains(&object.kind));
        protected.extend(shared.map(|object| (object.key(), reason.to_owned())));
    }
    protected
}

fn links_of(token: &Value) -> impl Iterator<Item = ObjectKey> {
    let keys = |(field, kind): (_, &'static Kind)| linked_names(token, field).into_iter().map(|name| kind.key(name));
    [("Policies", &POLICY), ("Roles", &ROLE)].into_iter().flat_map(keys)
}

fn linked_names<'v>(item: &'v Value, field: &str) -> Vec<&'v str> {
    form::items(item.get(field)).iter().map(|link| form::text(link, "Name")).collect()
}

fn texts(list: Option<&Value>) -> Vec<&str> {
    form::items(list).iter().filter_map(Value::as_str).collect()
}

/// The request that creates an object, or replaces its former version.
fn put(path: &'static str, object: &Object, objects: &Objects, body: Value) -> Request {
    Request::put(path, objects.former(object).map(StoredObject::id), body)
}

fn deletion(path: &'static str, stored: &StoredObject) -> Deletion {
    Deletion { request: Request::delete(path, stored.id()), resource: Resource::Acl, name: String::new() }
}
