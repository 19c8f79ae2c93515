//! Names of services: the instances with some tags, a port or a label, and the reasons why there are none.

use std::fmt;

use usher_catalog::{ServiceEntry, ServiceInstance, in_service::InstanceReadiness, prepared_query::QueryFailover};

use super::{
    InstancePicker,
    context::AnswerContext,
    dotted_services,
    ede::info_code,
    instance_name::{FoundService, InstanceName, NamingStyle, SelectedService, ServiceRequest},
    instance_records::ServiceLookup,
    negative::{answer_nodata, answer_nxdomain},
    port_prefix::PortPrefix,
    record_query::RecordQuery,
    response::{Answer, ShuffledInstances},
    selection::InstanceCriteria,
    service_type,
};
use crate::{
    query_target::{InstanceFilter, TagFilter},
    wire::{qname::QName, rcode, rtype},
};

/// The name of a service, as it was parsed.
pub(super) struct ServiceName<'q> {
    /// Lower case.
    pub(super) service: &'q str,
    pub(super) filter: InstanceFilter<'q>,
    pub(super) qname: &'q QName,
}

impl<'a> InstanceName<'a> for ServiceName<'_> {
    fn find<'q>(
        &'q self,
        context: &AnswerContext<'a>,
        is_failover: bool,
        query: &RecordQuery<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) -> Option<FoundService<'a, 'q>> {
        let (dotted, missing) = dotted_services::find(self.service, self.filter, self.qname, context);
        if !missing.is_empty() {
            missing.into_iter().for_each(|subscription_key| out.need_subscription(context, subscription_key));
            return None;
        }
        let (name, filter) = dotted.unwrap_or((self.service, self.filter));
        let request = ServiceRequest {
            name,
            criteria: InstanceCriteria::Filter(filter),
            read_scope: context.read_scope,
            near: None,
            may_fail_open: !is_failover,
        };
        let found = request.select(query.qtype, context, picker, out)?;
        if found.has_instances() || !context.config.policy.is_rfc_mode() {
            return Some(found);
        }
        // A tag that no instance has may be a port prefix.
        let Some(prefix) = PortPrefix::of(filter) else { return Some(found) };
        let request = ServiceRequest { criteria: InstanceCriteria::Prefix(prefix), may_fail_open: false, ..request };
        request.select(rtype::SRV, context, picker, out).filter(FoundService::has_instances).or(Some(found))
    }

    /// The settings are those of this agent's datacenter. A query that names another datacenter does not fail over.
    fn failover<'q>(&'q self, named: &FoundService<'a, 'q>) -> Option<&'q QueryFailover>
    where
        'a: 'q,
    {
        named.context.config.failover(named.name).filter(|_| named.context.remote_datacenter().is_none())
    }

    fn add_records(
        &self,
        found: &FoundService<'a, '_>,
        query: &RecordQuery<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) {
        let context = &found.context;
        let is_rfc_mode = context.config.policy.is_rfc_mode();
        let Some(lookup) = found.start_draw(context.config.service_ttl(found.name), query, picker, out) else {
            if found.proves_absence(out) {
                self.deny(found, query, out);
            }
            return;
        };
        let naming = match found.criteria {
            InstanceCriteria::Prefix(prefix) => NamingStyle::AtPrefix(prefix),
            _ if self.filter.label.is_some() => NamingStyle::OneInstance,
            _ if query.qtype == rtype::PTR && is_rfc_mode && service_type::is_type(query.owner_wire) => {
                NamingStyle::InstanceNames
            }
            _ => NamingStyle::Addresses,
        };
        let lookup = ServiceLookup { port_name: self.filter.port_name, ..lookup };
        lookup.add_records(naming, picker, out);
        // Other services decide whether the name stands for one with dots, and other datacenters whether it fails over.
        let depends_on_entry_alone = found.name == self.service
            && context.remote_datacenter().is_none()
            && found.readiness() == Some(InstanceReadiness::Ready);
        if let Some(SelectedService { entry, rendered, selection, traffic_rule: None }) = &found.selected
            && naming == NamingStyle::Addresses
            && depends_on_entry_alone
            && !out.answers.is_empty()
            && lookup.has_independent_records()
        {
            out.shuffled = Some(ShuffledInstances { entry, may_fail_open: selection.healthy < rendered.len });
        }
    }
}

impl ServiceName<'_> {
    fn deny<'a>(&self, found: &FoundService<'a, '_>, query: &RecordQuery<'a>, out: &mut Answer<'a>) {
        let context = &found.context;
        let filter = if let InstanceCriteria::Filter(filter) = found.criteria { filter } else { self.filter };
        match found.selected.as_ref().filter(|_| context.read_scope.may_read_all_nodes()) {
            Some(selected) => answer_no_instance(selected, filter, query, context, out),
            None => {
                out.service = None;
                answer_no_service(found.name, filter, query, context, out);
            }
        }
        if out.rcode == rcode::NXDOMAIN && context.config.policy.is_rfc_mode() {
            dotted_services::keep_ancestor_name(self.service, self.filter, self.qname, context, out);
        }
    }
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
    SelectedService { entry, rendered: rendered_service, .. }: &SelectedService<'_>,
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
            let is_unusable = |it: &ServiceInstance| !it.has_usable_address();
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
