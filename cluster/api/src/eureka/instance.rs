//! Converts instances between Eureka's format and the catalog's. Pure.
//!
//! ```text
//!   Eureka instance ─► service: name, address, ports, metadata ─┐
//!                   └► lease: status, and all other fields ─────┴─► Eureka instance
//! ```
//!
//! Instances registered in other ways are converted to the same format.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Map, Value, json};
use usher_catalog::{ServiceInstance, lease, service_verdict::ServiceVerdict};
use usher_model::{Check, HealthStatus, Locality, NamedPort, Service};

use crate::handler::eureka_index::LookupKey;

/// Default duration of a lease in seconds, as in Eureka.
const DEFAULT_DURATION_SECONDS: u64 = 90;
/// The longest duration of a lease in seconds.
const MAX_DURATION_SECONDS: u64 = 24 * 60 * 60;
/// Default interval between renewals in seconds, as in Eureka.
const DEFAULT_INTERVAL_SECONDS: u64 = 30;

/// Field for the status set by an operator, which takes precedence over the instance's own.
const OVERRIDE_FIELD: &str = "overriddenstatus";
/// Field for an operator's status that applies whatever the instance said before. Its next registration removes it.
const FORCED_FIELD: &str = "usher-forced";
/// Field for the time at which the instance last changed, in milliseconds since 1970.
const CHANGED_FIELD: &str = "lastDirtyTimestamp";
/// The value of a status that is not set.
const UNKNOWN: &str = "UNKNOWN";
/// The only status with which an instance receives traffic.
const UP: &str = "UP";

/// The status with which an operator keeps traffic away.
const OUT_OF_SERVICE: &str = "OUT_OF_SERVICE";

/// The Java class of `dataCenterInfo`, in Amazon's cloud and elsewhere. Clients cannot read a list in which it is missing.
const AMAZON_DATA_CENTER_CLASS: &str = "com.netflix.appinfo.AmazonInfo";
const DEFAULT_DATA_CENTER_CLASS: &str = "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo";

/// An instance in Eureka's JSON.
pub(super) type EurekaInstance = Map<String, Value>;

/// An instance as the catalog stores it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct LeasedInstance {
    pub(super) service: Service,
    pub(super) lease: Check,
}

/// The catalog's ID for the instance `id` of an application. All Eureka instances are on one node, so it has both.
pub(super) fn service_id(app: &str, id: &str) -> String {
    format!("{}/{id}", app.to_ascii_lowercase())
}

/// Parses a registration for `app`. `known` returns the extra fields of an existing instance by its service ID.
pub(super) fn parse_registration(
    app: &str,
    fields: Value,
    known: impl FnOnce(&str) -> Option<EurekaInstance>,
    now: SystemTime,
) -> Result<LeasedInstance, String> {
    let Value::Object(mut fields) = fields else { return Err("instance is not an object".to_owned()) };
    if let Some(Value::Object(inner)) = fields.remove("instance") {
        fields = inner;
    }
    let named = text(&fields, "app");
    if !named.is_empty() && !named.eq_ignore_ascii_case(app) {
        return Err(format!("app is {named:?}, but the path names {app:?}"));
    }
    let host = text(&fields, "hostName");
    let address = text(&fields, "ipAddr");
    let address = if address.is_empty() { host.clone() } else { address };
    if address.is_empty() {
        return Err("ipAddr and hostName are missing".to_owned());
    }
    let id = id_of(&fields).unwrap_or_else(|| if host.is_empty() { address.clone() } else { host });
    fields.insert("instanceId".to_owned(), id.clone().into());
    fields.remove(FORCED_FIELD);
    let metadata = fields.remove("metadata");
    let (port, ports) = ports(&fields)?;
    // The service stores the open ports.
    let is_secure = |port: &NamedPort| port.name == "https";
    for (name, is_open) in [
        ("securePort", ports.iter().any(is_secure)),
        ("port", port != 0 && !ports.iter().any(|it| is_secure(it) && it.default)),
    ] {
        if is_open {
            fields.remove(name);
        }
    }
    let mut service = Service {
        id: service_id(app, &id).into(),
        name: app.to_ascii_lowercase().into(),
        address,
        port,
        ports,
        ..Service::default()
    };

    if let Some(Value::Object(pairs)) = metadata {
        let pairs = pairs.into_iter().filter(|(key, _)| !key.starts_with('@'));
        put_metadata(&mut service, &mut fields, pairs.map(|(key, value)| (key, plain(&value))));
    }

    let lease_info = fields.get("leaseInfo").and_then(Value::as_object).cloned().unwrap_or_default();
    let seconds = |name: &str, default| match number(lease_info.get(name)) {
        Some(seconds @ 1..) => seconds.unsigned_abs(),
        _ => default,
    };
    let duration = seconds("durationInSecs", DEFAULT_DURATION_SECONDS).min(MAX_DURATION_SECONDS);
    let now = now.duration_since(UNIX_EPOCH).map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or_default());
    let lease_info = json!({
        "renewalIntervalInSecs": seconds("renewalIntervalInSecs", DEFAULT_INTERVAL_SECONDS),
        "durationInSecs": duration,
        "registrationTimestamp": now,
        "lastRenewalTimestamp": now,
        "evictionTimestamp": 0,
        "serviceUpTimestamp": now,
    });
    fields.insert("leaseInfo".to_owned(), lease_info);
    fields.insert("lastUpdatedTimestamp".to_owned(), now.to_string().into());
    if !is_set(&fields, OVERRIDE_FIELD)
        && let Some(kept) = known(&service.id).and_then(|known| known.get(OVERRIDE_FIELD).cloned())
    {
        fields.insert(OVERRIDE_FIELD.to_owned(), kept);
    }
    let check = lease::new_check(&service.id, Duration::from_secs(duration));
    let lease = Check { name: "Renewed by Eureka's protocol".to_owned(), ..check };
    Ok(LeasedInstance { lease: build_lease(lease, &service, fields), service })
}

/// The instance's fields that its service does not store.
pub(super) fn extra_fields(lease: &Check) -> EurekaInstance {
    serde_json::from_str(&lease.notes).unwrap_or_default()
}

/// Builds the lease of an instance: its status as the check's, and the fields that differ from the defaults as notes.
pub(super) fn build_lease(lease: Check, service: &Service, mut fields: EurekaInstance) -> Check {
    let defaults = default_fields(service);
    fields.retain(|name, value| defaults.get(name) != Some(value));
    let status = effective_status(&fields);
    Check {
        status: if status == UP { HealthStatus::Passing } else { HealthStatus::Critical },
        output: status,
        notes: Value::Object(fields).to_string(),
        ..lease
    }
}

/// Adds metadata. Pairs that some server may refuse, such as keys with dots, are stored in the lease, for Eureka's
/// clients alone. The key `zone` is the availability zone, as in Spring Cloud.
pub(super) fn put_metadata(
    service: &mut Service,
    fields: &mut EurekaInstance,
    pairs: impl Iterator<Item = (String, String)>,
) {
    let mut others = match fields.remove("metadata") {
        Some(Value::Object(others)) => others,
        _ => Map::new(),
    };
    for (key, value) in pairs {
        if service.may_add_meta(&key, &value) {
            if key == "zone" {
                service.locality = Locality { zone: value.clone(), ..Locality::default() }.non_empty();
            }
            service.meta.insert(key, value);
        } else {
            others.insert(key, value.into());
        }
    }
    if !others.is_empty() {
        fields.insert("metadata".to_owned(), others.into());
    }
}

/// Sets the operator's status for an instance; `None` removes it.
pub(super) fn override_status(fields: &mut EurekaInstance, status: Option<&str>) {
    fields.insert(OVERRIDE_FIELD.to_owned(), status.unwrap_or(UNKNOWN).to_uppercase().into());
    fields.remove(FORCED_FIELD);
    if status.is_some() {
        fields.insert(FORCED_FIELD.to_owned(), true.into());
    }
}

/// The time at which the instance last changed, as it said in its registration.
pub(super) fn changed_at(lease: &Check) -> Option<i64> {
    parse_changed_at(&text(&extra_fields(lease), CHANGED_FIELD))
}

/// Parses the time of an instance's last change; `None` if the client does not know it.
pub(super) fn parse_changed_at(text: &str) -> Option<i64> {
    text.trim().parse().ok().filter(|time| *time > 0)
}

/// An instance of the catalog as a part of its application.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct AppInstance<'a> {
    pub(super) instance: &'a ServiceInstance,
    /// Whether it drains or has no share, and others take its clients.
    is_replaced: bool,
}

impl<'a> AppInstance<'a> {
    pub(super) fn new(instance: &'a ServiceInstance, verdict: &ServiceVerdict<'_>) -> Self {
        Self { instance, is_replaced: verdict.replacement_reason(instance).is_some() }
    }
}

/// Converts an instance of the catalog to Eureka's format.
pub(super) fn from_catalog(listed: AppInstance<'_>) -> EurekaInstance {
    let instance = listed.instance;
    let service = &instance.service;
    let mut fields = default_fields(service);
    let mut metadata: Map<_, _> =
        service.meta.iter().map(|(key, value)| (key.clone(), Value::from(value.as_str()))).collect();
    match instance.own_checks().find(|check| lease::duration(check).is_some()) {
        Some(lease) => {
            fields.extend(extra_fields(lease));
            fields.remove(FORCED_FIELD);
            if let Some(Value::Object(others)) = fields.remove("metadata") {
                metadata.extend(others);
            }
        }
        None => {
            let address = match service.address.as_str() {
                "" => instance.node.address.as_str(),
                own => own,
            };
            let id = format!("{}:{}", instance.node.name, service.id);
            for (name, value) in [("instanceId", id.as_str()), ("hostName", address), ("ipAddr", address)] {
                fields.insert(name.to_owned(), value.into());
            }
        }
    }
    if let Some(Value::Object(info)) = fields.get_mut("dataCenterInfo") {
        let class = if text(info, "name") == "Amazon" { AMAZON_DATA_CENTER_CLASS } else { DEFAULT_DATA_CENTER_CLASS };
        info.entry("@class").or_insert_with(|| class.into());
    }
    if metadata.is_empty() {
        metadata.insert("@class".to_owned(), "java.util.Collections$EmptyMap".into());
    }
    fields.insert("metadata".to_owned(), metadata.into());
    fields.insert("status".to_owned(), shown_status(listed).into());
    fields
}

/// Its ID, and each of its virtual addresses in lower case.
pub(super) fn lookup_keys(instance: &ServiceInstance) -> Vec<LookupKey> {
    let fields = from_catalog(AppInstance { instance, is_replaced: false });
    let mut keys = vec![("instanceId", text(&fields, "instanceId"))];
    for field in ["vipAddress", "secureVipAddress"] {
        keys.extend(text(&fields, field).split(',').map(|name| (field, name.trim().to_ascii_lowercase())));
    }
    keys
}

/// The status that Eureka's clients see.
pub(super) fn shown_status(AppInstance { instance, is_replaced }: AppInstance<'_>) -> String {
    let lease = instance.own_checks().find(|check| lease::duration(check).is_some());
    let healthy = instance.status != HealthStatus::Critical;
    match lease {
        _ if healthy && is_replaced => OUT_OF_SERVICE.to_owned(),
        // The output of a lease is the instance's effective status.
        Some(lease) if healthy || lease.output != UP => lease.output.clone(),
        _ => if healthy { UP } else { "DOWN" }.to_owned(),
    }
}

/// The fields that follow from the service alone.
fn default_fields(service: &Service) -> EurekaInstance {
    let secure = service.port_named("https").unwrap_or_default();
    let plain = if secure == service.port && secure != 0 { 0 } else { service.port };
    let port = |number: i64, default: i64| json!({"$": if number == 0 { default } else { number }, "@enabled": (number != 0).to_string()});
    let view = json!({
        "hostName": service.address,
        "app": service.name.to_uppercase(),
        "ipAddr": service.address,
        "status": UP,
        OVERRIDE_FIELD: UNKNOWN,
        "port": port(plain, 80),
        "securePort": port(secure, 443),
        "countryId": 1,
        "dataCenterInfo": {"@class": DEFAULT_DATA_CENTER_CLASS, "name": "MyOwn"},
        "leaseInfo": {
            "renewalIntervalInSecs": DEFAULT_INTERVAL_SECONDS, "durationInSecs": DEFAULT_DURATION_SECONDS,
            "registrationTimestamp": 0, "lastRenewalTimestamp": 0, "evictionTimestamp": 0, "serviceUpTimestamp": 0,
        },
        "vipAddress": service.name,
        "secureVipAddress": service.name,
        "isCoordinatingDiscoveryServer": "false",
        "lastUpdatedTimestamp": "0",
        "lastDirtyTimestamp": "0",
    });
    match view {
        Value::Object(view) => view,
        _ => Map::new(),
    }
}

/// The operator's status if set, else the instance's own. An instance that says that it cannot take requests is
/// believed, whatever an operator said before.
fn effective_status(fields: &EurekaInstance) -> String {
    let own = match text(fields, "status") {
        status if status.is_empty() => UP.to_owned(),
        status => status.to_uppercase(),
    };
    let is_believed = !matches!(own.as_str(), UP | OUT_OF_SERVICE) && !fields.contains_key(FORCED_FIELD);
    if is_set(fields, OVERRIDE_FIELD) && !is_believed { text(fields, OVERRIDE_FIELD).to_uppercase() } else { own }
}

fn is_set(fields: &EurekaInstance, name: &str) -> bool {
    !matches!(text(fields, name).as_str(), "" | UNKNOWN)
}

/// The instance's ID. Instances in Amazon's cloud have it in `dataCenterInfo`.
fn id_of(fields: &EurekaInstance) -> Option<String> {
    let cloud = || Some(plain(fields.get("dataCenterInfo")?.get("metadata")?.get("instance-id")?));
    Some(text(fields, "instanceId")).filter(|id| !id.is_empty()).or_else(cloud).filter(|id| !id.is_empty())
}

/// The main port, and both ports by name if the instance has two.
fn ports(fields: &EurekaInstance) -> Result<(i64, Vec<NamedPort>), String> {
    let port = |name: &str, by_default: bool| -> Result<i64, String> {
        let Some(port) = fields.get(name) else { return Ok(0) };
        let (number, enabled) = match port {
            Value::Object(port) => (number(port.get("$")), port.get("@enabled").map(plain)),
            port => (number(Some(port)), None),
        };
        if !enabled.map_or(by_default, |enabled| enabled.eq_ignore_ascii_case("true")) {
            return Ok(0);
        }
        match number {
            Some(number @ 0..=65535) => Ok(number),
            _ => Err(format!("{name} is not a port: {port}")),
        }
    };
    let plain = port("port", true)?;
    let secure = port("securePort", false)?;
    let named = |name: &str, port, default| NamedPort { name: name.to_owned(), port, default };
    Ok(match (plain, secure) {
        (plain, 0) => (plain, Vec::new()),
        (0, secure) => (secure, vec![named("https", secure, true)]),
        (plain, secure) => (plain, vec![named("http", plain, true), named("https", secure, false)]),
    })
}

fn text(fields: &EurekaInstance, name: &str) -> String {
    fields.get(name).map(plain).unwrap_or_default()
}

/// A value as text. In XML every value is text, and clients mix both forms.
fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null | Value::Array(_) | Value::Object(_) => String::new(),
        other => other.to_string(),
    }
}

fn number(value: Option<&Value>) -> Option<i64> {
    plain(value?).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use usher_catalog::{
        CatalogState, ChangeSet,
        command::{Command, Registration},
    };

    use super::*;

    fn orders() -> Value {
        json!({"instance": {
            "instanceId": "h1:orders:8080", "hostName": "h1", "app": "ORDERS", "ipAddr": "10.0.0.7", "status": "UP",
            "port": {"$": 8080, "@enabled": "true"}, "securePort": {"$": 8443, "@enabled": "false"},
            "vipAddress": "orders", "homePageUrl": "http://h1:8080/", "metadata": {"zone": "a", "weight": 3, "management.port": "81"},
            "leaseInfo": {"renewalIntervalInSecs": 5, "durationInSecs": 15},
        }})
    }

    fn read_it(fields: Value) -> Result<LeasedInstance, String> {
        parse_registration("ORDERS", fields, |_| None, UNIX_EPOCH + Duration::from_secs(7))
    }

    fn from_catalog(instance: &ServiceInstance) -> EurekaInstance {
        super::from_catalog(AppInstance { instance, is_replaced: false })
    }

    fn in_catalog(registered: LeasedInstance) -> Arc<ServiceInstance> {
        let mut state = CatalogState::default();
        let (node, address) = ("eureka".to_owned(), "127.0.0.1".to_owned());
        let (service, checks) = (Some(registered.service), vec![registered.lease]);
        let registration = Registration { node: node.into(), address, service, checks, ..Registration::default() };
        state.apply(1, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        state.service_entry("orders").found().unwrap().instances.first().unwrap().clone()
    }

    #[test]
    fn the_data_center_always_has_a_class() {
        let registered = read_it(json!({"ipAddr": "10.0.0.7", "dataCenterInfo": {"name": "MyOwn"}})).unwrap();
        assert_eq!(from_catalog(&in_catalog(registered))["dataCenterInfo"]["@class"], DEFAULT_DATA_CENTER_CLASS);
    }

    #[test]
    fn the_metadata_names_the_zone() {
        let mut service = Service::default();
        put_metadata(&mut service, &mut Map::new(), [("zone".to_owned(), "a".to_owned())].into_iter());
        assert_eq!(service.locality.unwrap().zone, "a");
    }

    #[test]
    fn registered_fields_are_returned() {
        let registered = read_it(orders()).unwrap();
        let service = &registered.service;
        assert_eq!((service.id.as_str(), service.name.as_str()), ("orders/h1:orders:8080", "orders"));
        assert_eq!((service.address.as_str(), service.port, service.meta["weight"].as_str()), ("10.0.0.7", 8080, "3"));
        assert_eq!(lease::duration(&registered.lease), Some(Duration::from_secs(15)));
        let shown = from_catalog(&in_catalog(registered));
        for (name, value) in orders()["instance"].as_object().unwrap() {
            match name.as_str() {
                "leaseInfo" => assert_eq!(shown[name]["durationInSecs"], 15),
                "metadata" => assert_eq!(shown[name], json!({"zone": "a", "weight": "3", "management.port": "81"})),
                "securePort" => assert_eq!(shown[name]["@enabled"], "false"),
                name => assert_eq!(&shown[name], value, "{name}"),
            }
        }
        assert_eq!(shown["leaseInfo"]["registrationTimestamp"], 7000);
    }

    #[test]
    fn only_instances_that_are_up_receive_traffic() {
        let mut down = orders();
        down["instance"]["status"] = "STARTING".into();
        let starting = read_it(down).unwrap();
        assert_eq!(starting.lease.status, HealthStatus::Critical);
        assert_eq!(from_catalog(&in_catalog(starting))["status"], "STARTING");

        // The operator's status outlasts new registrations of the instance.
        let LeasedInstance { service, lease } = read_it(orders()).unwrap();
        let mut fields = extra_fields(&lease);
        override_status(&mut fields, Some("out_of_service"));
        let lease = build_lease(lease, &service, fields);
        let again = parse_registration("orders", orders(), |_| Some(extra_fields(&lease)), UNIX_EPOCH).unwrap();
        assert_eq!((&again.lease.status, again.lease.output.as_str()), (&HealthStatus::Critical, "OUT_OF_SERVICE"));
        let mut fields = extra_fields(&again.lease);
        override_status(&mut fields, None);
        assert_eq!(build_lease(again.lease, &service, fields).status, HealthStatus::Passing);
    }

    #[test]
    fn an_instance_that_is_down_is_believed() {
        // The operator's status, the instance's own before it and after it, and what counts then.
        for (operator, before, after, expected) in [
            ("UP", "UP", "DOWN", ["UP", "DOWN"]),
            ("UP", "STARTING", "STARTING", ["UP", "STARTING"]),
            ("OUT_OF_SERVICE", "UP", "DOWN", ["OUT_OF_SERVICE", "DOWN"]),
            ("OUT_OF_SERVICE", "UP", "UP", ["OUT_OF_SERVICE", "OUT_OF_SERVICE"]),
            ("UP", "UP", "OUT_OF_SERVICE", ["UP", "UP"]),
        ] {
            let register = |status: &str, known: Option<EurekaInstance>| {
                let mut fields = orders();
                fields["instance"]["status"] = status.into();
                parse_registration("orders", fields, |_| known, UNIX_EPOCH).unwrap()
            };
            let LeasedInstance { service, lease } = register(before, None);
            let mut fields = extra_fields(&lease);
            override_status(&mut fields, Some(operator));
            let lease = build_lease(lease, &service, fields);
            let again = register(after, Some(extra_fields(&lease)));
            assert_eq!([lease.output, again.lease.output], expected, "{operator} {before} {after}");
        }
    }

    #[test]
    fn both_ports_have_names() {
        let mut both = orders();
        both["instance"]["securePort"]["@enabled"] = true.into();
        let shown = from_catalog(&in_catalog(read_it(both.clone()).unwrap()));
        assert_eq!((&shown["port"]["$"], &shown["securePort"]["$"]), (&json!(8080), &json!(8443)));
        assert_eq!(shown["securePort"]["@enabled"], "true");
        both["instance"]["port"]["@enabled"] = "false".into();
        assert_eq!(read_it(both).unwrap().service.port, 8443);
    }

    #[test]
    fn what_is_missing_is_named() {
        for (fields, expected) in [
            (json!([]), "instance is not an object"),
            (json!({"instance": {}}), "ipAddr and hostName are missing"),
            (json!({"app": "web", "hostName": "h"}), "app is \"web\", but the path names \"ORDERS\""),
            (json!({"hostName": "h", "port": {"$": 70000}}), "port is not a port: {\"$\":70000}"),
        ] {
            assert_eq!(read_it(fields), Err(expected.to_owned()));
        }
        let least = read_it(json!({"hostName": "h"})).unwrap();
        assert_eq!((least.service.id.as_str(), least.service.address.as_str()), ("orders/h", "h"));
        assert_eq!(lease::duration(&least.lease), Some(Duration::from_secs(90)));
    }
}
