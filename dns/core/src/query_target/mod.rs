//! Parses a query's name and type into a datacenter and a target in it.
//!
//! ```text
//!   [tag.]<service>.service[.<name>.port][.<datacenter>].<domain>      <node>.node[.<datacenter>].<domain>
//!   _<service>._<tag>[.service][.<datacenter>].<domain>  <hex>.addr[.…].<domain>
//!   <query>.query[.<datacenter>].<domain>                <reversed address>.in-addr.arpa | ip6.arpa
//!   _services | b | db | lb ._dns-sd._udp[.service][.<datacenter>].<domain>
//!   <instance>._<service>._<tag>[.service][.<datacenter>].<domain>
//!   [<label>. | _<name>._tcp. | _<name>._udp.]<service>.instance[.<datacenter>].<domain>
//! ```
//!
//! The rightmost keyword (`service`, `node`, `addr`, `query`) decides. The labels before it are looked up. Those after
//! it name the datacenter, in RFC mode also as `<datacenter>.dc`. Case does not matter. Pure: knows the settings, not
//! the catalog.
//!
//! Rules marked "RFC mode" are Usher's own.
//!
//! | rule | here |
//! |---|---|
//! | all labels before the last one are a tag, which may contain dots; if no instance has it, `answer` looks for a service
//! with dots in its name | [`QueryTarget::Service`] |
//! | RFC mode: `a.b._and.<service>` selects instances with all of these tags, each of one label | [`TagFilter::All`] |
//! | `_name._tag` (RFC 2782): `_tcp` means any tag; every other second label is a tag, `_udp` too | [`TagFilter::One`] |
//! | RFC mode: the service after `_and`, and the name in `_name._tag`, may have dots | [`QueryTarget::Service`] |
//! | RFC mode: `_name._tcp.query` is the prepared query `name`, whatever the second label | [`QueryTarget::PreparedQuery`] |
//! | RFC mode: `<any text>._name._tag` is one instance; `<tag>._sub._name._tcp` selects by tag (RFC 6763) |
//! [`InstanceFilter::label`] |
//! | RFC mode: `_dns-sd._udp` has the names for browsing, and is not a service (RFC 6763) | [`QueryTarget::ServiceTypes`],
//! [`QueryTarget::BrowsingDomain`] |
//! | RFC mode: `instance` is a keyword only in names that have no other meaning, since a datacenter, a port or a service
//! may have that name | [`QueryTarget::Stable`], [`parse_without_instance_datacenter`] |
//! | a label that begins with `_` replaces the keyword `service`; in Consul mode for SRV only | [`QueryTarget::Service`] |
//! | SOA and NS are answered at a zone apex, in Consul mode at every name; zone transfers at an apex only |
//! [`QueryTarget::Soa`], [`QueryTarget::Ns`], [`QueryTarget::ZoneTransfer`], [`QueryTarget::NotAZone`] |
//! | a keyword or the domain alone is an empty non-terminal (RFC 8020); in Consul mode it does not exist |
//! [`QueryTarget::EmptyNonTerminal`] |
//! | RFC mode: a datacenter alone, or a keyword in another one, is one if that datacenter exists |
//! [`ParsedName::datacenter`] |
//! | more than one label after the keyword, or no keyword | [`QueryTarget::NoMatch`], NXDOMAIN |
//! | in Consul mode `.addr.` takes any labels after it, and hex of a wrong length gives an empty answer |
//! [`QueryTarget::Addr`] |
//! | the DS record of a zone is in its parent zone; elsewhere DS is a type like others | [`QueryTarget::ParentSideDs`] |

mod stable_name;

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str,
};

use usher_model::NameKeyword;

pub use self::stable_name::{StableName, StableSelector};
use crate::{
    answer_config::AnswerConfig,
    wire::{
        qname::{QName, has_no_escapes},
        rtype,
    },
};

/// Separates several tags from their service.
const AND: &[u8] = b"_and";
/// Separates a subtype from its type (RFC 6763 7.1). Subtypes are tags.
const SUB: &[u8] = b"_sub";

/// What a query asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParsedName<'q> {
    /// The label of the datacenter that has the target, lower case; `None` for that of the settings.
    pub datacenter: Option<&'q [u8]>,
    pub target: QueryTarget<'q>,
}

impl<'q> ParsedName<'q> {
    /// The target, unless it is in another datacenter.
    pub fn local_target(self) -> Option<QueryTarget<'q>> {
        self.datacenter.is_none().then_some(self.target)
    }
}

impl<'q> From<QueryTarget<'q>> for ParsedName<'q> {
    fn from(target: QueryTarget<'q>) -> Self {
        Self { datacenter: None, target }
    }
}

/// The target of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryTarget<'q> {
    /// An empty non-terminal: the name has no records, but names below it.
    EmptyNonTerminal,
    /// Addresses in hex: one, or one of each family.
    Addr(IpAddr, Option<IpAddr>),
    BrowsingDomain,
    /// No records and no error: Consul's answer to hex that is not an address.
    EmptyAnswer,
    /// A node's records. `name` is `None` if no node can have this name.
    Node {
        /// Lower case.
        name: Option<&'q str>,
    },
    /// The name server's host name, `ns.<domain>`.
    NsHost,
    /// A name that cannot exist here.
    NoMatch(NoMatchReason),
    /// A zone transfer at a name that is not a zone apex of this server.
    NotAZone,
    Ns,
    /// A name outside our domains.
    ExternalName,
    /// The DS record of a zone of ours whose parent zone is not ours (RFC 4035 3.1.4.1).
    ParentSideDs,
    /// The results of a prepared query. `name` is `None` if no prepared query can have this name.
    PreparedQuery {
        /// Lower case name, or the id.
        name: Option<&'q str>,
    },
    Reverse(ReverseTarget),
    /// Instances of a service. `name` is `None` if no service can have this name.
    Service {
        /// Lower case.
        name: Option<&'q str>,
        filter: InstanceFilter<'q>,
    },
    Soa,
    /// Registered instances of a service, whatever their health.
    Stable(StableName<'q>),
    ZoneTransfer,
    /// The list of service types (RFC 6763 section 9).
    ServiceTypes,
}

/// Why a name cannot exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoMatchReason {
    /// More than a datacenter follows the keyword.
    LabelsAfterKeyword,
    /// The hex digits are not an address.
    InvalidAddress,
    NoKeyword,
    /// It is a name of Consul's service mesh, which Usher does not have.
    ServiceMesh,
    /// An unknown name below `_dns-sd._udp`.
    UnknownBrowsingName,
}

impl fmt::Display for NoMatchReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::LabelsAfterKeyword => "only a datacenter may follow the kind of name",
            Self::InvalidAddress => "the digits before \"addr\" are not an address",
            Self::NoKeyword => {
                "it has no label \"service\", \"instance\", \"node\", \"query\" or \"addr\" after a name"
            }
            Self::ServiceMesh => "it is a name of the service mesh, which does not exist here",
            Self::UnknownBrowsingName => "below \"_dns-sd._udp\" are only \"_services\", \"b\", \"db\" and \"lb\"",
        })
    }
}

/// The content of a reverse name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReverseTarget {
    Address(IpAddr),
    /// The first part of an address: names exist below it.
    AddressPrefix,
    /// Neither.
    Invalid,
    /// A name in `arpa.` outside the reverse trees.
    Other,
}

/// Selects instances of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct InstanceFilter<'q> {
    pub tags: TagFilter<'q>,
    /// By the name of a port they have, which is then the port returned; lower case.
    pub port_name: Option<&'q str>,
    /// By the DNS-SD instance label (RFC 6763); ASCII letters in lower case.
    pub label: Option<&'q [u8]>,
}

impl<'q> InstanceFilter<'q> {
    /// Selects by tags only.
    pub const fn by_tags(tags: TagFilter<'q>) -> Self {
        Self { tags, port_name: None, label: None }
    }
}

/// Tags that instances must have, lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TagFilter<'q> {
    /// All of these, separated by dots.
    All(&'q str),
    Any,
    /// This one. It may contain dots.
    One(&'q str),
}

impl TagFilter<'_> {
    /// Whether an instance with the tags `own` matches.
    pub fn matches<'t>(&self, own: impl Iterator<Item = &'t str> + Clone) -> bool {
        let has = |tag: &str| own.clone().any(|own| own.eq_ignore_ascii_case(tag));
        match self {
            Self::All(tags) => tags.split('.').all(has),
            Self::Any => true,
            Self::One(tag) => has(tag),
        }
    }
}

/// Parses a query for `name` and `qtype`.
pub fn parse_name<'q>(name: &'q QName, qtype: u16, config: &AnswerConfig) -> ParsedName<'q> {
    let is_rfc_mode = config.policy.is_rfc_mode();
    if qtype == rtype::DS && config.is_apex(name) && config.parent_zone_of(name).is_none() {
        return QueryTarget::ParentSideDs.into();
    }
    if is_rfc_mode && matches!(qtype, rtype::AXFR | rtype::IXFR) {
        return if config.is_apex(name) { QueryTarget::ZoneTransfer } else { QueryTarget::NotAZone }.into();
    }
    if let Some((_, 0)) = config.zone_cut_of(name).filter(|_| is_rfc_mode) {
        match qtype {
            rtype::SOA | rtype::ANY => return QueryTarget::Soa.into(),
            rtype::NS => return QueryTarget::Ns.into(),
            _ => {}
        }
    }
    if name.label(name.label_count().saturating_sub(1)) == b"arpa" {
        return QueryTarget::Reverse(parse_reverse(name)).into();
    }
    let Some(domain_match) = config.match_domain(name) else { return QueryTarget::ExternalName.into() };
    match qtype {
        rtype::SOA if !is_rfc_mode || domain_match.labels_before == 0 => QueryTarget::Soa.into(),
        rtype::ANY if is_rfc_mode && domain_match.labels_before == 0 => QueryTarget::Soa.into(),
        rtype::NS if !is_rfc_mode || domain_match.labels_before == 0 => QueryTarget::Ns.into(),
        rtype::AXFR => QueryTarget::ZoneTransfer.into(),
        _ => match parse_below_domain(name, domain_match.labels_before, qtype, config) {
            invalid @ ParsedName { target: QueryTarget::NoMatch(_), .. } => {
                stable_readings(name, config).next().unwrap_or(invalid)
            }
            parsed => parsed,
        },
    }
}

/// Parses a name again whose datacenter is `instance`, where there is no such datacenter: `query.instance.consul` then has
/// the stable names of the service `query`.
pub fn parse_without_instance_datacenter<'q>(name: &'q QName, config: &AnswerConfig) -> Option<ParsedName<'q>> {
    stable_readings(name, config).last()
}

/// The name as a stable one, for each label `instance` that at most a datacenter follows.
fn stable_readings<'q>(name: &'q QName, config: &AnswerConfig) -> impl Iterator<Item = ParsedName<'q>> {
    let labels = config.match_domain(name).filter(|_| config.policy.is_rfc_mode()).map_or(0, |it| it.labels_before);
    let keywords = (0..labels).filter(|at| NameKeyword::of(name.label(*at)) == Some(NameKeyword::Instance));
    keywords.filter_map(move |at| {
        let target = match catalog_name(name, name.span(0, at)) {
            Some("") => QueryTarget::EmptyNonTerminal,
            Some(before) => QueryTarget::Stable(StableName::new(before)),
            None => by_tags(None, TagFilter::Any),
        };
        let scope = DatacenterScope::of(name, at + 1, labels, config);
        (scope != DatacenterScope::Invalid).then(|| scope.with(target))
    })
}

/// Whether `name` exists because of names below it: a zone apex of ours, or reverse names. This holds whatever
/// recursors answer.
pub fn has_own_names_below(name: &QName, config: &AnswerConfig) -> bool {
    let is_address_prefix = || {
        name.label(name.label_count().saturating_sub(1)) == b"arpa"
            && parse_reverse(name) == ReverseTarget::AddressPrefix
    };
    config.has_zone_at_or_below(name.wire()) || is_address_prefix()
}

/// Parses a name under one of the domains, which has `labels` labels before it.
fn parse_below_domain<'q>(name: &'q QName, labels: usize, qtype: u16, config: &AnswerConfig) -> ParsedName<'q> {
    let is_rfc_mode = config.policy.is_rfc_mode();
    let scope_from = |first: usize| DatacenterScope::of(name, first, labels, config);
    for at in (0..labels).rev() {
        let label = name.label(at);
        match NameKeyword::of(label) {
            Some(NameKeyword::Service) => {
                let (port, next) = port(name, at + 1, labels, is_rfc_mode);
                let target = match (parse_service(name, at, is_rfc_mode), port) {
                    (QueryTarget::Service { name, filter }, Some(port)) => {
                        // No port has a name that cannot be in the catalog: the filter then matches nothing.
                        let filter = InstanceFilter { port_name: Some(port.unwrap_or_default()), ..filter };
                        QueryTarget::Service { name, filter }
                    }
                    (target, _) => target,
                };
                return scope_from(next).with(target);
            }
            Some(NameKeyword::Node) => return scope_from(at + 1).with(parse_node(name, at, is_rfc_mode)),
            // An address is the same in every datacenter.
            Some(NameKeyword::Addr) if is_rfc_mode && scope_from(at + 1) == DatacenterScope::Invalid => {
                return QueryTarget::NoMatch(NoMatchReason::LabelsAfterKeyword).into();
            }
            Some(NameKeyword::Addr) => return parse_addr(name, at, is_rfc_mode).into(),
            Some(NameKeyword::Query) => return scope_from(at + 1).with(parse_prepared_query(name, at, is_rfc_mode)),
            // It has names below it, also as a datacenter.
            Some(NameKeyword::Instance) if is_rfc_mode && labels == 1 => return QueryTarget::EmptyNonTerminal.into(),
            Some(NameKeyword::Instance) => {}
            // Keywords of Consul's service mesh, which Usher does not have.
            None if matches!(label, b"connect" | b"ingress") => {
                return QueryTarget::NoMatch(NoMatchReason::ServiceMesh).into();
            }
            None if label.starts_with(b"_") && (is_rfc_mode || qtype == rtype::SRV) => {
                return scope_from(at + 1).with(parse_service(name, at + 1, is_rfc_mode));
            }
            None => {}
        }
    }
    if !is_rfc_mode {
        return QueryTarget::NoMatch(NoMatchReason::NoKeyword).into();
    }
    if labels == 1 && name.label(0) == b"ns" {
        return QueryTarget::NsHost.into();
    }
    // A datacenter has names below it, and so have `port` and `<name>.port`.
    let after_port = (0..labels.min(2)).find(|at| name.label(*at) == PORT).map(|at| scope_from(at + 1));
    match after_port.into_iter().chain([scope_from(0)]).find(|scope| *scope != DatacenterScope::Invalid) {
        Some(scope) => scope.with(QueryTarget::EmptyNonTerminal),
        None => QueryTarget::NoMatch(NoMatchReason::NoKeyword).into(),
    }
}

/// The port's name from `<name>.port` after `service`, and the index of the label after it. Consul has this since 1.22.
fn port(name: &QName, from: usize, to: usize, is_rfc_mode: bool) -> (Option<Option<&str>>, usize) {
    if is_rfc_mode && from + 1 < to && name.label(from + 1) == PORT {
        return (Some(catalog_name(name, name.label(from))), from + 2);
    }
    (None, from)
}

/// The datacenter that the labels after the keyword name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DatacenterScope<'q> {
    Local,
    Remote(&'q [u8]),
    Invalid,
}

/// Follows the name of a port.
const PORT: &[u8] = b"port";
/// May follow the name of a datacenter.
const DC: &[u8] = b"dc";

impl<'q> DatacenterScope<'q> {
    fn of(name: &'q QName, from: usize, to: usize, config: &AnswerConfig) -> Self {
        let label_count = to.saturating_sub(from);
        let is_long = label_count == 2 && config.policy.is_rfc_mode() && name.label(from + 1) == DC;
        match if is_long { 1 } else { label_count } {
            0 => Self::Local,
            1 if name.label(from).eq_ignore_ascii_case(config.policy.datacenter.as_bytes()) => Self::Local,
            1 => Self::Remote(name.label(from)),
            _ => Self::Invalid,
        }
    }

    /// A target in this datacenter.
    fn with(self, target: QueryTarget<'q>) -> ParsedName<'q> {
        match (self, target) {
            (Self::Invalid, _) => QueryTarget::NoMatch(NoMatchReason::LabelsAfterKeyword).into(),
            (Self::Local, _) | (_, QueryTarget::NoMatch(_)) => target.into(),
            (Self::Remote(datacenter), _) => ParsedName { datacenter: Some(datacenter), target },
        }
    }
}

/// The target of a keyword without a name before it.
fn bare_keyword<'q>(is_rfc_mode: bool) -> QueryTarget<'q> {
    if is_rfc_mode { QueryTarget::EmptyNonTerminal } else { QueryTarget::NoMatch(NoMatchReason::NoKeyword) }
}

fn parse_service(name: &QName, parts: usize, is_rfc_mode: bool) -> QueryTarget<'_> {
    if parts == 0 {
        return bare_keyword(is_rfc_mode);
    }
    if let (2, [b'_', service @ ..], [b'_', tag @ ..]) = (parts, name.label(0), name.label(1))
        && !(is_rfc_mode && is_dns_sd(service, tag))
    {
        return service_by_tag(name, service, tag_of_protocol(tag));
    }
    if is_rfc_mode {
        if let Some(target) = parse_service_type(name, parts) {
            return target;
        }
        if let Some(at) = (0..parts - 1).rfind(|at| name.label(*at) == AND) {
            return match (catalog_name(name, name.span(at + 1, parts)), catalog_name(name, name.span(0, at))) {
                (_, Some("")) => QueryTarget::EmptyNonTerminal,
                (service, Some(tags)) => by_tags(service, TagFilter::All(tags)),
                (_, None) => by_tags(None, TagFilter::Any),
            };
        }
    }
    service_by_tag(name, name.label(parts - 1), name.span(0, parts - 1))
}

/// The tag of the second label in the RFC 2782 form.
fn tag_of_protocol(tag: &[u8]) -> &[u8] {
    if tag == b"tcp" { b"" } else { tag }
}

/// Whether `_<service>._<tag>` is `_dns-sd._udp`, where clients start to browse (RFC 6763).
fn is_dns_sd(service: &[u8], tag: &[u8]) -> bool {
    service == b"dns-sd" && tag == b"udp"
}

/// Parses the first `parts` labels, if they end in `_<service>._<tag>`: that name, and those of DNS-SD below it. The service
/// may have dots.
fn parse_service_type(name: &QName, parts: usize) -> Option<QueryTarget<'_>> {
    let tag = name.label(parts - 1).strip_prefix(b"_")?;
    let at = (0..parts - 1).rfind(|at| name.label(*at).starts_with(b"_"))?;
    let service = name.span(at, parts - 1).strip_prefix(b"_")?;
    let first = name.label(0);
    if is_dns_sd(service, tag) {
        return Some(match (at, first) {
            (0, _) => QueryTarget::EmptyNonTerminal,
            (1, b"_services") => QueryTarget::ServiceTypes,
            (1, b"b" | b"db" | b"lb") => QueryTarget::BrowsingDomain,
            _ => QueryTarget::NoMatch(NoMatchReason::UnknownBrowsingName),
        });
    }
    match at {
        0 => Some(service_by_tag(name, service, tag_of_protocol(tag))),
        1 if first == SUB => Some(QueryTarget::EmptyNonTerminal),
        1 => {
            // The instance's label may be any text. Only the other labels are checked for being names.
            let service =
                str::from_utf8(service).ok().filter(|_| (at..parts - 1).all(|at| has_no_escapes(name.label(at))));
            let tags = match tag_of_protocol(tag) {
                b"" => TagFilter::Any,
                tag => TagFilter::One(catalog_label(tag)?),
            };
            let filter = InstanceFilter { label: Some(first), ..InstanceFilter::by_tags(tags) };
            Some(QueryTarget::Service { name: service, filter })
        }
        2 if name.label(1) == SUB && tag == b"tcp" => Some(service_by_tag(name, service, first.trim_prefix(b"_"))),
        _ => None,
    }
}

fn by_tags<'q>(name: Option<&'q str>, tags: TagFilter<'q>) -> QueryTarget<'q> {
    QueryTarget::Service { name, filter: InstanceFilter::by_tags(tags) }
}

fn service_by_tag<'q>(name: &'q QName, service: &'q [u8], tag: &'q [u8]) -> QueryTarget<'q> {
    match (catalog_name(name, service), catalog_name(name, tag)) {
        (service, Some("")) => by_tags(service, TagFilter::Any),
        (service, Some(tag)) => by_tags(service, TagFilter::One(tag)),
        (_, None) => by_tags(None, TagFilter::Any),
    }
}

fn parse_node(name: &QName, parts: usize, is_rfc_mode: bool) -> QueryTarget<'_> {
    if parts == 0 {
        return bare_keyword(is_rfc_mode);
    }
    QueryTarget::Node { name: catalog_name(name, name.span(0, parts)) }
}

fn parse_prepared_query(name: &QName, parts: usize, is_rfc_mode: bool) -> QueryTarget<'_> {
    if parts == 0 {
        return bare_keyword(is_rfc_mode);
    }
    // Consul has this since 1.14. The protocol label is ignored.
    if is_rfc_mode
        && parts >= 2
        && name.label(parts - 1).starts_with(b"_")
        && let [b'_', query @ ..] = name.span(0, parts - 1)
    {
        return QueryTarget::PreparedQuery { name: catalog_name(name, query) };
    }
    QueryTarget::PreparedQuery { name: catalog_name(name, name.span(0, parts)) }
}

fn parse_addr<'q>(name: &QName, parts: usize, is_rfc_mode: bool) -> QueryTarget<'q> {
    let digits = name.label(0);
    if is_rfc_mode && parts == 0 {
        return QueryTarget::EmptyNonTerminal;
    }
    if parts != 1 {
        return QueryTarget::NoMatch(NoMatchReason::InvalidAddress);
    }
    let one = |address: Option<IpAddr>| {
        address.map_or(QueryTarget::NoMatch(NoMatchReason::InvalidAddress), |one| QueryTarget::Addr(one, None))
    };
    // Compares halved lengths, as Consul does: one digit too many then fails in the decoding.
    match digits.len() / 2 {
        4 => one(hex::<4>(digits).map(|bytes| Ipv4Addr::from(bytes).into())),
        16 => one(hex::<16>(digits).map(|bytes| Ipv6Addr::from(bytes).into())),
        _ if !is_rfc_mode => QueryTarget::EmptyAnswer,
        _ => parse_address_pair(digits).unwrap_or(QueryTarget::NoMatch(NoMatchReason::InvalidAddress)),
    }
}

/// `<hex of IPv4>-<hex of IPv6>`: an instance with both addresses.
fn parse_address_pair<'q>(digits: &[u8]) -> Option<QueryTarget<'q>> {
    let (v4, v6) = digits.split_at_checked(8)?;
    let v4 = Ipv4Addr::from(hex::<4>(v4)?);
    let v6 = Ipv6Addr::from(hex::<16>(v6.strip_prefix(b"-")?)?);
    Some(QueryTarget::Addr(v4.into(), Some(v6.into())))
}

/// The labels `part` of `name` as text; `None` if the name has bytes that no catalog name has ([`QName::has_escapes`]).
fn catalog_name<'q>(name: &QName, part: &'q [u8]) -> Option<&'q str> {
    if name.has_escapes() {
        return None;
    }
    str::from_utf8(part).ok()
}

/// One label as text, whatever the other labels contain.
fn catalog_label(label: &[u8]) -> Option<&str> {
    str::from_utf8(label).ok().filter(|_| has_no_escapes(label))
}

/// The address of a name under `in-addr.arpa` or `ip6.arpa`. Only the canonical spelling of an address is accepted.
fn parse_reverse(name: &QName) -> ReverseTarget {
    let Some(before) = name.label_count().checked_sub(2) else { return ReverseTarget::Other };
    let found = match name.label(before) {
        b"in-addr" if before < 4 => {
            (0..before).all(|at| decimal(name.label(at)).is_some()).then_some(ReverseTarget::AddressPrefix)
        }
        b"in-addr" if before == 4 => v4(name).map(|address| ReverseTarget::Address(address.into())),
        b"ip6" if before < 32 => {
            (0..before).all(|at| nibble(name.label(at)).is_some()).then_some(ReverseTarget::AddressPrefix)
        }
        b"ip6" if before == 32 => v6(name).map(|address| ReverseTarget::Address(address.into())),
        b"in-addr" | b"ip6" => None,
        _ => Some(ReverseTarget::Other),
    };
    found.unwrap_or(ReverseTarget::Invalid)
}

fn v4(name: &QName) -> Option<Ipv4Addr> {
    let mut octets = [0; 4];
    for (at, octet) in octets.iter_mut().rev().enumerate() {
        *octet = decimal(name.label(at))?;
    }
    Some(octets.into())
}

fn v6(name: &QName) -> Option<Ipv6Addr> {
    let mut octets = [0_u8; 16];
    for (at, octet) in octets.iter_mut().rev().enumerate() {
        *octet = nibble(name.label(at * 2 + 1))? << 4 | nibble(name.label(at * 2))?;
    }
    Some(octets.into())
}

fn decimal(label: &[u8]) -> Option<u8> {
    let leading_zero = label.len() > 1 && label.first() == Some(&b'0');
    if leading_zero || !label.iter().all(u8::is_ascii_digit) {
        return None;
    }
    str::from_utf8(label).ok()?.parse().ok()
}

fn nibble(label: &[u8]) -> Option<u8> {
    match label {
        [digit] => digit_value(*digit),
        _ => None,
    }
}

fn hex<const N: usize>(digits: &[u8]) -> Option<[u8; N]> {
    if digits.len() != N * 2 {
        return None;
    }
    let mut bytes = [0; N];
    for (byte, [high, low]) in bytes.iter_mut().zip(digits.as_chunks().0) {
        *byte = digit_value(*high)? << 4 | digit_value(*low)?;
    }
    Some(bytes)
}

fn digit_value(digit: u8) -> Option<u8> {
    u8::try_from(char::from(digit).to_digit(16)?).ok()
}

#[cfg(test)]
mod tests;
