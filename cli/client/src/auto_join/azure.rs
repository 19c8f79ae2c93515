//! Auto-join by network interfaces of Azure: `provider=azure tag_name=role tag_value=usher subscription_id=…`, or by those
//! of a scale set: `provider=azure resource_group=shop vm_scale_set=usher subscription_id=…`.

use std::{collections::BTreeMap, fs};

use futures_util::{FutureExt, future::BoxFuture};
use serde::Deserialize;
use usher_net::AddressProvider;

use super::{
    ProviderArgs,
    cloud_api::{AccessToken, CloudApi, PAGES_MAX, arg_or_variable, parse},
};
use crate::{request_target::RequestTarget, settings::EnvLookup};

/// Version of the API of network interfaces, and of those of scale sets.
const INTERFACES_VERSION: &str = "2023-09-01";
const SCALE_SET_VERSION: &str = "2018-10-01";
/// Server that gives an instance the tokens of its identity.
const METADATA: &str = "http://169.254.169.254";

pub(super) struct Azure {
    api: CloudApi,
    subscription: String,
    selection: Selection,
    login: Login,
}

enum Selection {
    Tag { name: String, value: String },
    ScaleSet { resource_group: String, name: String },
}

/// Ways to get a token.
enum Login {
    /// With the secret of an application.
    Secret { server: CloudApi, client_id: String, secret: String },
    /// With a token from a file, as pods of AKS have it.
    Federated { server: CloudApi, client_id: String, file: String },
    /// With the identity of this instance.
    Instance { metadata: CloudApi, client_id: Option<String> },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct InterfacePage {
    value: Vec<Interface>,
    next_link: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Interface {
    tags: BTreeMap<String, String>,
    properties: InterfaceProperties,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct InterfaceProperties {
    ip_configurations: Vec<IpConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpConfiguration {
    properties: IpProperties,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpProperties {
    #[serde(rename = "privateIPAddress")]
    private_ip: Option<String>,
}

impl Azure {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let mut text = |name| args.remove(name).filter(|value| !value.is_empty());
        let selection = match (text("tag_name"), text("tag_value"), text("resource_group"), text("vm_scale_set")) {
            (Some(name), Some(value), None, None) => Selection::Tag { name, value },
            (None, None, Some(resource_group), Some(name)) => Selection::ScaleSet { resource_group, name },
            _ => return Err("either tag_name and tag_value or resource_group and vm_scale_set are needed".to_owned()),
        };
        let subscription =
            arg_or_variable(args, "subscription_id", &["ARM_SUBSCRIPTION_ID", "AZURE_SUBSCRIPTION_ID"], environment);
        Ok(Self {
            api: CloudApi::new("https://management.azure.com", args)?,
            subscription: subscription
                .ok_or("subscription_id is missing, and so is ARM_SUBSCRIPTION_ID in the environment")?,
            selection,
            login: Login::new(args, environment)?,
        })
    }

    async fn find_addresses(&self) -> Result<Vec<String>, String> {
        let token =
            self.login.token(&self.api.host()).await.map_err(|problem| format!("no access token: {problem}"))?;
        let subscription = RequestTarget::new("/subscriptions").segment(&self.subscription);
        let mut request = match &self.selection {
            Selection::Tag { .. } => {
                let path = format!("{}/providers/Microsoft.Network/networkInterfaces", subscription.target());
                RequestTarget::new(path).with("api-version", INTERFACES_VERSION)
            }
            Selection::ScaleSet { resource_group, name } => {
                let group = RequestTarget::new(format!("{}/resourceGroups", subscription.target()));
                let sets = format!(
                    "{}/providers/Microsoft.Compute/virtualMachineScaleSets",
                    group.segment(resource_group).target()
                );
                let path = format!("{}/networkInterfaces", RequestTarget::new(sets).segment(name).target());
                RequestTarget::new(path).with("api-version", SCALE_SET_VERSION)
            }
        };
        let mut found = Vec::new();
        for _ in 0..PAGES_MAX {
            let page: InterfacePage = self.api.get(&token, request).await?;
            let interfaces = page.value.into_iter().filter(|interface| self.selection.includes(interface));
            let configurations = interfaces.flat_map(|interface| interface.properties.ip_configurations);
            found.extend(configurations.filter_map(|configuration| configuration.properties.private_ip));
            // A URL of the same API. The token is sent to no other host.
            let next = page.next_link.unwrap_or_default();
            let Some((_, path)) = next.split_once("://").and_then(|(_, rest)| rest.split_once('/')) else { break };
            request = RequestTarget::new(format!("/{path}"));
        }
        Ok(found)
    }
}

impl Selection {
    fn includes(&self, interface: &Interface) -> bool {
        match self {
            Self::Tag { name, value } => interface.tags.get(name) == Some(value),
            Self::ScaleSet { .. } => true,
        }
    }
}

impl Login {
    fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let mut value = |name, variables: [&str; 2]| arg_or_variable(args, name, &variables, environment);
        let tenant = value("tenant_id", ["ARM_TENANT_ID", "AZURE_TENANT_ID"]);
        let client_id = value("client_id", ["ARM_CLIENT_ID", "AZURE_CLIENT_ID"]);
        let secret = value("secret_access_key", ["ARM_CLIENT_SECRET", "AZURE_CLIENT_SECRET"]);
        let server = |tenant: String| {
            let host = environment("AZURE_AUTHORITY_HOST");
            let host = host.unwrap_or_else(|| "https://login.microsoftonline.com".to_owned());
            CloudApi::at(&format!("{}/{tenant}/oauth2/v2.0/token", host.trim_end_matches('/')))
        };
        match (tenant, client_id, secret, environment("AZURE_FEDERATED_TOKEN_FILE")) {
            (Some(tenant), Some(client_id), Some(secret), _) => {
                Ok(Self::Secret { server: server(tenant)?, client_id, secret })
            }
            (_, _, Some(_), _) => Err("secret_access_key needs tenant_id and client_id".to_owned()),
            (Some(tenant), Some(client_id), None, Some(file)) => {
                Ok(Self::Federated { server: server(tenant)?, client_id, file })
            }
            (_, client_id, None, _) => {
                let metadata = environment("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or_else(|| METADATA.to_owned());
                Ok(Self::Instance { metadata: CloudApi::at(&metadata)?, client_id })
            }
        }
    }

    /// A token for the API on this host.
    async fn token(&self, host: &str) -> Result<String, String> {
        let scope = format!("https://{host}/.default");
        let scope = ("scope", scope.as_str());
        let grant = ("grant_type", "client_credentials");
        match self {
            Self::Secret { server, client_id, secret } => {
                server.request_token(&[grant, scope, ("client_id", client_id), ("client_secret", secret)]).await
            }
            Self::Federated { server, client_id, file } => {
                let assertion = fs::read_to_string(file).map_err(|error| format!("{file}: {error}"))?;
                let kind = ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
                let assertion = ("client_assertion", assertion.trim());
                server.request_token(&[grant, scope, ("client_id", client_id), kind, assertion]).await
            }
            Self::Instance { metadata, client_id } => {
                let request = RequestTarget::new("/metadata/identity/oauth2/token")
                    .with("api-version", "2018-02-01")
                    .with("resource", &format!("https://{host}/"))
                    .with_nonempty("client_id", client_id.as_deref().unwrap_or_default());
                let token: AccessToken = parse(&metadata.metadata(&request.target(), "metadata", "true").await?)?;
                Ok(token.access_token)
            }
        }
    }
}

impl AddressProvider for Azure {
    fn name(&self) -> &str {
        "provider=azure"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        self.find_addresses().boxed()
    }
}
