//! The ID of a cluster: the first of these that the registrar may read. The others identify its instances, too.
//!
//! 1. The UID of the namespace `kube-system`, which cannot be deleted.
//! 2. The UID of the Service `kubernetes`, which needs no permission beyond the list of Services.
//! 3. A hash of the API server's URL and CA.

use serde::{Deserialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};
use usher_client::request_target::RequestTarget;

use super::{
    api::{KubernetesApi, KubernetesError, ListPage},
    objects::ObjectMeta,
};

pub(super) struct ClusterIdentity {
    of_server: String,
    /// All that the cluster has had since the start.
    uids: Vec<String>,
}

#[derive(Deserialize)]
struct AnyObject {
    metadata: ObjectMeta,
}

impl ClusterIdentity {
    /// `server` is the URL and the CA of the API server.
    pub(super) fn new(server: &[String; 2]) -> Self {
        let mut hash = usher_syntax::hex(&Sha256::digest(server.join(" ")));
        hash.truncate(16);
        Self { of_server: format!("api-{hash}"), uids: Vec::new() }
    }

    /// Returns all IDs, the one to record first, unless the server has become that of another cluster.
    pub(super) async fn verify(&mut self, api: &KubernetesApi) -> Result<Vec<String>, KubernetesError> {
        let namespace: Option<AnyObject> =
            get_if_permitted(api, RequestTarget::new("/api/v1/namespaces/kube-system")).await?;
        let request =
            RequestTarget::new("/api/v1/namespaces/default/services").with("fieldSelector", "metadata.name=kubernetes");
        let services: Option<ListPage<AnyObject>> = get_if_permitted(api, request).await?;
        let service = services.into_iter().flat_map(|page| page.items).find(|it| it.metadata.name == "kubernetes");
        let uids = namespace.into_iter().chain(service).map(|it| it.metadata.uid).filter(|uid| !uid.is_empty());
        let mut uids: Vec<String> = uids.collect();
        if let Some(known) = self.uids.first()
            && !uids.is_empty()
            && uids.iter().all(|uid| !self.uids.contains(uid))
        {
            return Err(KubernetesError::OtherCluster(known.clone()));
        }
        self.uids.retain(|known| !uids.contains(known));
        uids.append(&mut self.uids);
        self.uids = uids;
        Ok(self.uids.iter().chain([&self.of_server]).cloned().collect())
    }
}

async fn get_if_permitted<T: DeserializeOwned>(
    api: &KubernetesApi,
    request: RequestTarget,
) -> Result<Option<T>, KubernetesError> {
    match api.get(&request).await {
        Err(error) if error.is_refusal() => Ok(None),
        found => found.map(Some),
    }
}
