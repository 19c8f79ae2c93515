//! Address of an agent's HTTP API: `host:port`, `http://…`, `https://…` or `unix://path`. Pure.

use std::{fmt, net::SocketAddr, path::PathBuf};

/// Address of an agent's HTTP API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiAddress {
    Tcp {
        /// Host name or IP address, without brackets.
        host: String,
        port: u16,
        tls: bool,
        /// Prefix of every path, for agents behind a proxy. Empty or `/…`.
        prefix: String,
    },
    Unix(PathBuf),
}

/// Error for an address that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiAddressError {
    /// Unknown scheme. Scripts match this text.
    #[error("Unknown protocol scheme: {0}")]
    Scheme(String),
    /// A part is missing or invalid.
    #[error("\"{address}\" is not the address of an agent: {problem}")]
    Form { address: String, problem: &'static str },
}

impl ApiAddress {
    /// Parses an address. With `force_tls`, `host:port` and `http://` use TLS too. The default port is that of the scheme.
    pub fn parse(text: &str, force_tls: bool) -> Result<Self, ApiAddressError> {
        let form = |problem| ApiAddressError::Form { address: text.to_owned(), problem };
        let (tls, rest) = match text.split_once("://") {
            None => (force_tls, text),
            Some(("http", rest)) => (force_tls, rest),
            Some(("https", rest)) => (true, rest),
            Some(("unix", "")) => return Err(form("the path of the socket is missing")),
            Some(("unix", path)) => return Ok(Self::Unix(path.into())),
            Some((scheme, _)) => return Err(ApiAddressError::Scheme(scheme.to_owned())),
        };
        let (authority, prefix) = match rest.find('/') {
            Some(at) => rest.split_at(at),
            None => (rest, ""),
        };
        let (host, port) = split_port(authority).map_err(form)?;
        // As in Consul, a port without a host is on this host.
        let host = if host.is_empty() && port.is_some() { "localhost" } else { host };
        if host.is_empty() {
            return Err(form("the host is missing"));
        }
        if !host.chars().chain(prefix.chars()).all(|c| c.is_ascii_graphic()) || host.contains(['@', '?', '#', '%']) {
            return Err(form("it contains an invalid character"));
        }
        let port = port.unwrap_or(if tls { 443 } else { 80 });
        Ok(Self::Tcp { host: host.to_owned(), port, tls, prefix: prefix.trim_end_matches('/').to_owned() })
    }

    /// Prefix of every path.
    pub fn prefix(&self) -> &str {
        match self {
            Self::Tcp { prefix, .. } => prefix,
            Self::Unix(_) => "",
        }
    }

    /// Value of the `Host` header.
    pub fn host_header(&self) -> String {
        match self {
            Self::Tcp { host, port, .. } => authority(host, *port),
            Self::Unix(_) => "localhost".into(),
        }
    }
}

impl fmt::Display for ApiAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port, tls, prefix } => {
                let scheme = if *tls { "https" } else { "http" };
                write!(f, "{scheme}://{}{prefix}", authority(host, *port))
            }
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Splits `host`, `host:port`, `[v6]` or `[v6]:port` into host and port.
fn split_port(authority: &str) -> Result<(&str, Option<u16>), &'static str> {
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => {
            let (host, rest) = rest.split_once(']').ok_or("a bracket is not closed")?;
            match rest.strip_prefix(':') {
                Some(port) => (host, Some(port)),
                None if rest.is_empty() => (host, None),
                None => return Err("there is text after the bracket"),
            }
        }
        None => match authority.split_once(':') {
            Some((_, port)) if port.contains(':') => return Err("an IPv6 address must be in brackets"),
            Some((host, port)) => (host, Some(port)),
            None => (authority, None),
        },
    };
    match port {
        None => Ok((host, None)),
        Some(digits) => Ok((host, Some(digits.parse().map_err(|_| "the port is not a number from 0 to 65535")?))),
    }
}

/// Listen address of the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HttpListenAddr {
    /// IP address and port.
    Tcp(SocketAddr),
    Unix(PathBuf),
}

impl fmt::Display for HttpListenAddr {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(formatter, "{address}"),
            Self::Unix(path) => write!(formatter, "{}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn tcp(host: &str, port: u16, tls: bool, prefix: &str) -> ApiAddress {
        ApiAddress::Tcp { host: host.into(), port, tls, prefix: prefix.into() }
    }

    #[test]
    fn reads_addresses() {
        let table = [
            ("127.0.0.1:8500", tcp("127.0.0.1", 8500, false, ""), "http://127.0.0.1:8500"),
            ("http://h:1/", tcp("h", 1, false, ""), "http://h:1"),
            ("https://h", tcp("h", 443, true, ""), "https://h:443"),
            ("h", tcp("h", 80, false, ""), "http://h:80"),
            (":8500", tcp("localhost", 8500, false, ""), "http://localhost:8500"),
            ("https://h:1/a/b/", tcp("h", 1, true, "/a/b"), "https://h:1/a/b"),
            ("[::1]:8500", tcp("::1", 8500, false, ""), "http://[::1]:8500"),
            ("http://[::1]", tcp("::1", 80, false, ""), "http://[::1]:80"),
            ("unix:///run/u.sock", ApiAddress::Unix("/run/u.sock".into()), "unix:///run/u.sock"),
            ("unix://rel", ApiAddress::Unix("rel".into()), "unix://rel"),
        ];
        for (text, address, shown) in table {
            let read = ApiAddress::parse(text, false);
            assert_eq!(read.as_ref().map(ToString::to_string).as_deref(), Ok(shown));
            assert_eq!(read, Ok(address), "{text}");
        }
        assert_eq!(ApiAddress::parse("http://h:1", true), Ok(tcp("h", 1, true, "")));
        assert_eq!(ApiAddress::parse("h:1", true), Ok(tcp("h", 1, true, "")));
    }

    #[test]
    fn refuses_the_rest() {
        for text in
            ["", "http://", "h:x", "h:70000", "::1:8500", "[::1", "[::1]8500", "unix://", "a b:1", "u@h:1", "h:"]
        {
            assert_matches!(ApiAddress::parse(text, false), Err(ApiAddressError::Form { .. }), "{text}");
        }
        let scheme = ApiAddress::parse("ftp://x", false).unwrap_err();
        assert_eq!(scheme.to_string(), "Unknown protocol scheme: ftp");
    }
}
