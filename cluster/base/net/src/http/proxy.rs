//! Selects a request's proxy from the environment, by the rules of Go's programs.
//!
//! `HTTP_PROXY` applies to `http://`, `HTTPS_PROXY` to `https://`, and neither to targets in `NO_PROXY`: addresses,
//! networks, and domains with their subdomains, each with an optional port; `*` means all. Lower-case variable names
//! work, too. Requests to this host never use a proxy. The connection to the proxy is plain HTTP, with user and
//! password of its URL.
//!
//! hyper-util's matcher follows curl: it has no ports in `NO_PROXY`, lets `.example.com` match `example.com`, and connects
//! directly if the proxy's URL is invalid.

use std::{net::IpAddr, sync::LazyLock};

use http::{HeaderValue, Uri};
use ipnet::IpNet;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout_at,
};
use url::{Position, Url};
use usher_platform::{
    host,
    net::{ClientTcpStream, interfaces},
};

use super::{
    HttpError,
    request::{self, UrlRequest},
};
use crate::dial::{HostPort, TimeLimit};

/// Maximum size of a proxy's response to `CONNECT`.
const MAX_HEAD_BYTES: usize = 64 * 1024;

/// The environment, read once.
static ENVIRONMENT: LazyLock<ProxyEnvironment> =
    LazyLock::new(|| ProxyEnvironment::of(|name| std::env::var(name).unwrap_or_default()));

/// The configured proxies.
#[derive(Debug)]
struct ProxyEnvironment {
    http: Option<Result<Proxy, String>>,
    https: Option<Result<Proxy, String>>,
    no_proxy: Vec<NoProxyRule>,
}

/// One proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Proxy {
    target: HostPort,
    authorization: Option<HeaderValue>,
}

/// A target that needs no proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
enum NoProxyRule {
    Everything,
    Network(IpNet),
    Address(IpAddr, Option<u16>),
    /// The subdomains of a domain, and with `itself` the domain, too.
    Domain {
        below: String,
        itself: bool,
        port: Option<u16>,
    },
}

/// The proxy for a request, if it needs one. The error says why the configured proxy is unusable.
pub(super) fn proxy_for(request: &UrlRequest) -> Result<Option<&'static Proxy>, HttpError> {
    ENVIRONMENT.find(request.is_secure(), &request.target).map_err(|error| HttpError::Proxy(error.to_owned()))
}

impl ProxyEnvironment {
    fn of(variable: impl Fn(&str) -> String) -> Self {
        let either = |name: &str| {
            let upper_case = variable(name);
            if upper_case.is_empty() { variable(&name.to_ascii_lowercase()) } else { upper_case }
        };
        let proxy = |name| Some(either(name)).filter(|given| !given.is_empty()).map(|given| Proxy::parse(name, &given));
        Self {
            // In a CGI program `HTTP_PROXY` may come from a client's `Proxy` header field, so it is ignored.
            http: proxy("HTTP_PROXY").filter(|_| variable("REQUEST_METHOD").is_empty()),
            https: proxy("HTTPS_PROXY"),
            no_proxy: either("NO_PROXY").split(',').filter_map(NoProxyRule::parse).collect(),
        }
    }

    fn find(&self, secure: bool, target: &HostPort) -> Result<Option<&Proxy>, &str> {
        let named = if secure { &self.https } else { &self.http };
        let Some(proxy) = named else { return Ok(None) };
        if self.no_proxy.iter().any(|direct| direct.matches(target)) || is_this_host(target) {
            return Ok(None);
        }
        proxy.as_ref().map(Some).map_err(String::as_str)
    }
}

fn is_this_host(target: &HostPort) -> bool {
    match target.host().parse::<IpAddr>() {
        Ok(address) => {
            address.is_loopback()
                || address.is_unspecified()
                || interfaces().iter().any(|it| it.address.addr() == address)
        }
        Err(_) => ["localhost", &host::name()].iter().any(|name| name.eq_ignore_ascii_case(target.host())),
    }
}

impl Proxy {
    /// Parses a URL; the default scheme is HTTP.
    fn parse(name: &str, given: &str) -> Result<Self, String> {
        let invalid = |reason: &str| format!("{name} is not a supported proxy: {reason}");
        let url = if given.contains("://") { Url::parse(given) } else { Url::parse(&format!("http://{given}")) };
        let url = url.map_err(|error| invalid(&error.to_string()))?;
        if url.scheme() != "http" {
            return Err(invalid(&format!("expected an http URL, got {}", url.scheme())));
        }
        let target = request::target(&url).map_err(|reason| invalid(&reason.to_string()))?;
        Ok(Self { target, authorization: request::credentials(&url) })
    }

    /// Connects to the proxy.
    pub(super) async fn connect(&self, limit: TimeLimit) -> Result<ClientTcpStream, HttpError> {
        self.target.connect(limit).await.map_err(|error| HttpError::Open(error.into()))
    }

    /// The request target in absolute form, and the `Proxy-Authorization` value.
    pub(super) fn request(&self, url: &Url) -> (Option<Uri>, Option<HeaderValue>) {
        let mut bare = url.clone();
        // Fails only for URLs without a host.
        let _ = (bare.set_username(""), bare.set_password(None));
        (Uri::try_from(&bare[..Position::AfterQuery]).ok(), self.authorization.clone())
    }

    /// Opens a tunnel to `target` with `CONNECT` (RFC 9110 section 9.3.6).
    pub(super) async fn tunnel(&self, target: &HostPort, limit: TimeLimit) -> Result<ClientTcpStream, HttpError> {
        let mut stream = self.connect(limit).await?;
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
        if let Some(authorization) = &self.authorization {
            request.extend_from_slice(b"Proxy-Authorization: ");
            request.extend_from_slice(authorization.as_bytes());
            request.extend_from_slice(b"\r\n");
        }
        request.extend_from_slice(b"\r\n");
        let exchange = async {
            stream.write_all(&request).await?;
            // The server sends nothing after the head until this side does.
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_HEAD_BYTES {
                if stream.read_buf(&mut head).await? == 0 {
                    break;
                }
            }
            std::io::Result::Ok(head)
        };
        let head = timeout_at(limit.deadline, exchange).await.map_err(|_| HttpError::Timeout)?;
        let head = head.map_err(|error| HttpError::Proxy(format!("the proxy {}: {error}", self.target)))?;
        match status(&head) {
            Some((200..=299, _)) => Ok(stream),
            Some((_, line)) => Err(HttpError::Proxy(line)),
            None => Err(HttpError::Proxy(format!("the proxy {} does not respond with HTTP", self.target))),
        }
    }
}

/// Status code and status line without the version.
fn status(head: &[u8]) -> Option<(u16, String)> {
    let line = head.split(|byte| *byte == b'\r').next()?;
    let line = String::from_utf8_lossy(line);
    let (version, status) = line.split_once(' ')?;
    let code = status.split(' ').next()?.parse().ok()?;
    version.starts_with("HTTP/1.").then(|| (code, status.to_owned()))
}

impl NoProxyRule {
    /// Parses one entry of `NO_PROXY`; invalid ones are ignored.
    fn parse(entry: &str) -> Option<Self> {
        let entry = entry.trim().to_ascii_lowercase();
        if entry == "*" {
            return Some(Self::Everything);
        }
        if entry.contains('/') {
            return entry.parse().map(Self::Network).ok();
        }
        let port = |host: &str, rest: &str| Some((host.to_owned(), rest.strip_prefix(':')?.parse().ok()?));
        let host_and_port = match entry.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, rest)) => port(host, rest),
            None => entry.rfind(':').filter(|at| entry.find(':') == Some(*at)).and_then(|at| {
                let (host, rest) = entry.split_at(at);
                port(host, rest)
            }),
        };
        let (host, port) = host_and_port.map_or((entry, None), |(host, port)| (host, Some(port)));
        if let Ok(address) = host.parse() {
            return Some(Self::Address(address, port));
        }
        let host = host.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(&host);
        match host.strip_prefix('.') {
            Some("") => None,
            None if host.is_empty() => None,
            Some(_) => Some(Self::Domain { below: host.to_owned(), itself: false, port }),
            None => Some(Self::Domain { below: format!(".{host}"), itself: true, port }),
        }
    }

    fn matches(&self, target: &HostPort) -> bool {
        let address = target.host().parse::<IpAddr>().ok();
        let at = |port: &Option<u16>| port.is_none_or(|port| port == target.port());
        match self {
            Self::Everything => true,
            Self::Network(network) => address.is_some_and(|address| network.contains(&address)),
            Self::Address(excluded, port) => address == Some(*excluded) && at(port),
            Self::Domain { below, itself, port } => {
                let host = target.host().to_ascii_lowercase();
                let named = host.ends_with(below) || (*itself && Some(host.as_str()) == below.strip_prefix('.'));
                named && at(port)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(variables: &[(&str, &str)]) -> ProxyEnvironment {
        ProxyEnvironment::of(|name| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map_or_else(String::new, |(_, value)| (*value).to_owned())
        })
    }

    /// The proxy for `host:port`; empty for a direct connection.
    fn proxy_of(proxies: &ProxyEnvironment, secure: bool, target: &str) -> String {
        let found = proxies.find(secure, &HostPort::parse(target).unwrap());
        found.map_or_else(ToOwned::to_owned, |proxy| proxy.map_or_else(String::new, |proxy| proxy.target.to_string()))
    }

    #[test]
    fn each_scheme_has_its_own() {
        let both = proxies(&[("HTTP_PROXY", "http://u:p@proxy:3128/"), ("https_proxy", "10.0.0.1:80")]);
        assert_eq!([proxy_of(&both, false, "web:80"), proxy_of(&both, true, "web:443")], ["proxy:3128", "10.0.0.1:80"]);
        assert!(both.http.unwrap().unwrap().authorization.is_some());
        let none = proxies(&[("HTTPS_PROXY", "proxy:1")]);
        assert_eq!(proxy_of(&none, false, "web:80"), "");
        assert_eq!(proxy_of(&proxies(&[("HTTP_PROXY", "p:1"), ("REQUEST_METHOD", "GET")]), false, "web:80"), "");
        let bad = proxy_of(&proxies(&[("HTTP_PROXY", "socks5://p:1")]), false, "web:80");
        assert_eq!(bad, "HTTP_PROXY is not a supported proxy: expected an http URL, got socks5");
    }

    #[test]
    fn no_proxy_is_honoured() {
        let cases = [
            ("", "web.example.com:80", true),
            ("", "localhost:80", false),
            ("", "127.0.0.9:80", false),
            ("", "[::1]:80", false),
            ("*", "web.example.com:80", false),
            ("a, Example.com ,b", "web.EXAMPLE.com:80", false),
            ("example.com", "example.com:80", false),
            ("example.com", "notexample.com:80", true),
            (".example.com", "example.com:80", true),
            ("*.example.com", "web.example.com:80", false),
            ("example.com:81", "example.com:80", true),
            ("example.com:80", "example.com:80", false),
            ("10.1.0.0/16", "10.1.2.3:80", false),
            ("10.1.0.0/16", "10.2.2.3:80", true),
            ("10.1.2.3", "10.1.2.3:80", false),
            ("10.1.2.3:81", "10.1.2.3:80", true),
            ("[2001:db8::1]:80", "[2001:db8::1]:80", false),
            ("2001:db8::/32", "[2001:db8::1]:80", false),
            ("0.0.0.0/0", "[2001:db8::1]:80", true),
            ("0.0.0.0/0", "10.1.2.3:80", false),
            (".,/,:1,10.0.0.0/99", "10.1.2.3:80", true),
        ];
        for (direct, target, proxied) in cases {
            let proxies = proxies(&[("HTTP_PROXY", "proxy:3128"), ("NO_PROXY", direct)]);
            assert_eq!(!proxy_of(&proxies, false, target).is_empty(), proxied, "{direct:?}: {target}");
        }
    }

    #[test]
    fn this_host_is_reached_directly() {
        let proxies = proxies(&[("HTTP_PROXY", "proxy:3128")]);
        let interfaces = interfaces();
        let addresses = interfaces.iter().filter(|it| it.is_usable() && it.address.addr().is_ipv4());
        for host in addresses.map(|it| it.address.addr().to_string()).chain([host::name()]) {
            assert_eq!(proxy_of(&proxies, false, &format!("{host}:80")), "", "{host}");
        }
    }

    #[test]
    fn answers_to_connect() {
        assert_eq!(status(b"HTTP/1.1 200 Connection established\r\n\r\n").unwrap().0, 200);
        assert_eq!(status(b"HTTP/1.0 403 Forbidden\r\nA: b\r\n\r\n"), Some((403, "403 Forbidden".to_owned())));
        assert_eq!(status(b"SSH-2.0-x\r\n"), None);
        assert_eq!(status(b""), None);
    }
}
