//! Matches DNS clients. Queries carry no ACL token, so the token follows from the client's address, TSIG key or certificate.

use std::{net::IpAddr, str::FromStr};

use ipnet::IpNet;

/// DNS clients that share a token. Matchers are tried in [`DnsClientMatcher::match_order`]: TSIG keys and certificates
/// before networks, and the smallest network first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsClientMatcher {
    /// Clients that sign queries with the TSIG key of this name (RFC 8945).
    TsigKey(String),
    /// Clients whose certificate has this name.
    Certificate(String),
    /// Clients whose certificate has a name with this suffix, which begins with a dot.
    CertificateSuffix(String),
    Network(IpNet),
}

/// The text is not a valid matcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a network (10.1.0.0/16), a key (key:NAME) or a certificate (cert:NAME, cert:*.DOMAIN)")]
pub struct DnsClientMatcherError;

impl FromStr for DnsClientMatcher {
    type Err = DnsClientMatcherError;

    fn from_str(text: &str) -> Result<Self, DnsClientMatcherError> {
        let name = |name: &str| name.trim_end_matches('.').to_ascii_lowercase();
        if let Some(key) = text.strip_prefix("key:") {
            return if key.is_empty() { Err(DnsClientMatcherError) } else { Ok(Self::TsigKey(name(key))) };
        }
        if let Some(certificate) = text.strip_prefix("cert:") {
            let certificate = name(certificate);
            return match certificate.strip_prefix('*') {
                Some(end) if end.len() > 1 && end.starts_with('.') => Ok(Self::CertificateSuffix(end.to_owned())),
                None if !certificate.is_empty() => Ok(Self::Certificate(certificate)),
                _ => Err(DnsClientMatcherError),
            };
        }
        let network = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map(|network| Self::Network(network.trunc())).map_err(|_| DnsClientMatcherError)
    }
}

impl DnsClientMatcher {
    /// Sort key that puts the most specific matcher first.
    pub fn match_order(&self) -> (u8, usize) {
        let shortest_last = |length: usize| usize::MAX - length;
        match self {
            Self::TsigKey(_) => (0, 0),
            Self::Certificate(_) => (1, 0),
            Self::CertificateSuffix(end) => (2, shortest_last(end.len())),
            Self::Network(network) => (3, shortest_last(network.prefix_len().into())),
        }
    }

    /// Whether it needs a client certificate.
    pub fn is_by_certificate(&self) -> bool {
        matches!(self, Self::Certificate(_) | Self::CertificateSuffix(_))
    }

    /// Whether a client matches, by its address, the TSIG key it signed with and the names in its certificate. Names
    /// are in lower case.
    pub fn matches(&self, address: Option<IpAddr>, key: Option<&str>, certificate: &[String]) -> bool {
        match self {
            Self::TsigKey(name) => key == Some(name),
            Self::Certificate(name) => certificate.contains(name),
            Self::CertificateSuffix(end) => certificate.iter().any(|name| name.ends_with(end.as_str())),
            Self::Network(network) => address.is_some_and(|address| network.contains(&address.to_canonical())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_match_by_key_certificate_and_address() {
        let names = ["web-7.dmz.test".to_owned()];
        let matches = |text: &str, address: &str, key: Option<&str>| {
            text.parse::<DnsClientMatcher>().unwrap().matches(Some(address.parse().unwrap()), key, &names)
        };
        for (text, address, key, expected) in [
            ("10.1.2.3/16", "10.1.255.1", None, true),
            ("10.1.0.0/16", "::ffff:10.1.0.9", None, true),
            ("10.1.0.0/16", "10.2.0.1", None, false),
            ("10.1.0.1", "10.1.0.2", None, false),
            ("key:Laptop.", "::1", Some("laptop"), true),
            ("key:laptop", "::1", None, false),
            ("cert:WEB-7.dmz.test", "::1", None, true),
            ("cert:*.dmz.test", "::1", None, true),
            ("cert:*.mz.test", "::1", None, false),
            ("cert:dmz.test", "::1", None, false),
        ] {
            assert_eq!(matches(text, address, key), expected, "{text} {address} {key:?}");
        }
        for invalid in ["", "10.1.0.0/33", "key:", "cert:", "cert:*", "cert:*.", "cert:*mz", "laptop"] {
            assert_eq!(invalid.parse::<DnsClientMatcher>(), Err(DnsClientMatcherError), "{invalid}");
        }
    }

    #[test]
    fn the_most_specific_matchers_come_first() {
        let sorted = ["key:a", "cert:web.b.test", "cert:*.b.test", "cert:*.test", "10.1.0.0/16", "10.0.0.0/8"];
        let ranks = sorted.map(|text| text.parse::<DnsClientMatcher>().unwrap().match_order());
        assert!(ranks.is_sorted_by(|one, next| one < next), "{ranks:?}");
    }
}
