//! Auto-join by droplets of DigitalOcean: `provider=digitalocean region=fra1 tag_name=usher api_token=…`.

use futures_util::{FutureExt, TryFutureExt as _, future::BoxFuture};
use serde::Deserialize;
use usher_client::request_target::RequestTarget;
use usher_net::{AddressProvider, ProviderError};

use super::{
    args::ProviderArgs,
    cloud_api::{CloudApi, read_pages},
    lookup_error::LookupError,
};

const PER_PAGE: usize = 200;

pub(super) struct DigitalOcean {
    api: CloudApi,
    token: String,
    region: String,
    tag: String,
}

#[derive(Deserialize)]
struct DropletPage {
    droplets: Vec<Droplet>,
}

/// While a droplet is being created, it has no networks yet.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Droplet {
    region: Region,
    networks: Networks,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Region {
    slug: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Networks {
    v4: Vec<Network>,
}

#[derive(Deserialize)]
struct Network {
    ip_address: String,
    #[serde(rename = "type")]
    kind: String,
}

impl DigitalOcean {
    pub(super) fn new(args: &mut ProviderArgs) -> Result<Self, String> {
        Ok(Self {
            api: args.take_api("https://api.digitalocean.com")?,
            token: args.take_required("api_token")?,
            region: args.take("region").unwrap_or_default(),
            tag: args.take("tag_name").unwrap_or_default(),
        })
    }

    async fn page(&self, number: usize) -> Result<(Vec<String>, Option<usize>), LookupError> {
        let page = RequestTarget::new("/v2/droplets")
            .with("per_page", &PER_PAGE.to_string())
            .with("page", &number.to_string());
        let page: DropletPage = self.api.get(&self.token, page.with_nonempty("tag_name", &self.tag)).await?;
        let next = (page.droplets.len() >= PER_PAGE).then_some(number + 1);
        let wanted = page.droplets.into_iter().filter(|it| self.region.is_empty() || it.region.slug == self.region);
        let networks = wanted.filter_map(|it| it.networks.v4.into_iter().find(|it| it.kind == "private"));
        Ok((networks.map(|network| network.ip_address).collect(), next))
    }
}

impl AddressProvider for DigitalOcean {
    fn name(&self) -> &str {
        "provider=digitalocean"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, ProviderError>> {
        read_pages(self.name(), 1, |number| self.page(number)).err_into().boxed()
    }
}
