//! The address of a cluster's API, and the credentials for it.
//!
//! ```text
//!   url, token_file, ca_file ─► kubeconfig ─► KUBECONFIG ─► ~/.kube/config ─► the service account of this pod
//! ```

use std::{env, path::PathBuf};

use super::{
    super::{
        args::ProviderArgs,
        cloud_api::{CloudApi, trusting_file},
        local::{home_folder, read_text},
        lookup_error::LookupError,
    },
    kubeconfig,
};
use crate::settings::EnvLookup;

/// Directory with the credentials of a pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

pub(super) enum ClusterAccess {
    Token {
        url: String,
        ca_file: PathBuf,
        token_file: String,
    },
    /// Files that are merged. There is at least one.
    Kubeconfig(Vec<PathBuf>),
}

impl ClusterAccess {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let url = args.take("url");
        let token_file = args.take("token_file");
        let ca_file = args.take("ca_file");
        let files = match (args.take("kubeconfig"), url.is_some() || token_file.is_some() || ca_file.is_some()) {
            (Some(_), true) => return Err("kubeconfig cannot be combined with url, token_file or ca_file".to_owned()),
            (Some(file), false) => vec![file.into()],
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
    pub(super) async fn log_in(&self) -> Result<(CloudApi, String), LookupError> {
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
        return Vec::from_iter(home_folder(environment).map(|home| home.join(".kube/config")).filter(|it| it.exists()));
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
