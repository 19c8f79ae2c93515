//! Auto-join by pods of Kubernetes: `provider=k8s namespace=default label_selector="app=usher,component=server"`.

use std::collections::BTreeMap;

use futures_util::{FutureExt, TryFutureExt as _, future::BoxFuture};
use serde::Deserialize;
use usher_client::{request_target::RequestTarget, settings::EnvLookup};
use usher_net::{AddressProvider, ProviderError};
use usher_syntax::values::go_bool;

use super::{args::ProviderArgs, lookup_error::LookupError};
use crate::cluster_access::{AccessOptions, ClusterAccess};

/// Annotation with the port to join, by its number or its name in the pod.
const PORT: &str = "consul.hashicorp.com/auto-join-port";

pub(super) struct Kubernetes {
    access: ClusterAccess,
    namespace: String,
    labels: String,
    fields: String,
    host_network: bool,
}

#[derive(Deserialize)]
struct PodList {
    items: Vec<Pod>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pod {
    metadata: ObjectMeta,
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ObjectMeta {
    name: String,
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodSpec {
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    ports: Vec<PodPort>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodPort {
    name: String,
    container_port: u16,
    host_port: u16,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    phase: String,
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "hostIP")]
    host_ip: String,
    conditions: Vec<PodCondition>,
}

#[derive(Deserialize)]
struct PodCondition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl Kubernetes {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let host_network = args.take("host_network").unwrap_or_else(|| "false".to_owned());
        let host_network = go_bool(&host_network)
            .ok_or_else(|| format!("host_network is {host_network:?}: expected true or false"))?;
        let access = AccessOptions {
            url: args.take("url"),
            token_file: args.take("token_file"),
            ca_file: args.take("ca_file"),
            kubeconfig: args.take("kubeconfig").map(Into::into),
        };
        Ok(Self {
            access: ClusterAccess::new(access, environment)?,
            namespace: args.take("namespace").unwrap_or_else(|| "default".to_owned()),
            labels: args.take("label_selector").unwrap_or_default(),
            fields: args.take("field_selector").unwrap_or_default(),
            host_network,
        })
    }

    async fn find_addresses(&self) -> Result<Vec<String>, LookupError> {
        let login = self.access.log_in().await?;
        let request = RequestTarget::new("/api/v1/namespaces").segment(&self.namespace);
        let request = RequestTarget::new(format!("{}/pods", request.target()));
        let request = request.with_nonempty("labelSelector", &self.labels).with_nonempty("fieldSelector", &self.fields);
        let pods: PodList = login.api.get(&login.token, request).await?;
        Ok(pods.items.iter().filter_map(|pod| self.address_of(pod)).collect())
    }

    /// Address of a running pod. `None` if its condition `Ready` is not true.
    fn address_of(&self, pod: &Pod) -> Option<String> {
        let PodStatus { phase, pod_ip, host_ip, conditions } = &pod.status;
        let is_ready = !conditions.iter().any(|it| it.kind == "Ready" && it.status != "True");
        let ip = if self.host_network { host_ip } else { pod_ip };
        if phase != "Running" || !is_ready || ip.is_empty() {
            return None;
        }
        let annotation = pod.metadata.annotations.get(PORT).map_or("", |port| port.trim());
        if annotation.is_empty() {
            return Some(ip.clone());
        }
        let named = pod.spec.containers.iter().flat_map(|it| &it.ports).filter(|it| it.name == annotation);
        let named = named.map(|port| if self.host_network { port.host_port } else { port.container_port });
        let Some(port) = annotation.parse().into_iter().chain(named).find(|port| *port != 0) else {
            let kind = if self.host_network { "a host port" } else { "a port" };
            tracing::warn!(
                target: "agent",
                "provider=k8s: pod {} is not joined: {PORT} is {annotation:?}, which is neither a port number nor the \
                 name of {kind} of the pod",
                pod.metadata.name
            );
            return None;
        };
        Some(if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") })
    }
}

impl AddressProvider for Kubernetes {
    fn name(&self) -> &str {
        "provider=k8s"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, ProviderError>> {
        self.find_addresses().err_into().boxed()
    }
}
