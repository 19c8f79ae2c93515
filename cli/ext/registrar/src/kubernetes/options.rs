//! The settings of the registrar for Kubernetes.

use std::{path::PathBuf, time::Duration};

use super::annotations::ServiceSelection;

pub struct KubernetesOptions {
    /// The name of the cluster, which is part of the name of its node.
    pub cluster: String,
    /// Without it: `KUBECONFIG`, `~/.kube/config`, or the service account of this pod.
    pub kubeconfig: Option<PathBuf>,
    /// The context in the kubeconfig. Without it, the one that is current at the start.
    pub context: Option<String>,
    pub selection: ServiceSelection,
    /// The IDs of other clusters whose instances on the node are replaced.
    pub takes_over: Vec<String>,
    /// The time after which instances that no registrar confirms are marked as draining.
    pub expire_after: Option<Duration>,
}
