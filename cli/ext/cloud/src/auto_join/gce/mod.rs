//! Auto-join by instances of Google Cloud: `provider=gce tag_value=usher project_name=shop zone_pattern=europe-west3-.*`.

mod login;

use std::{collections::BTreeMap, path::PathBuf};

use futures_util::{FutureExt, TryFutureExt as _, future::BoxFuture};
use regex::Regex;
use serde::Deserialize;
use usher_client::{request_target::RequestTarget, settings::EnvLookup};
use usher_net::{AddressProvider, ProviderError};

use super::{
    args::ProviderArgs,
    cloud_api::{AccessToken, CloudApi, parse, read_pages},
    lookup_error::LookupError,
};

/// The parts of a page that the API is to send. A whole instance has several kilobytes.
const FIELDS: &str = "nextPageToken,items/*/instances(status,tags/items,labels,networkInterfaces/networkIP)";

pub(super) struct GoogleCloud {
    api: CloudApi,
    metadata: CloudApi,
    credentials_file: Option<PathBuf>,
    project: Option<String>,
    tag: Option<String>,
    label: Option<(String, String)>,
    zones: Option<Regex>,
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
    instances: Vec<GceInstance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct GceInstance {
    status: String,
    tags: NetworkTags,
    labels: BTreeMap<String, String>,
    network_interfaces: Vec<NetworkInterface>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NetworkTags {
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
        let (tag, label) = match (args.take("tag_value"), args.take("label_key"), args.take("label_value")) {
            (None, None, None) => return Err("tag_value, or label_key and label_value are needed".to_owned()),
            (_, Some(_), None) => return Err("label_key needs label_value".to_owned()),
            (_, None, Some(_)) => return Err("label_value needs label_key".to_owned()),
            (tag, key, value) => (tag, key.zip(value)),
        };
        let given = args.take_or_variable("credentials_file", &["GOOGLE_APPLICATION_CREDENTIALS"], environment);
        let zones = args.take("zone_pattern");
        let zones = zones.map(|pattern| Regex::new(&format!("^(?:{pattern})$")).map_err(|_| pattern)).transpose();
        let metadata = environment("GCE_METADATA_HOST").unwrap_or_else(|| "metadata.google.internal".to_owned());
        Ok(Self {
            api: args.take_api("https://compute.googleapis.com")?,
            metadata: CloudApi::metadata_server(&metadata)?,
            credentials_file: given.map(PathBuf::from).or_else(|| login::file_of_gcloud(environment)),
            project: args.take("project_name"),
            tag,
            label,
            zones: zones.map_err(|pattern| format!("zone_pattern is {pattern:?}: expected a regular expression"))?,
        })
    }

    async fn find_addresses(&self) -> Result<Vec<String>, LookupError> {
        let (token, project_of_key) = match &self.credentials_file {
            Some(file) => login::log_in(file).await?,
            None => (self.token_of_instance().await?, None),
        };
        let request = RequestTarget::new("/compute/v1/projects").segment(&self.project(project_of_key).await?);
        // The API documents filters for single values and labels, but none for lists such as the tags.
        let label = self.label.iter().map(|(key, value)| format!(" AND (labels.{key} = {value:?})"));
        let request = RequestTarget::new(format!("{}/aggregated/instances", request.target()))
            .with("filter", &format!("(status = RUNNING){}", label.collect::<String>()))
            .with("fields", FIELDS)
            .with("returnPartialSuccess", "true");
        let page = |next: String| self.page(&token, request.clone().with_nonempty("pageToken", &next));
        read_pages(self.name(), String::new(), page).await
    }

    async fn page(&self, token: &str, request: RequestTarget) -> Result<(Vec<String>, Option<String>), LookupError> {
        let page: InstancePage = self.api.get(token, request).await?;
        let zones = page.items.into_iter().filter(|(zone, _)| self.is_zone_selected(zone));
        let instances = zones.flat_map(|(_, zone)| zone.instances).filter(|instance| self.is_selected(instance));
        let interfaces = instances.filter_map(|instance| instance.network_interfaces.into_iter().next());
        let found = interfaces.map(|interface| interface.network_ip).filter(|ip| !ip.is_empty()).collect();
        Ok((found, Some(page.next_page_token).filter(|next| !next.is_empty())))
    }

    /// The name of a zone begins with `zones/`.
    fn is_zone_selected(&self, zone: &str) -> bool {
        let name = zone.trim_prefix("zones/");
        self.zones.as_ref().is_none_or(|zones| zones.is_match(name))
    }

    fn is_selected(&self, instance: &GceInstance) -> bool {
        instance.status == "RUNNING"
            && self.tag.as_ref().is_none_or(|tag| instance.tags.items.contains(tag))
            && self.label.as_ref().is_none_or(|(key, value)| instance.labels.get(key) == Some(value))
    }

    async fn token_of_instance(&self) -> Result<String, LookupError> {
        let token = self.metadata("instance/service-accounts/default/token").await;
        let token = token.map_err(|error| error.in_step("credentials_file is missing, and the instance has none"))?;
        parse(&token).map(|token: AccessToken| token.access_token)
    }

    /// The project of the entry, or else of this instance. That of the key counts only outside Google Cloud, because
    /// service accounts are often kept in a project of their own.
    async fn project(&self, of_key: Option<String>) -> Result<String, LookupError> {
        if let Some(project) = &self.project {
            return Ok(project.clone());
        }
        match (self.metadata("project/project-id").await, of_key) {
            (Ok(project), _) => Ok(project),
            (Err(LookupError::Status { code: 404, .. }), Some(project)) => Ok(project),
            (Err(error), Some(project)) if error.is_unreachable() => Ok(project),
            (Err(error), _) => Err(error.in_step("project_name is missing, and the instance does not know it")),
        }
    }

    async fn metadata(&self, path: &str) -> Result<String, LookupError> {
        self.metadata.get_text(&format!("/computeMetadata/v1/{path}"), &[("metadata-flavor", "Google")]).await
    }
}

impl AddressProvider for GoogleCloud {
    fn name(&self) -> &str {
        "provider=gce"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, ProviderError>> {
        self.find_addresses().err_into().boxed()
    }
}
