//! The place where a forward listens, as it stands in the configuration and on the command line. Pure.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    str::FromStr,
};

const UDP_SCHEME: &str = "udp://";

/// The place where a forward listens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListenAddress {
    Tcp(SocketAddr),
    Udp(SocketAddr),
    Unix(PathBuf),
}

/// The text is no [`ListenAddress`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot listen at {0:?}: give ADDRESS:PORT, a port of 127.0.0.1, either after udp://, or the absolute path of a \
     unix socket"
)]
pub struct InvalidListenAddress(String);

impl ListenAddress {
    /// Whether its clients send datagrams.
    pub fn is_udp(&self) -> bool {
        matches!(self, Self::Udp(_))
    }

    /// Its port; `None` for a unix socket.
    pub fn port(&self) -> Option<u16> {
        let (Self::Tcp(listen) | Self::Udp(listen)) = self else { return None };
        Some(listen.port())
    }

    /// Whether traffic to `address` arrives here. `is_own` tells whether an address is one of this host.
    pub fn receives(&self, address: SocketAddr, is_own: impl Fn(SocketAddr) -> bool) -> bool {
        let (Self::Tcp(listen) | Self::Udp(listen)) = self else { return false };
        let address = destination(address);
        let is_wildcard = listen.ip().is_unspecified() && (listen.is_ipv6() || address.is_ipv4());
        listen.port() == address.port()
            && (listen.ip().to_canonical() == address.ip() || is_wildcard && is_own(address))
    }
}

/// The place where traffic to `address` arrives: mapped addresses are those of IPv4, and unspecified ones stand for loopback.
pub fn destination(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(match address.ip().to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    });
    address
}

impl FromStr for ListenAddress {
    type Err = InvalidListenAddress;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidListenAddress(text.to_owned());
        if text.starts_with('/') {
            return if text.ends_with('/') { Err(invalid()) } else { Ok(Self::Unix(text.into())) };
        }
        let udp = text.strip_prefix(UDP_SCHEME);
        let text = udp.unwrap_or(text);
        let address = match text.parse() {
            Ok(port) => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            Err(_) => text.parse().map_err(|_| invalid())?,
        };
        if address.port() == 0 {
            return Err(invalid());
        }
        Ok(if udp.is_some() { Self::Udp(address) } else { Self::Tcp(address) })
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(formatter),
            Self::Udp(address) => write!(formatter, "{UDP_SCHEME}{address}"),
            Self::Unix(path) => path.display().fmt(formatter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_receives_for_the_addresses_of_this_host() {
        for (listen, address, expected) in [
            ("127.0.0.1:80", "127.0.0.1:80", true),
            ("127.0.0.1:80", "127.0.0.1:81", false),
            ("127.0.0.1:80", "127.0.0.2:80", false),
            ("0.0.0.0:80", "127.0.0.2:80", true),
            ("0.0.0.0:80", "192.0.2.1:80", false),
            ("0.0.0.0:80", "[::1]:80", false),
            ("[::]:80", "127.0.0.1:80", true),
            ("127.0.0.1:80", "0.0.0.0:80", true),
            ("127.0.0.1:80", "[::ffff:127.0.0.1]:80", true),
        ] {
            let listen: ListenAddress = listen.parse().unwrap();
            let receives = listen.receives(address.parse().unwrap(), |address| address.ip().is_loopback());
            assert_eq!(receives, expected, "{listen} {address}");
        }
    }

    #[test]
    fn addresses_ports_and_paths() {
        for (text, shown) in [
            ("127.0.0.1:5432", "127.0.0.1:5432"),
            ("[::]:80", "[::]:80"),
            ("udp://514", "udp://127.0.0.1:514"),
            ("udp://[::]:514", "udp://[::]:514"),
            ("5432", "127.0.0.1:5432"),
            ("/run/usher/db.sock", "/run/usher/db.sock"),
        ] {
            assert_eq!(text.parse::<ListenAddress>().map(|listen| listen.to_string()), Ok(shown.to_owned()));
        }
        for text in
            ["", "0", "127.0.0.1", "127.0.0.1:0", "localhost:80", ":80", "db.sock", "/run/", "65536", "udp:///a"]
        {
            let error = text.parse::<ListenAddress>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("cannot listen at {text:?}: give ADDRESS:PORT")), "{error}");
        }
    }
}
