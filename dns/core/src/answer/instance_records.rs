//! The records of a service's instances: addresses, SRV and TXT records, in the order in which they are drawn,
//! without duplicates.

use std::{net::IpAddr, ops::Deref};

use usher_catalog::ServiceInstance;
use usher_invariant::DebugUnwrap as _;

use super::{
    InstancePicker,
    chase::{self, ChaseResult},
    context::AnswerContext,
    node_host_name::{NodeHostName, name_form},
    record_query::{MAX_CHASES, RecordQuery, matches_qtype},
    rendered::{AddressFamily, RenderedAddress, SRV_KEY, SrvRank, low_word, node_ip, record_key},
    rendered_service::{RenderedInstance, RenderedService},
    response::{Answer, DeadHost},
    selection::{InstanceSelection, SelectedInstance},
    service_type,
};
use crate::wire::{
    name::{RecordBytes, RecordName},
    rcode,
    record::{RecordData, ResourceRecord, Srv},
    rtype,
};

/// Maximum number of host names followed for one answer. Further SRV targets are sent without addresses.
pub(super) const MAX_CHASED: usize = 32;

/// Upper bound for the additional records in a message: each takes at least 13 bytes.
const MAX_ADDITIONAL: usize = 65_535 / 13;

/// An instance as it is returned.
#[derive(Clone, Copy)]
pub(super) struct DrawnInstance<'a> {
    pub(super) rendered: RenderedInstance<'a>,
    rank: SrvRank,
}

impl<'a> Deref for DrawnInstance<'a> {
    type Target = RenderedInstance<'a>;

    fn deref(&self) -> &RenderedInstance<'a> {
        &self.rendered
    }
}

/// A query for one service, whose draw has started.
pub(super) struct ServiceLookup<'a, 'v> {
    pub(super) rendered_service: &'a RenderedService,
    pub(super) selection: &'v InstanceSelection,
    /// The number of instances that can be drawn.
    pub(super) drawable: usize,
    pub(super) ttl: u32,
    /// Maximum number of answers, by a traffic rule or a prepared query.
    pub(super) records_max: usize,
    /// Whether critical instances may be selected.
    pub(super) may_be_critical: bool,
    pub(super) port_name: Option<&'v str>,
    pub(super) query: &'v RecordQuery<'a>,
    pub(super) context: &'v AnswerContext<'a>,
}

impl<'a> ServiceLookup<'a, '_> {
    /// Whether records of this kind may occur more than once.
    fn may_repeat(&self, kind: usize) -> bool {
        self.may_be_critical || self.rendered_service.may_have_duplicates(kind)
    }

    /// Whether the instances make an answer of [`ShuffledInstances`](super::ShuffledInstances).
    pub(super) fn has_independent_records(&self) -> bool {
        let limit = self.context.config.policy.a_record_limit;
        let kind = match self.query.qtype {
            rtype::A | rtype::AAAA if limit == 0 || self.drawable <= limit => {
                AddressFamily::of(self.query.qtype) as usize
            }
            rtype::SRV => SRV_KEY,
            _ => return false,
        };
        self.selection.is_uniform() && self.rendered_service.has_only_ips && !self.may_repeat(kind)
    }

    /// Whether the limit on answers is reached.
    fn has_enough(&self, out: &Answer<'a>) -> bool {
        out.answers.len() >= self.records_max
    }

    /// The instance at position `at` of the answer.
    #[inline]
    pub(super) fn pick(&self, at: usize, picker: &mut InstancePicker) -> Option<DrawnInstance<'a>> {
        let SelectedInstance { location, rank } = if self.context.is_for_client {
            picker.draw.get(at, self.selection, &mut picker.rng)?
        } else {
            picker.draw.get_in_fixed_order(at, self.selection, self.rendered_service)?
        };
        Some(DrawnInstance { rendered: self.rendered_service.get(location)?, rank })
    }

    /// Adds the alias for a type of which the name has no records, if it is an alias for address queries.
    pub(super) fn add_alias_only(&self, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        if self.may_be_critical || !self.rendered_service.has_only_ips {
            self.add_addresses(picker, out);
        }
    }

    pub(super) fn add_addresses(&self, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        let family = AddressFamily::of(self.query.qtype);
        let repeats = !self.rendered_service.has_only_ips || self.may_repeat(family as usize);
        let limit = self.context.config.policy.a_record_limit;
        let mut alias = None;
        let mut has_address = self.selection.rules.has_other_family;
        if repeats {
            picker.seen.clear();
        }
        let limits = [self.records_max, limit].into_iter().filter(|limit| *limit > 0);
        let wanted = limits.fold(self.drawable.min(self.query.answers_max), usize::min);
        if wanted >= self.rendered_service.len / 2 {
            self.rendered_service.preload_addresses(family);
        }
        let is_rfc_mode = self.context.config.policy.is_rfc_mode();
        let mut first_priority = None;
        // Whether a host name is drawn first, and all further instances have registered names, too.
        let mut is_turn_of_alias = false;
        // Omitted instances use up the limit of answers, which thus bounds the work.
        let mut omitted = 0;
        for at in 0.. {
            let Some(DrawnInstance { rendered, rank }) = self.pick(at, picker) else { break };
            // Selections for other types have all priorities.
            if is_rfc_mode && *first_priority.get_or_insert(rank.priority) != rank.priority {
                break;
            }
            let (address, key) = match rendered.address(family) {
                RenderedAddress::Node(address) | RenderedAddress::Other(address) => {
                    (address, rendered.record_keys.get(family as usize).copied().debug_unwrap())
                }
                RenderedAddress::Invalid => continue,
                RenderedAddress::HostName(host) => {
                    let host = rendered.rendering.bytes(host);
                    let at_own_name = self.address_at_own_name(host, rendered, family);
                    let Some(address) = at_own_name.or_else(|| self.loopback_of_named_node(rendered)) else {
                        is_turn_of_alias |= at == 0;
                        let drawn = DrawnInstance { rendered, rank };
                        if alias.is_none_or(|(_, chosen)| self.is_better_alias(drawn, chosen)) {
                            alias = Some((host, drawn));
                        }
                        continue;
                    };
                    (address, record_key(address))
                }
            };
            has_address = true;
            is_turn_of_alias = is_turn_of_alias && name_form(&rendered.instance).is_some();
            if !matches_qtype(address, self.query.qtype, self.context.config) {
                continue;
            }
            if repeats && picker.seen.contains(&key) {
                continue;
            }
            if out.answers.len() + omitted >= self.query.answers_max {
                out.is_incomplete = true;
                break;
            }
            if self.query.is_sample && !out.answers.is_empty() && !picker.draw.keeps(rank.weight, &mut picker.rng) {
                omitted += 1;
                continue;
            }
            if repeats {
                picker.seen.insert(key);
            }
            out.answers.push(ResourceRecord {
                owner: self.query.owner,
                ttl: self.ttl,
                data: RecordData::address(address),
            });
            if (limit > 0 && out.answers.len() >= limit) || self.has_enough(out) {
                break;
            }
        }
        match alias.map(|(host, _)| host) {
            Some(host) if is_turn_of_alias && is_rfc_mode && self.context.is_for_client && !out.answers.is_empty() => {
                self.replace_addresses(host, picker, out);
            }
            // A name with an address of either family cannot be an alias for the other (RFC 2181 10.1).
            Some(_) if has_address && is_rfc_mode => {}
            Some(_) if self.query.answers_max == 0 => out.is_incomplete = true,
            Some(host) if out.answers.is_empty() && !out.is_incomplete => self.add_alias(host, picker, out),
            _ => {}
        }
    }

    /// A client gets the host name that is drawn first. A zone has one for all clients, by health, share and weight.
    fn is_better_alias(&self, drawn: DrawnInstance<'_>, chosen: DrawnInstance<'_>) -> bool {
        let merit = |instance: DrawnInstance<'_>| {
            let group = self.selection.group_of(instance.rendered)?;
            Some((group.is_healthy, self.selection.rules.traffic_share(&group), instance.rank.weight))
        };
        !self.context.is_for_client && merit(drawn) > merit(chosen)
    }

    /// Answers with the addresses of a host name instead, if it has any. Instances at the names of their nodes thus share the
    /// traffic with those at other names.
    fn replace_addresses(&self, host: &'a [u8], picker: &mut InstancePicker, out: &mut Answer<'a>) {
        let chased = chase::chase(host, self.query, self.context, picker, out);
        if chased.has_address {
            out.answers.clear();
            out.is_incomplete = false;
            self.add_addresses_of_host(host, &chased, picker, out);
        }
    }

    /// Adds one CNAME record and the records of its target. Used only if no instance has an address.
    fn add_alias(&self, host: &'a [u8], picker: &mut InstancePicker, out: &mut Answer<'a>) {
        let is_rfc_mode = self.context.config.policy.is_rfc_mode();
        // Names like `_web._tcp` are for SRV records. An alias there would hide them from resolvers that ask for an
        // address first, to keep the type private (RFC 9156), and then follow it.
        let is_srv_name = is_rfc_mode && service_type::is_type(self.query.owner_wire);
        if is_srv_name && !chase::is_own_host(host, self.context.config) {
            return;
        }
        let chased = chase::chase(host, self.query, self.context, picker, out);
        if chased.rcode != rcode::NOERROR {
            self.note_dead_host(host, chased.rcode, out);
            self.find_further_dead_hosts(picker, out);
        }
        let may_replace = is_rfc_mode && (chased.is_own_name || self.query.replaces_aliases);
        if may_replace && self.add_addresses_of_host(host, &chased, picker, out) {
            return;
        }
        if is_srv_name {
            return;
        }
        // A client that follows aliases itself gets only the alias, and finds out what its target has.
        let is_followed = chased.is_own_name || !self.query.replaces_aliases;
        let chased = if is_followed { chased } else { ChaseResult::default() };
        let data = RecordData::Cname(RecordName::lent(host, &[]));
        let ttl = chase::alias_ttl(self.ttl, self.context);
        out.answers.push(ResourceRecord { owner: self.query.owner, ttl, data });
        let rcode = chased.rcode;
        out.answers.extend(self.chased_records(chased));
        // The alias itself is the complete answer to a CNAME query.
        if is_rfc_mode && rcode != rcode::NOERROR && self.query.qtype != rtype::CNAME {
            out.set_final_rcode(rcode);
        }
    }

    /// Looks up the host names of the next instances, so that many dead ones take few selections. It does so only for the
    /// client's own name, because the costs of aliases multiply.
    fn find_further_dead_hosts(&self, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        if self.query.chases_left < MAX_CHASES || !self.context.config.policy.is_rfc_mode() {
            return;
        }
        for at in 1..MAX_CHASED {
            let Some(drawn) = self.pick(at, picker) else { break };
            let RenderedAddress::HostName(host) = drawn.address(AddressFamily::Any) else { continue };
            if self.loopback_of_named_node(drawn.rendered).is_some() {
                continue;
            }
            let host = drawn.rendered.rendering.bytes(host);
            match chase::chase(host, self.query, self.context, picker, out).rcode {
                rcode::NOERROR => {}
                rcode => self.note_dead_host(host, rcode, out),
            }
        }
    }

    /// Notes a host name whose lookup has ended with this error, so that other instances are selected. Consul mode keeps it.
    fn note_dead_host(&self, host: &'a [u8], rcode: u8, out: &mut Answer<'a>) {
        let service_version = self.rendered_service.version;
        let is_known = out.dead_hosts.iter().any(|dead| dead.service_version == service_version && dead.host == host);
        if !is_known && self.context.config.policy.is_rfc_mode() {
            out.dead_hosts.push(DeadHost { service_version, host, is_denied: rcode == rcode::NXDOMAIN });
        }
    }

    /// Returns the addresses of a host name as the service's, if it has any of either family. The service's name has
    /// SRV and TXT records, so it cannot have a CNAME record (RFC 1034 3.6.2).
    fn add_addresses_of_host(
        &self,
        host: &'a [u8],
        chased: &ChaseResult<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) -> bool {
        if !chase::has_address(host, chased, self.query, self.context, picker, out) {
            return false;
        }
        let ttl = self.ttl_of_chased(chased);
        let addresses =
            chased.records.iter().filter(|record| matches!(record.data, RecordData::A(_) | RecordData::Aaaa(_)));
        // Only the addresses of our own names are in a random order, of which a part is a fair sample.
        let addresses = addresses.take(if chased.is_own_name { self.records_max } else { usize::MAX });
        out.answers.extend(addresses.map(|record| ResourceRecord { owner: self.query.owner, ttl, ..*record }));
        // SERVFAIL for one family does not prove that it has no address.
        if chased.rcode == rcode::SERVFAIL {
            out.set_final_rcode(chased.rcode);
        }
        true
    }

    /// Adds one TXT record for each instance, with its metadata (RFC 6763 section 6).
    pub(super) fn add_txt(&self, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        picker.seen.clear();
        for at in 0.. {
            let Some(rendered) = self.pick(at, picker).filter(|_| !self.has_enough(out)) else { break };
            let text = self.context.visible_txt(rendered.rendering, self.rendered_service.is_mongodb);
            if text.is_empty() || !picker.seen.insert(record_key(text)) {
                continue;
            }
            if out.answers.len() >= self.query.answers_max {
                out.is_incomplete = true;
                break;
            }
            let data = RecordData::Txt(RecordBytes::Borrowed(text));
            out.answers.push(ResourceRecord { owner: self.query.owner, ttl: self.ttl, data });
        }
    }

    pub(super) fn add_srv(&self, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        let repeats = self.may_repeat(SRV_KEY);
        if repeats {
            picker.seen.clear();
        }
        for at in 0.. {
            let Some(rendered) = self.pick(at, picker).filter(|_| !self.has_enough(out)) else { break };
            if repeats && !picker.seen.insert(self.srv_key(*rendered)) {
                continue;
            }
            if out.answers.len() >= self.query.answers_max {
                out.is_incomplete = true;
                break;
            }
            self.add_srv_with_metadata(rendered, picker, out);
            out.additional_ends.resize(out.answers.len(), out.additional.len());
        }
    }

    /// Identifies the target and the port of an instance's SRV record.
    pub(super) fn srv_key(&self, rendered: RenderedInstance<'_>) -> u64 {
        match rendered.address(AddressFamily::Any) {
            // The node takes the place of the query's own name.
            RenderedAddress::HostName(host) if rendered.rendering.bytes(host) == self.query.owner_wire => {
                record_key((&rendered.instance.node.name, rendered.port))
            }
            _ => rendered.record_keys[SRV_KEY],
        }
    }

    /// Adds an SRV record, the addresses of its target, and the metadata of its node.
    fn add_srv_with_metadata(&self, rendered: DrawnInstance<'a>, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        if self.add_srv_and_addresses(rendered, picker, out) {
            self.add_node_txt(*rendered, out);
        }
    }

    /// Adds an SRV record and the addresses of its target. Instances without a valid target are left out. In RFC mode
    /// the target has one address of each family, if the instance has both. Returns whether the node's metadata is to
    /// be added.
    pub(super) fn add_srv_and_addresses(
        &self,
        rendered: DrawnInstance<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) -> bool {
        let dc_domain = self.query.domain.datacenter_domain();
        let is_rfc_mode = self.context.config.policy.is_rfc_mode();
        match rendered.address(AddressFamily::Any) {
            RenderedAddress::Node(address) | RenderedAddress::Other(address) => {
                let rfc_target = rendered
                    .rendering
                    .rfc_target()
                    .filter(|_| is_rfc_mode)
                    .and_then(|head| RecordName::joined(head, dc_domain));
                let host_target = rendered.rendering.host_target().map(|host| RecordName::lent(host, &[]));
                if let Some(target) = host_target.or(rfc_target) {
                    self.add_srv_with(rendered, target, with_other(address, rendered.ip_addresses()), out);
                } else {
                    let srv_target =
                        rendered.rendering.srv_target().and_then(|head| RecordName::joined(head, dc_domain));
                    let Some(target) = srv_target else { return false };
                    self.add_srv_with(rendered, target, [Some(address), None], out);
                }
            }
            RenderedAddress::HostName(host) => {
                let host = rendered.rendering.bytes(host);
                if let Some(address) = self.address_at_own_name(host, *rendered, AddressFamily::Any) {
                    let node = rendered.rendering.node_name().and_then(|head| RecordName::joined(head, dc_domain));
                    let Some(node) = node else { return false };
                    let node_addresses = rendered.instance.node.ip_addresses().iter().filter(|_| is_rfc_mode);
                    self.add_srv_with(rendered, node, with_other(address, node_addresses), out);
                    return false;
                }
                let loopback = self.loopback_of_named_node(*rendered);
                self.add_srv_with(rendered, RecordName::lent(host, &[]), [loopback, None], out);
                if loopback.is_none() && out.chased_names < MAX_CHASED {
                    out.chased_names += 1;
                    let chased = chase::chase(host, self.query, self.context, picker, out);
                    // After a mere failure the client's own resolver may find the target.
                    if chased.rcode == rcode::NXDOMAIN {
                        self.note_dead_host(host, chased.rcode, out);
                    }
                    out.additional.extend(self.chased_records(chased));
                }
            }
            RenderedAddress::Invalid => return false,
        }
        true
    }

    /// Adds an SRV record and the given addresses of its target.
    fn add_srv_with(
        &self,
        rendered: DrawnInstance<'_>,
        target: RecordName<'a>,
        addresses: [Option<IpAddr>; 2],
        out: &mut Answer<'a>,
    ) {
        out.answers.push(self.srv(rendered, target));
        let record = |address| ResourceRecord { owner: target, ttl: self.ttl, data: RecordData::address(address) };
        out.additional.extend(addresses.into_iter().flatten().map(record));
    }

    fn srv(&self, rendered: DrawnInstance<'_>, target: RecordName<'a>) -> ResourceRecord<'a> {
        let named_port = self.port_name.and_then(|port| rendered.instance.service.port_named(port));
        let port = named_port.map_or(rendered.port, low_word);
        let srv = Srv { priority: rendered.rank.priority, weight: rendered.rank.weight, port, target };
        ResourceRecord { owner: self.query.owner, ttl: self.ttl, data: RecordData::Srv(srv) }
    }

    fn add_node_txt(&self, rendered: RenderedInstance<'a>, out: &mut Answer<'a>) {
        if !self.context.config.policy.node_meta_txt {
            return;
        }
        let owner = rendered
            .rendering
            .node_name()
            .and_then(|head| RecordName::joined(head, self.query.domain.datacenter_domain()));
        let Some(owner) = owner else { return };
        for data in rendered.rendering.node_txt().take(MAX_ADDITIONAL.saturating_sub(out.additional.len())) {
            out.additional.push(ResourceRecord {
                owner,
                ttl: self.ttl,
                data: RecordData::Txt(RecordBytes::Borrowed(data)),
            });
        }
    }

    /// The node's address, if the instance's address is the query's own name.
    fn address_at_own_name(
        &self,
        host: &[u8],
        rendered: RenderedInstance<'_>,
        family: AddressFamily,
    ) -> Option<IpAddr> {
        if host != self.query.owner_wire {
            return None;
        }
        node_ip(&rendered.instance.node, family)
    }

    fn loopback_of_named_node(&self, rendered: RenderedInstance<'_>) -> Option<IpAddr> {
        loopback_at_node_name(&rendered.instance, self.query, self.context)
    }

    /// The records that a name leads to, with this service's TTL. In Consul mode clients without EDNS get only a few.
    fn chased_records(&self, chased: ChaseResult<'a>) -> impl Iterator<Item = ResourceRecord<'a>> + use<'a> {
        let ttl = self.ttl_of_chased(&chased);
        let alias_ttl = chase::alias_ttl(ttl, self.context);
        let max = if self.query.has_edns || self.context.config.policy.is_rfc_mode() {
            usize::MAX
        } else {
            chase::MAX_CHASED_RECORDS
        };
        let records = chased.records.into_iter().filter_map(move |record| match record.data {
            RecordData::A(_) | RecordData::Aaaa(_) => Some(ResourceRecord { ttl, ..record }),
            RecordData::Cname(_) => Some(ResourceRecord { ttl: alias_ttl, ..record }),
            _ => None,
        });
        records.take(max)
    }

    /// The TTL of records that a name leads to: this service's; in RFC mode no longer than that of the external
    /// records.
    fn ttl_of_chased(&self, chased: &ChaseResult<'a>) -> u32 {
        let max = chased.external_ttl.filter(|_| self.context.config.policy.is_rfc_mode());
        max.map_or(self.ttl, |max| max.min(self.ttl))
    }
}

/// An address, and the first one of the other family.
fn with_other(address: IpAddr, mut addresses: impl Iterator<Item = IpAddr>) -> [Option<IpAddr>; 2] {
    [Some(address), addresses.find(|other| other.is_ipv4() != address.is_ipv4())]
}

/// The loopback address of an instance at the name of its node, for a client on this host. Any other address is in its
/// rendering.
pub(super) fn loopback_at_node_name(
    instance: &ServiceInstance,
    query: &RecordQuery<'_>,
    context: &AnswerContext<'_>,
) -> Option<IpAddr> {
    let name = NodeHostName::of(instance, context.address_style())?;
    if query.is_from_this_host() { name.addresses.iter().next() } else { None }
}
