//! The URL of a service of AWS in a region, and requests to it.

use std::path::PathBuf;

use http::Method;
use jiff::Timestamp;
use roxmltree::{Document, Node};
use usher_client::settings::EnvLookup;

use super::{
    super::{
        cloud_api::{CloudApi, trusting_file},
        lookup_error::LookupError,
    },
    profile::ProfileSettings,
    signature::{AccessKey, SignedRequest},
};

/// The provider's name in the log.
pub(super) const PROVIDER: &str = "provider=aws";

/// Partitions: the start of their regions' names, their domain, and their domain for IPv4 and IPv6 (dual-stack).
const PARTITIONS: [(&str, &str, &str); 6] = [
    ("cn-", "amazonaws.com.cn", "api.amazonwebservices.com.cn"),
    ("eusc-", "amazonaws.eu", "api.amazonwebservices.eu"),
    ("us-iso-", "c2s.ic.gov", "api.aws.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov", "api.aws.scloud"),
    ("eu-isoe-", "cloud.adc-e.uk", "api.cloud-aws.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov", "api.aws.hci.ic.gov"),
];
const DEFAULT_PARTITION: (&str, &str, &str) = ("", "amazonaws.com", "api.aws");

/// The settings of a service's endpoint in the entry and the environment. The profile decides the rest.
pub(super) struct EndpointOptions {
    service: &'static str,
    url: Option<String>,
    ca_file: Option<PathBuf>,
    dual_stack: Option<String>,
    fips: Option<String>,
}

impl EndpointOptions {
    pub(super) fn new(
        service: &'static str,
        url: Option<String>,
        ca_file: Option<PathBuf>,
        environment: EnvLookup<'_>,
    ) -> Self {
        let url = url.or_else(|| environment(&format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase())));
        Self {
            service,
            url: url.or_else(|| environment("AWS_ENDPOINT_URL")),
            ca_file,
            dual_stack: environment("AWS_USE_DUALSTACK_ENDPOINT"),
            fips: environment("AWS_USE_FIPS_ENDPOINT"),
        }
    }

    fn url(&self, profile: &ProfileSettings, region: &str) -> String {
        if let Some(url) = self.url.as_ref().or(profile.get("endpoint_url")) {
            return url.clone();
        }
        let is_on = |variable: &Option<String>, setting: &str| {
            variable.as_ref().or(profile.get(setting)).is_some_and(|value| value.eq_ignore_ascii_case("true"))
        };
        let is_dual_stack = is_on(&self.dual_stack, "use_dualstack_endpoint");
        // In GovCloud the usual endpoints of EC2 and STS are those for FIPS.
        let is_always_fips = region.starts_with("us-gov-") && self.service != "ecs" && !is_dual_stack;
        let fips = if is_on(&self.fips, "use_fips_endpoint") && !is_always_fips { "-fips" } else { "" };
        let partition = PARTITIONS.into_iter().find(|(start, ..)| region.starts_with(start));
        let (_, domain, dual_stack_domain) = partition.unwrap_or(DEFAULT_PARTITION);
        format!("https://{}{fips}.{region}.{}", self.service, if is_dual_stack { dual_stack_domain } else { domain })
    }
}

/// A service in a region.
pub(super) struct ServiceEndpoint {
    api: CloudApi,
    service: &'static str,
    region: String,
}

impl ServiceEndpoint {
    pub(super) fn new(options: &EndpointOptions, profile: &ProfileSettings, region: &str) -> Result<Self, LookupError> {
        let service = options.service;
        let api = CloudApi::at(&options.url(profile, region));
        let api = api
            .map_err(|problem| LookupError::settings(format!("the endpoint of {service} in {region:?}: {problem}")))?;
        let ca_file = options.ca_file.clone().or_else(|| profile.get("ca_bundle").map(PathBuf::from));
        Ok(Self { api: api.with_tls(trusting_file(ca_file)), service, region: region.to_owned() })
    }

    /// Sends a GET request. The parameters of `query` are escaped and in ascending order.
    pub(super) async fn get(&self, key: &AccessKey, query: &str) -> Result<String, LookupError> {
        self.send_signed(key, Method::GET, query, &[], "").await
    }

    /// Sends a POST request, which is signed if there is a key.
    pub(super) async fn post(
        &self,
        key: Option<&AccessKey>,
        headers: &[(&'static str, &str)],
        body: &str,
    ) -> Result<String, LookupError> {
        match key {
            Some(key) => self.send_signed(key, Method::POST, "", headers, body).await,
            None => self.api.send(Method::POST, "/", headers, body).await,
        }
    }

    async fn send_signed(
        &self,
        key: &AccessKey,
        method: Method,
        query: &str,
        headers: &[(&'static str, &str)],
        body: &str,
    ) -> Result<String, LookupError> {
        let Self { api, service, region } = self;
        let host = &api.host();
        let path = &format!("{}/", api.prefix());
        let request = SignedRequest { method: &method, host, path, query, headers, body, region, service };
        let signed = request.headers(key, Timestamp::now());
        let headers: Vec<_> = signed.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let target = if query.is_empty() { "/".to_owned() } else { format!("/?{query}") };
        api.send(method, &target, &headers, body).await
    }
}

/// Parses a response of EC2 or STS.
pub(super) fn parse_xml(response: &str) -> Result<Document<'_>, LookupError> {
    Ok(Document::parse(response)?)
}

pub(super) fn child_text<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.children().find(|child| child.has_tag_name(name))?.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The URLs are those that botocore 1.43 resolves.
    #[test]
    fn each_partition_has_its_domains() {
        let (dual_stack, fips) = ("AWS_USE_DUALSTACK_ENDPOINT", "AWS_USE_FIPS_ENDPOINT");
        for (service, region, variables, expected) in [
            ("ec2", "eu-central-1", &[][..], "ec2.eu-central-1.amazonaws.com"),
            ("ec2", "eu-central-1", &[dual_stack], "ec2.eu-central-1.api.aws"),
            ("ecs", "cn-north-1", &[], "ecs.cn-north-1.amazonaws.com.cn"),
            ("sts", "eusc-de-east-1", &[], "sts.eusc-de-east-1.amazonaws.eu"),
            ("ec2", "us-isob-east-1", &[], "ec2.us-isob-east-1.sc2s.sgov.gov"),
            ("ec2", "us-east-1", &[fips], "ec2-fips.us-east-1.amazonaws.com"),
            ("sts", "us-gov-west-1", &[fips], "sts.us-gov-west-1.amazonaws.com"),
            ("ecs", "us-gov-west-1", &[fips], "ecs-fips.us-gov-west-1.amazonaws.com"),
            ("ec2", "us-gov-west-1", &[fips, dual_stack], "ec2-fips.us-gov-west-1.api.aws"),
        ] {
            let environment = |name: &str| variables.contains(&name).then(|| "true".to_owned());
            let url = EndpointOptions::new(service, None, None, &environment).url(&ProfileSettings::new(), region);
            assert_eq!(url, format!("https://{expected}"));
        }
    }
}
