//! Converts a state record by record: picks the converter for each type, and holds back what can only be written at the
//! end.

use std::{
    collections::BTreeSet,
    io::{self, Read},
};

use rmpv::Value;
use usher_catalog::{
    SnapshotRecord, TableIndexes,
    acl::{AclRecord, AuthMethod, BindingRule, Secret},
    autopilot::{AutopilotConfig, StoredAutopilotConfig},
};
use usher_model::{FoldedName, ServiceId};

use super::{
    ConsulStateReader, SkippedRecords, acl, catalog,
    fields::RecordFields,
    record_type::{self, RecordHandling},
};

/// Reads a state and passes every record with its length in bytes to `each`. An error of `each` ends it.
pub(crate) fn read(
    input: impl Read,
    mut each: impl FnMut(SnapshotRecord, u64) -> io::Result<()>,
) -> io::Result<SkippedRecords> {
    let mut reader = ConsulStateReader::begin(input)?;
    let mut converter = StateConverter { index: reader.index, ..StateConverter::default() };
    while let Some(raw) = reader.next()? {
        for record in converter.convert(raw.kind, &raw.value) {
            each(record, raw.length)?;
        }
    }
    let (records, skipped) = converter.finish();
    records.into_iter().try_for_each(|record| each(record, 0))?;
    Ok(skipped)
}

/// State kept between records.
#[derive(Default)]
struct StateConverter {
    index: u64,
    /// The node whose services and checks follow.
    node: Option<String>,
    /// Its services that were skipped.
    skipped_services: BTreeSet<ServiceId>,
    /// Lower-case names of services that have instances.
    services: BTreeSet<FoldedName>,
    /// Whether there are ACL records, and the index of the ACL bootstrap.
    has_acl: bool,
    bootstrapped: u64,
    /// Binding rules precede their auth methods, so they wait for the end.
    bindings: Vec<BindingRule>,
    methods: BTreeSet<String>,
    skipped: SkippedRecords,
}

impl StateConverter {
    fn convert(&mut self, kind: u8, value: &Value) -> Vec<SnapshotRecord> {
        let fields = RecordFields::of(value);
        if record_type::handling(kind) != RecordHandling::Imported {
            if record_type::handling(kind) == RecordHandling::Unsupported {
                self.skipped.note(record_type::name(kind));
            }
            return Vec::new();
        }
        // Enterprise clusters repeat names in each namespace and partition: only the default ones are taken.
        if let Some(tenancy) = foreign_tenancy(&fields) {
            self.skipped.note(format!("{} of another {tenancy}", record_type::name(kind)));
            return Vec::new();
        }
        match kind {
            0 => self.register(&fields),
            record_type::KEY => {
                self.convert_or_skip("KVS", catalog::pair(&fields).map(|pair| SnapshotRecord::Key(pair.into())))
            }
            3 => self.convert_or_skip(
                "Session",
                catalog::session(&fields).map(|session| SnapshotRecord::Session(session.into())),
            ),
            6 => catalog::coordinates(value),
            7 => self.convert_or_skip(
                "PreparedQuery",
                catalog::query(&fields).map(|query| SnapshotRecord::Query(query.into())),
            ),
            9 => vec![SnapshotRecord::Autopilot(autopilot(&fields))],
            16 => {
                if fields.bytes("Key") == b"acl-token-bootstrap" {
                    self.bootstrapped = fields.number("Value");
                }
                Vec::new()
            }
            17 => self.convert_acl("ACLToken", acl::token(&fields)),
            19 => self.convert_acl("ACLPolicy", acl::policy(&fields)),
            23 => {
                self.convert_acl("ACLRole", acl::role(&fields).map(|role| (vec![AclRecord::Role(role.into())], None)))
            }
            25 => {
                match acl::binding(&fields) {
                    Ok(binding) => self.bindings.push(binding),
                    Err(reason) => self.skipped.note(format!("ACLBindingRule {reason}")),
                }
                Vec::new()
            }
            _ => {
                let method = acl::method(&fields);
                self.methods.extend(method.iter().map(|AuthMethod { name, .. }| name.clone()));
                self.convert_acl("ACLAuthMethod", method.map(|method| (vec![AclRecord::Method(method.into())], None)))
            }
        }
    }

    /// A node, alone or with one of its services or checks.
    fn register(&mut self, fields: &RecordFields<'_>) -> Vec<SnapshotRecord> {
        if !fields.bytes("PeerName").is_empty() {
            self.skipped.note("Register of a peer");
            return Vec::new();
        }
        let mut records = Vec::new();
        let name = fields.text("Node");
        if self.node.as_ref() != Some(&name) {
            records.push(catalog::node(fields, self.index));
            self.node = Some(name.clone());
            self.skipped_services.clear();
        }
        if !fields.get("Service").is_nil() {
            let object = fields.object("Service");
            let kind = object.text("Kind");
            let tenancy = foreign_tenancy(&object);
            if let Some(tenancy) = tenancy {
                self.skipped.note(format!("service of another {tenancy}"));
            } else if kind.is_empty() {
                let service = catalog::service(&object);
                self.services.insert(service.name.folded());
                records.push(SnapshotRecord::Service { node: name.as_str().into(), service: service.into() });
            } else {
                self.skipped_services.insert(object.text("ID").into());
                self.skipped.note(format!("service of kind {kind:?}"));
            }
        }
        if !fields.get("Check").is_nil() {
            let object = fields.object("Check");
            let check = catalog::check(&name, &object);
            if foreign_tenancy(&object).is_none() && !self.skipped_services.contains(&check.service_id) {
                records.push(SnapshotRecord::Check(check.into()));
            }
        }
        records
    }

    fn convert_or_skip(&mut self, name: &str, record: Result<SnapshotRecord, String>) -> Vec<SnapshotRecord> {
        record.map_err(|reason| self.skipped.note(format!("{name} {reason}"))).into_iter().collect()
    }

    fn convert_acl(&mut self, name: &str, imported: Result<acl::ImportedAcl, String>) -> Vec<SnapshotRecord> {
        self.has_acl = true;
        match imported {
            Ok((records, difference)) => {
                if let Some(difference) = difference {
                    self.skipped.note(format!("ACLPolicy {difference}"));
                }
                records.into_iter().map(SnapshotRecord::Access).collect()
            }
            Err(reason) => {
                self.skipped.note(format!("{name} {reason}"));
                Vec::new()
            }
        }
    }

    /// The records that have to come last.
    fn finish(mut self) -> (Vec<SnapshotRecord>, SkippedRecords) {
        let index = self.index;
        let service_indexes = |name| SnapshotRecord::ServiceIndexes { name, index, checks_index: index };
        let mut records: Vec<SnapshotRecord> = self.services.into_iter().map(service_indexes).collect();
        for binding in self.bindings {
            if self.methods.contains(&binding.method) {
                records.push(SnapshotRecord::Access(AclRecord::Binding(binding.into())));
            } else {
                self.skipped.note(format!("ACLBindingRule of the auth method {:?}", binding.method));
            }
        }
        if self.has_acl {
            let server_secret = Secret::default();
            let bootstrapped = self.bootstrapped;
            // The leader creates this cluster's server secret.
            records.push(SnapshotRecord::Access(AclRecord::Meta {
                server_secret,
                bootstrap_index: bootstrapped,
                index,
            }));
        }
        let tables = TableIndexes {
            nodes: index,
            services: index,
            instances: index,
            checks: index,
            passing: index,
            warning: index,
            critical: index,
            other: index,
            coordinates: index,
        };
        records.push(SnapshotRecord::Indexes {
            lists: tables,
            unknown_node: index,
            unknown_service: index,
            unknown_key: index,
            ended_session: index,
            removed_query: index,
            sweeps: Box::default(),
        });
        (records, self.skipped)
    }
}

/// `namespace` or `partition` if the record belongs to another one than the default.
fn foreign_tenancy(fields: &RecordFields<'_>) -> Option<&'static str> {
    let parts = [("Namespace", "namespace"), ("Partition", "partition")];
    parts.into_iter().find(|(name, _)| !matches!(fields.bytes(name), b"" | b"default")).map(|(_, part)| part)
}

fn autopilot(fields: &RecordFields<'_>) -> StoredAutopilotConfig {
    let config = AutopilotConfig {
        cleanup_dead_servers: fields.flag("CleanupDeadServers"),
        last_contact_threshold: catalog::duration(fields, "LastContactThreshold"),
        max_trailing_logs: fields.number("MaxTrailingLogs"),
        min_quorum: fields.number("MinQuorum"),
        server_stabilization_time: catalog::duration(fields, "ServerStabilizationTime"),
    };
    let create_index = fields.number("CreateIndex");
    let modify_index = fields.number("ModifyIndex").max(1);
    StoredAutopilotConfig { config, create_index, modify_index }
}
