//! Auto-join by pods of Kubernetes: `provider=k8s namespace=default label_selector="app=usher,component=server"`.
//!
//! By default the agent runs in a pod that may read the API. From outside, `url`, `token_file` and `ca_file` are needed.

use std::collections::BTreeMap;

use futures_util::{FutureExt, future::BoxFuture};
use serde::Deserialize;
use usher_net::AddressProvider;
use usher_syntax::values::go_bool;

use super::{ProviderArgs, cloud_api::CloudApi};
use crate::{request_target::RequestTarget, settings::EnvLookup};

/// Folder with the credentials of a pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Annotation with the port to join, by its number or its name in the pod.
const PORT: &str = "consul.hashicorp.com/auto-join-port";

pub(super) struct Kubernetes {
    api: CloudApi,
    token_file: String,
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
        if args.contains_key("kubeconfig") {
            return Err("kubeconfig is not supported: outside the cluster, set url, token_file and ca_file".to_owned());
        }
        let host = environment("KUBERNETES_SERVICE_HOST").unwrap_or_else(|| "kubernetes.default.svc".to_owned());
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let port = environment("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".to_owned());
        let text = |args: &mut ProviderArgs, name: &str, default: &str| {
            args.remove(name).filter(|value| !value.is_empty()).unwrap_or_else(|| default.to_owned())
        };
        let host_network = text(args, "host_network", "false");
        let host_network = go_bool(&host_network)
            .ok_or_else(|| format!("host_network is {host_network:?}: true or false is expected"))?;
        Ok(Self {
            api: CloudApi::new(&format!("https://{host}:{port}"), args)?.with_default_ca(&format!("{ACCOUNT}/ca.crt")),
            token_file: text(args, "token_file", &format!("{ACCOUNT}/token")),
            namespace: text(args, "namespace", "default"),
            labels: text(args, "label_selector", ""),
            fields: text(args, "field_selector", ""),
            host_network,
        })
    }

    async fn find_addresses(&self) -> Result<Vec<String>, String> {
        // Read each time, because the token is replaced every hour.
        let token = tokio::fs::read_to_string(&self.token_file).await;
        let token = token.map_err(|error| format!("{}: {error}", self.token_file))?;
        let request = RequestTarget::new("/api/v1/namespaces").segment(&self.namespace);
        let request = RequestTarget::new(format!("{}/pods", request.target()));
        let request = request.with_nonempty("labelSelector", &self.labels).with_nonempty("fieldSelector", &self.fields);
        let pods: PodList = self.api.get(token.trim(), request).await?;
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
        let Some(port) = pod.metadata.annotations.get(PORT) else { return Some(ip.clone()) };
        let named = || {
            let port = pod.spec.containers.iter().flat_map(|it| &it.ports).find(|it| it.name == *port)?;
            Some(if self.host_network { port.host_port } else { port.container_port })
        };
        let port = port.parse().ok().or_else(named)?;
        Some(if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") })
    }
}

impl AddressProvider for Kubernetes {
    fn name(&self) -> &str {
        "provider=k8s"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        self.find_addresses().boxed()
    }
}
