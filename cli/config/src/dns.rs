//! DNS settings, and the certificate of encrypted DNS. Pure, except that it reads zone files.

use std::{
    fmt::Display,
    fs, io,
    net::{IpAddr, SocketAddr, SocketAddrV6},
    path::{Path, PathBuf},
};

use serde_json::{Map, Value};
use usher_catalog::{acl::Secret, authz::DnsClientMatcher};
use usher_cluster::agent::{DnssecAlgorithm, DnssecOptions};
use usher_dns::serve::DatagramBackend;
use usher_dns_core::{
    answer_config::AnswerConfig,
    policy::{CompatMode, DnsPolicy, TcPolicy},
    zone_file::{IncludeFiles, ZoneFile},
};
use usher_model::discoverability::DottedNames;
use usher_net::tls::{CertificateAuthorities, certificate::CertificateFiles};
use usher_platform::system::unavailable;

use super::{
    ConfigError, Warning,
    address::{self, AddressError},
    keys::{Settings, part_options},
    listen::{enabled_port, socket_addrs},
};

/// Default port of name servers.
const DNS_PORT: u16 = 53;
/// Maximum size of a zone file in bytes: enough for the 4,000,000 records that a zone may have.
const MAX_ZONE_FILE: u64 = 256 * 1024 * 1024;

/// Addresses of the encrypted DNS listeners. Empty when off, which is the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncryptedDns {
    pub tls: Vec<SocketAddr>,
    pub https: Vec<SocketAddr>,
    pub quic: Vec<SocketAddr>,
    /// Certificate of these listeners. Set if any of them is on.
    pub certificate: Option<CertificateFiles>,
    /// Authorities whose certificates identify DNS clients. Empty if no setting needs client certificates.
    pub authorities: CertificateAuthorities,
}

pub(crate) fn policy(settings: &Settings, values: &Map<String, Value>) -> Result<DnsPolicy, ConfigError> {
    let dns = &settings.dns_config;
    let compat = compat_mode(settings)?;
    let defaults = match compat {
        CompatMode::Consul => DnsPolicy::consul_defaults(),
        CompatMode::Rfc => DnsPolicy::default(),
    };
    let policy = DnsPolicy {
        compat,
        node_name: settings.node_name.clone(),
        datacenter: settings.datacenter.clone(),
        region: settings.locality.region.clone(),
        zone: settings.locality.zone.clone(),
        prefer_zone: dns.prefer_zone.clone(),
        domain: zone_name(&settings.domain),
        alt_domain: zone_name(&settings.alt_domain),
        truncation: match dns.enable_truncate {
            None => defaults.truncation,
            Some(false) => TcPolicy::Never,
            Some(true) => TcPolicy::Always,
        },
        udp_payload_size: dns.udp_payload_size.or(defaults.udp_payload_size),
        keys: dns.keys.iter().map(|(name, shared)| (name.clone(), Secret::new(shared))).collect(),
        dnssec: dns.dnssec.enabled,
        sign_transfers: dns.dnssec.sign_transfers,
        updates: updates(settings)?,
        transfers: transfers(settings)?,
        notify: notify_targets(&dns.notify)?,
        zones: settings.zones.iter().map(|(name, path)| zone_file(name, path)).collect::<Result<_, _>>()?,
        cookie_secret: cookie_secret(&dns.cookie_secret)?,
        history: dns.history,
        service_meta_txt: dns.enable_service_meta_txt,
        zone_cuts: dns.zone_cuts.iter().map(|name| zone_name(name)).collect(),
        name_servers: dns.name_servers.iter().map(|name| zone_name(name)).collect(),
        translate_wan_addrs: settings.translate_wan_addrs,
        recursors: recursors(&settings.recursors)?,
        domain_recursors: dns
            .domain_recursors
            .iter()
            .map(|(name, addresses)| Ok((zone_name(name), recursors(addresses)?)))
            .collect::<Result<_, ConfigError>>()?,
        host_resolvers: dns.host_resolvers.as_deref().map(host_resolvers).transpose()?,
        recursor_random: parse_choice(
            "dns_config.recursor_strategy",
            &dns.recursor_strategy,
            [("sequential", false), ("random", true)],
        )?,
        recursor_cache_size: dns.recursor_cache_size.unwrap_or(defaults.recursor_cache_size),
        ..part_options(values, defaults)?
    };
    AnswerConfig::new(policy.clone()).map_err(|error| ConfigError::Invalid(error.to_string()))?;
    Ok(policy)
}

/// Warns of combinations of settings that do not have the intended effect.
pub(crate) fn warn_of_conflicts(settings: &Settings, warnings: &mut Vec<Warning>) {
    let dns = &settings.dns_config;
    if !dns.notify.is_empty() && dns.transfers.is_empty() {
        warnings.push(Warning("dns_config.notify has no effect: dns_config.transfers has no zone".into()));
    }
    if dns.dnssec.enabled && !dns.dnssec.sign_transfers && !dns.transfers.is_empty() {
        let words = "transferred zones are not signed, so resolvers that validate reject the answers of secondary \
                     servers: set dns_config.dnssec.sign_transfers";
        warnings.push(Warning(format!("dns_config.transfers with dnssec: {words}")));
    }
    if !dns.prefer_zone.is_empty() && settings.locality.zone.is_empty() {
        warnings.push(Warning("dns_config.prefer_zone has no effect: set locality.zone".into()));
    }
    if dns.dnssec.sign_transfers && dns.transfers.is_empty() {
        let words = "dns_config.dnssec.sign_transfers has no effect: dns_config.transfers has no zone";
        warnings.push(Warning(words.into()));
    }
}

/// Clients that may send DNS updates.
fn updates(settings: &Settings) -> Result<Vec<DnsClientMatcher>, ConfigError> {
    let clients = |text: &String| {
        let invalid = |reason: &str| ConfigError::Invalid(format!("dns_config.updates: {text:?} {reason}"));
        let clients: DnsClientMatcher =
            text.parse().map_err(|error| invalid(&format!("is not a valid client: {error}")))?;
        let is_known = is_known_key(&clients, settings);
        if is_known { Ok(clients) } else { Err(invalid("is not a key in dns_config.keys")) }
    };
    settings.dns_config.updates.iter().map(clients).collect()
}

/// DNSSEC signing options.
pub(crate) fn signing(settings: &Settings) -> Result<DnssecOptions, ConfigError> {
    let dnssec = &settings.dns_config.dnssec;
    let algorithms = [("ecdsap256sha256", DnssecAlgorithm::P256), ("ed25519", DnssecAlgorithm::Ed25519)];
    Ok(DnssecOptions {
        enabled: dnssec.enabled,
        signs_transfers: dnssec.sign_transfers,
        algorithm: parse_choice("dns_config.dnssec.algorithm", &dnssec.algorithm.to_lowercase(), algorithms)?,
        zsk_lifetime: dnssec.zsk_lifetime.to_duration(),
        ksk_lifetime: dnssec.ksk_lifetime.to_duration(),
    })
}

/// Clients that may transfer each zone.
fn transfers(settings: &Settings) -> Result<Vec<(String, Vec<DnsClientMatcher>)>, ConfigError> {
    let clients = |zone: &str, text: &str| {
        let invalid = |reason: &str| ConfigError::Invalid(format!("dns_config.transfers: {zone:?}: {text:?} {reason}"));
        let clients: DnsClientMatcher =
            text.parse().map_err(|error| invalid(&format!("is not a valid client: {error}")))?;
        match is_known_key(&clients, settings) {
            true => Ok(clients),
            false => Err(invalid("is not a key in dns_config.keys")),
        }
    };
    let mut zones = Vec::new();
    for (zone, matchers) in &settings.dns_config.transfers {
        let matchers: Result<_, ConfigError> = matchers.iter().map(|text| clients(zone, text)).collect();
        zones.push((zone_name(zone), matchers?));
    }
    Ok(zones)
}

/// Whether the TSIG key of a matcher is in `dns_config.keys`. Other matchers need no key.
pub(crate) fn is_known_key(clients: &DnsClientMatcher, settings: &Settings) -> bool {
    let DnsClientMatcher::TsigKey(key) = clients else { return true };
    settings.dns_config.keys.keys().any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(key))
}

fn compat_mode(settings: &Settings) -> Result<CompatMode, ConfigError> {
    let modes = [("rfc", CompatMode::Rfc), ("consul", CompatMode::Consul)];
    parse_choice("dns_config.compat", &settings.dns_config.compat, modes)
}

/// Whether DNS finds services whose names have dots.
pub(crate) fn dotted_names(settings: &Settings) -> Result<DottedNames, ConfigError> {
    Ok(if compat_mode(settings)? == CompatMode::Rfc { DottedNames::Found } else { DottedNames::NotFound })
}

/// Name servers that receive NOTIFY messages.
fn notify_targets(targets: &[String]) -> Result<Vec<SocketAddr>, ConfigError> {
    let wrong = |text: &str| {
        ConfigError::Invalid(format!("dns_config.notify: {text:?} is not an IP address with an optional port"))
    };
    targets.iter().map(|text| parse_name_server(text).map_err(|_| wrong(text))).collect()
}

pub(crate) fn backend(settings: &Settings) -> Result<DatagramBackend, ConfigError> {
    const KEY: &str = "dns_config.udp_backend";
    let dns = &settings.dns_config;
    let choices = [("batched", DatagramBackend::batched()), ("hickory", Some(DatagramBackend::Hickory))];
    match parse_choice(KEY, &dns.udp_backend, choices)? {
        None if !dns.udp_backend.is_empty() => {
            Err(ConfigError::Invalid(format!("{KEY}: {}", unavailable("\"batched\""))))
        }
        chosen => Ok(chosen.unwrap_or(DatagramBackend::Hickory)),
    }
}

/// A file that cannot be loaded fails only its own zone.
fn zone_file(name: &str, path: &str) -> Result<ZoneFile, ConfigError> {
    read_zone_file(name, path)
        .or_else(|error| ZoneFile::unusable(zone_name(name), path.into(), error.to_string()).ok_or(error))
}

fn zone_name(name: &str) -> String {
    name.trim_matches('.').to_lowercase()
}

/// Fails with the error of the first zone file that could not be loaded.
pub(crate) fn check_zones_loaded(zones: &[ZoneFile]) -> Result<(), ConfigError> {
    zones.iter().find_map(|zone| zone.error.clone()).map_or(Ok(()), |error| Err(ConfigError::Invalid(error)))
}

fn read_zone_file(name: &str, path: &str) -> Result<ZoneFile, ConfigError> {
    let wrong = |problem: &dyn Display| ConfigError::Invalid(format!("zones: {name:?}: {path}: {problem}"));
    let length = fs::metadata(path).map_err(|error| wrong(&error))?.len();
    if length > MAX_ZONE_FILE {
        return Err(wrong(&format!("it has {length} bytes, but the maximum is {MAX_ZONE_FILE}")));
    }
    let bytes = fs::read(path).map_err(|error| wrong(&error))?;
    let text = usher_syntax::decode_text(&bytes).map_err(|error| wrong(&error))?;
    // Files from Windows have CRLF line endings.
    let text = text.replace("\r\n", "\n");
    ZoneFile::read(zone_name(name), path.into(), &text, &mut IncludedFiles { bytes_left: MAX_ZONE_FILE })
        .map_err(|error| ConfigError::Invalid(error.to_string()))
}

/// Warnings of zone files without records.
pub(crate) fn empty_zone_warnings(zones: &[ZoneFile]) -> impl Iterator<Item = Warning> {
    let warning =
        |zone: &ZoneFile, path: &Path| Warning(format!("zone {:?}: {} has no records", zone.name, path.display()));
    zones.iter().flat_map(move |zone| zone.empty_files.iter().map(move |path| warning(zone, path)))
}

/// Refuses a reload in which a zone loses records while one of its files has become empty.
pub(crate) fn check_emptied_zones(before: &[ZoneFile], after: &[ZoneFile]) -> Result<(), ConfigError> {
    for zone in after {
        let Some(old) = before.iter().find(|old| old.name == zone.name) else { continue };
        let lost = old.record_count().saturating_sub(zone.record_count());
        let Some(path) = zone.empty_files.iter().find(|path| lost > 0 && !old.empty_files.contains(path)) else {
            continue;
        };
        let if_meant = if *path == zone.path { "remove the zone from zones" } else { "write a comment into the file" };
        return Err(ConfigError::Invalid(format!(
            "zone {:?}: {} has no records, so the zone would lose {lost} of its {}. If that is intended, {if_meant}",
            zone.name,
            path.display(),
            old.record_count()
        )));
    }
    Ok(())
}

/// Reads the files that a zone file includes.
struct IncludedFiles {
    bytes_left: u64,
}

impl IncludeFiles for IncludedFiles {
    fn read(&mut self, path: &Path) -> io::Result<String> {
        let metadata = fs::metadata(path)?;
        // Reading a pipe could block forever.
        if !metadata.is_file() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a file"));
        }
        let too_large = || format!("included files have at most {MAX_ZONE_FILE} bytes in all");
        let left = self.bytes_left.checked_sub(metadata.len());
        self.bytes_left = left.ok_or_else(|| io::Error::new(io::ErrorKind::FileTooLarge, too_large()))?;
        usher_syntax::decode_text(&fs::read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// The value of a keyword. An empty text means the first one.
fn parse_choice<T: Copy>(key: &str, text: &str, words: [(&str, T); 2]) -> Result<T, ConfigError> {
    let [(first, default), (second, _)] = words;
    if text.is_empty() {
        return Ok(default);
    }
    let known = words.into_iter().find(|(word, _)| *word == text).map(|(_, value)| value);
    known.ok_or_else(|| ConfigError::Invalid(format!("{key} cannot be {text:?}: it is {first:?} or {second:?}")))
}

fn cookie_secret(text: &str) -> Result<Option<[u8; 16]>, ConfigError> {
    if text.is_empty() {
        return Ok(None);
    }
    // The text is a secret, so the error does not contain it.
    let secret = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32 && !text.starts_with('+'));
    let wrong = || ConfigError::Invalid("dns_config.cookie_secret is not 32 hexadecimal digits".into());
    Ok(Some(secret.ok_or_else(wrong)?.to_be_bytes()))
}

/// Parses the addresses of recursors: `1.1.1.1`, `1.1.1.1:53`, `::1` or `[::1]:53`.
fn recursors(addresses: &[String]) -> Result<Vec<SocketAddr>, ConfigError> {
    let invalid = |text: &str, error| {
        let reason = if let AddressError::NoInterface(_) = error { format!(": {error}") } else { String::new() };
        ConfigError::Invalid(format!("Invalid recursor address: {text}{reason}"))
    };
    addresses.iter().map(|text| parse_name_server(text).map_err(|error| invalid(text, error))).collect()
}

/// Parses the addresses in `dns_config.host_resolvers`.
fn host_resolvers(addresses: &[String]) -> Result<Vec<SocketAddr>, ConfigError> {
    let wrong = |text: &str| {
        ConfigError::Invalid(format!("dns_config.host_resolvers: {text:?} is not an IP address with an optional port"))
    };
    addresses.iter().map(|text| parse_name_server(text).map_err(|_| wrong(text))).collect()
}

/// Parses the address of a name server. The default port is 53. A link-local address has its interface, by name or
/// number: `fe80::1%eth0`, `[fe80::1%2]:53`.
fn parse_name_server(text: &str) -> Result<SocketAddr, AddressError> {
    if let Some((ip, rest)) = text.split_once('%') {
        let (zone, port) = rest.find(']').map_or((rest, ""), |end| rest.split_at(end));
        let index = zone.parse().ok().or_else(|| usher_platform::net::interface_index(zone));
        let index = index.ok_or_else(|| AddressError::NoInterface(zone.to_owned()))?;
        return match parse_name_server(&format!("{ip}{port}"))? {
            SocketAddr::V6(address) => Ok(SocketAddrV6::new(*address.ip(), address.port(), 0, index).into()),
            SocketAddr::V4(_) => Err(AddressError::Invalid(text.to_owned())),
        };
    }
    text.parse().or_else(|_| Ok(SocketAddr::new(address::ip(text)?, DNS_PORT)))
}

/// Listeners of encrypted DNS on `ips`, the addresses of plain DNS.
pub(crate) fn encrypted(
    settings: &Settings,
    ips: &[IpAddr],
    clients: &[(DnsClientMatcher, Secret)],
) -> Result<EncryptedDns, ConfigError> {
    let ports = &settings.ports;
    let all =
        [("ports.dns_tls", ports.dns_tls), ("ports.dns_https", ports.dns_https), ("ports.dns_quic", ports.dns_quic)];
    let [tls, https, quic] = all.map(|(_, value)| socket_addrs(ips, enabled_port(value)));
    let on = all.into_iter().find(|(_, value)| enabled_port(*value).is_some());
    let files = on.map(|(key, _)| certificate_files(settings, key)).transpose()?;
    let zone_transfers = transfers(settings)?;
    let mut known =
        clients.iter().map(|(clients, _)| clients).chain(zone_transfers.iter().flat_map(|(_, matchers)| matchers));
    let needs_authorities = files.is_some() && known.any(DnsClientMatcher::is_by_certificate);
    let authorities = if needs_authorities { authorities(settings)? } else { CertificateAuthorities::default() };
    Ok(EncryptedDns { tls, https, quic, certificate: files, authorities })
}

/// Authorities that sign client certificates. `tls.defaults` is already merged into `ca_file` and `ca_path`.
fn authorities(settings: &Settings) -> Result<CertificateAuthorities, ConfigError> {
    let named = |path: &String| (!path.is_empty()).then(|| PathBuf::from(path));
    let file = named(&settings.ca_file);
    let directory = named(&settings.ca_path);
    let authorities = CertificateAuthorities { file, directory, settings: ["ca_file", "ca_path"] };
    if authorities.is_configured() {
        return Ok(authorities);
    }
    let text = "clients with cert: in acl.tokens.dns_clients or dns_config.transfers need trusted CAs: set ca_file or \
                ca_path";
    Err(ConfigError::Invalid(text.to_owned()))
}

/// Certificate and key of encrypted DNS: those in `dns_config`, else the agent's.
fn certificate_files(settings: &Settings, port: &str) -> Result<CertificateFiles, ConfigError> {
    let one = |own: &str, own_name: &'static str, agents: &str, agents_name: &'static str| {
        let (path, name) = if own.is_empty() { (agents, agents_name) } else { (own, own_name) };
        if path.is_empty() {
            let text = format!("{port} needs a certificate and its key: neither {own_name} nor {agents_name} is set");
            return Err(ConfigError::Invalid(text));
        }
        Ok((PathBuf::from(path), name))
    };
    let dns = &settings.dns_config;
    let (certificate, certificate_name) =
        one(&dns.cert_file, "dns_config.cert_file", &settings.cert_file, "cert_file")?;
    let (key, key_name) = one(&dns.key_file, "dns_config.key_file", &settings.key_file, "key_file")?;
    Ok(CertificateFiles { certificate, key, setting_names: [certificate_name, key_name] })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn built(ports: [i64; 3], own: [&str; 2], agents: [&str; 2]) -> Result<EncryptedDns, String> {
        let mut settings = Settings::default();
        [settings.ports.dns_tls, settings.ports.dns_https, settings.ports.dns_quic] = ports;
        [settings.dns_config.cert_file, settings.dns_config.key_file] = own.map(str::to_owned);
        [settings.cert_file, settings.key_file] = agents.map(str::to_owned);
        encrypted(&settings, &[IpAddr::from([127, 0, 0, 1])], &[]).map_err(|error| error.to_string())
    }

    #[test]
    fn files_of_dns_count_before_those_of_the_agent() {
        assert_eq!(built([-1, 0, -1], ["", ""], ["", ""]), Ok(EncryptedDns::default()));
        let names = |own, agents| {
            let files = built([-1, -1, 853], own, agents).unwrap().certificate.unwrap();
            (files.certificate.display().to_string(), files.key.display().to_string(), files.setting_names)
        };
        let agents = ["c", "k"];
        assert_eq!(names(["", ""], agents), ("c".into(), "k".into(), ["cert_file", "key_file"]));
        let own = ["dns_config.cert_file", "dns_config.key_file"];
        assert_eq!(names(["C", "K"], agents), ("C".into(), "K".into(), own));
        assert_eq!(names(["C", "K"], ["", ""]), ("C".into(), "K".into(), own));
    }

    #[test]
    fn domains_have_recursors_of_their_own() {
        let mut settings = Settings { domain: "consul.".into(), datacenter: "dc1".into(), ..Settings::default() };
        let recursors = vec!["10.0.0.53".to_owned(), "10.0.1.53:5353".to_owned()];
        settings.dns_config.domain_recursors =
            [("Corp.example.".to_owned(), recursors), ("lan".to_owned(), Vec::new())].into();
        let addresses = ["10.0.0.53:53", "10.0.1.53:5353"].map(|text| text.parse().unwrap()).to_vec();
        assert_eq!(
            policy(&settings, &Map::new()).unwrap().domain_recursors,
            [("corp.example".to_owned(), addresses), ("lan".to_owned(), Vec::new())]
        );
    }

    #[test]
    fn a_link_local_recursor_has_its_interface() {
        let parsed =
            |text: &str| recursors(&[text.to_owned()]).map(|it| it[0].to_string()).map_err(|it| it.to_string());
        assert_eq!(parsed("fe80::53%7").unwrap(), "[fe80::53%7]:53");
        assert_eq!(parsed("[fe80::53%7]:54").unwrap(), "[fe80::53%7]:54");
        if let Some(index) = usher_platform::net::interface_index("lo") {
            assert_eq!(parsed("[fe80::53%lo]").unwrap(), format!("[fe80::53%{index}]:53"));
        }
        assert!(parsed("fe80::53%nosuch").unwrap_err().ends_with("this host has no interface \"nosuch\""));
        assert!(parsed("10.0.0.53%7").is_err());
    }

    #[test]
    fn a_port_without_a_certificate_is_refused() {
        for (ports, port) in [([853, -1, -1], "ports.dns_tls"), ([-1, 443, 853], "ports.dns_https")] {
            for (own, agents, missing) in [
                (["", ""], ["", ""], "cert_file"),
                (["", ""], ["c", ""], "key_file"),
                (["C", ""], ["", ""], "key_file"),
            ] {
                let error = built(ports, own, agents).unwrap_err();
                let wanted = format!(
                    "{port} needs a certificate and its key: neither dns_config.{missing} nor {missing} is set"
                );
                assert_eq!(error, wanted);
            }
        }
    }
}
