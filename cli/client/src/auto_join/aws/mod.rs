//! Auto-join by instances of EC2: `provider=aws tag_key=usher tag_value=server region=eu-central-1`.

mod credentials;
mod signature;

use futures_util::{FutureExt, future::BoxFuture};
use http::Method;
use jiff::Timestamp;
use roxmltree::{Document, Node};
use usher_net::AddressProvider;

use self::{credentials::Sources, signature::SignedRequest};
use super::{
    ProviderArgs,
    cloud_api::{AddressType, CloudApi, PAGES_MAX, arg_or_variable, required_arg},
};
use crate::{request_target::RequestTarget, settings::EnvLookup};

pub(super) struct Aws {
    /// API other than that of the region.
    endpoint: Option<String>,
    ca_file: Option<String>,
    region: Option<String>,
    sources: Sources,
    tag: (String, String),
    address: AddressType,
}

impl Aws {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        if let Some(service) = args.remove("service").filter(|service| service != "ec2") {
            return Err(format!("service is {service:?}: only \"ec2\" is supported"));
        }
        let address = AddressType::from_arg(args, "addr_type")?;
        let endpoints = ["AWS_ENDPOINT_URL_EC2", "AWS_ENDPOINT_URL"];
        Ok(Self {
            endpoint: arg_or_variable(args, "endpoint", &endpoints, environment),
            ca_file: arg_or_variable(args, "ca_file", &["AWS_CA_BUNDLE"], environment),
            region: arg_or_variable(args, "region", &["AWS_REGION", "AWS_DEFAULT_REGION"], environment),
            sources: Sources::new(args, environment)?,
            tag: (required_arg(args, "tag_key")?, required_arg(args, "tag_value")?),
            address,
        })
    }

    async fn find_addresses(&self) -> Result<Vec<String>, String> {
        let region = match &self.region {
            Some(region) => region.clone(),
            None => self.sources.region().await?,
        };
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let url = self.endpoint.clone().unwrap_or_else(|| format!("https://ec2.{region}.{domain}"));
        let mut api = CloudApi::at(&url)?;
        if let Some(file) = &self.ca_file {
            api = api.with_default_ca(file);
        }
        let credentials = self.sources.find().await?;
        let (host, path) = (api.host(), format!("{}/", api.prefix()));
        let (mut found, mut next) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let request = self.list_instances(&next);
            let query = request.target();
            let query = query.trim_start_matches(['/', '?']);
            let signed = SignedRequest { host: &host, path: &path, query, region: &region, service: "ec2" };
            let headers = signed.headers(&credentials, Timestamp::now());
            let response = api.send(Method::GET, request, &headers, String::new()).await?;
            let page = Document::parse(&response).map_err(|error| format!("unexpected answer: {error}"))?;
            found.extend(self.addresses_in(&page));
            next = child_text(page.root_element(), "nextToken").unwrap_or_default().to_owned();
            if next.is_empty() {
                break;
            }
        }
        Ok(found)
    }

    /// Running instances with the tag. The parameters are in the order that the signature needs.
    fn list_instances(&self, next: &str) -> RequestTarget {
        let (key, value) = &self.tag;
        RequestTarget::new("/")
            .with("Action", "DescribeInstances")
            .with("Filter.1.Name", &format!("tag:{key}"))
            .with("Filter.1.Value.1", value)
            .with("Filter.2.Name", "instance-state-name")
            .with("Filter.2.Value.1", "running")
            .with_nonempty("NextToken", next)
            .with("Version", "2016-11-15")
    }

    fn addresses_in(&self, page: &Document<'_>) -> Vec<String> {
        let sets = page.descendants().filter(|node| node.has_tag_name("instancesSet"));
        let instances = sets.flat_map(|set| set.children()).filter(|node| node.has_tag_name("item"));
        let addresses = instances.flat_map(|instance| match self.address {
            AddressType::Private => Vec::from_iter(child_text(instance, "privateIpAddress")),
            AddressType::Public => Vec::from_iter(child_text(instance, "ipAddress")),
            AddressType::PublicV6 => {
                let lists = instance.descendants().filter(|node| node.has_tag_name("ipv6AddressesSet"));
                lists.flat_map(|list| list.children()).filter_map(|item| child_text(item, "ipv6Address")).collect()
            }
        });
        addresses.map(str::to_owned).collect()
    }
}

fn child_text<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.children().find(|child| child.has_tag_name(name))?.text()
}

impl AddressProvider for Aws {
    fn name(&self) -> &str {
        "provider=aws"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        self.find_addresses().boxed()
    }
}
