//! Answers for services: the instances as address or SRV records, in random order and without duplicates.

use std::fmt;

use usher_catalog::{ServiceEntry, ServiceInstance, SubscriptionKey, prepared_query::QueryFailover};
use usher_model::discoverability::is_usable_address;

use super::{
    InstancePicker,
    context::AnswerContext,
    ede::info_code,
    fail_open,
    instance_order::order_instances,
    instance_records::ServiceLookup,
    metadata::has_metadata_at_names,
    metadata_records::PortPrefix,
    negative::{answer_nodata, answer_nxdomain},
    record_query::RecordQuery,
    rendered::instance_address,
    rendered_service::{RenderedInstance, RenderedService, VisibleInstances},
    response::{Answer, DatacenterChoice, ShuffledInstances, TruncationStyle},
    service_type,
};
use crate::{
    policy::{DnsPolicy, TcPolicy},
    query_target::{InstanceFilter, TagFilter},
    wire::{rcode, rtype},
};

/// Maximum TTL in seconds of a service with a draining instance.
const DRAINING_TTL: u32 = 1;

/// How instances are returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NamingStyle<'q> {
    Addresses,
    InstanceNames,
    /// As the one instance that the query names.
    OneInstance,
    /// By their metadata records at a port prefix.
    AtPrefix(PortPrefix<'q>),
}

/// Answers with the instances of `name` that `filter` selects.
pub(super) fn answer<'a>(
    name: &str,
    filter: InstanceFilter<'_>,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    if !context.read_scope.is_decided(out) {
        return;
    }
    if !context.catalog.is_service_loaded(name) {
        return out.need_subscription(SubscriptionKey::Service(name.to_owned()));
    }
    let Some(entry) = context.catalog.service_entry(name).filter(|_| context.read_scope.may_read_service(name)) else {
        if try_failover(name, query, context, out) {
            return;
        }
        return answer_no_service(name, filter, query, context, out);
    };
    out.service = Some(entry.name());
    let Some(rendered_service) = RenderedService::of(entry, context.remote.uses_wan_addresses) else {
        // Another type is in the entry's cache: a bug.
        out.rcode = rcode::SERVFAIL;
        return;
    };
    let visible = rendered_service.visible_instances(&context.read_scope);
    let selector = InstanceSelector::new(rendered_service, visible.as_deref(), filter, context);
    selector.select_healthy(picker);
    let prefix = PortPrefix::of(filter).filter(|_| context.config.policy.is_rfc_mode());
    if picker.order.is_empty() && prefix.is_none() && try_failover(name, query, context, out) {
        return;
    }
    fail_open::add_failing(name, (entry, rendered_service), |it| selector.health(it), context, picker, out);
    order_instances(rendered_service, rendered_service.is_uniform, out.fails_open, query.qtype, context, picker);
    let lookup = ServiceLookup {
        entry,
        rendered_service,
        ttl: context.config.service_ttl(name),
        records_max: 0,
        may_be_critical: false,
        fails_open: out.fails_open,
        port_name: filter.port_name,
        query,
        context,
    };
    if picker.order.is_empty() {
        if let Some(prefix) = prefix {
            lookup.select_at_prefix(prefix, visible.as_deref(), picker);
            if !picker.order.is_empty() {
                return answer_selected(lookup, NamingStyle::AtPrefix(prefix), picker, out);
            }
        }
        if try_failover(name, query, context, out) {
            return;
        }
        if context.catalog.may_lack_instances(name) {
            return out.need_subscription(SubscriptionKey::Service(name.to_owned()));
        }
        if visible.is_some() {
            out.service = None;
            return answer_no_service(name, filter, query, context, out);
        }
        return answer_no_instance((entry, rendered_service), filter, query, context, out);
    }
    let naming = match query.qtype {
        _ if filter.label.is_some() => NamingStyle::OneInstance,
        rtype::PTR if service_type::is_type(query.owner_wire) && context.config.policy.is_rfc_mode() => {
            NamingStyle::InstanceNames
        }
        _ => NamingStyle::Addresses,
    };
    let selected = picker.order.len();
    let is_shuffled =
        naming == NamingStyle::Addresses && !picker.is_ordered && lookup.has_independent_records(selected);
    answer_selected(lookup, naming, picker, out);
    if is_shuffled && !out.answers.is_empty() {
        out.shuffled = Some(ShuffledInstances { entry, may_fail_open: selected < rendered_service.len });
    }
}

/// Answers with the instances in `picker.order`, which must not be empty.
pub(super) fn answer_selected<'a>(
    mut lookup: ServiceLookup<'a, '_>,
    naming: NamingStyle<'_>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    let (query, context) = (lookup.query, lookup.context);
    (out.truncation_style, out.has_instances) = (TruncationStyle::Service, true);
    // All records of an RRset have the same TTL (RFC 2181 5.2).
    if lookup.rendered_service.draining {
        lookup.ttl = lookup.ttl.min(DRAINING_TTL);
    }
    lookup.ttl = context.cap_ttl(lookup.ttl);
    match naming {
        NamingStyle::Addresses => add_records(&lookup, picker, out),
        NamingStyle::InstanceNames => lookup.add_instance_names(picker, out),
        NamingStyle::OneInstance => lookup.answer_instance(picker, out),
        NamingStyle::AtPrefix(prefix) => lookup.answer_at_prefix(prefix, picker, out),
    }
    let has_tc = out.is_incomplete && context.config.policy.truncation != TcPolicy::Never;
    if out.answers.is_empty() && !has_tc && out.rcode == rcode::NOERROR {
        if out.unresolved_names.is_empty() {
            let name = lookup.entry.name();
            out.set_ede(info_code::OTHER, format_args!("service {name:?}: no instance has a record of this type"));
        }
        answer_nodata(query, context, out);
    }
}

/// Adds the records of the query's type at the service's plain name.
fn add_records<'a>(lookup: &ServiceLookup<'a, '_>, picker: &mut InstancePicker, out: &mut Answer<'a>) {
    let is_rfc_mode = lookup.context.config.policy.is_rfc_mode();
    match lookup.query.qtype {
        rtype::A | rtype::AAAA | rtype::ANY => lookup.add_addresses(picker, out),
        rtype::SRV => lookup.add_srv(picker, out),
        rtype::TXT if is_rfc_mode => lookup.add_txt(picker, out),
        qtype if is_rfc_mode && has_metadata_at_names(qtype) => {
            if !lookup.answer_from_metadata(picker, out) {
                // As for any other type without records: addresses of the lowest priority.
                let rendered_service = lookup.rendered_service;
                order_instances(
                    rendered_service,
                    rendered_service.is_uniform,
                    out.fails_open,
                    rtype::ANY,
                    lookup.context,
                    picker,
                );
                lookup.add_addresses(picker, out);
            }
        }
        _ => lookup.add_addresses(picker, out),
    }
}

/// Redirects the query to another datacenter, if the settings have failover datacenters for the service.
fn try_failover(name: &str, query: &RecordQuery<'_>, context: &AnswerContext<'_>, out: &mut Answer<'_>) -> bool {
    out.try_redirect(query, context, || {
        let datacenters = context.config.failover(name)?.to_vec();
        let candidates = QueryFailover { nearest: 0, datacenters };
        Some(DatacenterChoice::Failover { service: name.to_owned(), candidates })
    })
}

/// Answers for a service that does not exist. In RFC mode a name like `_tcp` is an empty non-terminal.
fn answer_no_service<'a>(
    name: &str,
    filter: InstanceFilter<'_>,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) {
    if context.config.policy.is_rfc_mode() && filter.tags == TagFilter::Any && name.starts_with('_') {
        out.set_ede(info_code::OTHER, format_args!("there is no service {name:?}, but there are names below this one"));
        return answer_nodata(query, context, out);
    }
    match context.read_scope.may_hide_instances(name) {
        true => {
            out.set_ede(info_code::PROHIBITED, format_args!("this agent's DNS has no permission to read this service"))
        }
        false => out.set_ede(info_code::OTHER, format_args!("no service {name:?}")),
    }
    answer_nxdomain(query, context, out);
}

/// Answers for a service none of whose instances can be returned.
fn answer_no_instance<'a>(
    (entry, rendered_service): (&ServiceEntry, &RenderedService),
    filter: InstanceFilter<'_>,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) {
    let InstanceFilter { tags, port_name: port, label: instance } = filter;
    if let Some(label) = instance {
        let label = String::from_utf8_lossy(label);
        out.set_ede(info_code::OTHER, format_args!("service {:?}: no healthy instance {label:?}", entry.name()));
        return answer_nxdomain(query, context, out);
    }
    if let Some(port) = port.filter(|port| entry.instances.iter().all(|it| it.service.port_named(port).is_none())) {
        out.set_ede(info_code::OTHER, format_args!("service {:?}: no instance has a port {port:?}", entry.name()));
        return answer_nxdomain(query, context, out);
    }
    let tagged = rendered_service.tagged(tags).count();
    let name = entry.name();
    // In RFC mode the name exists if there are names below it: those of longer tags that end in this one.
    let has_names_below = context.config.policy.is_rfc_mode()
        && match tags {
            TagFilter::One(tag) => rendered_service.has_tag_below(tag),
            TagFilter::Any => name.starts_with('_'),
            TagFilter::All(_) => false,
        };
    match tags {
        _ if tagged > 0 => {
            out.is_unavailable = true;
            let is_unusable = |it: &ServiceInstance| !is_usable_address(instance_address(&it.node, &it.service));
            let reason = match context.config.policy.only_passing {
                _ if rendered_service.tagged(tags).any(|it| !it.is_critical && is_unusable(&it.instance)) => {
                    "none healthy whose address is an IP address or a host name"
                }
                true => "none passing",
                false => "all critical",
            };
            let noun = if tagged == 1 { "instance" } else { "instances" };
            out.set_ede(info_code::OTHER, format_args!("service {name:?}: {tagged} {noun} with this name, {reason}"));
        }
        TagFilter::One(tag) if has_names_below => {
            out.set_ede(
                info_code::OTHER,
                format_args!("service {name:?}: there are tags that end in {tag:?}, but no tag {tag:?}"),
            );
        }
        TagFilter::One(tag) => {
            out.set_ede(info_code::OTHER, format_args!("service {name:?}: no tag {tag:?}; tags: {}", TagList(entry)));
        }
        _ => out.set_ede(info_code::OTHER, format_args!("service {name:?}: no instance has all of these tags")),
    }
    if has_names_below {
        return answer_nodata(query, context, out);
    }
    answer_nxdomain(query, context, out);
}

/// The tags of a service, separated by commas.
struct TagList<'e>(&'e ServiceEntry);

impl fmt::Display for TagList<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.tags().len() == 0 {
            return out.write_str("none");
        }
        for (at, tag) in self.0.tags().enumerate() {
            write!(out, "{}{tag}", if at == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}

/// Selects the instances of a service by health, filter and permissions.
pub(super) struct InstanceSelector<'s> {
    rendered_service: &'s RenderedService,
    visible: Option<&'s VisibleInstances>,
    filter: InstanceFilter<'s>,
    policy: &'s DnsPolicy,
}

impl<'s> InstanceSelector<'s> {
    pub(super) fn new(
        rendered_service: &'s RenderedService,
        visible: Option<&'s VisibleInstances>,
        filter: InstanceFilter<'s>,
        context: &AnswerContext<'s>,
    ) -> Self {
        Self { rendered_service, visible, filter, policy: &context.config.policy }
    }

    /// Selects the healthy instances into `picker.order`.
    fn select_healthy(&self, picker: &mut InstancePicker) {
        let (service, order) = (self.rendered_service, &mut picker.order);
        order.clear();
        if let Some((labels, label)) = self.filter.label.and_then(|label| Some((service.labels()?, label))) {
            let is_healthy = |index: &u32| service.get(*index).and_then(|it| self.health(it)) == Some(true);
            return order.extend(labels.instances_with(label).filter(is_healthy));
        }
        service.add_healthy(self.policy, self.filter.tags, order);
        if self.filter.port_name.is_some() || self.visible.is_some() {
            order.retain(|index| service.get(*index).is_some_and(|it| self.may_return(it) && self.has_port(it)));
        }
    }

    /// Whether an instance is healthy; `None` if the name does not stand for it.
    pub(super) fn health(&self, rendered: RenderedInstance<'_>) -> Option<bool> {
        let is_selected = self.may_return(rendered) && self.is_match(rendered);
        is_selected.then_some(!rendered.is_critical && (rendered.passing || !self.policy.only_passing))
    }

    fn may_return(&self, rendered: RenderedInstance<'_>) -> bool {
        rendered.is_usable(self.policy) && self.visible.is_none_or(|visible| visible.contains(rendered))
    }

    fn is_match(&self, rendered: RenderedInstance<'_>) -> bool {
        let filter = &self.filter;
        let labels = filter.label.and_then(|label| Some((self.rendered_service.labels()?, label)));
        if labels.is_some_and(|(labels, label)| !labels.matches(rendered.index, label)) {
            return false;
        }
        filter.tags.matches(rendered.instance.service.tags.iter().map(String::as_str)) && self.has_port(rendered)
    }

    fn has_port(&self, rendered: RenderedInstance<'_>) -> bool {
        self.filter.port_name.is_none_or(|port| rendered.instance.service.port_named(port).is_some())
    }
}
