//! Listen addresses of the agent, and the addresses it advertises. Pure: the host's interfaces are a parameter.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use usher_model::forward::ListenAddress;
use usher_platform::net::own_address::AddressChoice;

use super::{
    Config, ConfigError, HttpListenAddr, SocketPermissions, Warning,
    address::{self, AddressError, ClientAddress, HostInterface, OwnAddresses},
    identity, invalid,
    keys::{Settings, UnixSockets},
};

/// A port number, or `None` for zero or less, which disables the port.
pub(crate) fn enabled_port(value: i64) -> Option<u16> {
    u16::try_from(value).ok().filter(|port| *port > 0)
}

/// Addresses to listen on and to advertise.
pub(crate) struct ListenAddresses {
    pub(crate) bind: IpAddr,
    pub(crate) serf_lan: IpAddr,
    pub(crate) serf_wan: IpAddr,
    pub(crate) advertise: IpAddr,
    pub(crate) advertise_wan: IpAddr,
    pub(crate) client: Vec<IpAddr>,
    pub(crate) dns_ips: Vec<IpAddr>,
    pub(crate) dns: Vec<SocketAddr>,
    pub(crate) http: Vec<HttpListenAddr>,
    pub(crate) https: Vec<HttpListenAddr>,
}

impl ListenAddresses {
    pub(crate) fn build(
        settings: &Settings,
        host: &[HostInterface],
        own: OwnAddresses,
        warnings: &mut Vec<Warning>,
    ) -> Result<Self, ConfigError> {
        let selection = AddressSelection {
            bind_addr: &settings.bind_addr,
            advertise_addr: settings.advertise_addr.as_deref().filter(|text| !text.is_empty()),
            join_targets: &[settings.retry_join.as_slice(), &settings.start_join].concat(),
        };
        let bind = match own.bind.filter(|_| is_selected(Some(selection.bind_addr))) {
            Some(own) => own,
            None => selection.bind(host)?,
        };
        let advertise = match own.advertise.filter(|_| is_selected(selection.advertise_addr)) {
            Some(own) => {
                let mut of_choice = Vec::new();
                if selection.advertise(host, &mut of_choice).is_ok_and(|it| it.is_some_and(|it| it.address == own)) {
                    warnings.append(&mut of_choice);
                }
                own
            }
            None if selection.advertise_addr.is_none() && !bind.is_unspecified() => bind,
            // An agent waits until it has an address, but its configuration is valid without one.
            None => selection.advertise(host, warnings)?.map_or(Ipv4Addr::LOCALHOST.into(), |choice| choice.address),
        };
        if advertise.is_unspecified() {
            return Err(invalid("Advertise address cannot be 0.0.0.0, :: or [::]"));
        }
        let advertise_wan = optional_ip("advertise_addr_wan", settings.advertise_addr_wan.as_deref(), host, warnings)?;
        let advertise_wan = advertise_wan.unwrap_or(advertise);
        if advertise_wan.is_unspecified() {
            return Err(invalid("Advertise WAN address cannot be 0.0.0.0, :: or [::]"));
        }
        // `::` covers both families. As the default it would bypass firewalls that have rules only for IPv4.
        let needs_ipv6 = bind.is_unspecified() && (advertise.is_ipv6() || advertise_wan.is_ipv6());
        let bind = if needs_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { bind };
        let serf_lan = optional_ip("serf_lan", settings.serf_lan.as_deref(), host, warnings)?.unwrap_or(bind);
        let serf_wan = optional_ip("serf_wan", settings.serf_wan.as_deref(), host, warnings)?.unwrap_or(bind);
        let client = only_ips("client_addr", client_addresses("client_addr", &settings.client_addr, host)?)?;
        if client.is_empty() && address::is_template(&settings.client_addr) {
            return Err(no_match("client_addr", &settings.client_addr));
        }
        // A setting that is empty, or whose templates match nothing, falls back to `client_addr`.
        let parse_own = |key: &'static str, text: &Option<String>| match text.as_deref() {
            Some(text) => client_addresses(key, text, host),
            None => Ok(Vec::new()),
        };
        let dns = match only_ips("DNS address", parse_own("addresses.dns", &settings.addresses.dns)?)? {
            none if none.is_empty() => client.clone(),
            some => some,
        };
        let or_client_addrs = |parse_own: Vec<ClientAddress>| match parse_own {
            none if none.is_empty() => client.iter().copied().map(ClientAddress::Ip).collect(),
            some => some,
        };
        let http = or_client_addrs(parse_own("addresses.http", &settings.addresses.http)?);
        let https = or_client_addrs(parse_own("addresses.https", &settings.addresses.https)?);
        let dns_port = enabled_port(settings.ports.dns);
        Ok(Self {
            bind,
            serf_lan,
            serf_wan,
            advertise,
            advertise_wan,
            http: http_listen_addrs(http, enabled_port(settings.ports.http)),
            https: http_listen_addrs(https, enabled_port(settings.ports.https)),
            client,
            dns: socket_addrs(&dns, dns_port),
            dns_ips: dns,
        })
    }
}

/// Whether the host's interfaces decide about the address of this setting.
pub(crate) fn is_selected(setting: Option<&str>) -> bool {
    setting.is_none_or(address::is_template)
}

/// The settings that select the addresses to bind and to advertise.
pub(crate) struct AddressSelection<'a> {
    pub(crate) bind_addr: &'a str,
    pub(crate) advertise_addr: Option<&'a str>,
    /// Without templates.
    pub(crate) join_targets: &'a [String],
}

impl AddressSelection<'_> {
    pub(crate) fn bind(&self, host: &[HostInterface]) -> Result<IpAddr, ConfigError> {
        require_one_ip("bind_addr", self.bind_addr, host)
    }

    /// `None` if the agent has to wait for an address.
    pub(crate) fn advertise(
        &self,
        host: &[HostInterface],
        warnings: &mut Vec<Warning>,
    ) -> Result<Option<AddressChoice>, ConfigError> {
        if let Some(address) = optional_ip("advertise_addr", self.advertise_addr, host, warnings)? {
            return Ok(Some(AddressChoice { address, is_fallback: false }));
        }
        let detected = match self.bind(host)? {
            bind if !bind.is_unspecified() => Ok(Some(bind)),
            bind if self.join_targets.is_empty() => address::default_advertise_address(bind, host).map(Some),
            bind => address::address_for_joining(bind, host, self.join_targets),
        };
        let detected = detected.map_err(|error| invalid(error.to_string()))?;
        Ok(detected.map(|address| AddressChoice { address, is_fallback: self.advertise_addr.is_some() }))
    }
}

/// Listen addresses of the HTTP API. Empty if the port is disabled.
fn http_listen_addrs(addresses: Vec<ClientAddress>, port: Option<u16>) -> Vec<HttpListenAddr> {
    let Some(port) = port else { return Vec::new() };
    let listen = |address| match address {
        ClientAddress::Unix(path) => HttpListenAddr::Unix(path),
        ClientAddress::Ip(ip) => HttpListenAddr::Tcp(SocketAddr::new(ip, port)),
    };
    addresses.into_iter().map(listen).collect()
}

/// Combines addresses with a port. Empty if the port is disabled.
pub(crate) fn socket_addrs(ips: &[IpAddr], port: Option<u16>) -> Vec<SocketAddr> {
    port.iter().flat_map(|port| ips.iter().map(|ip| SocketAddr::new(*ip, *port))).collect()
}

fn client_addresses(key: &'static str, text: &str, host: &[HostInterface]) -> Result<Vec<ClientAddress>, ConfigError> {
    address::client_addresses(text, host).map_err(|source| ConfigError::Address { key, source })
}

fn only_ips(name: &str, addresses: Vec<ClientAddress>) -> Result<Vec<IpAddr>, ConfigError> {
    let ip = |address| match address {
        ClientAddress::Ip(ip) => Ok(ip),
        ClientAddress::Unix(_) => Err(invalid(format!("{name} cannot be a unix socket"))),
    };
    addresses.into_iter().map(ip).collect()
}

fn no_match(key: &'static str, template: &str) -> ConfigError {
    ConfigError::Address { key, source: AddressError::NoMatch(template.to_owned()) }
}

fn require_one_ip(key: &'static str, text: &str, host: &[HostInterface]) -> Result<IpAddr, ConfigError> {
    match only_ips(key, client_addresses(key, text, host)?)?.as_slice() {
        [one] => Ok(*one),
        [] if address::is_template(text) => Err(no_match(key, text)),
        [] => Err(invalid(format!("{key} cannot be empty"))),
        _ => Err(invalid(format!(
            "{key} cannot contain multiple addresses. Use 'addresses.{{dns,http,https}}' instead."
        ))),
    }
}

/// An optional address. If its template matches nothing it counts as not set, with a warning, so that hosts with
/// different interfaces can share a file.
fn optional_ip(
    key: &'static str,
    text: Option<&str>,
    host: &[HostInterface],
    warnings: &mut Vec<Warning>,
) -> Result<Option<IpAddr>, ConfigError> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    match require_one_ip(key, text, host) {
        Err(error @ ConfigError::Address { source: AddressError::NoMatch(_), .. }) => {
            warnings.push(Warning(format!("{error}: the default is used")));
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// Tagged addresses: the configured ones, and those of one address family.
pub(crate) fn tagged_addresses(
    settings: &Settings,
    host: &[HostInterface],
    warnings: &mut Vec<Warning>,
) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut tagged = settings.tagged_addresses.clone();
    let families: [(&str, &'static str, &Option<String>); 4] = [
        ("lan_ipv4", "advertise_addr_ipv4", &settings.advertise_addr_ipv4),
        ("lan_ipv6", "advertise_addr_ipv6", &settings.advertise_addr_ipv6),
        ("wan_ipv4", "advertise_addr_wan_ipv4", &settings.advertise_addr_wan_ipv4),
        ("wan_ipv6", "advertise_addr_wan_ipv6", &settings.advertise_addr_wan_ipv6),
    ];
    for (tag, key, text) in families {
        let Some(ip) = optional_ip(key, text.as_deref(), host, warnings)? else { continue };
        if ip.is_ipv4() != key.ends_with("ipv4") {
            return Err(invalid(format!("{key} is of the wrong address family: {ip}")));
        }
        tagged.insert(tag.to_owned(), ip.to_string());
    }
    Ok(tagged)
}

/// Checks that no two listeners share an address. DNS and gossip use both UDP and TCP.
pub(crate) fn check_distinct(config: &Config) -> Result<(), ConfigError> {
    let mut tcp = AddressClaims::default();
    let mut udp = AddressClaims::default();
    for address in &config.dns.addrs {
        tcp.claim("DNS", *address)?;
        udp.claim("DNS", *address)?;
    }
    for address in &config.http.addrs {
        tcp.claim("HTTP", address)?;
    }
    for address in &config.http.encrypted.addrs {
        tcp.claim("HTTPS", address)?;
    }
    for address in &config.dns.encrypted.tls {
        tcp.claim("DNS over TLS", *address)?;
    }
    for address in &config.dns.encrypted.https {
        tcp.claim("DNS over HTTPS", *address)?;
    }
    for address in &config.dns.encrypted.quic {
        udp.claim("DNS over QUIC", *address)?;
    }
    for forward in &config.forward.forwards {
        match &forward.listen {
            ListenAddress::Udp(address) => udp.claim("forward", address)?,
            stream => tcp.claim("forward", stream)?,
        }
    }
    tcp.claim("RPC Advertise", SocketAddr::new(config.agent.advertise, config.agent.server_port))?;
    let lan = SocketAddr::new(config.agent.advertise, config.agent.serf_lan_port);
    tcp.claim("Serf Advertise LAN", lan)?;
    udp.claim("Serf Advertise LAN", lan)?;
    if let Some(port) = config.agent.serf_wan_port {
        let wan = SocketAddr::new(config.agent.advertise_wan, port);
        tcp.claim("Serf Advertise WAN", wan)?;
        udp.claim("Serf Advertise WAN", wan)?;
    }
    Ok(())
}

/// Addresses of one protocol with the names of their listeners.
#[derive(Default)]
struct AddressClaims(BTreeMap<String, &'static str>);

impl AddressClaims {
    fn claim(&mut self, name: &'static str, address: impl ToString) -> Result<(), ConfigError> {
        let address = address.to_string();
        match self.0.insert(address.clone(), name) {
            Some(other) => Err(invalid(format!("{name} address {address} already configured for {other}"))),
            None => Ok(()),
        }
    }
}

pub(crate) fn unix_sockets(raw: &UnixSockets) -> Result<SocketPermissions, ConfigError> {
    let mode = match raw.mode.as_str() {
        "" => None,
        text => Some(
            u32::from_str_radix(text, 8)
                .ok()
                .filter(|mode| *mode <= 0o7777)
                .ok_or_else(|| invalid(format!("unix_sockets.mode: \"{text}\" is not an octal file mode")))?,
        ),
    };
    Ok(SocketPermissions { mode, user: identity::user(&raw.user)?, group: identity::group(&raw.group)? })
}
