//! The fields of Kubernetes objects that the registrar reads.

use std::{collections::BTreeMap, net::IpAddr};

use serde::Deserialize;
use usher_model::api::or_empty;

/// The label by which an EndpointSlice names its Service.
pub(super) const SERVICE_LABEL: &str = "kubernetes.io/service-name";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ObjectMeta {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) uid: String,
    #[serde(deserialize_with = "or_empty")]
    pub(super) labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_empty")]
    pub(super) annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct KubeService {
    pub(super) metadata: ObjectMeta,
    pub(super) spec: ServiceSpec,
    pub(super) status: ServiceStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ServiceSpec {
    #[serde(rename = "type")]
    pub(super) kind: ServiceType,
    #[serde(deserialize_with = "or_empty")]
    pub(super) ports: Vec<KubePort>,
    #[serde(rename = "externalIPs", deserialize_with = "or_empty")]
    pub(super) external_ips: Vec<String>,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(super) enum ServiceType {
    #[default]
    #[serde(rename = "ClusterIP")]
    ClusterIp,
    NodePort,
    LoadBalancer,
    /// `ExternalName`, or a type of a later version.
    #[serde(other)]
    Other,
}

/// A port of a Service or of an EndpointSlice.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubePort {
    #[serde(deserialize_with = "or_empty")]
    pub(super) name: String,
    #[serde(deserialize_with = "or_empty")]
    pub(super) port: i64,
    pub(super) node_port: i64,
    /// A number or a name.
    pub(super) target_port: serde_json::Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ServiceStatus {
    pub(super) load_balancer: LoadBalancerStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct LoadBalancerStatus {
    #[serde(deserialize_with = "or_empty")]
    pub(super) ingress: Vec<LoadBalancerIngress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct LoadBalancerIngress {
    pub(super) ip: Option<String>,
    pub(super) hostname: Option<String>,
    /// `Proxy` if the load balancer opens connections of its own.
    #[serde(rename = "ipMode")]
    pub(super) ip_mode: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct EndpointSlice {
    pub(super) metadata: ObjectMeta,
    #[serde(deserialize_with = "or_empty")]
    pub(super) endpoints: Vec<SliceEndpoint>,
    #[serde(deserialize_with = "or_empty")]
    pub(super) ports: Vec<KubePort>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SliceEndpoint {
    #[serde(deserialize_with = "or_empty")]
    pub(super) addresses: Vec<String>,
    pub(super) conditions: EndpointConditions,
    /// The name of its pod in the Service's own DNS domain, which a StatefulSet keeps.
    pub(super) hostname: Option<String>,
    pub(super) target_ref: Option<ObjectReference>,
    pub(super) node_name: Option<String>,
    pub(super) zone: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct EndpointConditions {
    pub(super) ready: Option<bool>,
    pub(super) serving: Option<bool>,
    pub(super) terminating: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ObjectReference {
    pub(super) kind: String,
    pub(super) name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct KubeNode {
    pub(super) metadata: ObjectMeta,
    status: NodeStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeStatus {
    #[serde(deserialize_with = "or_empty")]
    addresses: Vec<NodeAddress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeAddress {
    #[serde(rename = "type")]
    kind: String,
    address: String,
}

impl KubeNode {
    /// Its external addresses, and then its internal ones.
    pub(super) fn addresses(&self) -> Vec<String> {
        let of_kind = |kind: &'static str| self.status.addresses.iter().filter(move |address| address.kind == kind);
        of_kind("ExternalIP").chain(of_kind("InternalIP")).map(|found| found.address.clone()).collect()
    }
}

impl SliceEndpoint {
    /// Whether kube-proxy can pass it connections to this address. A host name has any family.
    pub(super) fn has_family_of(&self, address: &str) -> bool {
        let Ok(address) = address.parse::<IpAddr>() else { return true };
        self.addresses.iter().any(|own| own.contains(':') == address.is_ipv6())
    }
}
