//! Names that resolve to instances. Services and prepared queries share this lookup, selection and record generation.

use std::sync::Arc;

use usher_catalog::{
    NodeDistances, ServiceEntry, SubscriptionKey, in_service::InstanceReadiness, prepared_query::QueryFailover,
    traffic::ServiceTrafficRule,
};

use super::{
    InstancePicker,
    context::AnswerContext,
    ede::info_code,
    instance_records::ServiceLookup,
    metadata::has_metadata_at_names,
    negative::answer_nodata,
    port_prefix::PortPrefix,
    read_scope::ReadScope,
    record_query::RecordQuery,
    rendered_service::RenderedService,
    response::{Answer, TruncationStyle},
    selection::{InstanceCriteria, InstanceSelection, SelectionInputs, SelectionPurpose},
};
use crate::{
    lookup::LookupFailure,
    policy::TcPolicy,
    wire::{rcode, rtype},
};

/// Maximum TTL in seconds of a service whose traffic is shifting: an instance drains, or shares divide it.
const SHIFTING_TTL: u32 = 1;

/// A name that stands for instances.
pub(super) trait InstanceName<'a> {
    /// Selects its instances in the datacenter of `context`. `None` if data is missing or there is an error: `out` says
    /// which.
    fn find<'q>(
        &'q self,
        context: &AnswerContext<'a>,
        is_failover: bool,
        query: &RecordQuery<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) -> Option<FoundService<'a, 'q>>;

    /// The datacenters to try if the one in the name has no ready instance.
    fn failover<'q>(&'q self, named: &FoundService<'a, 'q>) -> Option<&'q QueryFailover>
    where
        'a: 'q;

    /// Adds the records of the instances, or the denial.
    fn add_records(
        &self,
        found: &FoundService<'a, '_>,
        query: &RecordQuery<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    );
}

/// The result of looking up a name in one datacenter.
pub(super) struct FoundService<'a, 'q> {
    pub(super) context: AnswerContext<'a>,
    /// The service's name in lower case.
    pub(super) name: &'q str,
    pub(super) criteria: InstanceCriteria<'q>,
    /// `None` if the service does not exist, or the client may not read it.
    pub(super) selected: Option<SelectedService<'a>>,
}

/// A service, and the selection of a name from it.
pub(crate) struct SelectedService<'a> {
    pub(crate) entry: &'a Arc<ServiceEntry>,
    pub(crate) rendered: &'a RenderedService,
    pub(crate) selection: Arc<InstanceSelection>,
    pub(crate) traffic_rule: Option<ServiceTrafficRule<'a>>,
}

/// A selection that a name asks for.
#[derive(Clone, Copy)]
pub(super) struct ServiceRequest<'q, 's> {
    /// The service's name in lower case.
    pub(super) name: &'q str,
    pub(super) criteria: InstanceCriteria<'q>,
    pub(super) read_scope: ReadScope<'s>,
    pub(super) near: Option<NodeDistances<'s>>,
    /// A failover looks for healthy instances only.
    pub(super) may_fail_open: bool,
}

/// The data that a selection is made from.
pub(super) struct ServiceSource<'a, K> {
    pub(super) entry: Option<&'a Arc<ServiceEntry>>,
    pub(super) traffic_rule: Option<ServiceTrafficRule<'a>>,
    /// Returns the subscription that has the data.
    pub(super) key: K,
}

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

impl<'q> ServiceRequest<'q, '_> {
    /// Selects the instances for a query of type `qtype`. `None` if data is missing or there is an error: `out` says which.
    pub(super) fn select<'a>(
        self,
        qtype: u16,
        context: &AnswerContext<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) -> Option<FoundService<'a, 'q>> {
        let Self { name, read_scope, .. } = self;
        if !read_scope.is_decided(out) {
            return None;
        }
        let entry = match context.catalog.service_entry(name).loaded() {
            Ok(entry) => entry,
            Err(key) => {
                out.need_subscription(context, key);
                return None;
            }
        };
        let source = ServiceSource {
            entry: entry.filter(|_| read_scope.may_read_service(name)),
            traffic_rule: context.catalog.traffic_rule(name, context.now.into()),
            key: || SubscriptionKey::service(name),
        };
        self.select_from(source, qtype, context, picker, out)
    }

    /// The same for instances that the caller has found.
    pub(super) fn select_from<'a>(
        self,
        source: ServiceSource<'a, impl FnOnce() -> SubscriptionKey>,
        qtype: u16,
        context: &AnswerContext<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) -> Option<FoundService<'a, 'q>> {
        let Self { name, criteria, read_scope, near, may_fail_open } = self;
        let mut found = FoundService { context: *context, name, criteria, selected: None };
        if let Err(failure) = found.context.note_age_of(source.key) {
            out.failure = Some(failure);
            return None;
        }
        let Some(entry) = source.entry else { return Some(found) };
        let Some(rendered) = RenderedService::of(entry, context.address_style()) else {
            // Another type is in the entry's cache: a bug.
            out.rcode = rcode::SERVFAIL;
            return None;
        };
        let config = context.config;
        let is_one_instance = criteria.is_one_instance();
        let traffic_rule = source.traffic_rule.filter(|_| !is_one_instance);
        let inputs = SelectionInputs {
            criteria,
            purpose: SelectionPurpose::of(qtype, &config.policy),
            read_scope,
            config,
            fail_open: may_fail_open.then(|| context.catalog.fail_open_rule(name, context.now.into())).flatten(),
            shares: traffic_rule.map_or(&[], |rule| rule.shares),
            draws_group: context.is_for_client,
            has_weights: config.policy.is_rfc_mode() || traffic_rule.is_some(),
            zone: config.preferred_zone(name).filter(|_| context.is_for_client && !is_one_instance),
            near,
            omits_distant: near.is_some() && !out.needs_distant_instances,
            dead_hosts: &out.dead_hosts,
        };
        let selection = picker.selections.select(name, rendered, &inputs);
        if selection.rules.verdict.is_unproven && !is_one_instance {
            out.failure = Some(LookupFailure::SELECTION_UNPROVEN);
            return None;
        }
        found.selected = Some(SelectedService { entry, rendered, selection, traffic_rule });
        Some(found)
    }
}

impl<'a> FoundService<'a, '_> {
    /// The best readiness of a healthy instance.
    pub(super) fn readiness(&self) -> Option<InstanceReadiness> {
        self.selected.as_ref()?.selection.rules.verdict.healthy_readiness
    }

    /// Whether there are instances to return, healthy or not.
    pub(super) fn has_instances(&self) -> bool {
        self.selected.as_ref().is_some_and(|selected| selected.selection.has_instances())
    }

    /// Whether the absence of instances is certain. If not, `out` needs the service from a server.
    pub(super) fn proves_absence(&self, out: &mut Answer<'a>) -> bool {
        let may_lack_instances = self.context.may_lack_instances(self.name);
        if may_lack_instances {
            out.need_subscription(&self.context, SubscriptionKey::service(self.name));
        }
        !may_lack_instances
    }

    /// Starts to draw the instances for an answer with this TTL; `None` if there are none.
    pub(super) fn start_draw<'v>(
        &'v self,
        ttl: u32,
        query: &'v RecordQuery<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) -> Option<ServiceLookup<'a, 'v>> {
        let SelectedService { entry, rendered, selection, traffic_rule } = self.selected.as_ref()?;
        out.service = Some(entry.name());
        if !selection.has_instances() {
            return None;
        }
        (out.truncation_style, out.has_instances) = (TruncationStyle::Service, true);
        if let Some(open) = selection.rules.verdict.failing_open {
            out.fails_open = true;
            let message = format_args!(
                "service {:?} fails open: {} of {} instances are healthy, fewer than {} %",
                entry.name(),
                open.healthy,
                open.total,
                open.below
            );
            out.set_ede(info_code::OTHER, message);
        }
        // All records of an RRset have the same TTL (RFC 2181 5.2).
        let is_shifting = rendered.has_last_resort || selection.rules.verdict.has_several_groups;
        let ttl = if is_shifting && !self.criteria.is_one_instance() { ttl.min(SHIFTING_TTL) } else { ttl };
        let is_limited = self.context.is_for_client && matches!(query.qtype, rtype::A | rtype::AAAA | rtype::ANY);
        let max_addresses = traffic_rule.map(|rule| rule.addresses).filter(|max| is_limited && *max > 0);
        Some(ServiceLookup {
            rendered_service: rendered,
            selection,
            drawable: picker.draw.start(selection, &mut picker.rng),
            ttl: self.context.cap_ttl(ttl),
            records_max: max_addresses.map_or(usize::MAX, usize::from),
            may_be_critical: selection.fails_open(),
            port_name: None,
            query,
            context: &self.context,
        })
    }
}

impl<'a> ServiceLookup<'a, '_> {
    /// Adds the records of the drawn instances, or NODATA.
    pub(super) fn add_records(&self, naming: NamingStyle<'_>, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        let policy = &self.context.config.policy;
        match (naming, self.query.qtype) {
            (NamingStyle::InstanceNames, _) => self.add_instance_names(picker, out),
            (NamingStyle::OneInstance, _) => self.answer_instance(picker, out),
            (NamingStyle::AtPrefix(prefix), _) => self.answer_at_prefix(prefix, picker, out),
            (NamingStyle::Addresses, rtype::A | rtype::AAAA | rtype::ANY) => self.add_addresses(picker, out),
            (NamingStyle::Addresses, rtype::SRV) => self.add_srv(picker, out),
            (NamingStyle::Addresses, rtype::TXT) if policy.is_rfc_mode() => self.add_txt(picker, out),
            // Consul answers TXT with addresses.
            (NamingStyle::Addresses, rtype::TXT) => self.add_addresses(picker, out),
            (NamingStyle::Addresses, qtype) => {
                if !(policy.is_rfc_mode() && has_metadata_at_names(qtype) && self.answer_from_metadata(picker, out)) {
                    self.add_alias_only(picker, out);
                }
            }
        }
        let has_tc = out.is_incomplete && policy.truncation != TcPolicy::Never;
        if out.answers.is_empty() && !has_tc && out.rcode == rcode::NOERROR {
            if out.unresolved_names.is_empty() {
                let name = out.service.unwrap_or_default();
                out.set_ede(info_code::OTHER, format_args!("service {name:?}: no instance has a record of this type"));
            }
            answer_nodata(self.query, self.context, out);
        }
    }
}
