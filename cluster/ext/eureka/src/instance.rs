//! An instance as Eureka's server writes it. Pure.
//!
//! Clients discard a whole list for one value of the wrong type. So every instance passes through this type, which takes from
//! a registration or from stored data only what fits.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use usher_model::Service;

use super::values::{self, filled_text, parsed};

/// Optional fields that hold any text.
const TEXT_FIELDS: [&str; 7] =
    ["appGroupName", "asgName", "sid", "homePageUrl", "statusPageUrl", "healthCheckUrl", "secureHealthCheckUrl"];
/// The longest duration of a lease in seconds.
const MAX_DURATION_SECONDS: i32 = 24 * 60 * 60;
/// The name of a service's port for TLS.
pub(super) const HTTPS_PORT: &str = "https";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EurekaStatus {
    /// The only status with which an instance receives traffic.
    Up,
    Down,
    Starting,
    OutOfService,
    /// Also stands for no override.
    Unknown,
}

impl EurekaStatus {
    pub(super) const ALL: [Self; 5] = [Self::Up, Self::Down, Self::Starting, Self::OutOfService, Self::Unknown];

    pub(super) fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.as_str().eq_ignore_ascii_case(text))
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Up => "UP",
            Self::Down => "DOWN",
            Self::Starting => "STARTING",
            Self::OutOfService => "OUT_OF_SERVICE",
            Self::Unknown => "UNKNOWN",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EurekaPort {
    pub(super) number: u16,
    pub(super) is_enabled: bool,
}

impl EurekaPort {
    /// A port of the catalog. If that is none, it is disabled and has the `usual` number.
    fn of(number: i64, usual: u16) -> Self {
        let number = u16::try_from(number).ok().filter(|number| *number != 0);
        Self { number: number.unwrap_or(usual), is_enabled: number.is_some() }
    }

    /// Parses the member `name`, if there is one. An enabled port needs a valid number.
    pub(super) fn parse(fields: &Value, name: &str) -> Option<Result<Self, String>> {
        let port = fields.get(name)?;
        let is_enabled = port.get("@enabled").map_or(name == "port", |_| parsed(port, "@enabled") == Some(true));
        Some(match parsed(port, "$").or_else(|| parsed(fields, name)) {
            None if is_enabled => Err(format!("{name} is not a port: {port}")),
            number => Ok(Self { number: number.unwrap_or_default(), is_enabled }),
        })
    }

    /// Its number, or 0 if it is disabled.
    pub(super) fn open_number(self) -> i64 {
        if self.is_enabled { self.number.into() } else { 0 }
    }

    fn to_json(self) -> Value {
        json!({"$": self.number, "@enabled": self.is_enabled.to_string()})
    }
}

/// Times are in milliseconds since 1970. The widths of numbers are those of Eureka's Java classes.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct EurekaInstance {
    pub(super) id: String,
    pub(super) app: String,
    pub(super) host_name: String,
    pub(super) ip_address: String,
    pub(super) status: EurekaStatus,
    /// The operator's status.
    pub(super) overridden_status: EurekaStatus,
    pub(super) port: EurekaPort,
    pub(super) secure_port: EurekaPort,
    pub(super) vip_address: String,
    pub(super) secure_vip_address: String,
    pub(super) metadata: BTreeMap<String, String>,
    pub(super) lease_seconds: i32,
    pub(super) registered_at: i64,
    /// The time of its last change, by its own clock; 0 if it is unknown.
    pub(super) changed_at: i64,
    renewal_seconds: i32,
    country_id: i32,
    /// The metadata of its data center, if that is Amazon's. No other has any.
    amazon_metadata: Option<BTreeMap<String, String>>,
    is_coordinating_server: bool,
    /// The values of [`TEXT_FIELDS`].
    texts: [Option<String>; TEXT_FIELDS.len()],
}

impl EurekaInstance {
    /// The fields that follow from a service at this address, without an ID and metadata. Stored instances omit these values,
    /// so they are part of the stored format.
    pub(super) fn new(service: &Service, address: &str) -> Self {
        let secure_port = service.port_named(HTTPS_PORT).unwrap_or_default();
        Self {
            id: String::new(),
            app: service.name.to_uppercase(),
            host_name: address.to_owned(),
            ip_address: address.to_owned(),
            status: EurekaStatus::Up,
            overridden_status: EurekaStatus::Unknown,
            port: EurekaPort::of(if service.port == secure_port { 0 } else { service.port }, 80),
            secure_port: EurekaPort::of(secure_port, 443),
            vip_address: service.name.to_string(),
            secure_vip_address: service.name.to_string(),
            metadata: BTreeMap::new(),
            lease_seconds: 90,
            registered_at: 0,
            changed_at: 0,
            renewal_seconds: 30,
            country_id: 1,
            amazon_metadata: None,
            is_coordinating_server: false,
            texts: Default::default(),
        }
    }

    /// Takes over the valid values of an instance in JSON. An unknown status keeps traffic away.
    pub(super) fn with_fields(self, fields: &Value) -> Self {
        let text = |name: &str| values::text(fields.get(name)?);
        let status = |name, unknown| Some(EurekaStatus::parse(&filled_text(fields, name)?).unwrap_or(unknown));
        let port = |name| EurekaPort::parse(fields, name)?.ok();
        let lease = fields.get("leaseInfo").unwrap_or(&Value::Null);
        let seconds = |name| {
            let seconds = parsed::<i64>(lease, name).filter(|seconds| *seconds > 0)?;
            Some(i32::try_from(seconds).unwrap_or(i32::MAX))
        };
        let is_amazon = |center: &&Value| filled_text(center, "name").is_some_and(|name| name == "Amazon");
        Self {
            id: filled_text(fields, "instanceId").unwrap_or(self.id),
            app: self.app,
            host_name: filled_text(fields, "hostName").unwrap_or(self.host_name),
            ip_address: filled_text(fields, "ipAddr").unwrap_or(self.ip_address),
            status: status("status", EurekaStatus::Unknown).unwrap_or(self.status),
            overridden_status: status("overriddenstatus", EurekaStatus::OutOfService).unwrap_or(self.overridden_status),
            port: port("port").unwrap_or(self.port),
            secure_port: port("securePort").unwrap_or(self.secure_port),
            vip_address: text("vipAddress").unwrap_or(self.vip_address),
            secure_vip_address: text("secureVipAddress").unwrap_or(self.secure_vip_address),
            metadata: values::metadata(fields).collect(),
            lease_seconds: seconds("durationInSecs").unwrap_or(self.lease_seconds).min(MAX_DURATION_SECONDS),
            registered_at: parsed(lease, "registrationTimestamp").unwrap_or(self.registered_at),
            changed_at: parsed(fields, "lastDirtyTimestamp").unwrap_or(self.changed_at),
            renewal_seconds: seconds("renewalIntervalInSecs").unwrap_or(self.renewal_seconds),
            country_id: parsed(fields, "countryId").unwrap_or(self.country_id),
            amazon_metadata: fields.get("dataCenterInfo").filter(is_amazon).map(|it| values::metadata(it).collect()),
            is_coordinating_server: parsed(fields, "isCoordinatingDiscoveryServer")
                .unwrap_or(self.is_coordinating_server),
            texts: TEXT_FIELDS.map(text),
        }
    }

    /// The fields that JSON and XML have in common.
    pub(super) fn to_fields(&self) -> Map<String, Value> {
        let data_center = match &self.amazon_metadata {
            Some(metadata) => {
                json!({"@class": "com.netflix.appinfo.AmazonInfo", "name": "Amazon", "metadata": metadata})
            }
            None => json!({"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"}),
        };
        let lease = json!({
            "renewalIntervalInSecs": self.renewal_seconds,
            "durationInSecs": self.lease_seconds,
            "registrationTimestamp": self.registered_at,
            "lastRenewalTimestamp": self.registered_at,
            "evictionTimestamp": 0,
            "serviceUpTimestamp": self.registered_at,
        });
        let metadata = if self.metadata.is_empty() {
            json!({"@class": "java.util.Collections$EmptyMap"})
        } else {
            json!(self.metadata)
        };
        let required = [
            ("instanceId", json!(self.id)),
            ("hostName", json!(self.host_name)),
            ("app", json!(self.app)),
            ("ipAddr", json!(self.ip_address)),
            ("status", json!(self.status.as_str())),
            ("overriddenstatus", json!(self.overridden_status.as_str())),
            ("port", self.port.to_json()),
            ("securePort", self.secure_port.to_json()),
            ("countryId", json!(self.country_id)),
            ("dataCenterInfo", data_center),
            ("leaseInfo", lease),
            ("metadata", metadata),
            ("vipAddress", json!(self.vip_address)),
            ("secureVipAddress", json!(self.secure_vip_address)),
            ("isCoordinatingDiscoveryServer", json!(self.is_coordinating_server.to_string())),
            ("lastUpdatedTimestamp", json!(self.registered_at.to_string())),
            ("lastDirtyTimestamp", json!(self.changed_at.to_string())),
        ];
        let optional =
            TEXT_FIELDS.into_iter().zip(&self.texts).filter_map(|(name, text)| Some((name, json!(text.as_ref()?))));
        required.into_iter().chain(optional).map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
