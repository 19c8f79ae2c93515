//! Service definitions as users declare them, with their checks. Configuration files, flags and HTTP bodies all become
//! one of these, are validated once, and are stored as declared.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

pub use crate::check::CheckSpec;
use crate::{Locality, NamedPort, ServiceAddress, Weights};

/// Highest `output_max_size` of a check, in bytes: its output goes through the Raft log to every server.
pub const MAX_OUTPUT_BYTES: u32 = 1 << 20;

/// A service as declared.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceDefinition {
    /// Unique on this agent; defaults to the name when empty.
    pub id: String,
    pub name: String,
    pub tags: Vec<String>,
    /// IP address or host name; empty means the node's address.
    pub address: String,
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    pub meta: BTreeMap<String, String>,
    /// Port; with several named ports, the default one.
    pub port: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<NamedPort>,
    /// SRV weights; `None` means 1 for passing and 1 for warning.
    pub weights: Option<Weights>,
    /// Priority tier, 0 to 65,535: its instances are returned only while no lower tier has a healthy one. `None` means
    /// 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i64>,
    /// Whether the instance will end soon: it is still returned, with the lowest weight and a TTL of one second.
    pub draining: bool,
    /// Unix socket, region and zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "place")]
    pub locality: Option<Box<Locality>>,
    /// Whether other writers may change the tags in the catalog.
    pub enable_tag_override: bool,
    /// Checks that decide the health of the service.
    pub checks: Vec<CheckSpec>,
    pub token: String,
    /// Lease duration: the instance is returned only while its program renews the lease, by one call, within this time.
    /// `None` needs no renewal. A lease is a TTL check with the id `lease:<id>` that starts as passing.
    pub lease: Option<Duration>,
    /// Time from the end of the lease to the removal of the service; `None` means three times the lease.
    pub lease_deregister_after: Option<Duration>,
}
