//! The address of a cluster's API, and the credentials for it.
//!
//! ```text
//!   url, token_file, ca_file ─► kubeconfig ─► KUBECONFIG ─► ~/.kube/config ─► the service account of this pod
//! ```

use std::{env, path::PathBuf};

use usher_client::settings::EnvLookup;

pub use super::kubeconfig::{ClusterLogin, CredentialOrigin};
use super::{
    cloud_api::{CloudApi, trusting_file},
    kubeconfig::KubeContext,
    local::{home_directory, read_text},
    lookup_error::LookupError,
};

/// Directory with the credentials of a pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// What the user has named. Everything else has a default.
#[derive(Default)]
pub struct AccessOptions {
    pub url: Option<String>,
    pub token_file: Option<String>,
    pub ca_file: Option<String>,
    pub kubeconfig: Option<PathBuf>,
}

pub enum ClusterAccess {
    Token {
        url: String,
        ca_file: PathBuf,
        token_file: String,
    },
    /// Files that are merged. There is at least one. Each login uses their current context.
    Kubeconfig(Vec<PathBuf>),
    Context(KubeContext),
}

impl ClusterAccess {
    pub fn new(options: AccessOptions, environment: EnvLookup<'_>) -> Result<Self, String> {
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

    /// Keeps all later logins to one context: that with the name, or else the current one.
    pub async fn pin_context(self, name: Option<&str>) -> Result<Self, LookupError> {
        match (self, name) {
            (Self::Kubeconfig(files), _) => {
                KubeContext::read(&files, name).await.map(Self::Context).map_err(in_kubeconfig)
            }
            (_, Some(_)) => Err(LookupError::settings("a context needs a kubeconfig")),
            (access, None) => Ok(access),
        }
    }

    pub async fn log_in(&self) -> Result<ClusterLogin, LookupError> {
        let context = match self {
            Self::Token { url, ca_file, token_file } => {
                let api =
                    CloudApi::at(url).map_err(LookupError::Settings)?.with_tls(trusting_file(Some(ca_file.clone())));
                // A connection that needs the file reports its error.
                let server = [url.clone(), read_text(ca_file).await.unwrap_or_default()];
                return Ok(ClusterLogin {
                    api,
                    token: read_text(token_file).await?,
                    origin: CredentialOrigin::Files,
                    server,
                });
            }
            Self::Kubeconfig(files) => KubeContext::read(files, None).await.map_err(in_kubeconfig)?,
            Self::Context(context) => context.refreshed().await,
        };
        context.log_in().await.map_err(in_kubeconfig)
    }
}

fn in_kubeconfig(error: LookupError) -> LookupError {
    error.in_step("kubeconfig")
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
