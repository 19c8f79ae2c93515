//! Mirrors nodes with their services and checks: plans the writes that bring the other side up to date. Pure.
//!
//! | a node that | is |
//! |---|---|
//! | has `serfHealth`, or has no mark | an original of its side: it is copied |
//! | has the mark of this direction | a copy: kept up to date, and deleted with its original |
//! | is an original on both sides | left alone, because the host is moving |
//! | is the same, but its agent is dead here and alive there, or it is from a snapshot of the other side | turned into a copy |
//! | is the same host, but has no agent here and a live one there | turned into a copy |
//!
//! The last kind are remains: an agent that leaves may report a check once more when its node is already deregistered,
//! which registers the node again.
//!
//! Every write carries the index of the entry that it rests on, or 0 for none: it fails if somebody has registered the
//! entry in the meantime, such as the agent of a host that is moving.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use usher_model::{Service, ServiceDefinition, api::or_empty, service::FieldPresence};

use super::MirrorPlan;

/// Mark of copies from Consul.
pub const ORIGIN_CONSUL: &str = "consul";
/// Mark of copies from Usher.
pub const ORIGIN_USHER: &str = "usher";
/// Metadata key that holds the mark of a copy.
pub const ORIGIN_META_KEY: &str = "followed-from";
/// Check of every node with a live agent. Only the leader of its own cluster writes it.
const SERF_HEALTH: &str = "serfHealth";
/// Name of this check on a copy.
const COPIED_SERF_HEALTH: &str = "followed:serfHealth";
/// ID of the service that the servers themselves form.
const CONSUL_SERVICE: &str = "consul";
/// Prefix of metadata that belongs to agents.
const RESERVED: &str = "consul-";

/// A node with its services and checks.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MirroredNode {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Node")]
    name: String,
    address: String,
    #[serde(deserialize_with = "or_empty")]
    tagged_addresses: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_empty")]
    meta: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_empty")]
    services: Vec<MirroredService>,
    #[serde(deserialize_with = "or_empty")]
    checks: Vec<MirroredCheck>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(from = "Value")]
struct MirroredService {
    fields: Service,
    /// Whether it is part of the service mesh.
    has_kind: bool,
    create_index: RaftIndex,
    modify_index: RaftIndex,
}

impl From<Value> for MirroredService {
    fn from(service: Value) -> Self {
        let index = |name| RaftIndex(service.get(name).and_then(Value::as_u64).unwrap_or_default());
        Self {
            fields: Service::from_api(|name| service.get(name).cloned().unwrap_or_default()),
            has_kind: service.get("Kind").and_then(Value::as_str).is_some_and(|kind| !kind.is_empty()),
            create_index: index("CreateIndex"),
            modify_index: index("ModifyIndex"),
        }
    }
}

impl Serialize for MirroredService {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let definition = ServiceDefinition::from(&self.fields);
        serializer.collect_map(definition.fields().map(|(field, value)| (field.api_name, value)))
    }
}

impl MirroredService {
    /// Removes the fields that Consul 1.8 does not know. Later versions accept either `Ports` or the single port.
    fn keep_common_fields(&mut self) {
        let definition = ServiceDefinition::from(&self.fields);
        let common = definition.fields().filter(|(field, _)| field.presence == FieldPresence::Always);
        let mut common: HashMap<_, _> = common.map(|(field, value)| (field.api_name, value)).collect();
        self.fields = Service::from_api(|name| common.remove(name).unwrap_or_default());
    }
}

/// Raft index at which an entry was created or last changed. All values compare as equal, so that it does not count as a
/// difference.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(transparent)]
struct RaftIndex(u64);

impl PartialEq for RaftIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct MirroredCheck {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    name: String,
    status: String,
    notes: String,
    output: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    #[serde(skip_serializing)]
    modify_index: RaftIndex,
}

/// The services that were created as copies, by node and index of creation. One of these may have the index of its
/// original by chance, which must not make a host that has moved look like one from a snapshot.
#[derive(Debug, Default)]
pub struct KnownCopies(HashMap<String, HashSet<u64>>);

impl KnownCopies {
    /// Records the copies among the `nodes` of a side, and forgets the nodes that are gone.
    fn update(&mut self, nodes: &[MirroredNode]) {
        let mut before = std::mem::take(&mut self.0);
        let indexes = |node: &MirroredNode| match node.is_original() {
            true => before.remove_entry(&node.key()),
            false => Some((node.key(), node.services.iter().map(|service| service.create_index.0).collect())),
        };
        self.0 = nodes.iter().filter_map(indexes).collect();
    }

    fn has(&self, node: &MirroredNode, service: &MirroredService) -> bool {
        self.0.get(&node.key()).is_some_and(|indexes| indexes.contains(&service.create_index.0))
    }
}

/// An entry with the index at which it was last changed, 0 if it does not exist.
#[derive(Serialize)]
struct EntryAtIndex<'a, T> {
    #[serde(flatten)]
    entry: &'a T,
    #[serde(rename = "ModifyIndex")]
    index: u64,
}

impl<'a, T> EntryAtIndex<'a, T> {
    fn new(entry: &'a T, known: Option<RaftIndex>) -> Self {
        Self { entry, index: known.unwrap_or_default().0 }
    }
}

impl MirroredNode {
    fn key(&self) -> String {
        self.name.to_ascii_lowercase()
    }

    /// Status of the node's agent. `None` if it has no agent.
    fn serf_status(&self) -> Option<&str> {
        self.checks.iter().find(|check| check.id == SERF_HEALTH).map(|check| check.status.as_str())
    }

    /// Whether it is an original, not a copy.
    pub(super) fn is_original(&self) -> bool {
        !self.meta.contains_key(ORIGIN_META_KEY) || self.serf_status().is_some()
    }

    /// Whether it comes from a snapshot of the side that has `original`. Without agents nothing else would update it.
    fn is_restored_from(&self, original: &Self, copies: &KnownCopies) -> bool {
        let same = |service: &MirroredService, other: &MirroredService| {
            service.fields.id.is_spelled(&other.fields.id)
                && service.create_index.0 > 0
                && service.create_index.0 == other.create_index.0
        };
        let restored = |service: &MirroredService| {
            original.services.iter().any(|other| same(service, other)) && !copies.has(self, service)
        };
        self.serf_status().or(original.serf_status()).is_none() && self.services.iter().any(restored)
    }

    /// Whether it remains of the host of `original`, whose agent is alive on the other side.
    fn remains_of(&self, original: &Self) -> bool {
        let is_same_host = !self.id.is_empty() && self.id.eq_ignore_ascii_case(&original.id);
        is_same_host && self.serf_status().is_none() && original.serf_status() == Some("passing")
    }

    /// The copy of this node for the other side.
    fn to_copy(&self, origin: &str) -> Self {
        let mut copy = self.clone();
        copy.meta.retain(|key, _| !key.starts_with(RESERVED));
        copy.meta.insert(ORIGIN_META_KEY.to_owned(), origin.to_owned());
        copy.services.retain(|service| !service.has_kind && !service.fields.id.is_spelled(CONSUL_SERVICE));
        if origin == ORIGIN_USHER {
            copy.services.iter_mut().for_each(MirroredService::keep_common_fields);
        }
        let services: HashSet<&str> = copy.services.iter().map(|service| service.fields.id.as_str()).collect();
        copy.checks.retain(|check| check.service_id.is_empty() || services.contains(check.service_id.as_str()));
        for check in copy.checks.iter_mut().filter(|check| check.id == SERF_HEALTH) {
            COPIED_SERF_HEALTH.clone_into(&mut check.id);
        }
        copy
    }

    /// Operation that writes the node itself. `None` as index of an existing copy is filled in when it is written.
    fn write(&self, verb: &str, index: Option<u64>) -> Value {
        let Self { name, address, tagged_addresses, meta, .. } = self;
        let node = json!({
            "Node": name, "Address": address, "TaggedAddresses": tagged_addresses, "Meta": meta, "ModifyIndex": index,
        });
        json!({"Node": {"Verb": verb, "Node": node}})
    }

    /// Operations that create this copy, without its services. They are planned when it exists, so that a service that
    /// is refused does not keep the others away.
    fn creation(&self) -> Vec<Value> {
        let checks = self.checks.iter().filter(|check| check.service_id.is_empty());
        [self.write("cas", Some(0))].into_iter().chain(checks.map(|check| check.write(None))).collect()
    }

    /// Adds the operations that turn `known` into this node.
    fn push_changes(&self, known: &Self, groups: &mut Vec<Vec<Value>>) {
        if (&self.address, &self.tagged_addresses, &self.meta) != (&known.address, &known.tagged_addresses, &known.meta)
        {
            groups.push(vec![self.write(if known.is_original() { "set" } else { "cas" }, None)]);
        }
        let known_checks: HashMap<&str, &MirroredCheck> =
            known.checks.iter().map(|check| (&*check.id, check)).collect();
        let mut changed: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
        for check in &self.checks {
            let known = known_checks.get(&*check.id).copied();
            if known != Some(check) {
                changed.entry(&check.service_id).or_default().push(check.write(known));
            }
        }
        let known_services: HashMap<&str, &MirroredService> =
            known.services.iter().map(|it| (&*it.fields.id, it)).collect();
        for service in &self.services {
            let known = known_services.get(&*service.fields.id).copied();
            if known != Some(service) {
                let service_at_index = EntryAtIndex::new(service, known.map(|known| known.modify_index));
                let write = json!({"Service": {"Verb": "cas", "Node": self.name, "Service": service_at_index}});
                // Written together with its checks, so that it never appears healthy before they say so.
                changed.entry(&service.fields.id).or_default().insert(0, write);
            }
        }
        groups.extend(changed.into_values());
        let gone = known.checks.iter().filter(|check| !self.checks.iter().any(|it| it.id == check.id));
        // An id in another spelling is written as a new one, which succeeds only once the old one is gone.
        let is_kept =
            |service: &MirroredService| self.services.iter().any(|it| it.fields.id.is_spelled(&service.fields.id));
        let services: Vec<_> = known.services.iter().filter(|service| !is_kept(service)).collect();
        // The checks of a service are deleted with it.
        let standalone =
            gone.filter(|check| !services.iter().any(|service| service.fields.id.is_spelled(&check.service_id)));
        groups.extend(standalone.map(|check| {
            let deleted = json!({"Node": self.name, "CheckID": check.id, "ModifyIndex": check.modify_index.0});
            vec![json!({"Check": {"Verb": "delete-cas", "Check": deleted}})]
        }));
        groups.extend(services.iter().map(|service| {
            // Without the name, an ID is refused.
            let deleted =
                json!({"ID": service.fields.id, "Service": service.fields.name, "ModifyIndex": service.modify_index.0});
            vec![json!({"Service": {"Verb": "delete-cas", "Node": self.name, "Service": deleted}})]
        }));
    }
}

impl MirroredCheck {
    /// Operation that writes the check in place of `known`.
    fn write(&self, known: Option<&Self>) -> Value {
        json!({"Check": {"Verb": "cas", "Check": EntryAtIndex::new(self, known.map(|known| known.modify_index))}})
    }
}

/// Plans the operations that bring `to` up to date with `from`. Copies get the mark `origin`.
pub fn plan(from: &[MirroredNode], to: &[MirroredNode], origin: &str, copies: &mut KnownCopies) -> MirrorPlan {
    copies.update(to);
    let existing: HashMap<String, &MirroredNode> = to.iter().map(|node| (node.key(), node)).collect();
    let is_copy =
        |node: &MirroredNode| !node.is_original() && node.meta.get(ORIGIN_META_KEY).is_some_and(|mark| mark == origin);
    let mut plan = MirrorPlan::default();
    let mut mirrored = HashSet::new();
    for node in from.iter().filter(|node| node.is_original()) {
        let copy = node.to_copy(origin);
        match existing.get(&node.key()) {
            None => {
                plan.operation_groups.push(copy.creation());
            }
            Some(known) if is_copy(known) => copy.push_changes(known, &mut plan.operation_groups),
            Some(known) if known.serf_status() == Some("critical") && node.serf_status() == Some("passing") => {
                copy.push_changes(known, &mut plan.operation_groups);
            }
            Some(known) if known.remains_of(node) => copy.push_changes(known, &mut plan.operation_groups),
            // Only for copies from Consul, where snapshots come from. The other direction would match as well.
            Some(known) if origin == ORIGIN_CONSUL && known.is_restored_from(node, copies) => {
                copy.push_changes(known, &mut plan.operation_groups)
            }
            Some(_) => {
                plan.shared += 1;
                continue;
            }
        }
        mirrored.insert(node.key());
    }
    plan.mirrored = mirrored.len();
    // A side that returns no nodes, not even its own, does not permit reading them, so nothing is deleted.
    if !from.is_empty() {
        let gone = to.iter().filter(|node| is_copy(node) && !mirrored.contains(&node.key()));
        plan.operation_groups
            .extend(gone.map(|node| vec![json!({"Node": {"Verb": "delete-cas", "Node": {"Node": node.name}}})]));
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(json: Value) -> Vec<MirroredNode> {
        serde_json::from_value(json).unwrap()
    }

    fn plan(from: &[MirroredNode], to: &[MirroredNode], origin: &str) -> MirrorPlan {
        super::plan(from, to, origin, &mut KnownCopies::default())
    }

    /// Short descriptions of the planned operations.
    fn describe(plan: &MirrorPlan) -> Vec<String> {
        let operation = |operation: &Value| {
            let (kind, body) = operation.as_object().unwrap().iter().next().unwrap();
            let entry = &body[kind];
            let id = ["ID", "CheckID", "Node"].iter().find_map(|name| entry[*name].as_str()).unwrap_or_default();
            format!("{} {kind} {id}", body["Verb"].as_str().unwrap())
        };
        plan.operation_groups.iter().map(|group| group.iter().map(operation).collect::<Vec<_>>().join(", ")).collect()
    }

    fn host(name: &str, port: u16, status: &str) -> Value {
        json!({
            "Node": name, "Address": "10.0.0.1", "Meta": {"rack": "1", "consul-version": "1.9"}, "TaggedAddresses": null,
            "Services": [
                {"ID": "web", "Service": "web", "Port": port, "Tags": null, "Weights": {"Passing": 1, "Warning": 1}},
                {"ID": "consul", "Service": "consul", "Port": 8300},
                {"ID": "side", "Service": "side", "Kind": "connect-proxy"},
            ],
            "Checks": [
                {"Node": name, "CheckID": "serfHealth", "Status": "passing"},
                {"Node": name, "CheckID": "w", "ServiceID": "web", "Status": status, "Type": "ttl"},
                {"Node": name, "CheckID": "s", "ServiceID": "side", "Status": "passing"},
            ],
        })
    }

    /// Nodes of the other side after a plan was carried out.
    fn copied(from: &[MirroredNode]) -> Vec<MirroredNode> {
        from.iter().map(|node| node.to_copy("consul")).collect()
    }

    /// The same, before their services are written.
    fn created(from: &[MirroredNode], origin: &str) -> Vec<MirroredNode> {
        let mut nodes: Vec<_> = from.iter().map(|node| node.to_copy(origin)).collect();
        for node in &mut nodes {
            node.services.clear();
            node.checks.retain(|check| check.service_id.is_empty());
        }
        nodes
    }

    #[test]
    fn a_copy_is_made_kept_in_line_and_removed() {
        let from = nodes(json!([host("n1", 80, "passing")]));
        let new = plan(&from, &[], "consul");
        assert_eq!(describe(&new), ["cas Node n1, cas Check followed:serfHealth"]);
        assert_eq!(describe(&plan(&from, &created(&from, "consul"), "consul")), ["cas Service web, cas Check w"]);
        assert_eq!(new.operation_groups[0][0]["Node"]["Node"]["Meta"], json!({"rack": "1", "followed-from": "consul"}));

        let existing = copied(&from);
        assert_eq!(
            plan(&from, &existing, "consul"),
            MirrorPlan { operation_groups: Vec::new(), mirrored: 1, shared: 0, doubt: None }
        );
        assert_eq!(plan(&existing, &[], "usher"), MirrorPlan::default(), "copies are not copied");
        let changed = nodes(json!([host("N1", 80, "critical")]));
        assert_eq!(
            describe(&plan(&changed, &existing, "consul"))[0],
            "cas Check followed:serfHealth",
            "it has its node's name"
        );
        let changed = nodes(json!([host("n1", 81, "critical")]));
        assert_eq!(describe(&plan(&changed, &existing, "consul")), ["cas Service web, cas Check w"]);
        let bare = nodes(json!([{"Node": "n1", "Address": "10.0.0.2", "Meta": {"rack": "1"}}]));
        assert_eq!(
            describe(&plan(&bare, &existing, "consul")),
            ["cas Node n1", "delete-cas Check followed:serfHealth", "delete-cas Service web"]
        );
        let others = nodes(json!([host("n2", 80, "passing")]));
        assert_eq!(describe(&plan(&others, &existing, "consul")).last().unwrap(), "delete-cas Node n1");
        assert!(plan(&[], &existing, "consul").operation_groups.is_empty(), "who tells of nobody may not tell");
    }

    #[test]
    fn usher_gets_every_port_and_consul_the_default_one() {
        let mut host = host("n1", 80, "passing");
        host["Services"][0]["Ports"] = json!([{"Name": "a", "Port": 80, "Default": true}, {"Name": "b", "Port": 81}]);
        let from = nodes(json!([host]));
        let ports = |origin| {
            let operations = plan(&from, &created(&from, origin), origin).operation_groups.concat();
            let service =
                operations.iter().find_map(|operation| operation.pointer("/Service/Service")).unwrap().clone();
            (service["Port"].clone(), service["Ports"].as_array().map_or(0, Vec::len))
        };
        assert_eq!((ports(ORIGIN_CONSUL), ports(ORIGIN_USHER)), ((json!(80), 2), (json!(80), 0)));
    }

    #[test]
    fn nodes_from_a_snapshot_are_kept_up_to_date() {
        let external = |status: &str, port: u16, index: u64| {
            let mut host = host("n1", port, status);
            host["Checks"].as_array_mut().unwrap().remove(0);
            host["Services"][0]["CreateIndex"] = index.into();
            nodes(json!([host]))
        };
        let (from, restored) = (external("critical", 80, 7), external("passing", 80, 7));
        assert_eq!(describe(&plan(&from, &restored, ORIGIN_CONSUL))[..2], ["set Node n1", "cas Check w"]);
        assert_eq!(plan(&restored, &from, ORIGIN_USHER).shared, 1, "one way alone");
        assert_eq!(plan(&from, &external("passing", 80, 8), ORIGIN_CONSUL).shared, 1, "registered here anew");
        let mut copies = KnownCopies::default();
        super::plan(&from, &copied(&from), ORIGIN_CONSUL, &mut copies);
        let moved = super::plan(&from, &restored, ORIGIN_CONSUL, &mut copies);
        assert_eq!(moved.shared, 1, "its copy had the index of the original by chance");
        // With agents, `serfHealth` shows on which side the host is alive.
        let (alive, mut dead) = (nodes(json!([host("n1", 80, "passing")])), host("n1", 80, "passing"));
        assert_eq!(plan(&alive, &alive, ORIGIN_CONSUL).shared, 1);
        dead["Checks"][0]["Status"] = "critical".into();
        let dead = nodes(json!([dead]));
        let expected = ["set Node n1", "cas Check followed:serfHealth", "delete-cas Check serfHealth"];
        let found = describe(&plan(&alive, &dead, ORIGIN_USHER));
        assert!(expected.iter().all(|step| found.iter().any(|found| found == step)), "{found:?}");
        assert_eq!(plan(&dead, &alive, ORIGIN_CONSUL).shared, 1);
    }

    /// Consul's agent reported a check after its node was deregistered, and Usher's has taken over the host.
    #[test]
    fn remains_of_a_moved_host_become_a_copy() {
        let mut alive = host("n1", 80, "passing");
        alive["ID"] = "7c55dc3a".into();
        let mut remains = host("n1", 80, "critical");
        remains["Checks"].as_array_mut().unwrap().remove(0);
        for (id, expected) in [("7C55DC3A", "set Node n1"), ("", "")] {
            remains["ID"] = id.into();
            let (alive, remains) = (nodes(json!([alive])), nodes(json!([remains])));
            let found = describe(&plan(&alive, &remains, ORIGIN_USHER));
            assert_eq!(found.first().map_or("", String::as_str), expected, "{found:?}");
            assert_eq!(found.contains(&"cas Check w".to_owned()), !expected.is_empty(), "{found:?}");
        }
    }

    #[test]
    fn writes_rest_on_the_entries_that_were_read() {
        let from = nodes(json!([host("n1", 80, "critical")]));
        let mut existing = host("n1", 81, "passing");
        existing["Meta"] = json!({"rack": "1", "followed-from": "consul"});
        existing["Checks"][0]["CheckID"] = "followed:serfHealth".into();
        existing["Services"][0]["ModifyIndex"] = 7.into();
        existing["Checks"][1]["ModifyIndex"] = 8.into();
        let operations = plan(&from, &nodes(json!([existing])), ORIGIN_CONSUL).operation_groups.concat();
        let index = |pointer: &str| operations.iter().find_map(|operation| operation.pointer(pointer)?.as_u64());
        assert_eq!(index("/Service/Service/ModifyIndex"), Some(7));
        assert_eq!(index("/Check/Check/ModifyIndex"), Some(8));
        let created = plan(&from, &[], ORIGIN_CONSUL).operation_groups.concat();
        assert_eq!(created[0]["Node"]["Node"]["ModifyIndex"], 0, "nobody else has registered the node");
    }

    #[test]
    fn originals_of_both_sides_are_left_alone() {
        let from = nodes(json!([host("n1", 80, "passing")]));
        // The host has moved: its new agent has taken the node, or is about to.
        for meta in [json!({}), json!({"followed-from": "consul"})] {
            let mut own = host("n1", 80, "passing");
            own["Meta"] = meta;
            let own = nodes(json!([own]));
            assert_eq!(
                plan(&from, &own, "consul"),
                MirrorPlan { operation_groups: Vec::new(), mirrored: 0, shared: 1, doubt: None }
            );
            let without = nodes(json!([host("n2", 80, "passing")]));
            assert!(!describe(&plan(&without, &own, "consul")).contains(&"delete-cas Node n1".to_owned()));
            assert_eq!(
                describe(&plan(&own, &without, "usher"))[0],
                "cas Node n1, cas Check followed:serfHealth",
                "and is told from there"
            );
        }
        let copy_of_another = nodes(json!([{"Node": "n1", "Meta": {"followed-from": "cloud"}}]));
        assert_eq!(plan(&from, &copy_of_another, "consul").shared, 1);
    }

    #[test]
    fn an_id_in_a_new_spelling_replaces_its_copy() {
        let mut from = nodes(json!([host("a", 80, "passing")]));
        let to = copied(&from);
        let old = from[0].services[0].fields.id.clone();
        from[0].services[0].fields.id = old.to_uppercase().into();
        let planned = describe(&plan(&from, &to, "consul"));
        assert!(planned.contains(&format!("delete-cas Service {old}")), "{planned:?}");
    }

    #[test]
    fn only_the_id_of_the_servers_own_service_is_not_copied() {
        for (id, is_copied) in [("consul", false), ("Consul", true)] {
            let mut from = nodes(json!([host("a", 80, "passing")]));
            from[0].services[0].fields.id = id.into();
            assert_eq!(from[0].to_copy("consul").services.iter().any(|it| it.fields.id == id), is_copied, "{id}");
        }
    }
}
