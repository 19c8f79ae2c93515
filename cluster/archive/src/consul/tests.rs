//! Records of later versions, and unsupported ones. A whole snapshot of Consul 1.8 is among the recorded cases.

use rmpv::Value;
use serde_json::{Value as Json, json};
use usher_catalog::{CatalogState, SnapshotRecord, acl::AclPolicy};
use usher_model::{coordinate::Coordinate, permission::AccessLevel};
use uuid::Uuid;

use super::{SkippedRecords, fields, read};

/// A state with these records. Strings that begin with `\u{1}` become binary values of the following bytes, perhaps
/// invalid UTF-8.
fn state(records: &[(u8, Json)]) -> Vec<u8> {
    let mut state = b"\x81\xa9LastIndex\x2a".to_vec();
    for (kind, record) in records {
        state.push(*kind);
        rmpv::encode::write_value(&mut state, &packed(record)).unwrap();
    }
    state
}

fn packed(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(flag) => Value::from(*flag),
        Json::Number(number) => match (number.as_u64(), number.as_i64(), number.as_f64()) {
            (Some(number), ..) => Value::from(number),
            (_, Some(number), _) => Value::from(number),
            (.., number) => Value::from(number.unwrap()),
        },
        Json::String(text) => match text.strip_prefix('\u{1}') {
            Some(bytes) => Value::Binary(bytes.chars().map(|c| u8::try_from(u32::from(c)).unwrap()).collect()),
            None => Value::from(text.as_str()),
        },
        Json::Array(items) => Value::Array(items.iter().map(packed).collect()),
        Json::Object(fields) => {
            Value::Map(fields.iter().map(|(name, value)| (Value::from(name.as_str()), packed(value))).collect())
        }
    }
}

fn converted(records: &[(u8, Json)]) -> (CatalogState, String) {
    let mut all: Vec<SnapshotRecord> = Vec::new();
    let skipped: SkippedRecords = read(&*state(records), |record, _| {
        all.push(record);
        Ok(())
    })
    .unwrap();
    (CatalogState::from_records(all).unwrap(), skipped.to_string())
}

#[test]
fn registrations_of_later_versions() {
    let with = |more: Json| {
        let mut record = json!({"Node": "n1", "Address": "10.0.0.1", "Locality": {"Region": "eu"}, "PeerName": ""});
        record.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        (0, record)
    };
    let ports = json!([{"Name": "admin", "Port": 9000}, {"Name": "http", "Port": 8080, "Default": true}]);
    let (state, skipped) = converted(&[
        with(json!({"Service": null, "Check": null})),
        with(json!({"Service": {"ID": "Web", "Service": "web", "Port": 0, "Ports": ports, "SocketPath": "/run/web"}})),
        with(json!({"Service": {"ID": "side", "Service": "side", "Kind": "connect-proxy"}})),
        with(json!({"Service": {"ID": "Web", "Service": "web", "Namespace": "team"}})),
        with(json!({"Check": {"CheckID": "a", "ServiceID": "web", "Status": "passing", "Output": "\u{1}caf\u{e9}"}})),
        with(json!({"Check": {"CheckID": "b", "ServiceID": "SIDE", "Status": "passing"}})),
        with(json!({"Check": {"CheckID": "c", "ServiceID": "web", "Namespace": "team"}})),
        with(json!({"Node": "other", "PeerName": "cloud"})),
        with(json!({"Node": "other", "Partition": "b"})),
        with(json!({"Node": "n2"})),
        (6, json!([{"Node": "n1", "Coord": {"Vec": [0.5, -1], "Error": 0.25, "Height": 1e-5}}])),
        (22, json!("a")),
        (65, json!({"Name": "default"})),
        (29, json!({"ChunkMap": {}})),
    ]);
    let entry = state.stored_node("n1").unwrap();
    assert_eq!(entry.services.iter().map(|it| (&*it.id, it.port)).collect::<Vec<_>>(), [("Web", 8080)]);
    assert_eq!(entry.service("web").unwrap().locality.as_ref().unwrap().socket_path, "/run/web");
    assert_eq!(
        entry.checks.iter().map(|it| (&*it.id, &*it.output)).collect::<Vec<_>>(),
        [("a", "caf\u{fffd}")],
        "checks go with what they are of"
    );
    assert!(state.node_entry("n2").is_found() && state.node_entry("other").is_absent());
    let coordinates = state.coordinates().value;
    let expected = Coordinate { vec: [0.5, -1.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0], error: 0.25, ..Coordinate::default() };
    assert_eq!(coordinates.iter().map(|it| it.coordinate).collect::<Vec<_>>(), [expected]);
    assert_eq!(
        skipped,
        "1 ConfigEntry, 1 Register of a peer, 1 Register of another partition, 1 Unknown(65), 1 service of another \
         namespace, 1 service of kind \"connect-proxy\""
    );
}

#[test]
fn imported_tokens_gain_no_permissions() {
    let id = |number: u128| Uuid::from_u128(number).to_string();
    let method =
        json!({"Name": "ci", "Type": "jwt", "Config": {"BoundAudiences": ["x"]}, "MaxTokenTTL": 60_000_000_000_u64});
    let binding = |number, method| json!({"ID": id(number), "AuthMethod": method, "BindType": "role", "BindName": "r"});
    let (state, skipped) = converted(&[
        (17, json!({"AccessorID": id(10), "SecretID": "a", "Policies": [{"ID": id(20)}]})),
        (17, json!({"AccessorID": "", "SecretID": "b", "Type": "client", "Rules": "key \"k\" { policy = \"read\" }"})),
        (17, json!({"AccessorID": "", "SecretID": "c", "Type": "management"})),
        (17, json!({"AccessorID": "one", "SecretID": "d"})),
        (19, json!({"ID": id(20), "Name": "p", "Rules": "key \"a\" { policy = \"write\" sentinel { code = \"x\" } }"})),
        (19, json!({"ID": id(1), "Name": "all", "Rules": "partition_prefix \"\" { mesh = \"write\" }"})),
        (19, json!({"ID": id(2), "Name": "builtin/global-read-only", "Rules": "peering = \"read\""})),
        (25, binding(30, "ci")),
        (25, binding(31, "k8s")),
        (27, method),
        (27, json!({"Name": "k8s", "Type": "kubernetes"})),
        (16, json!({"Key": "acl-token-bootstrap", "Value": 5})),
    ]);
    let policy = state.policy(&Uuid::from_u128(20)).value.unwrap();
    assert!(policy.rules.len() > 5 && policy.rules.iter().all(|rule| rule.access == AccessLevel::Deny), "{policy:?}");
    let old = state.token_by_secret(&"b".into()).unwrap();
    let rules = state.policy(&old.policies[0]).value.unwrap();
    assert_eq!(rules.text, "key_prefix \"k\" { policy = \"read\" }\n");
    assert_eq!(state.token_by_secret(&"c".into()).unwrap().policies, [AclPolicy::MANAGEMENT]);
    let management = state.policy(&AclPolicy::MANAGEMENT).value.unwrap();
    assert!(management.name == "all" && management.rules.iter().all(|rule| rule.access == AccessLevel::Write));
    assert_eq!(state.auth_method("ci").value.unwrap().max_ttl, 60_000);
    assert_eq!(state.binding_rules().value.len(), 1);
    assert_eq!(
        skipped,
        "1 ACLAuthMethod \"k8s\" of type \"kubernetes\", 1 ACLBindingRule of the auth method \"k8s\", 1 ACLPolicy \"p\" \
         that denies everything, because its rules are invalid: Invalid key policy: \"a\" has \
         the unknown key \"sentinel\", 1 ACLToken with the AccessorID \"one\", which is not a UUID"
    );
}

#[test]
fn keys_sessions_and_queries() {
    let id = |number: u128| Uuid::from_u128(number).to_string();
    let template = json!({"Type": "name_prefix_match", "Regexp": "(?=x)"});
    let (state, skipped) = converted(&[
        (0, json!({"Node": "n1"})),
        (3, json!({"ID": id(1), "Node": "n1", "LockDelay": 15_000_000_000_u64, "TTL": "30s", "Behavior": "delete"})),
        (2, json!({"Key": "a", "Value": "\u{1}\u{0}\u{ff}", "Session": id(1), "LockIndex": 3, "Flags": u64::MAX})),
        (2, json!({"Key": "\u{1}\u{ff}", "Value": null})),
        (
            7,
            json!({"ID": id(2), "Name": "q", "Service": {"Service": "web", "Failover": {"Targets": [{"Datacenter": "b"}]}}}),
        ),
        (7, json!({"ID": id(3), "Name": "t", "Template": template, "Service": {"Service": "web"}})),
    ]);
    let pair = state.key("a").value.unwrap();
    assert_eq!((&*pair.value, pair.flags, pair.lock_index), (&[0, 255][..], u64::MAX, 3));
    assert_eq!(pair.session, Some(Uuid::from_u128(1)));
    assert_eq!(skipped.split_once(" PreparedQuery \"t\": Bad Regexp").unwrap().0, "1 KVS whose key is not UTF-8, 1");
}

#[test]
fn a_session_with_an_invalid_ttl_is_skipped_and_reported() {
    let id = Uuid::from_u128(1);
    let session = json!({"ID": id.to_string(), "Node": "n1", "TTL": "soon"});
    let (state, skipped) = converted(&[(0, json!({"Node": "n1"})), (3, session)]);
    assert!(state.session(&id).value.is_none());
    assert!(skipped.contains("with the TTL \"soon\""), "{skipped}");
}

#[test]
fn truncated_records_are_an_error() {
    let whole = state(&[(2, json!({"Key": "a", "Value": "some value"}))]);
    for length in 12..whole.len() {
        let read = read(whole.get(..length).unwrap(), |_, _| Ok(()));
        // A cut between two records goes unnoticed here: the archive's checksums detect it.
        assert_eq!(read.is_ok(), length == 12, "{length}");
    }
    assert!(read(&*whole, |_, _| Ok(())).is_ok());
}

#[test]
fn times_in_all_their_forms() {
    let go = |version: u8, seconds: i64, more: &[u8]| {
        Value::Binary([&[version][..], &seconds.to_be_bytes(), &500_000_000_u32.to_be_bytes(), more].concat())
    };
    let since = 62_135_596_800;
    for (value, expected) in [
        (go(1, since + 7, &[0, 0]), Some((7, 500_000_000))),
        (go(2, since + 7, &[0, 60, 9]), Some((7, 500_000_000))),
        (go(1, 0, &[255, 255]), None),
        (Value::Ext(-1, vec![0, 0, 0, 7]), Some((7, 0))),
        (
            Value::Ext(-1, [500_000_000_u32.to_be_bytes().as_slice(), &7_i64.to_be_bytes()].concat()),
            Some((7, 500_000_000)),
        ),
        (Value::Ext(-1, ((500_000_000_u64 << 34) | 7).to_be_bytes().to_vec()), Some((7, 500_000_000))),
        (Value::Ext(-1, vec![1]), None),
        (Value::Nil, None),
    ] {
        assert_eq!(fields::time(&value), expected, "{value}");
    }
}
