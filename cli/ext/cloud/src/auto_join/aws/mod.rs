//! Auto-join by instances of EC2 or tasks of ECS: `provider=aws tag_key=usher tag_value=server region=eu-central-1`.
//!
//! ```text
//!   entry, environment, profile ─► region, endpoints ─► credential chain ─► access key ─► EC2 or ECS
//! ```

mod chain;
mod credentials;
mod ec2;
mod ecs;
mod endpoint;
mod metadata;
mod profile;
mod signature;
mod sts;

use std::path::PathBuf;

use futures_util::{FutureExt, TryFutureExt as _, future::BoxFuture};
use usher_client::settings::EnvLookup;
use usher_net::{AddressProvider, ProviderError};

use self::{
    credentials::CredentialFinder,
    ecs::TaskScope,
    endpoint::{EndpointOptions, ServiceEndpoint},
    metadata::MetadataServers,
    profile::ProfileFiles,
};
use super::{
    args::{AddressType, ProviderArgs},
    cloud_api::CloudApi,
    lookup_error::LookupError,
};

pub(super) struct Aws {
    service: AwsService,
    tag: (String, String),
    region: Option<String>,
    /// The options for the service that is searched, and those for STS.
    endpoint: EndpointOptions,
    sts_endpoint: EndpointOptions,
    profile_files: ProfileFiles,
    credentials: CredentialFinder,
    metadata: MetadataServers,
}

enum AwsService {
    Ec2(AddressType),
    /// Tasks have only private addresses.
    Ecs(TaskScope),
}

impl Aws {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let address = AddressType::from_arg(args, "addr_type")?;
        let scope = TaskScope { cluster: args.take("ecs_cluster"), family: args.take("ecs_family") };
        let (name, service) = match args.take("service").as_deref() {
            None | Some("ec2") if scope.cluster.is_some() || scope.family.is_some() => {
                return Err("ecs_cluster and ecs_family need service=ecs".to_owned());
            }
            None | Some("ec2") => ("ec2", AwsService::Ec2(address)),
            Some("ecs") => ("ecs", AwsService::Ecs(scope)),
            Some(other) => return Err(format!("service is {other:?}: expected ec2 or ecs")),
        };
        let url = args.take("endpoint");
        url.as_deref().map(CloudApi::at).transpose().map_err(|problem| format!("endpoint: {problem}"))?;
        let ca_file = args.take_or_variable("ca_file", &["AWS_CA_BUNDLE"], environment).map(PathBuf::from);
        Ok(Self {
            service,
            region: args.take_or_variable("region", &["AWS_REGION", "AWS_DEFAULT_REGION"], environment),
            endpoint: EndpointOptions::new(name, url, ca_file.clone(), environment),
            sts_endpoint: EndpointOptions::new("sts", None, ca_file, environment),
            profile_files: ProfileFiles::new(environment),
            credentials: CredentialFinder::new(args, environment)?,
            metadata: MetadataServers::new(environment)?,
            tag: (args.take_required("tag_key")?, args.take_required("tag_value")?),
        })
    }

    async fn find_addresses(&self) -> Result<Vec<String>, LookupError> {
        // Files that cannot be read are an error only if the credentials depend on them.
        let profiles = self.profile_files.read().await;
        let settings = &profiles.as_ref().ok().and_then(|all| all.get(all.selected()).cloned()).unwrap_or_default();
        let region = match self.region.as_ref().or(settings.get("region")) {
            Some(region) => region.clone(),
            None => self.metadata.region().await?,
        };
        let chain = self.credentials.chain(profiles)?;
        let sts = ServiceEndpoint::new(&self.sts_endpoint, settings, &region)?;
        let key = credentials::access_key(chain, &self.metadata, &sts).await?;
        let endpoint = ServiceEndpoint::new(&self.endpoint, settings, &region)?;
        match &self.service {
            AwsService::Ec2(address) => ec2::find_instances(&endpoint, &key, &self.tag, *address).await,
            AwsService::Ecs(scope) => ecs::find_tasks(&endpoint, &key, &self.tag, scope).await,
        }
    }
}

impl AddressProvider for Aws {
    fn name(&self) -> &str {
        endpoint::PROVIDER
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, ProviderError>> {
        self.find_addresses().err_into().boxed()
    }
}
