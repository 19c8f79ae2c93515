//! A request to a URL, and the one that follows its redirect. Pure.

use std::{borrow::Cow, collections::BTreeMap, net::Ipv4Addr};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri,
    header::{
        AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, REFERER, TRANSFER_ENCODING, USER_AGENT,
        WWW_AUTHENTICATE,
    },
};
use percent_encoding::percent_decode_str;
use url::{Host, Position, Url};

use super::{HttpError, OWN_USER_AGENT};
use crate::dial::HostPort;

/// Why no request can be sent to a URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error(transparent)]
    Syntax(#[from] url::ParseError),
    #[error("unsupported protocol scheme \"{0}\"")]
    Scheme(String),
    #[error("no Host in request URL")]
    NoHost,
    #[error("the port must not be 0")]
    PortZero,
    #[error("it has a character that no request can have")]
    Character,
}

/// A header field that cannot be sent.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    #[error("it is not a valid header name")]
    Name(String),
    #[error("its value has a character that no header can have, such as a line break")]
    Value(String),
}

impl HeaderError {
    pub fn name(&self) -> &str {
        let (Self::Name(name) | Self::Value(name)) = self;
        name
    }
}

/// Header fields as users configure them.
pub fn parse_headers(given: &BTreeMap<String, Vec<String>>) -> Result<HeaderMap, HeaderError> {
    let mut headers = HeaderMap::new();
    for (name, values) in given {
        let field = HeaderName::from_bytes(name.as_bytes()).map_err(|_| HeaderError::Name(name.clone()))?;
        // The length follows from the body.
        if [CONTENT_LENGTH, TRANSFER_ENCODING].contains(&field) {
            continue;
        }
        for value in values {
            let invalid = |_| HeaderError::Value(name.clone());
            headers.append(&field, HeaderValue::from_bytes(value.as_bytes()).map_err(invalid)?);
        }
    }
    Ok(headers)
}

/// Parses a URL as Go does.
pub fn parse_url(url: &str) -> Result<Url, UrlError> {
    Ok(Url::parse(&normalize_url(url))?)
}

/// Adapts URLs that Go accepts: an IPv4 address in brackets, and a port without a host, which means this host.
fn normalize_url(url: &str) -> Cow<'_, str> {
    let parts = url.split_once("://").map(|(scheme, rest)| {
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (user, host) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
        (scheme, user, host, path)
    });
    let Some((scheme, user, host, path)) = parts else { return Cow::Borrowed(url) };
    if host.len() > 1 && host.starts_with(':') {
        return Cow::Owned(format!("{scheme}://{user}localhost{host}{path}"));
    }
    match host.strip_prefix('[').and_then(|host| host.split_once(']')) {
        Some((address, port)) if address.parse::<Ipv4Addr>().is_ok() => {
            Cow::Owned(format!("{scheme}://{user}{address}{port}{path}"))
        }
        _ => Cow::Borrowed(url),
    }
}

/// The URL for messages, which many may see: without credentials and query.
pub fn without_secrets(url: &Url) -> String {
    format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterPath])
}

/// A request and its target.
#[derive(Clone, Debug)]
pub struct UrlRequest {
    pub(super) url: Url,
    pub(super) method: Method,
    /// All header fields except those for the body.
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// Path and query of the URL, for the request line.
    pub(super) uri: Uri,
    pub(super) target: HostPort,
    /// The `Host` field that the caller gave.
    custom_host: Option<HeaderValue>,
}

impl UrlRequest {
    /// Adds the header fields that follow from the URL, where they are missing.
    pub fn new(url: Url, method: Method, mut headers: HeaderMap, body: Bytes) -> Result<Self, UrlError> {
        if !matches!(url.scheme(), "http" | "https") {
            return Err(UrlError::Scheme(url.scheme().to_owned()));
        }
        let target = target(&url)?;
        let uri = Uri::try_from(&url[Position::BeforePath..Position::AfterQuery]).map_err(|_| UrlError::Character)?;
        let custom_host = headers.get(HOST).cloned();
        let authority = &url[Position::BeforeHost..Position::AfterPort];
        headers.entry(HOST).or_insert(HeaderValue::from_str(authority).map_err(|_| UrlError::Character)?);
        if let Some(credentials) = credentials(&url) {
            headers.entry(AUTHORIZATION).or_insert(credentials);
        }
        headers.entry(USER_AGENT).or_insert(OWN_USER_AGENT);
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        Ok(Self { url, method, headers, body, uri, target, custom_host })
    }

    pub(super) fn is_secure(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// The request that follows a redirect, by the rules of Go's client. 301, 302 and 303 change every method but HEAD
    /// to GET, without a body; 307 and 308 repeat the request. Credentials and other sensitive values are sent only to
    /// the same host or its subdomains. The caller's `Host` field stays if the location is relative.
    pub(super) fn redirected(&self, status: StatusCode, location: Option<HeaderValue>) -> Result<Self, HttpError> {
        let location = location.ok_or(HttpError::NoLocation(status.as_u16()))?;
        let location = String::from_utf8_lossy(location.as_bytes()).into_owned();
        let url = self.url.join(&normalize_url(&location)).map_err(|error| HttpError::Location(error.into()))?;
        let mut headers = self.headers.clone();
        headers.remove(HOST);
        if let Some(host) = self.custom_host.as_ref().filter(|_| parse_url(&location).is_err()) {
            headers.insert(HOST, host.clone());
        }
        if !is_same_or_below(&self.url, &url) {
            let sensitive = self.headers.iter().filter(|(_, value)| value.is_sensitive()).map(|(name, _)| name.clone());
            for credential in sensitive.chain([AUTHORIZATION, COOKIE, WWW_AUTHENTICATE]) {
                headers.remove(credential);
            }
        }
        set_referer(&mut headers, &self.url, &url);
        let repeats = matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
        let (method, body) = if repeats {
            (self.method.clone(), self.body.clone())
        } else {
            headers.remove(CONTENT_TYPE);
            (if self.method == Method::HEAD { Method::HEAD } else { Method::GET }, Bytes::new())
        };
        let next = Self::new(url, method, headers, body).map_err(HttpError::Location)?;
        Ok(Self { custom_host: self.custom_host.clone(), ..next })
    }
}

/// Host and port of a URL.
pub(super) fn target(url: &Url) -> Result<HostPort, UrlError> {
    let host = match url.host() {
        Some(Host::Ipv6(ip)) => ip.to_string(),
        Some(host) => host.to_string(),
        None => return Err(UrlError::NoHost),
    };
    let port = url.port_or_known_default().filter(|port| *port != 0).ok_or(UrlError::PortZero)?;
    Ok(HostPort::new(&host, port))
}

/// Basic authentication (RFC 7617) with user and password of a URL, if it has them.
pub(super) fn credentials(url: &Url) -> Option<HeaderValue> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }
    let mut credentials: Vec<u8> = percent_decode_str(url.username()).collect();
    credentials.push(b':');
    credentials.extend(percent_decode_str(url.password().unwrap_or_default()));
    let mut value = HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(credentials))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn is_same_or_below(from: &Url, to: &Url) -> bool {
    let (Some(from), Some(to)) = (from.host_str(), to.host_str()) else { return false };
    from == to || to.strip_suffix(from).is_some_and(|above| above.ends_with('.'))
}

/// Sets `Referer` to the previous URL without credentials, except from HTTPS to HTTP.
fn set_referer(headers: &mut HeaderMap, from: &Url, to: &Url) {
    headers.remove(REFERER);
    if from.scheme() == "https" && to.scheme() == "http" {
        return;
    }
    let mut from = from.clone();
    from.set_fragment(None);
    // Fails only for URLs without a host.
    let _ = (from.set_username(""), from.set_password(None));
    if let Ok(value) = HeaderValue::from_str(from.as_str()) {
        headers.insert(REFERER, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_urls_stay_as_they_are() {
        for given in ["http://[::1]:80/", "http://a/:b", "http://:/", "/x", "http://[127.0.0.1", "http://a?b=://:c"] {
            assert_eq!(normalize_url(given), given);
        }
    }

    #[test]
    fn credentials_stay_with_the_host() {
        let from = |url: &str| {
            let given = BTreeMap::from([
                ("Authorization".to_owned(), vec!["secret".to_owned()]),
                ("Cookie".to_owned(), vec!["secret".to_owned()]),
            ]);
            let mut headers = parse_headers(&given).expect("valid");
            let mut token = HeaderValue::from_static("secret");
            token.set_sensitive(true);
            headers.insert("x-token", token);
            UrlRequest::new(Url::parse(url).expect("a URL"), Method::GET, headers, Bytes::new()).expect("a request")
        };
        let cases = [
            ("/b", true),
            ("http://web.example:81/b", true),
            ("http://a.web.example/b", true),
            ("http://notweb.example/b", false),
            ("http://example/b", false),
        ];
        for (location, kept) in cases {
            let location = Some(HeaderValue::from_static(location));
            let next = from("http://web.example/a").redirected(StatusCode::FOUND, location).expect("leads somewhere");
            for name in ["authorization", "cookie", "x-token"] {
                assert_eq!(next.headers.contains_key(name), kept, "{name} to {}", next.url);
            }
        }
        let open = from("https://web.example/a");
        let next = open.redirected(StatusCode::FOUND, Some(HeaderValue::from_static("http://web.example/")));
        assert!(!next.expect("leads somewhere").headers.contains_key("referer"));
    }
}
