//! Converts nodes, services, checks, keys, sessions and prepared queries.

use std::{sync::Arc, time::Duration};

use rmpv::Value;
use usher_catalog::{
    CoordinateEntry, SnapshotRecord,
    kv::KvPair,
    prepared_query::{PreparedQuery, QueryFailover, QueryTemplate, ServiceQuery},
    session::{Session, SessionBehavior},
};
use usher_model::{
    Check, CheckId, HealthStatus, Node, Service,
    check::{CheckDefinition, CheckSetting, CheckSpec, SettingType},
    coordinate::Coordinate,
};
use usher_syntax::duration;
use uuid::Uuid;

use super::{fields::RecordFields, json};

/// A node, whose last change was at `index`.
pub(super) fn node(fields: &RecordFields<'_>, index: u64) -> SnapshotRecord {
    let node = Node {
        id: fields.text("ID").into(),
        name: fields.text("Node").into(),
        address: fields.text("Address"),
        datacenter: fields.text("Datacenter"),
        tagged_addresses: fields.pairs("TaggedAddresses"),
        meta: fields.pairs("NodeMeta"),
        resolved_names: None,
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    };
    SnapshotRecord::Node { node: node.into(), index, checks_index: index }
}

pub(super) fn service(fields: &RecordFields<'_>) -> Service {
    let create_index = fields.number("CreateIndex");
    let modify_index = fields.number("ModifyIndex");
    Service { create_index, modify_index, ..Service::from_api(|name| json::plain(fields.get(name))) }
}

/// A check on `node`.
pub(super) fn check(node: &str, fields: &RecordFields<'_>) -> Check {
    Check {
        node: node.into(),
        id: fields.text("CheckID").into(),
        name: fields.text("Name"),
        status: HealthStatus::from(&*fields.text("Status")),
        notes: fields.text("Notes"),
        output: fields.text("Output"),
        failed_in_outage: false,
        service_id: fields.text("ServiceID").into(),
        service_name: fields.text("ServiceName").into(),
        service_tags: fields.texts("ServiceTags").into(),
        kind: fields.text("Type"),
        definition: definition(&fields.object("Definition")),
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    }
}

fn definition(fields: &RecordFields<'_>) -> CheckDefinition {
    let spec = check_spec(fields, CheckSetting::is_in_catalog);
    CheckDefinition {
        interval_ns: fields.signed("Interval"),
        timeout_ns: fields.signed("Timeout"),
        deregister_critical_service_after_ns: fields.signed("DeregisterCriticalServiceAfter"),
        target: (spec != CheckSpec::default()).then(|| Box::new(spec)),
    }
}

/// The settings of a check that are wanted.
pub(super) fn check_spec(fields: &RecordFields<'_>, is_wanted: impl Fn(&CheckSetting) -> bool) -> CheckSpec {
    let mut spec = CheckSpec::from_settings(|setting| match setting.value_type {
        _ if !is_wanted(setting) => serde_json::Value::Null,
        SettingType::Duration => {
            i64::try_from(duration(fields, setting.api_name).as_nanos()).unwrap_or(i64::MAX).into()
        }
        _ => json::plain(fields.get(setting.api_name)),
    });
    // Go writes unset fields, too: `false` would then be a choice.
    spec.h2ping_use_tls = spec.h2ping_use_tls.filter(|_| !spec.h2ping.is_empty());
    spec
}

pub(super) fn coordinates(batch: &Value) -> Vec<SnapshotRecord> {
    let entries = batch.as_array().map_or(&[][..], Vec::as_slice).iter().map(RecordFields::of).map(|fields| {
        let object = fields.object("Coord");
        let mut vec = Coordinate::default().vec;
        for (axis, value) in vec.iter_mut().zip(object.list("Vec")) {
            *axis = value.as_f64().unwrap_or_default();
        }
        let error = object.decimal("Error");
        let adjustment = object.decimal("Adjustment");
        let height = object.decimal("Height");
        let coordinate = Coordinate { vec, error, adjustment, height };
        CoordinateEntry { node: fields.text("Node").into(), segment: fields.text("Segment"), coordinate }
    });
    entries.filter(|it| it.coordinate.is_valid()).map(|entry| SnapshotRecord::Coordinate(Arc::new(entry))).collect()
}

pub(super) fn pair(fields: &RecordFields<'_>) -> Result<KvPair, String> {
    let key = std::str::from_utf8(fields.bytes("Key")).map_err(|_| "whose key is not UTF-8".to_owned())?;
    Ok(KvPair {
        key: key.into(),
        value: fields.bytes("Value").into(),
        flags: fields.number("Flags"),
        lock_index: fields.number("LockIndex"),
        session: optional_id(fields, "Session")?,
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    })
}

pub(super) fn session(fields: &RecordFields<'_>) -> Result<Session, String> {
    let ttl = fields.text("TTL");
    // Older versions have a single list of node and service checks.
    let node_checks = ["NodeChecks", "Checks"].iter().flat_map(|name| fields.texts(name)).map(CheckId::from).collect();
    Ok(Session {
        id: id(fields, "ID")?,
        name: fields.text("Name"),
        node: fields.text("Node").into(),
        lock_delay: duration(fields, "LockDelay").min(Session::MAX_LOCK_DELAY),
        behavior: if fields.bytes("Behavior") == b"delete" {
            SessionBehavior::Delete
        } else {
            SessionBehavior::Release
        },
        ttl_time: parse_ttl(&ttl)?,
        ttl,
        node_checks,
        service_checks: fields.objects("ServiceChecks").map(|check| check.text("ID").into()).collect(),
        boot: String::new(),
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    })
}

pub(super) fn query(fields: &RecordFields<'_>) -> Result<PreparedQuery, String> {
    let template = fields.object("Template");
    let service = fields.object("Service");
    let failover = service.object("Failover");
    let ttl = fields.object("DNS").text("TTL");
    let targets = failover.objects("Targets").map(|target| target.text("Datacenter")).filter(|name| !name.is_empty());
    let query = PreparedQuery {
        id: id(fields, "ID")?,
        name: fields.text("Name"),
        session: optional_id(fields, "Session")?,
        token: fields.text("Token").as_str().into(),
        template: QueryTemplate {
            kind: template.text("Type"),
            regexp: template.text("Regexp"),
            remove_empty_tags: template.flag("RemoveEmptyTags"),
            has_go_rules: false,
        },
        service: ServiceQuery {
            name: service.text("Service"),
            failover: QueryFailover::new(
                u32::try_from(failover.number("NearestN")).unwrap_or(u32::MAX),
                failover.texts("Datacenters"),
                targets.collect(),
            ),
            only_passing: service.flag("OnlyPassing"),
            ignore_checks: service.texts("IgnoreCheckIDs"),
            near: service.text("Near"),
            tags: service.texts("Tags"),
            node_meta: service.pairs("NodeMeta"),
            service_meta: service.pairs("ServiceMeta"),
            limit: 0,
            connect: service.flag("Connect"),
        },
        ttl_time: parse_ttl(&ttl)?,
        ttl,
        create_index: fields.number("CreateIndex"),
        modify_index: fields.number("ModifyIndex"),
    };
    match query.template_error() {
        None => Ok(query),
        Some(problem) => Err(format!("{:?}: {problem}", query.name)),
    }
}

/// A duration in nanoseconds or as text (`10s`).
pub(super) fn duration(fields: &RecordFields<'_>, name: &str) -> Duration {
    match fields.get(name).as_i64() {
        Some(nanoseconds) => duration::from_nanos(nanoseconds),
        // Zero, the default of these fields, if it is missing.
        None => duration::parse(&fields.text(name)).map_or(Duration::ZERO, duration::from_nanos),
    }
}

/// A TTL such as `10s`. An invalid one is an error, because zero means that a session never expires.
fn parse_ttl(text: &str) -> Result<Duration, String> {
    match duration::parse(text) {
        _ if text.is_empty() => Ok(Duration::ZERO),
        Ok(nanoseconds) => Ok(duration::from_nanos(nanoseconds)),
        Err(_) => Err(format!("with the TTL {text:?}, which is not a duration")),
    }
}

pub(super) fn id(fields: &RecordFields<'_>, name: &str) -> Result<Uuid, String> {
    Uuid::parse_str(&fields.text(name))
        .map_err(|_| format!("with the {name} {:?}, which is not a UUID", fields.text(name)))
}

fn optional_id(fields: &RecordFields<'_>, name: &str) -> Result<Option<Uuid>, String> {
    if fields.bytes(name).is_empty() { Ok(None) } else { id(fields, name).map(Some) }
}
