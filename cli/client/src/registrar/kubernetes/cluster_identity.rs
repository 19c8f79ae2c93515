//! The ID of a cluster: the UID of its Service `kubernetes`, which needs no permission beyond the list of Services. A
//! registrar that may read only other namespaces uses a hash of the API server's URL and CA.

use sha2::{Digest as _, Sha256};

use super::{
    api::{KubernetesApi, KubernetesError, ListPage},
    objects::KubeService,
};
use crate::request_target::RequestTarget;

pub(super) struct ClusterIdentity {
    /// The ID for want of a UID.
    pub(super) of_server: String,
    /// The ID at the first contact.
    first: Option<String>,
}

impl ClusterIdentity {
    /// `server` is the URL and the CA of the API server.
    pub(super) fn new(server: &[String; 2]) -> Self {
        let hash: String = Sha256::digest(server.join(" ")).iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        Self { of_server: format!("api-{hash}"), first: None }
    }

    /// Returns the ID, unless the server has become that of another cluster.
    pub(super) async fn verify(&mut self, api: &KubernetesApi) -> Result<String, KubernetesError> {
        let request =
            RequestTarget::new("/api/v1/namespaces/default/services").with("fieldSelector", "metadata.name=kubernetes");
        let services = match api.get::<ListPage<KubeService>>(&request).await {
            Err(error) if error.is_refusal() => Vec::new(),
            listed => listed?.items,
        };
        let uid = services.into_iter().find(|it| it.metadata.name == "kubernetes").map(|it| it.metadata.uid);
        match (&self.first, uid) {
            (Some(first), Some(uid)) if *first != uid && *first != self.of_server => {
                Err(KubernetesError::OtherCluster(first.clone()))
            }
            (_, Some(uid)) => Ok(self.first.insert(uid).clone()),
            (_, None) => Ok(self.first.get_or_insert_with(|| self.of_server.clone()).clone()),
        }
    }
}
