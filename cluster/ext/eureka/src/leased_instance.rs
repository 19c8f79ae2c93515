//! An instance that a client of Eureka has registered, and its form in the catalog. Pure.
//!
//! ```text
//!   EurekaInstance ─► service: name, address, ports, metadata
//!                  └► lease: the status, and in its notes the fields that do not follow from the service
//! ```

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;
use usher_catalog::{
    CatalogState,
    command::{Command, Registration},
    lease,
    transaction::TxnOp,
    virtual_node::VirtualNode,
};
use usher_model::{Check, HealthStatus, Locality, NamedPort, Service};

use super::{
    instance::{EurekaInstance, EurekaPort, EurekaStatus, HTTPS_PORT},
    values::{filled_text, is_metadata_key},
};

/// Spring Cloud's keys of metadata for the availability zone, and for a port with HTTPS.
pub(super) const ZONE_KEY: &str = "zone";
pub(super) const SECURE_KEY: &str = "secure";
/// The stored field for [`LeasedInstance::is_forced`].
const FORCED_FIELD: &str = "usher-forced";

#[derive(Clone, Debug, PartialEq)]
pub(super) struct LeasedInstance {
    pub(super) service: Service,
    /// Its metadata has only the pairs that the service cannot store.
    instance: EurekaInstance,
    /// Whether the operator's status applies whatever the instance has said before. Its next registration ends that.
    is_forced: bool,
}

/// The catalog's ID for the instance `id` of an application. All Eureka instances are on one node, so it has both.
pub(super) fn service_id(app: &str, id: &str) -> String {
    format!("{}/{id}", app.to_ascii_lowercase())
}

/// The stored fields of an instance. The leases of other interfaces have none.
pub(super) fn stored_fields(lease: &Check) -> Option<Value> {
    serde_json::from_str(&lease.notes).ok().filter(Value::is_object)
}

impl LeasedInstance {
    /// Parses a registration for `app`.
    pub(super) fn parse(app: &str, body: &Value, now: SystemTime) -> Result<Self, String> {
        let fields = body.get("instance").filter(|inner| inner.is_object()).unwrap_or(body);
        validate(app, fields)?;
        let address = filled_text(fields, "ipAddr").or_else(|| filled_text(fields, "hostName"));
        let address = address.ok_or("ipAddr and hostName are missing")?;
        let mut service = Service { name: app.to_ascii_lowercase().into(), address, ..Service::default() };
        let mut instance = EurekaInstance::new(&service, &service.address).with_fields(fields);
        if instance.id.is_empty() {
            let in_cloud = fields.pointer("/dataCenterInfo/metadata").and_then(|it| filled_text(it, "instance-id"));
            instance.id = in_cloud.unwrap_or_else(|| instance.host_name.clone());
        }
        service.id = service_id(app, &instance.id).into();
        instance.registered_at = now.duration_since(UNIX_EPOCH).map_or(0, |it| it.as_millis().try_into().unwrap_or(0));
        let metadata = std::mem::take(&mut instance.metadata);
        let mut leased = Self { service, instance, is_forced: false };
        leased.put_metadata(metadata);
        leased.export_ports(fields);
        Ok(leased)
    }

    /// The registered instance with this ID in the catalog.
    pub(super) fn find(state: &CatalogState, service_id: &str) -> Option<Self> {
        let node = VirtualNode::EUREKA.node_of(service_id, state);
        let fields = stored_fields(state.lease_of(node, service_id)?).unwrap_or_default();
        let service = state.stored_node(node)?.service(service_id)?;
        let instance = EurekaInstance::new(service, &service.address).with_fields(&fields);
        let mut leased =
            Self { service: Service::clone(service), instance, is_forced: fields.get(FORCED_FIELD).is_some() };
        leased.complete_service(&fields);
        Some(leased)
    }

    /// Whether the catalog has its service as it is. A stored one may lack a disabled port, and the mark for HTTPS.
    pub(super) fn is_stored_in(&self, state: &CatalogState) -> bool {
        let node = state.stored_node(VirtualNode::EUREKA.node_of(&self.service.id, state));
        node.and_then(|node| node.service(&self.service.id)).is_some_and(|stored| **stored == self.service)
    }

    /// Keeps what operators have set on an earlier registration.
    pub(super) fn inherit(&mut self, earlier: &Self) {
        self.service.draining = earlier.service.draining;
        if self.instance.overridden_status == EurekaStatus::Unknown {
            self.instance.overridden_status = earlier.instance.overridden_status;
        }
    }

    /// The time of its last change, if its client has told it.
    pub(super) fn changed_at(&self) -> Option<i64> {
        Some(self.instance.changed_at).filter(|time| *time > 0)
    }

    /// Adds metadata. Pairs that some server may refuse, such as keys with dots, are for Eureka's clients alone.
    pub(super) fn put_metadata(&mut self, pairs: impl IntoIterator<Item = (String, String)>) {
        for (key, value) in pairs.into_iter().filter(|(key, _)| is_metadata_key(key)) {
            if !self.service.may_add_meta(&key, &value) {
                self.instance.metadata.insert(key, value);
                continue;
            }
            if key == ZONE_KEY {
                self.service.locality = Locality { zone: value.clone(), ..Locality::default() }.non_empty();
            }
            self.instance.metadata.remove(&key);
            self.service.meta.insert(key, value);
        }
    }

    /// Sets the operator's status; `None` removes it.
    pub(super) fn override_status(&mut self, status: Option<EurekaStatus>) {
        self.instance.overridden_status = status.unwrap_or(EurekaStatus::Unknown);
        self.is_forced = status.is_some();
    }

    /// The command that registers it, unless it has changed since `state`.
    pub(super) fn into_command(self, datacenter: &str, state: &CatalogState) -> Command {
        let registration = Registration {
            node: VirtualNode::EUREKA.node_of(&self.service.id, state).into(),
            datacenter: datacenter.to_owned(),
            skip_node_update: true,
            checks: vec![self.to_lease()],
            service: Some(self.service),
            ..Registration::default()
        };
        state.conditional(vec![TxnOp::Register(Box::new(registration))], &[])
    }

    fn to_lease(&self) -> Check {
        let defaults = EurekaInstance::new(&self.service, &self.service.address).to_fields();
        let mut fields = self.instance.to_fields();
        fields.retain(|name, value| defaults.get(name) != Some(value));
        if self.is_forced {
            fields.insert(FORCED_FIELD.to_owned(), true.into());
        }
        let status = self.effective_status();
        let duration = Duration::from_secs(self.instance.lease_seconds.unsigned_abs().into());
        Check {
            name: "Renewed by Eureka's protocol".to_owned(),
            status: if status == EurekaStatus::Up { HealthStatus::Passing } else { HealthStatus::Critical },
            output: status.as_str().to_owned(),
            notes: Value::Object(fields).to_string(),
            ..lease::new_check(&self.service.id, duration)
        }
    }

    /// The operator's status if set, else the instance's own. An instance that says that it cannot take requests is
    /// believed, whatever an operator said before.
    fn effective_status(&self) -> EurekaStatus {
        let EurekaInstance { status, overridden_status, .. } = self.instance;
        let is_believed = !matches!(status, EurekaStatus::Up | EurekaStatus::OutOfService) && !self.is_forced;
        if overridden_status == EurekaStatus::Unknown || is_believed { status } else { overridden_status }
    }

    /// Gives the service the enabled ports, by name if one of them is secure.
    fn export_ports(&mut self, fields: &Value) {
        let named = |name: &str, port, default| NamedPort { name: name.to_owned(), port, default };
        (self.service.port, self.service.ports) =
            match (self.instance.port.open_number(), self.instance.secure_port.open_number()) {
                (plain, 0) => (plain, Vec::new()),
                (0, secure) => (secure, vec![named(HTTPS_PORT, secure, true)]),
                (plain, secure) => (plain, vec![named("http", plain, true), named(HTTPS_PORT, secure, false)]),
            };
        self.complete_service(fields);
    }

    /// Sends other clients where those of Eureka go: to the plain port if neither is enabled, and by HTTPS to the secure one.
    fn complete_service(&mut self, fields: &Value) {
        let service = &mut self.service;
        if service.port == 0 && fields.get("port").is_some() {
            service.port = self.instance.port.number.into();
        }
        if service.port_named(HTTPS_PORT) == Some(service.port) && service.may_add_meta(SECURE_KEY, "true") {
            service.meta.entry(SECURE_KEY.to_owned()).or_insert_with(|| "true".to_owned());
        }
    }
}

fn validate(app: &str, fields: &Value) -> Result<(), String> {
    if !fields.is_object() {
        return Err("instance is not an object".to_owned());
    }
    if let Some(named) = filled_text(fields, "app").filter(|named| !named.eq_ignore_ascii_case(app)) {
        return Err(format!("app is {named:?}, but the path names {app:?}"));
    }
    ["port", "securePort"]
        .into_iter()
        .filter_map(|name| EurekaPort::parse(fields, name))
        .try_for_each(|port| port.map(drop))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(fields: Value) -> Result<LeasedInstance, String> {
        LeasedInstance::parse("ORDERS", &fields, UNIX_EPOCH + Duration::from_secs(7))
    }

    #[test]
    fn the_lease_stores_what_the_service_cannot() {
        let leased = parse(json!({"instance": {
            "instanceId": "h1:orders:8080", "hostName": "h1", "app": "orders", "ipAddr": "10.0.0.7", "status": "UP",
            "port": {"$": 8080, "@enabled": "true"}, "securePort": {"$": "8443", "@enabled": false},
            "homePageUrl": "http://h1:8080/", "metadata": {"zone": "a", "weight": 3, "management.port": "81"},
            "leaseInfo": {"renewalIntervalInSecs": 5, "durationInSecs": 15},
        }}));
        let leased = leased.unwrap();
        let service = &leased.service;
        assert_eq!((service.id.as_str(), service.name.as_str()), ("orders/h1:orders:8080", "orders"));
        assert_eq!((service.address.as_str(), service.port, service.meta["weight"].as_str()), ("10.0.0.7", 8080, "3"));
        assert_eq!(service.locality.as_ref().unwrap().zone, "a");
        assert_eq!(lease::duration(&leased.to_lease()), Some(Duration::from_secs(15)));
        let stored = json!({
            "instanceId": "h1:orders:8080", "hostName": "h1", "securePort": {"$": 8443, "@enabled": "false"},
            "homePageUrl": "http://h1:8080/", "metadata": {"management.port": "81"}, "lastUpdatedTimestamp": "7000",
            "leaseInfo": {
                "renewalIntervalInSecs": 5, "durationInSecs": 15, "registrationTimestamp": 7000,
                "lastRenewalTimestamp": 7000, "evictionTimestamp": 0, "serviceUpTimestamp": 7000,
            },
        });
        assert_eq!(EurekaInstance::new(service, &service.address).with_fields(&stored), leased.instance);
        assert_eq!(stored_fields(&leased.to_lease()), Some(stored));
    }

    #[test]
    fn an_instance_that_is_down_is_believed() {
        // The operator's status, the instance's own before it and after it, and what counts then.
        for (operator, before, after, expected) in [
            ("UP", "UP", "DOWN", ["UP", "DOWN"]),
            ("UP", "STARTING", "STARTING", ["UP", "STARTING"]),
            ("OUT_OF_SERVICE", "UP", "DOWN", ["OUT_OF_SERVICE", "DOWN"]),
            ("out_of_service", "UP", "UP", ["OUT_OF_SERVICE", "OUT_OF_SERVICE"]),
            ("UP", "UP", "OUT_OF_SERVICE", ["UP", "UP"]),
            ("UNKNOWN", "", "asleep", ["UP", "UNKNOWN"]),
        ] {
            let [mut first, mut second] =
                [before, after].map(|it| parse(json!({"hostName": "h", "status": it})).unwrap());
            first.override_status(EurekaStatus::parse(operator));
            second.inherit(&first);
            let leases = [first.to_lease(), second.to_lease()];
            assert!(leases.iter().all(|it| (it.status == HealthStatus::Passing) == (it.output == "UP")));
            assert_eq!(leases.map(|lease| lease.output), expected, "{operator} {before} {after}");
        }
    }

    #[test]
    fn the_service_has_the_port_and_the_scheme_that_clients_use() {
        for (plain, secure, expected) in [
            ((80, true), (443, false), (80, None, false)),
            ((80, false), (443, false), (80, None, false)),
            ((80, false), (443, true), (443, Some(443), true)),
            ((80, true), (443, true), (80, Some(443), false)),
            ((443, true), (443, true), (443, Some(443), true)),
        ] {
            let port = |(number, is_enabled): (u16, bool)| json!({"$": number, "@enabled": is_enabled});
            let service =
                parse(json!({"hostName": "h", "port": port(plain), "securePort": port(secure)})).unwrap().service;
            assert_eq!((service.port, service.port_named(HTTPS_PORT), service.meta.contains_key(SECURE_KEY)), expected);
        }
    }

    #[test]
    fn what_is_missing_is_named() {
        for (fields, expected) in [
            (json!([]), "instance is not an object"),
            (json!({"instance": {}}), "ipAddr and hostName are missing"),
            (json!({"app": "web", "hostName": "h"}), "app is \"web\", but the path names \"ORDERS\""),
            (json!({"hostName": "h", "port": {"$": 70000}}), "port is not a port: {\"$\":70000}"),
        ] {
            assert_eq!(parse(fields), Err(expected.to_owned()));
        }
        let least = parse(json!({"hostName": "h"})).unwrap();
        assert_eq!(
            (least.service.id.as_str(), least.service.address.as_str(), least.service.port),
            ("orders/h", "h", 0)
        );
        assert_eq!(lease::duration(&least.to_lease()), Some(Duration::from_secs(90)));
    }
}
