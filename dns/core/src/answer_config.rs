//! DNS configuration compiled for the hot path: names in wire format, TTLs and failovers sorted for lookup.
//!
//! Built from a [`DnsPolicy`] at the start and at each reload. Every answer borrows from it.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use usher_catalog::prepared_query::QueryFailover;

use crate::{
    locality::LocalityId,
    policy::DnsPolicy,
    transferable_zones::TransferableZones,
    tsig::{TsigKeyError, TsigKeys},
    wire::{
        name::{InvalidName, RecordName, encoded_name, is_at_or_below, split_label},
        qname::QName,
    },
    zone_file::{Zone, ZoneFile},
};

/// A parent domain or zone cut, to match names against.
#[derive(Clone, Debug)]
struct DomainSuffix {
    /// Lower case, dots between the labels, no trailing dot.
    text: String,
    count: usize,
    wire: Vec<u8>,
}

impl DomainSuffix {
    fn new(text: &str) -> Result<Self, InvalidName> {
        let text = text.trim_end_matches('.').to_ascii_lowercase();
        let wire = encoded_name(&text)?;
        Ok(Self { count: text.split('.').count(), text, wire })
    }

    fn labels_before(&self, name: &QName) -> Option<usize> {
        name.labels_before(&self.text, self.count)
    }
}

/// A domain this server is authoritative for.
#[derive(Clone, Debug)]
pub struct Domain {
    own: DomainSuffix,
    datacenter_domain: Vec<u8>,
}

impl Domain {
    fn new(text: &str, datacenter: &str) -> Result<Self, AnswerConfigError> {
        let own = DomainSuffix::new(text).map_err(|_| AnswerConfigError::Domain(text.to_owned()))?;
        let dc = encoded_name(&format!("{}.{}", datacenter.to_ascii_lowercase(), own.text))
            .map_err(|_| AnswerConfigError::Datacenter(datacenter.to_owned()))?;
        Ok(Self { own, datacenter_domain: dc })
    }

    /// The number of labels of `name` before this domain, or `None` if `name` is not under it.
    pub fn labels_before(&self, name: &QName) -> Option<usize> {
        self.own.labels_before(name)
    }

    /// The domain in wire format, without the root label.
    pub fn wire(&self) -> &[u8] {
        &self.own.wire
    }

    /// `<datacenter>.<domain>` in wire format, without the root label.
    pub fn datacenter_domain(&self) -> &[u8] {
        &self.datacenter_domain
    }
}

/// The domain that a name is under.
#[derive(Clone, Copy, Debug)]
pub struct DomainMatch<'z> {
    /// The domain that the name is under or equal to.
    pub domain: &'z Domain,
    pub labels_before: usize,
}

/// The compiled configuration.
#[derive(Clone, Debug)]
pub struct AnswerConfig {
    id: u64,
    /// The settings it was compiled from.
    pub policy: DnsPolicy,
    domain: Domain,
    alt_domain: Option<Domain>,
    /// Zone cuts, those with the most labels first.
    cuts: Vec<DomainSuffix>,
    name_servers: Vec<Vec<u8>>,
    node_ttl: u32,
    ttls: ServicePatterns<u32>,
    failovers: ServicePatterns<QueryFailover>,
    preferred_zones: ServicePatterns<LocalityId>,
    /// TSIG keys that clients sign queries with.
    pub tsig_keys: TsigKeys,
    /// Zones that secondaries may transfer.
    pub transferable_zones: TransferableZones,
    recursor_domains: RecursorDomains,
    /// The zones from files, by their origins in lower case.
    file_zones: HashMap<Vec<u8>, Arc<Zone>>,
}

/// The domains with recursors of their own, in wire format, the longest first; each with whether it has any.
#[derive(Clone, Debug, Default)]
struct RecursorDomains(Vec<(Vec<u8>, bool)>);

impl RecursorDomains {
    fn new(policy: &DnsPolicy) -> Result<Self, AnswerConfigError> {
        let mut domains = Vec::new();
        for (name, recursors) in &policy.domain_recursors {
            let wire = encoded_name(name).map_err(|_| AnswerConfigError::RecursorDomain(name.clone()))?;
            domains.push((wire, !recursors.is_empty()));
        }
        domains.sort_by_key(|(wire, _)| std::cmp::Reverse(wire.len()));
        Ok(Self(domains))
    }
}

/// Values by service name: exact names, and prefixes from patterns that end in `*`. Names are lower case.
#[derive(Clone, Debug)]
struct ServicePatterns<T> {
    exact: HashMap<String, T>,
    /// Longest first.
    prefixes: Vec<(String, T)>,
}

impl<T> ServicePatterns<T> {
    fn new(all: impl Iterator<Item = (String, T)>) -> Self {
        let mut exact = HashMap::new();
        let mut prefixes = Vec::new();
        for (pattern, value) in all {
            match pattern.strip_suffix('*') {
                Some(prefix) => prefixes.push((prefix.to_owned(), value)),
                None => _ = exact.insert(pattern, value),
            }
        }
        prefixes.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
        Self { exact, prefixes }
    }

    /// The value of the exact name, else that of the longest prefix.
    fn of(&self, service: &str) -> Option<&T> {
        let by_prefix = || self.prefixes.iter().find(|(prefix, _)| service.starts_with(prefix.as_str()));
        self.exact.get(service).or_else(|| by_prefix().map(|(_, value)| value))
    }
}

/// A setting that cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AnswerConfigError {
    #[error("domain {0:?} is not a DNS name")]
    Domain(String),
    #[error("zone cut {0:?} is not a DNS name")]
    Cut(String),
    #[error("dns_config.domain_recursors: {0:?} is not a DNS name")]
    RecursorDomain(String),
    #[error("dns_config.domain_recursors: {0:?} has no recursors: its names are answered from the catalog")]
    RecursorsForOwnDomain(String),
    #[error("name server {0:?} is not a DNS name")]
    NameServer(String),
    /// The datacenter and the domain do not form a DNS name.
    #[error("datacenter {0:?} cannot be part of a DNS name under the domain")]
    Datacenter(String),
    #[error("zone {0:?} cannot be served from a file: the catalog answers its names")]
    RegistryZone(String),
    #[error("key {0:?}: {1}")]
    Key(String, TsigKeyError),
    #[error("{0:?} cannot be transferred: it is not a zone of this server (domain, alt_domain, dns_config.zone_cuts)")]
    NoZone(String),
    /// Zone transfers need RFC mode: Consul has none.
    #[error("dns_config.transfers needs dns_config.compat = \"rfc\"")]
    TransferInConsulMode,
    /// TSIG needs RFC mode: Consul ignores signatures.
    #[error("dns_config.keys needs dns_config.compat = \"rfc\"")]
    TsigInConsulMode,
    /// DNSSEC needs RFC mode: Consul does not sign.
    #[error("dns_config.dnssec needs dns_config.compat = \"rfc\"")]
    DnssecInConsulMode,
    #[error("dns_config.dnssec.sign_transfers needs dns_config.dnssec.enabled = true")]
    SignedTransfersWithoutDnssec,
    /// Dynamic updates need RFC mode: Consul takes none.
    #[error("dns_config.updates needs dns_config.compat = \"rfc\"")]
    UpdatesInConsulMode,
}

impl AnswerConfig {
    /// Compiles the settings.
    pub fn new(policy: DnsPolicy) -> Result<Self, AnswerConfigError> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let domain = Domain::new(&policy.domain, &policy.datacenter)?;
        let alt = policy.alt_domain.trim_end_matches('.');
        let alt_domain = if alt.is_empty() { None } else { Some(Domain::new(alt, &policy.datacenter)?) };
        let mut cuts = Vec::new();
        for cut in &policy.zone_cuts {
            cuts.push(DomainSuffix::new(cut).map_err(|_| AnswerConfigError::Cut(cut.clone()))?);
        }
        cuts.sort_by_key(|cut| std::cmp::Reverse(cut.count));
        let mut name_servers = Vec::new();
        for server in &policy.name_servers {
            name_servers.push(encoded_name(server).map_err(|_| AnswerConfigError::NameServer(server.clone()))?);
        }
        let ttls = ServicePatterns::new(policy.service_ttl.iter().map(|(name, ttl)| (name.clone(), seconds(*ttl))));
        let failovers =
            ServicePatterns::new(policy.failover.iter().map(|(name, datacenters)| {
                (name.to_lowercase(), QueryFailover::new(0, datacenters.clone(), Vec::new()))
            }));
        let own_zone = LocalityId::new(&policy.region, &policy.zone);
        let zone_patterns = policy.prefer_zone.iter().filter(|_| !policy.zone.is_empty());
        let preferred_zones = ServicePatterns::new(zone_patterns.map(|name| (name.to_lowercase(), own_zone)));
        let mut keys = TsigKeys::default();
        for (name, shared) in &policy.keys {
            keys.add(name, shared.reveal()).map_err(|error| AnswerConfigError::Key(name.clone(), error))?;
        }
        if !policy.keys.is_empty() && !policy.is_rfc_mode() {
            return Err(AnswerConfigError::TsigInConsulMode);
        }
        if policy.dnssec && !policy.is_rfc_mode() {
            return Err(AnswerConfigError::DnssecInConsulMode);
        }
        if policy.sign_transfers && !policy.dnssec {
            return Err(AnswerConfigError::SignedTransfersWithoutDnssec);
        }
        if !policy.updates.is_empty() && !policy.is_rfc_mode() {
            return Err(AnswerConfigError::UpdatesInConsulMode);
        }
        let node_ttl = seconds(policy.node_ttl);
        let zones = TransferableZones::default();
        let recursor_domains = RecursorDomains::new(&policy)?;
        let by_origin = |file: &ZoneFile| (file.zone.origin().to_ascii_lowercase(), Arc::clone(&file.zone));
        let file_zones = policy.zones.iter().map(by_origin).collect();
        let mut config = Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            policy,
            domain,
            alt_domain,
            cuts,
            name_servers,
            node_ttl,
            ttls,
            failovers,
            preferred_zones,
            tsig_keys: keys,
            transferable_zones: zones,
            recursor_domains,
            file_zones,
        };
        config.transferable_zones = config.find_transferable_zones()?;
        let own = [Some(&config.domain), config.alt_domain.as_ref()].into_iter().flatten();
        for domain in own {
            if let Some(file) =
                config.policy.zones.iter().find(|file| is_at_or_below(file.zone.origin(), domain.wire()))
            {
                return Err(AnswerConfigError::RegistryZone(file.name.clone()));
            }
            let recursors = config.policy.domain_recursors.iter();
            let is_own =
                |(name, _): &&(String, _)| encoded_name(name).is_ok_and(|it| is_at_or_below(&it, domain.wire()));
            if let Some((name, _)) = recursors.clone().find(is_own) {
                return Err(AnswerConfigError::RecursorsForOwnDomain(name.clone()));
            }
        }
        Ok(config)
    }

    /// The zones of `dns_config.transfers`, still without a version.
    fn find_transferable_zones(&self) -> Result<TransferableZones, AnswerConfigError> {
        if !self.policy.transfers.is_empty() && !self.policy.is_rfc_mode() {
            return Err(AnswerConfigError::TransferInConsulMode);
        }
        let mut zones = Vec::new();
        for (name, clients) in &self.policy.transfers {
            let origin = encoded_name(name).ok().filter(|origin| self.zones().any(|zone| zone.wire == *origin));
            zones.push((origin.ok_or_else(|| AnswerConfigError::NoZone(name.clone()))?, clients.clone()));
        }
        Ok(TransferableZones::new(zones))
    }

    /// The domain or alternative domain that `name` is under. The longer of the two is tried first.
    pub fn match_domain(&self, name: &QName) -> Option<DomainMatch<'_>> {
        let within =
            |domain| Domain::labels_before(domain, name).map(|labels| DomainMatch { domain, labels_before: labels });
        let main = within(&self.domain);
        let Some(alt) = &self.alt_domain else { return main };
        let other = within(alt);
        if alt.own.text.len() > self.domain.own.text.len() { other.or(main) } else { main.or(other) }
    }

    /// A number that no other configuration of this process has.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The main domain.
    pub fn domain(&self) -> &Domain {
        &self.domain
    }

    /// The domain of names generated for an answer: that of the query; in Consul mode always the main domain.
    pub fn answer_domain(&self, domain_match: Option<DomainMatch<'_>>) -> &Domain {
        let alt = self.alt_domain.as_ref().filter(|_| self.policy.is_rfc_mode());
        let is_match =
            |domain: &&Domain| domain_match.is_some_and(|domain_match| std::ptr::eq(domain_match.domain, *domain));
        alt.filter(is_match).unwrap_or(&self.domain)
    }

    /// The main domain's name.
    pub fn apex(&self) -> RecordName<'_> {
        RecordName::lent(self.domain.wire(), &[])
    }

    /// The deepest zone cut at or above `name` in wire format, and the number of labels before it.
    pub fn zone_cut_of(&self, name: &QName) -> Option<(&[u8], usize)> {
        self.cuts.iter().find_map(|cut| Some((cut.wire.as_slice(), cut.labels_before(name)?)))
    }

    /// The zones this server is authoritative for: the domains and, in RFC mode, the zone cuts.
    fn zones(&self) -> impl Iterator<Item = &DomainSuffix> {
        let cuts = if self.policy.is_rfc_mode() { self.cuts.as_slice() } else { &[] };
        cuts.iter().chain(self.alt_domain.iter().chain([&self.domain]).map(|domain| &domain.own))
    }

    /// Whether `name` is the apex of a zone.
    pub fn is_apex(&self, name: &QName) -> bool {
        self.zones().any(|zone| zone.labels_before(name) == Some(0))
    }

    /// Whether there is a zone apex at or below `labels`. The name then exists (RFC 8020).
    pub fn has_zone_at_or_below(&self, labels: &[u8]) -> bool {
        self.zones().any(|zone| is_at_or_below(&zone.wire, labels))
    }

    /// The deepest zone that `name` is strictly below, in wire format.
    pub fn parent_zone_of(&self, name: &QName) -> Option<&[u8]> {
        let above = self.zones().filter(|zone| zone.labels_before(name).is_some_and(|labels| labels > 0));
        above.max_by_key(|zone| zone.count).map(|zone| zone.wire.as_slice())
    }

    /// The deepest zone at or above `labels`, in wire format.
    pub(crate) fn origin_of(&self, labels: &[u8]) -> Option<&[u8]> {
        let within = self.zones().filter(|zone| is_at_or_below(labels, &zone.wire));
        within.max_by_key(|zone| zone.count).map(|zone| zone.wire.as_slice())
    }

    /// The domain at or above the zone `origin`; `None` for reverse zones.
    pub(crate) fn domain_of(&self, origin: &[u8]) -> Option<&Domain> {
        let domains =
            self.alt_domain.iter().chain([&self.domain]).filter(|domain| is_at_or_below(origin, domain.wire()));
        domains.max_by_key(|domain| domain.own.count)
    }

    /// The child zones that the zone `origin` delegates, in wire format.
    pub(crate) fn cuts_below(&self, origin: &[u8]) -> impl Iterator<Item = &[u8]> {
        let below = move |cut: &&DomainSuffix| {
            let above = self.zones().filter(|zone| zone.wire != cut.wire && is_at_or_below(&cut.wire, &zone.wire));
            above.max_by_key(|zone| zone.count).is_some_and(|zone| zone.wire == origin)
        };
        self.cuts.iter().filter(below).map(|cut| cut.wire.as_slice())
    }

    /// The configured name servers in wire format. Empty if the cluster's servers are the name servers.
    pub fn name_servers(&self) -> &[Vec<u8>] {
        &self.name_servers
    }

    /// The zones from files that `labels` is in, the deepest first.
    pub(crate) fn file_zones_of<'c>(&'c self, labels: &[u8]) -> impl Iterator<Item = &'c Zone> {
        let name = (!self.file_zones.is_empty()).then_some(labels);
        let ancestors = std::iter::successors(name, |name| (!name.is_empty()).then(|| split_label(name).1));
        ancestors.filter_map(|origin| self.file_zones.get(&origin.to_ascii_lowercase())).map(AsRef::as_ref)
    }

    /// Whether `labels` is at or below the origin of a zone file, and in no longer domain with recursors of its own.
    pub fn is_in_zone_file(&self, labels: &[u8]) -> bool {
        let Some(longest) = self.file_zones_of(labels).next().map(|zone| zone.origin().len()) else { return false };
        let domain = self.recursor_domains.0.iter().find(|(domain, _)| is_at_or_below(labels, domain));
        !domain.is_some_and(|(domain, has_recursors)| *has_recursors && domain.len() > longest)
    }

    /// Whether a domain with recursors of its own is at or below `labels`.
    pub(crate) fn has_recursor_domain_below(&self, labels: &[u8]) -> bool {
        self.recursor_domains.0.iter().any(|(domain, has_recursors)| *has_recursors && is_at_or_below(domain, labels))
    }

    /// Whether recursors are configured, for all names or for some.
    pub fn has_recursors(&self) -> bool {
        !self.policy.recursors.is_empty() || !self.policy.domain_recursors.is_empty()
    }

    /// Whether recursors are configured for the name `labels`.
    pub fn has_recursors_for(&self, labels: &[u8]) -> bool {
        let domain = self.recursor_domains.0.iter().find(|(domain, _)| is_at_or_below(labels, domain));
        domain.map_or(!self.policy.recursors.is_empty(), |(_, has_recursors)| *has_recursors)
    }

    /// Whether the host name `labels` can be resolved, by recursors or by this host's own resolvers.
    pub(crate) fn can_resolve_host(&self, labels: &[u8]) -> bool {
        self.has_recursors_for(labels) || self.policy.host_resolvers.as_ref().is_none_or(|listed| !listed.is_empty())
    }

    /// The TTL of node, `.addr.` and NS records in seconds.
    pub fn node_ttl(&self) -> u32 {
        self.node_ttl
    }

    /// The TTL of a service's records in seconds: that of the exact name, else of the longest prefix, else 0. `service`
    /// is lower case.
    pub fn service_ttl(&self, service: &str) -> u32 {
        self.ttls.of(service).copied().unwrap_or(0)
    }

    /// The datacenters that answer for a service without instances here. `service` is lower case.
    pub(crate) fn failover(&self, service: &str) -> Option<&QueryFailover> {
        self.failovers.of(service).filter(|failover| !failover.datacenters.is_empty())
    }

    /// This agent's zone, if the answers for a service prefer it. `service` is lower case.
    pub(crate) fn preferred_zone(&self, service: &str) -> Option<LocalityId> {
        self.preferred_zones.of(service).copied()
    }
}

fn seconds(duration: std::time::Duration) -> u32 {
    u32::try_from(duration.as_secs()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::policy::CompatMode;

    fn name(text: &str) -> QName {
        let mut name = QName::default();
        name.set(&encoded_name(text).unwrap()).unwrap();
        name
    }

    #[test]
    fn the_most_exact_service_ttl_wins() {
        let service_ttl = [("d*", 42), ("db", 10), ("db*", 66), ("*", 5), ("webapp-*", 17), ("weba*", 13)]
            .map(|(pattern, ttl)| (pattern.to_owned(), Duration::from_secs(ttl)))
            .to_vec();
        let config = AnswerConfig::new(DnsPolicy { service_ttl, ..DnsPolicy::default() }).unwrap();
        for (service, ttl) in [("db", 10), ("dblb", 66), ("dk", 42), ("api", 5), ("webapp", 13), ("webapp-eu", 17)] {
            assert_eq!(config.service_ttl(service), ttl, "{service}");
        }
        assert_eq!(AnswerConfig::new(DnsPolicy::default()).unwrap().service_ttl("db"), 0);
    }

    #[test]
    fn names_are_found_under_either_domain() {
        let policy = DnsPolicy { domain: "Consul.".into(), alt_domain: "svc.consul.".into(), ..DnsPolicy::default() };
        let config = AnswerConfig::new(policy.clone()).unwrap();
        let domain_match = |text: &str| {
            config
                .match_domain(&name(text))
                .map(|domain_match| (domain_match.labels_before, domain_match.domain.wire()))
        };
        assert_eq!(domain_match("a.b.consul"), Some((2, &b"\x06consul"[..])));
        assert_eq!(domain_match("a.b.svc.consul"), Some((2, &b"\x03svc\x06consul"[..])), "the longer domain first");
        assert_eq!(domain_match("example.com"), None);
        let datacenter_domain = |config: &AnswerConfig, text: &str| {
            config.answer_domain(config.match_domain(&name(text))).datacenter_domain().to_vec()
        };
        assert_eq!(datacenter_domain(&config, "a.b.consul"), b"\x03dc1\x06consul");
        assert_eq!(datacenter_domain(&config, "a.b.svc.consul"), b"\x03dc1\x03svc\x06consul");
        let consul_mode = AnswerConfig::new(DnsPolicy { compat: CompatMode::Consul, ..policy }).unwrap();
        assert_eq!(datacenter_domain(&consul_mode, "a.b.svc.consul"), b"\x03dc1\x06consul");
    }

    #[test]
    fn the_deepest_cut_counts() {
        let zone_cuts = ["service.consul", "Web.Service.consul."].map(str::to_owned).to_vec();
        let config = AnswerConfig::new(DnsPolicy { zone_cuts, ..DnsPolicy::default() }).unwrap();
        let cut = |text: &str| config.zone_cut_of(&name(text)).map(|(wire, before)| (wire.len(), before));
        assert_eq!(cut("db.service.consul"), Some((15, 1)));
        assert_eq!(cut("v1.web.service.consul"), Some((19, 1)));
        assert_eq!(cut("web.service.consul"), Some((19, 0)));
        assert_eq!(cut("n1.node.consul"), None);
    }

    #[test]
    fn zones_are_found_from_above_and_from_below() {
        let zone_cuts = ["web.service.consul", "10.in-addr.arpa"].map(str::to_owned).to_vec();
        let policy = DnsPolicy { alt_domain: "eu.corp.test".into(), zone_cuts, ..DnsPolicy::default() };
        let config = AnswerConfig::new(policy.clone()).unwrap();
        let apexes = ["consul", "WEB.service.consul", "10.in-addr.arpa", "eu.corp.test"];
        let ancestors = ["service.consul", "in-addr.arpa", "arpa", "corp.test", "Test"];
        let neither = ["v1.web.service.consul", "b.service.consul", "x.consul", "example", "o.corp.test"];
        let seen = |text: &str| (config.is_apex(&name(text)), config.has_zone_at_or_below(name(text).wire()));
        assert!(apexes.iter().all(|text| seen(text) == (true, true)));
        assert!(ancestors.iter().all(|text| seen(text) == (false, true)));
        assert!(neither.iter().all(|text| seen(text) == (false, false)));
        let above = |text: &str| config.parent_zone_of(&name(text)).map(<[u8]>::len);
        assert_eq!(above("v1.web.service.consul"), Some(19));
        assert_eq!(above("web.service.consul"), Some(7));
        assert_eq!((above("consul"), above("corp.test"), above("1.10.in-addr.arpa")), (None, None, Some(16)));
        let consul_mode = AnswerConfig::new(DnsPolicy { compat: CompatMode::Consul, ..policy }).unwrap();
        assert!(!consul_mode.is_apex(&name("web.service.consul")) && consul_mode.is_apex(&name("eu.corp.test")));
    }

    #[test]
    fn settings_that_are_no_names_are_refused() {
        let bad = |domain: &str, datacenter: &str| {
            AnswerConfig::new(DnsPolicy {
                domain: domain.into(),
                datacenter: datacenter.into(),
                ..DnsPolicy::default()
            })
            .unwrap_err()
        };
        assert_eq!(bad("a..b", "dc1"), AnswerConfigError::Domain("a..b".into()));
        assert_eq!(bad("consul", ""), AnswerConfigError::Datacenter(String::new()));
    }
}
