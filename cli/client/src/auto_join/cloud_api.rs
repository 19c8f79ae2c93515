//! HTTP client for the APIs of cloud providers.

use std::{path::PathBuf, time::Duration};

use http::{
    HeaderMap, HeaderName, HeaderValue, Method,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use serde::{Deserialize, de::DeserializeOwned};
use usher_net::{
    dial::{
        TimeLimit,
        tls_client::{Alpn, ClientTlsOptions, TlsClient},
    },
    http::{HttpClient, UrlRequest, parse_url},
    tls::CertificateAuthorities,
};
use usher_syntax::one_line;

use super::ProviderArgs;
use crate::{ClientError, address::ApiAddress, request_target::RequestTarget, settings::EnvLookup};

/// Maximum number of pages that are read from a list. An agent does not need the addresses of more hosts.
pub(super) const PAGES_MAX: usize = 50;
/// Bytes that are read of a page.
const MAX_ANSWER: usize = 256 << 20;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Type of the addresses at which agents listen.
#[derive(Clone, Copy)]
pub(super) enum AddressType {
    Private,
    Public,
    PublicV6,
}

impl AddressType {
    /// The type in the argument `name`; private addresses if it is missing.
    pub(super) fn from_arg(args: &mut ProviderArgs, name: &str) -> Result<Self, String> {
        match args.remove(name).as_deref() {
            None | Some("" | "private_v4") => Ok(Self::Private),
            Some("public_v4") => Ok(Self::Public),
            Some("public_v6") => Ok(Self::PublicV6),
            Some(other) => Err(format!("{name} is {other:?}: private_v4, public_v4 or public_v6 is expected")),
        }
    }
}

/// Address of the API, and the CA file to verify it.
pub(super) struct CloudApi {
    address: ApiAddress,
    ca_file: Option<PathBuf>,
}

/// Response of an OAuth 2.0 server (RFC 6749 section 5.1), and of metadata servers.
#[derive(Deserialize)]
pub(super) struct AccessToken {
    pub(super) access_token: String,
}

impl CloudApi {
    /// Uses `url`, unless the arguments contain another.
    pub(super) fn new(url: &str, args: &mut ProviderArgs) -> Result<Self, String> {
        let api = Self::at(args.remove("url").as_deref().unwrap_or(url))?;
        Ok(Self { ca_file: args.remove("ca_file").map(PathBuf::from), ..api })
    }

    /// An API at this URL, whose certificate is issued by an authority of the system.
    pub(super) fn at(url: &str) -> Result<Self, String> {
        let address = ApiAddress::parse(url, false).map_err(|error| error.to_string())?;
        Ok(Self { address, ca_file: None })
    }

    /// Sets the CA file if the arguments contain none.
    pub(super) fn with_default_ca(mut self, ca_file: &str) -> Self {
        self.ca_file.get_or_insert_with(|| ca_file.into());
        self
    }

    /// Value of the `Host` header, without the default port.
    pub(super) fn host(&self) -> String {
        let host = self.address.host_header();
        let default_port = if self.has_tls() { ":443" } else { ":80" };
        host.strip_suffix(default_port).map_or(host.clone(), str::to_owned)
    }

    /// Path of the API's URL.
    pub(super) fn prefix(&self) -> &str {
        self.address.prefix()
    }

    /// Sends a GET request with a bearer token, unless that is empty, and parses the JSON response.
    pub(super) async fn get<T: DeserializeOwned>(&self, token: &str, request: RequestTarget) -> Result<T, String> {
        let authorization = (!token.is_empty()).then(|| (AUTHORIZATION, format!("Bearer {token}")));
        parse(&self.send(Method::GET, request, authorization.as_slice(), String::new()).await?)
    }

    /// Requests a token from the OAuth 2.0 server at this URL, with the fields of a form.
    pub(super) async fn request_token(&self, fields: &[(&str, &str)]) -> Result<String, String> {
        let form = fields.iter().fold(RequestTarget::new(""), |form, (name, value)| form.with(name, value)).target();
        let headers = [(CONTENT_TYPE, "application/x-www-form-urlencoded".to_owned())];
        let form = form.trim_start_matches('?').to_owned();
        let response = self.send(Method::POST, RequestTarget::new(""), &headers, form).await?;
        parse(&response).map(|token: AccessToken| token.access_token)
    }

    /// Sends a GET request to a metadata server, with the header that it demands, and returns the response as text.
    pub(super) async fn metadata(&self, path: &str, header: &'static str, value: &str) -> Result<String, String> {
        let headers = [(HeaderName::from_static(header), value.to_owned())];
        self.send(Method::GET, RequestTarget::new(path), &headers, String::new()).await
    }

    /// Sends a request and returns the response as text.
    pub(super) async fn send(
        &self,
        method: Method,
        request: RequestTarget,
        headers: &[(HeaderName, String)],
        body: String,
    ) -> Result<String, String> {
        let url = format!("{}{}", self.address, request.target());
        let mut fields = HeaderMap::new();
        for (name, value) in headers {
            let mut value =
                HeaderValue::from_str(value).map_err(|_| format!("{url}: the value of {name} is invalid"))?;
            // Most are credentials, which no redirect may take to another host.
            value.set_sensitive(true);
            fields.insert(name, value);
        }
        let request = parse_url(&url).and_then(|url| UrlRequest::new(url, method, fields, body.into()));
        let request = request.map_err(|error| format!("{url}: {error}"))?;
        let authorities =
            CertificateAuthorities { file: self.ca_file.clone(), folder: None, settings: ["ca_file", ""] };
        let tls = TlsClient::new(ClientTlsOptions { authorities, ..ClientTlsOptions::default() }, Alpn::Http1);
        // Only metadata servers have no TLS. They answer for the host that asks, so never for a proxy.
        let client = HttpClient { uses_proxies: self.has_tls(), ..HttpClient::new(tls) };
        let response = client.fetch(&request, MAX_ANSWER, TimeLimit::after(ANSWER_TIMEOUT)).await;
        let (head, body) = response.map_err(|error| one_line(&error.to_string()))?.into_parts();
        let text = String::from_utf8(body).map_err(|_| format!("{}: the answer is not text", self.address))?;
        match head.status {
            status if status.is_success() => Ok(text),
            status => Err(ClientError::Status { code: status.as_u16(), text }.to_string()),
        }
    }

    fn has_tls(&self) -> bool {
        matches!(self.address, ApiAddress::Tcp { tls: true, .. })
    }
}

/// Parses the JSON response of an API.
pub(super) fn parse<T: DeserializeOwned>(response: &str) -> Result<T, String> {
    serde_json::from_str(response).map_err(|error| format!("unexpected answer: {error}"))
}

/// Removes an argument and returns its value, or else that of the first of these environment variables that is set.
pub(super) fn arg_or_variable(
    args: &mut ProviderArgs,
    name: &str,
    variables: &[&str],
    environment: EnvLookup<'_>,
) -> Option<String> {
    let given = args.remove(name).filter(|value| !value.is_empty());
    given.or_else(|| variables.iter().find_map(|variable| environment(variable)))
}

/// Like [`arg_or_variable`], for a value that is required.
pub(super) fn required_arg_or_variable(
    args: &mut ProviderArgs,
    name: &str,
    variable: &str,
    environment: EnvLookup<'_>,
) -> Result<String, String> {
    arg_or_variable(args, name, &[variable], environment)
        .ok_or_else(|| format!("{name} is missing, and {variable} is not set in the environment"))
}

/// Removes a required argument and returns its value.
pub(super) fn required_arg(args: &mut ProviderArgs, name: &str) -> Result<String, String> {
    args.remove(name).filter(|value| !value.is_empty()).ok_or_else(|| format!("{name} is missing"))
}
