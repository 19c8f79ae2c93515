//! Auto-join by Linode instances: `provider=linode region=eu-central tag_name=usher address_type=private_v4 api_token=…`.

use std::net::Ipv4Addr;

use futures_util::{FutureExt, TryFutureExt as _, future::BoxFuture};
use serde::Deserialize;
use usher_client::{request_target::RequestTarget, settings::EnvLookup};
use usher_net::{AddressProvider, ProviderError};

use super::{
    args::{AddressType, ProviderArgs},
    cloud_api::{CloudApi, read_pages},
    lookup_error::LookupError,
};

const PER_PAGE: usize = 500;

pub(super) struct Linode {
    api: CloudApi,
    token: String,
    region: String,
    tag: String,
    address: AddressType,
}

#[derive(Deserialize)]
struct LinodePage {
    data: Vec<LinodeInstance>,
    pages: usize,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct LinodeInstance {
    region: String,
    tags: Vec<String>,
    ipv4: Vec<Ipv4Addr>,
    ipv6: Option<String>,
}

impl Linode {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let address = AddressType::from_arg(args, "address_type")?;
        let token = args.take_or_variable("api_token", &["LINODE_TOKEN"], environment);
        Ok(Self {
            api: args.take_api("https://api.linode.com")?,
            token: token.ok_or("api_token is missing, and LINODE_TOKEN is not set in the environment")?,
            region: args.take("region").unwrap_or_default(),
            tag: args.take("tag_name").unwrap_or_default(),
            address,
        })
    }

    async fn page(&self, number: usize) -> Result<(Vec<String>, Option<usize>), LookupError> {
        let page = RequestTarget::new("/v4/linode/instances").with("page_size", &PER_PAGE.to_string());
        let page: LinodePage = self.api.get(&self.token, page.with("page", &number.to_string())).await?;
        let found = page.data.iter().filter(|it| self.is_selected(it)).filter_map(|it| self.address_of(it));
        Ok((found.collect(), (number < page.pages).then_some(number + 1)))
    }

    fn is_selected(&self, instance: &LinodeInstance) -> bool {
        (self.region.is_empty() || instance.region == self.region)
            && (self.tag.is_empty() || instance.tags.contains(&self.tag))
    }

    fn address_of(&self, instance: &LinodeInstance) -> Option<String> {
        let v4 = |private: bool| instance.ipv4.iter().find(|it| it.is_private() == private).map(ToString::to_string);
        match self.address {
            AddressType::Private => v4(true),
            AddressType::Public => v4(false),
            AddressType::PublicV6 => instance.ipv6.as_deref()?.split('/').next().map(str::to_owned),
        }
    }
}

impl AddressProvider for Linode {
    fn name(&self) -> &str {
        "provider=linode"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, ProviderError>> {
        read_pages(self.name(), 1, |number| self.page(number)).err_into().boxed()
    }
}
