//! Auto-join by instances of Google Cloud: `provider=gce tag_value=usher project_name=shop zone_pattern=europe-west3-.*`.

use std::{collections::BTreeMap, fs, path::PathBuf};

use futures_util::{FutureExt, future::BoxFuture};
use jiff::Timestamp;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use regex::Regex;
use serde::Deserialize;
use serde_json::json;
use usher_net::AddressProvider;

use super::{
    ProviderArgs,
    cloud_api::{AccessToken, CloudApi, PAGES_MAX, parse, required_arg},
};
use crate::{request_target::RequestTarget, settings::EnvLookup};

const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
/// The permission to list instances.
const SCOPE: &str = "https://www.googleapis.com/auth/compute.readonly";
/// Lifetime of the assertion that is exchanged for a token, in seconds.
const ASSERTION_LIFETIME: i64 = 600;

pub(super) struct GoogleCloud {
    api: CloudApi,
    metadata: CloudApi,
    credentials_file: Option<PathBuf>,
    project: Option<String>,
    tag: String,
    zones: Option<Regex>,
}

/// A file with credentials, of a service account or of a person who used `gcloud auth application-default login`.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum CredentialsFile {
    ServiceAccount {
        client_email: String,
        private_key: String,
        private_key_id: Option<String>,
        project_id: Option<String>,
        token_uri: Option<String>,
    },
    AuthorizedUser {
        client_id: String,
        client_secret: String,
        refresh_token: String,
        token_uri: Option<String>,
    },
}

/// Instances of all zones, by zone.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct InstancePage {
    items: BTreeMap<String, ZoneInstances>,
    next_page_token: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ZoneInstances {
    instances: Vec<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    status: String,
    tags: Tags,
    network_interfaces: Vec<NetworkInterface>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tags {
    items: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NetworkInterface {
    #[serde(rename = "networkIP")]
    network_ip: String,
}

impl GoogleCloud {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let given = args.remove("credentials_file").filter(|path| !path.is_empty());
        let given = given.or_else(|| environment("GOOGLE_APPLICATION_CREDENTIALS")).map(PathBuf::from);
        let folder = environment("CLOUDSDK_CONFIG").map(PathBuf::from);
        let folder = folder.or_else(|| Some(PathBuf::from(environment("HOME")?).join(".config/gcloud")));
        let of_gcloud = folder.map(|folder| folder.join("application_default_credentials.json"));
        let zones = args.remove("zone_pattern").filter(|pattern| !pattern.is_empty());
        let zones = zones.map(|pattern| Regex::new(&format!("^(?:{pattern})$")).map_err(|_| pattern)).transpose();
        let metadata = environment("GCE_METADATA_HOST").unwrap_or_else(|| "metadata.google.internal".to_owned());
        Ok(Self {
            api: CloudApi::new("https://compute.googleapis.com", args)?,
            metadata: CloudApi::at(&format!("http://{metadata}"))?,
            credentials_file: given.or_else(|| of_gcloud.filter(|file| file.exists())),
            project: args.remove("project_name").filter(|name| !name.is_empty()),
            tag: required_arg(args, "tag_value")?,
            zones: zones.map_err(|pattern| format!("zone_pattern is {pattern:?}: a regular expression is expected"))?,
        })
    }

    async fn find_addresses(&self) -> Result<Vec<String>, String> {
        let (token, project) = self.authenticate().await?;
        let request = RequestTarget::new("/compute/v1/projects").segment(&project);
        let path = format!("{}/aggregated/instances", request.target());
        let (mut found, mut next) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let request = RequestTarget::new(&path).with("returnPartialSuccess", "true");
            let page: InstancePage = self.api.get(&token, request.with_nonempty("pageToken", &next)).await?;
            let zones = page.items.into_iter().filter(|(zone, _)| self.is_selected(zone));
            let instances = zones.flat_map(|(_, zone)| zone.instances);
            let instances = instances.filter(|it| it.status == "RUNNING" && it.tags.items.contains(&self.tag));
            found.extend(instances.filter_map(|instance| instance.network_interfaces.into_iter().next()));
            next = page.next_page_token;
            if next.is_empty() {
                break;
            }
        }
        Ok(found.into_iter().map(|interface| interface.network_ip).filter(|ip| !ip.is_empty()).collect())
    }

    /// Whether instances of this zone are wanted. Its name begins with `zones/`.
    fn is_selected(&self, zone: &str) -> bool {
        let name = zone.strip_prefix("zones/").unwrap_or(zone);
        self.zones.as_ref().is_none_or(|zones| zones.is_match(name))
    }

    /// An access token, and the project.
    async fn authenticate(&self) -> Result<(String, String), String> {
        let (token, project) = match &self.credentials_file {
            Some(file) => {
                let failed = |problem: String| format!("{}: {problem}", file.display());
                let text = fs::read_to_string(file).map_err(|error| failed(error.to_string()))?;
                // The parser's message could contain a part of the key.
                let credentials = serde_json::from_str(&text)
                    .map_err(|_| failed("this is no key of a service account and no login of gcloud".to_owned()))?;
                exchange(credentials).await.map_err(failed)?
            }
            None => {
                let path = "/computeMetadata/v1/instance/service-accounts/default/token";
                let token = self.metadata(path).await.and_then(|response| parse(&response));
                let token: AccessToken = token
                    .map_err(|problem| format!("credentials_file is missing, and the instance has none: {problem}"))?;
                (token.access_token, None)
            }
        };
        let project = match self.project.clone().or(project) {
            Some(project) => project,
            None => {
                let project = self.metadata("/computeMetadata/v1/project/project-id").await;
                project.map_err(|problem| {
                    format!("project_name is missing, and the instance does not know it: {problem}")
                })?
            }
        };
        Ok((token, project))
    }

    async fn metadata(&self, path: &str) -> Result<String, String> {
        self.metadata.metadata(path, "metadata-flavor", "Google").await
    }
}

/// Exchanges credentials for an access token, and returns it with the project that they name.
async fn exchange(credentials: CredentialsFile) -> Result<(String, Option<String>), String> {
    match credentials {
        CredentialsFile::ServiceAccount { client_email, private_key, private_key_id, project_id, token_uri } => {
            let url = token_uri.as_deref().unwrap_or(TOKEN_URL);
            let now = Timestamp::now().as_second();
            let claims = json!({
                "iss": client_email, "scope": SCOPE, "aud": url, "iat": now, "exp": now + ASSERTION_LIFETIME,
            });
            let key = EncodingKey::from_rsa_pem(private_key.as_bytes());
            let key = key.map_err(|_| "private_key is no RSA key in PEM".to_owned())?;
            let header = Header { kid: private_key_id, ..Header::new(Algorithm::RS256) };
            let assertion = jsonwebtoken::encode(&header, &claims, &key).map_err(|error| error.to_string())?;
            let grant = "urn:ietf:params:oauth:grant-type:jwt-bearer";
            let fields = [("grant_type", grant), ("assertion", assertion.as_str())];
            Ok((CloudApi::at(url)?.request_token(&fields).await?, project_id))
        }
        CredentialsFile::AuthorizedUser { client_id, client_secret, refresh_token, token_uri } => {
            let fields = [
                ("grant_type", "refresh_token"),
                ("client_id", &client_id),
                ("client_secret", &client_secret),
                ("refresh_token", &refresh_token),
            ];
            let api = CloudApi::at(token_uri.as_deref().unwrap_or(TOKEN_URL))?;
            Ok((api.request_token(&fields).await?, None))
        }
    }
}

impl AddressProvider for GoogleCloud {
    fn name(&self) -> &str {
        "provider=gce"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        self.find_addresses().boxed()
    }
}
