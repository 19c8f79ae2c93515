//! A route: the domains that a resolver sends to one name server.

use std::{fmt, net::SocketAddr, str::FromStr};

use serde::{Deserialize, Serialize};
use usher_model::discoverability::are_host_labels;

/// Port to which `resolv.conf` and Windows send all queries.
pub const DNS_PORT: u16 = 53;
/// Maximum length of a name as text (RFC 1035 2.3.4).
const MAX_NAME_BYTES: usize = 253;

/// Domains, and the agent that answers for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsRoute {
    pub domains: Vec<DomainName>,
    pub server: SocketAddr,
}

impl DnsRoute {
    /// This route with the domains of an earlier installation, on which programs may rely.
    #[must_use]
    pub fn added_to(self, installed: &[DomainName]) -> Self {
        let new = self.domains.into_iter().filter(|domain| !installed.contains(domain));
        Self { domains: installed.iter().cloned().chain(new).collect(), ..self }
    }
}

impl fmt::Display for DnsRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let domains: Vec<&str> = self.domains.iter().map(DomainName::as_str).collect();
        write!(f, "{} to {}", domains.join(", "), self.server)
    }
}

/// A domain in lower case, without the last dot. None of its characters has a meaning in a path, a command or a
/// configuration file, so plans need no escaping.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct DomainName(String);

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a domain: its labels may have only letters, digits, dashes and underscores")]
pub struct InvalidDomain(String);

impl DomainName {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it has the names of addresses.
    pub fn is_reverse_zone(&self) -> bool {
        let name = format!(".{self}");
        name.ends_with(".in-addr.arpa") || name.ends_with(".ip6.arpa")
    }
}

impl FromStr for DomainName {
    type Err = InvalidDomain;

    fn from_str(text: &str) -> Result<Self, InvalidDomain> {
        let name = text.trim_suffix('.');
        if name.len() > MAX_NAME_BYTES || !are_host_labels(name) {
            return Err(InvalidDomain(text.to_owned()));
        }
        Ok(Self(name.to_ascii_lowercase()))
    }
}

impl TryFrom<String> for DomainName {
    type Error = InvalidDomain;

    fn try_from(text: String) -> Result<Self, InvalidDomain> {
        text.parse()
    }
}

impl fmt::Display for DomainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_installation_adds_to_the_domains_of_the_first() {
        let domains = |names: [&str; 2]| names.map(|name| name.parse().unwrap()).to_vec();
        let route = DnsRoute { domains: domains(["corp", "consul"]), server: ([127, 0, 0, 1], 53).into() };
        let route = route.added_to(&domains(["consul", "10.in-addr.arpa"]));
        assert_eq!(route.to_string(), "consul, 10.in-addr.arpa, corp to 127.0.0.1:53");
    }

    #[test]
    fn a_domain_has_no_syntax_of_files_or_commands() {
        assert_eq!("Corp-1.Example.".parse::<DomainName>().unwrap().as_str(), "corp-1.example");
        let long = "a.".repeat(128);
        for text in
            ["", ".", "..", "a..b", "../x", "a/b", "a b", "a\nb", "a'b", "a\"", "$a", "%n", "-a", "#", "é", &long]
        {
            assert!(text.parse::<DomainName>().is_err(), "{text:?}");
        }
    }
}
