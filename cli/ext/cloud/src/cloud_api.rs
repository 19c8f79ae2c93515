//! HTTP client for the APIs of cloud providers, and for their metadata servers.

use std::{path::PathBuf, time::Duration};

use http::{HeaderMap, HeaderName, HeaderValue, Method, Response};
use serde::{Deserialize, de::DeserializeOwned};
use usher_client::{
    address::{ApiAddress, ApiAddressError},
    request_target::RequestTarget,
};
use usher_net::{
    dial::{
        TimeLimit,
        tls_client::{Alpn, ClientTlsOptions, TlsClient},
    },
    http::{HttpClient, ResponseBody, UrlRequest, parse_url},
    tls::CertificateAuthorities,
};

use super::lookup_error::LookupError;

/// Pages that are read of a list. An agent does not need the addresses of more hosts; the log says that there are more.
const MAX_PAGES: usize = 50;
/// Bytes that are read of a page.
const MAX_ANSWER: usize = 256 << 20;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The header of a request with [`form`] as its body.
pub(crate) const FORM_TYPE: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

/// Response of an OAuth 2.0 server (RFC 6749 section 5.1), and of metadata servers.
#[derive(Deserialize)]
pub(crate) struct AccessToken {
    pub(crate) access_token: String,
}

/// Address of an API, and the way to it.
pub struct CloudApi {
    address: ApiAddress,
    client: HttpClient,
    timeout: Duration,
}

impl CloudApi {
    /// An API whose certificate is issued by an authority of the system. Without a scheme the URL means HTTPS.
    pub(crate) fn at(url: &str) -> Result<Self, String> {
        Self::parse(url, !url.contains("://"))
    }

    /// A server that answers for the host that asks, and so is never asked through a proxy. Such servers have no TLS:
    /// without a scheme the URL means HTTP.
    pub(crate) fn metadata_server(url: &str) -> Result<Self, String> {
        let mut api = Self::parse(url, false)?;
        api.client.uses_proxies = false;
        Ok(api)
    }

    fn parse(url: &str, force_tls: bool) -> Result<Self, String> {
        let address = match ApiAddress::parse(url, force_tls) {
            Ok(address @ ApiAddress::Tcp { .. }) => address,
            Err(ApiAddressError::Form { problem, .. }) => return Err(format!("a URL is invalid: {problem}")),
            _ => return Err("the scheme of a URL must be https or http".to_owned()),
        };
        // Bodies have credentials, too.
        let client = HttpClient { may_leave_tls: false, ..HttpClient::new(trusting_file(None)) };
        Ok(Self { address, client, timeout: DEFAULT_TIMEOUT })
    }

    pub(crate) fn with_tls(mut self, tls: TlsClient) -> Self {
        self.client.tls = tls;
        self
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Value of the `Host` header, without the default port.
    pub fn host(&self) -> String {
        let host = self.address.host_header();
        let default_port = if matches!(self.address, ApiAddress::Tcp { tls: true, .. }) { ":443" } else { ":80" };
        host.strip_suffix(default_port).map_or(host.clone(), str::to_owned)
    }

    /// Path of the API's URL.
    pub(crate) fn prefix(&self) -> &str {
        self.address.prefix()
    }

    /// Sends a GET request with a bearer token, unless that is empty, and parses the JSON response.
    pub async fn get<T: DeserializeOwned>(&self, token: &str, request: RequestTarget) -> Result<T, LookupError> {
        let bearer = format!("Bearer {token}");
        let authorization = (!token.is_empty()).then_some(("authorization", bearer.as_str()));
        parse(&self.get_text(&request.target(), authorization.as_slice()).await?)
    }

    /// Like [`Self::get`], but returns as soon as the head of the response has arrived, whatever its status.
    pub async fn open(&self, token: &str, request: &RequestTarget) -> Result<Response<ResponseBody>, LookupError> {
        let bearer = format!("Bearer {token}");
        let authorization = (!token.is_empty()).then_some(("authorization", bearer.as_str()));
        let url = format!("{}{}", self.address, request.target());
        let request = build_request(Method::GET, &url, authorization.as_slice(), "")?;
        let response = self.client.send(&request, TimeLimit::after(self.timeout)).await;
        response.map_err(|error| LookupError::Request(Box::new(error)))
    }

    pub(crate) async fn get_text(&self, target: &str, headers: &[(&str, &str)]) -> Result<String, LookupError> {
        self.send(Method::GET, target, headers, "").await
    }

    /// Requests a token from the OAuth 2.0 server at this URL, with the fields of a form.
    pub(crate) async fn request_token(&self, fields: &[(&str, &str)]) -> Result<String, LookupError> {
        let response = self.send(Method::POST, "", &[FORM_TYPE], &form(fields)).await?;
        parse(&response).map(|token: AccessToken| token.access_token)
    }

    /// Sends a request and returns the response as text. `target` is appended to the API's URL.
    pub async fn send(
        &self,
        method: Method,
        target: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<String, LookupError> {
        let url = format!("{}{target}", self.address);
        let request = build_request(method, &url, headers, body)?;
        let response = self.client.fetch(&request, MAX_ANSWER, TimeLimit::after(self.timeout)).await;
        let (head, body) = response.map_err(|error| LookupError::Request(Box::new(error)))?.into_parts();
        let text =
            String::from_utf8(body).map_err(|_| LookupError::Content(format!("{url}: the response is not text")))?;
        if head.status.is_success() { Ok(text) } else { Err(LookupError::Status { code: head.status.as_u16(), text }) }
    }
}

fn build_request(method: Method, url: &str, headers: &[(&str, &str)], body: &str) -> Result<UrlRequest, LookupError> {
    let mut fields = HeaderMap::new();
    for (name, value) in headers {
        let field = HeaderName::try_from(*name).ok().zip(HeaderValue::from_str(value).ok());
        let (name, mut value) =
            field.ok_or_else(|| LookupError::settings(format!("{url}: the header {name} is invalid")))?;
        // Most are credentials, which no redirect may take to another host.
        value.set_sensitive(true);
        fields.insert(name, value);
    }
    let request = parse_url(url).and_then(|url| UrlRequest::new(url, method, fields, body.to_owned().into()));
    request.map_err(|source| LookupError::Url { url: url.to_owned(), source })
}

/// Trusts the authorities in this file, or else those of the system.
pub(crate) fn trusting_file(file: Option<PathBuf>) -> TlsClient {
    let authorities = CertificateAuthorities { file, directory: None, settings: ["ca_file", ""] };
    TlsClient::new(ClientTlsOptions { authorities, ..ClientTlsOptions::default() }, Alpn::Http1)
}

/// Escapes fields for a form or a query. Empty ones are left out.
pub(crate) fn form(fields: &[(&str, &str)]) -> String {
    let query = fields.iter().fold(RequestTarget::new(""), |query, (name, value)| query.with_nonempty(name, value));
    query.target().trim_start_matches('?').to_owned()
}

/// Parses the JSON response of an API.
pub(crate) fn parse<T: DeserializeOwned>(response: &str) -> Result<T, LookupError> {
    serde_json::from_str(response).map_err(LookupError::Json)
}

/// Reads a list. `page` returns the items at a position, and the position of the next page if there is one.
pub(crate) async fn read_pages<P, F>(
    provider: &str,
    first: P,
    page: impl Fn(P) -> F,
) -> Result<Vec<String>, LookupError>
where
    F: Future<Output = Result<(Vec<String>, Option<P>), LookupError>>,
{
    let mut found = Vec::new();
    let mut position = first;
    for _ in 0..MAX_PAGES {
        let (items, next) = page(position).await?;
        found.extend(items);
        let Some(next) = next else { return Ok(found) };
        position = next;
    }
    tracing::warn!(
        target: "agent",
        "{provider}: only the first {MAX_PAGES} pages of the cloud's list are read, so agents may be missed. Select \
         fewer hosts, or use exec="
    );
    Ok(found)
}
