//! The address of a cluster's API, and the credentials for it.
//!
//! ```text
//!   url, token_file, ca_file ─► kubeconfig ─► KUBECONFIG ─► ~/.kube/config ─► the service account of this pod
//! ```

use std::{env, path::PathBuf};

use super::{
    cloud_api::{CloudApi, trusting_file},
    kubeconfig,
    local::{home_directory, read_text},
    lookup_error::LookupError,
};
use crate::settings::EnvLookup;

/// Directory with the credentials of a pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// What the user has named. Everything else has a default.
#[derive(Default)]
pub(crate) struct AccessOptions {
    pub(crate) url: Option<String>,
    pub(crate) token_file: Option<String>,
    pub(crate) ca_file: Option<String>,
    pub(crate) kubeconfig: Option<PathBuf>,
}

pub(crate) enum ClusterAccess {
    Token {
        url: String,
        ca_file: PathBuf,
        token_file: String,
    },
    /// Files that are merged. There is at least one.
    Kubeconfig(Vec<PathBuf>),
}

impl ClusterAccess {
    pub(crate) fn new(options: AccessOptions, environment: EnvLookup<'_>) -> Result<Self, String> {
        let AccessOptions { url, token_file, ca_file, kubeconfig } = options;
        let files = match (kubeconfig, url.is_some() || token_file.is_some() || ca_file.is_some()) {
            (Some(_), true) => return Err("kubeconfig cannot be combined with url, token_file or ca_file".to_owned()),
            (Some(file), false) => vec![file],
            (None, true) => Vec::new(),
            (None, false) => default_files(environment),
        };
        if !files.is_empty() {
            return Ok(Self::Kubeconfig(files));
        }
        let url = url.unwrap_or_else(|| url_in_cluster(environment));
        CloudApi::at(&url)?;
        Ok(Self::Token {
            url,
            ca_file: ca_file.unwrap_or_else(|| format!("{ACCOUNT}/ca.crt")).into(),
            token_file: token_file.unwrap_or_else(|| format!("{ACCOUNT}/token")),
        })
    }

    /// The API and a bearer token, which is empty if the client has none.
    pub(crate) async fn log_in(&self) -> Result<(CloudApi, String), LookupError> {
        match self {
            Self::Token { url, ca_file, token_file } => {
                let api = CloudApi::at(url).map_err(LookupError::Settings)?;
                Ok((api.with_tls(trusting_file(Some(ca_file.clone()))), read_text(token_file).await?))
            }
            Self::Kubeconfig(files) => kubeconfig::log_in(files).await.map_err(|error| error.in_step("kubeconfig")),
        }
    }
}

/// The files that `kubectl` would read.
fn default_files(environment: EnvLookup<'_>) -> Vec<PathBuf> {
    let Some(list) = environment("KUBECONFIG") else {
        return Vec::from_iter(
            home_directory(environment).map(|home| home.join(".kube/config")).filter(|it| it.exists()),
        );
    };
    // Missing files are skipped. If all are missing, reading them gives the error.
    let (present, missing): (Vec<_>, _) = env::split_paths(&list).partition(|file| file.exists());
    if present.is_empty() { missing } else { present }
}

fn url_in_cluster(environment: EnvLookup<'_>) -> String {
    let host = environment("KUBERNETES_SERVICE_HOST").unwrap_or_else(|| "kubernetes.default.svc".to_owned());
    let port = environment("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".to_owned());
    if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") }
}
