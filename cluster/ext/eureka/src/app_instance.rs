//! Any instance of the catalog as Eureka's clients see it, however it was registered. Pure.

use usher_catalog::{ServiceInstance, lease, service_verdict::ServiceVerdict};
use usher_model::{Check, HealthStatus};

use super::{
    instance::{EurekaInstance, EurekaStatus},
    leased_instance::{SECURE_KEY, ZONE_KEY, stored_fields},
};
use crate::index::LookupKey;

/// An instance of the catalog as a part of its application.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct AppInstance<'a> {
    pub(super) instance: &'a ServiceInstance,
    /// Whether others take its clients, as when it drains.
    is_replaced: bool,
}

impl<'a> AppInstance<'a> {
    pub(super) fn new(instance: &'a ServiceInstance, verdict: &ServiceVerdict<'_>) -> Self {
        Self { instance, is_replaced: verdict.replacement_reason(instance).is_some() }
    }

    pub(super) fn to_eureka(self) -> EurekaInstance {
        let ServiceInstance { node, service, .. } = self.instance;
        let address = service.address_or(&node.address);
        let mut shown = EurekaInstance::new(service, address);
        shown.id = format!("{}:{}", node.name, service.id);
        let is_secure = service.meta.get(SECURE_KEY).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if let Some(fields) = self.lease().and_then(stored_fields) {
            shown = shown.with_fields(&fields);
        } else if is_secure && !shown.secure_port.is_enabled {
            shown.secure_port = shown.port;
            shown.port.is_enabled = false;
        }
        let zone = service.locality.iter().filter(|it| !it.zone.is_empty()).map(|it| (ZONE_KEY, &it.zone));
        for (key, value) in service.meta.iter().map(|(key, value)| (key.as_str(), value)).chain(zone) {
            shown.metadata.entry(key.to_owned()).or_insert_with(|| value.clone());
        }
        shown.status = self.status();
        shown
    }

    pub(super) fn status(self) -> EurekaStatus {
        if self.instance.status != HealthStatus::Critical {
            return if self.is_replaced { EurekaStatus::OutOfService } else { EurekaStatus::Up };
        }
        // The output of a lease is the instance's effective status.
        match self.lease().and_then(|lease| EurekaStatus::parse(&lease.output)) {
            Some(EurekaStatus::Up) if self.instance.checks.iter().any(|it| it.is_maintenance()) => {
                EurekaStatus::OutOfService
            }
            Some(EurekaStatus::Up) | None => EurekaStatus::Down,
            Some(status) => status,
        }
    }

    fn lease(self) -> Option<&'a Check> {
        self.instance.own_checks().map(AsRef::as_ref).find(|check| lease::duration(check).is_some())
    }
}

/// Its ID, and each of its virtual addresses in lower case.
pub(super) fn lookup_keys(instance: &ServiceInstance) -> Vec<LookupKey> {
    let shown = AppInstance { instance, is_replaced: false }.to_eureka();
    let mut keys = vec![("instanceId", shown.id)];
    for (field, names) in [("vipAddress", shown.vip_address), ("secureVipAddress", shown.secure_vip_address)] {
        keys.extend(names.split(',').map(|name| (field, name.trim().to_ascii_lowercase())));
    }
    keys
}
