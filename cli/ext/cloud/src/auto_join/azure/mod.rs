//! Auto-join by network interfaces of Azure: `provider=azure tag_name=role tag_value=usher subscription_id=…`, or by those
//! of a scale set: `provider=azure resource_group=shop vm_scale_set=usher subscription_id=…`.

mod login;

use std::collections::BTreeMap;

use futures_util::{FutureExt, TryFutureExt as _, future::BoxFuture};
use serde::Deserialize;
use usher_client::{request_target::RequestTarget, settings::EnvLookup};
use usher_net::{AddressProvider, ProviderError};

use self::login::AzureLogin;
use super::{
    args::ProviderArgs,
    cloud_api::{CloudApi, read_pages},
    lookup_error::LookupError,
};

/// Version of the API of network interfaces, and of those of scale sets.
const INTERFACES_VERSION: &str = "2023-09-01";
const SCALE_SET_VERSION: &str = "2018-10-01";

pub(super) struct Azure {
    api: CloudApi,
    subscription: String,
    selection: InterfaceSelection,
    login: AzureLogin,
}

enum InterfaceSelection {
    Tag { name: String, value: String },
    ScaleSet { resource_group: String, name: String },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct InterfacePage {
    value: Vec<AzureInterface>,
    next_link: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AzureInterface {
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
        let mut text = |name| args.take(name);
        let selection = match (text("tag_name"), text("tag_value"), text("resource_group"), text("vm_scale_set")) {
            (Some(name), Some(value), None, None) => InterfaceSelection::Tag { name, value },
            (None, None, Some(resource_group), Some(name)) => InterfaceSelection::ScaleSet { resource_group, name },
            _ => return Err("either tag_name and tag_value or resource_group and vm_scale_set are needed".to_owned()),
        };
        // It concerns the telemetry of Microsoft's SDK. Usher sends none.
        args.take("msft_telemetry_opt_in");
        let subscription =
            args.take_or_variable("subscription_id", &["ARM_SUBSCRIPTION_ID", "AZURE_SUBSCRIPTION_ID"], environment);
        Ok(Self {
            api: args.take_api("https://management.azure.com")?,
            subscription: subscription
                .ok_or("subscription_id is missing, and so is ARM_SUBSCRIPTION_ID in the environment")?,
            selection,
            login: AzureLogin::new(args, environment)?,
        })
    }

    async fn find_addresses(&self) -> Result<Vec<String>, LookupError> {
        let token = self.login.token(&self.api.host()).await.map_err(|error| error.in_step("no access token"))?;
        let subscription = RequestTarget::new("/subscriptions").segment(&self.subscription);
        let first = match &self.selection {
            InterfaceSelection::Tag { .. } => {
                let path = format!("{}/providers/Microsoft.Network/networkInterfaces", subscription.target());
                RequestTarget::new(path).with("api-version", INTERFACES_VERSION)
            }
            InterfaceSelection::ScaleSet { resource_group, name } => {
                let group = RequestTarget::new(format!("{}/resourceGroups", subscription.target()));
                let sets = format!(
                    "{}/providers/Microsoft.Compute/virtualMachineScaleSets",
                    group.segment(resource_group).target()
                );
                let path = format!("{}/networkInterfaces", RequestTarget::new(sets).segment(name).target());
                RequestTarget::new(path).with("api-version", SCALE_SET_VERSION)
            }
        };
        read_pages(self.name(), first, |request| self.page(&token, request)).await
    }

    async fn page(
        &self,
        token: &str,
        request: RequestTarget,
    ) -> Result<(Vec<String>, Option<RequestTarget>), LookupError> {
        let page: InterfacePage = self.api.get(token, request).await?;
        let interfaces = page.value.into_iter().filter(|interface| self.selection.includes(interface));
        let configurations = interfaces.flat_map(|interface| interface.properties.ip_configurations);
        let found = configurations.filter_map(|configuration| configuration.properties.private_ip).collect();
        // A URL of the same API. The token is sent to no other host.
        let next = page.next_link.unwrap_or_default();
        let next = next.split_once("://").and_then(|(_, rest)| rest.split_once('/'));
        Ok((found, next.map(|(_, path)| RequestTarget::new(format!("/{path}")))))
    }
}

impl InterfaceSelection {
    fn includes(&self, interface: &AzureInterface) -> bool {
        match self {
            Self::Tag { name, value } => interface.tags.get(name) == Some(value),
            Self::ScaleSet { .. } => true,
        }
    }
}

impl AddressProvider for Azure {
    fn name(&self) -> &str {
        "provider=azure"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, ProviderError>> {
        self.find_addresses().err_into().boxed()
    }
}
