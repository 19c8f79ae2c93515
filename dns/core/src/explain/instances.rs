//! Puts a selection into words: why each instance of a service is returned, or not. The selection decides.

use usher_catalog::{
    ServiceInstance, fail_open::FailingOpen, in_service::ExclusionReason, prepared_query::ServiceQuery,
};
use usher_model::{
    Check, HealthStatus,
    api::{Explanation, InstanceExplanation},
    discoverability::{describe_missing_name, describe_unusable, has_valid_ports},
    permission::{Permission, Resource},
};

use super::{is_missing_name, stable_names};
use crate::{
    answer::{
        AnswerContext, DatacenterResult, NodeHostName, RenderedInstance, SelectedService, SrvRank, StableInstances,
        matches_label,
        metadata::describe_errors,
        missing_metadata,
        read_scope::ReadScope,
        selection::{InstanceSelection, OmissionReason, ZoneShares},
    },
    locality::ZoneProximity,
    query_target::{InstanceFilter, StableName},
    wire::rtype,
};

/// Maximum number of instances that are listed.
const MAX_INSTANCES: usize = 1000;

/// The conditions of a name.
#[derive(Clone, Copy)]
pub(super) enum NameConditions<'e> {
    Filter(InstanceFilter<'e>),
    Query(&'e ServiceQuery),
    Stable(StableName<'e>),
}

/// Explains a query for the instances of one service.
pub(super) struct InstanceExplainer<'e> {
    /// Lower case.
    pub(super) service: &'e str,
    pub(super) conditions: NameConditions<'e>,
    pub(super) qtype: u16,
    pub(super) read_scope: ReadScope<'e>,
    pub(super) found: &'e DatacenterResult<'e>,
}

impl InstanceExplainer<'_> {
    pub(super) fn explain(&self, explanation: &mut Explanation) {
        let name = self.service;
        explanation.service = Some(name.to_owned());
        let context = &self.found.context;
        let steps = &mut explanation.steps;
        let selected_from = self.found.service.as_ref().map(|selected| Ok(Some(selected.entry)));
        let Ok(entry) = selected_from.unwrap_or_else(|| context.catalog.service_entry(name).loaded()) else {
            return steps.push(format!("this agent has not cached the service {name:?}, and no server returned it"));
        };
        steps.extend(describe_freshness(name, context));
        let Some(entry) = entry else {
            return steps.push(format!("the catalog has no service {name:?}"));
        };
        let all = count(entry.instances.len(), "instance");
        let holder = if context.catalog.has_only_own_instances(name) { "this host" } else { "the catalog" };
        steps.push(format!("{holder} has {all} of it"));
        let verdicts: Vec<_> = match &self.found.service {
            Some(selected @ SelectedService { rendered, selection, .. }) => {
                steps.extend(selection.rules.verdict.failing_open.map(
                    |FailingOpen { healthy, total, below, .. }| {
                        format!("it fails open: {healthy} of {total} are healthy, fewer than {below} %")
                    },
                ));
                steps.extend(describe_shares(selected, context));
                let is_for_addresses = matches!(self.qtype, rtype::A | rtype::AAAA);
                if is_for_addresses
                    && context.config.policy.truncation.allows_samples()
                    && selection.has_uneven_weights()
                {
                    steps.push("over UDP, an instance with a lower weight is in fewer answers".to_owned());
                }
                rendered.iter().map(|instance| self.verdict(instance, selection)).collect()
            }
            None => match self.stable_instances() {
                Some(found) => stable_names::verdicts(found, |it| self.describe_hidden(&it.instance)),
                None => entry.instances.iter().map(|instance| Err(self.describe_mismatch(instance))).collect(),
            },
        };
        let answerable = verdicts.iter().filter(|verdict| verdict.is_ok()).count();
        let listed = entry.instances.iter().zip(verdicts).take(MAX_INSTANCES);
        explanation.instances.extend(listed.map(|(instance, verdict)| explain_instance(instance, self.qtype, verdict)));
        steps.push(format!("{answerable} of {all} may be answered"));
        if entry.instances.len() > MAX_INSTANCES {
            steps.push(format!("the first {MAX_INSTANCES} are shown"));
        }
        let limit = context.config.policy.a_record_limit;
        if limit > 0 && limit < answerable && self.qtype != rtype::SRV && self.found.service.is_some() {
            for instance in explanation.instances.iter_mut().filter(|it| it.answerable) {
                instance.why.push_str(&format!("; each answer has {limit} of {answerable} (a_record_limit)"));
            }
            steps.push(format!("each answer has {limit} of them (a_record_limit)"));
        }
    }

    fn stable_instances(&self) -> Option<StableInstances<'_, '_>> {
        let NameConditions::Stable(name) = self.conditions else { return None };
        StableInstances::find(name, &self.found.context).ok()?
    }

    /// How an instance is returned, or the reason why it is not.
    fn verdict(&self, rendered: RenderedInstance<'_>, selection: &InstanceSelection) -> Result<String, String> {
        let instance = &*rendered.instance;
        let group = selection.group_of(rendered).ok_or_else(|| self.describe_mismatch(instance))?;
        let is_healthy = group.is_healthy;
        let rank = selection.rules.judge(&group).map_err(|exclusion| match exclusion {
            OmissionReason::NotInService(ExclusionReason::Unhealthy) => self.describe_failure(instance),
            OmissionReason::NotInService(reason) => reason.describe(instance),
            OmissionReason::AddressFamily if self.qtype == rtype::AAAA => "it has no IPv6 address".to_owned(),
            OmissionReason::AddressFamily if self.qtype == rtype::A => "it has no IPv4 address".to_owned(),
            OmissionReason::AddressFamily => "it has no IP address".to_owned(),
            OmissionReason::Zone => {
                format!("{}: nearer zones have enough healthy instances", describe_locality(instance))
            }
        })?;
        let host = instance.dns_address();
        if is_missing_name(host, &self.found.context) {
            // An SRV record has the name, whether it resolves or not.
            return if self.qtype == rtype::SRV {
                Ok(describe_missing_name(host))
            } else {
                Err(describe_missing_name(host))
            };
        }
        let has_metadata_records = matches!(self.conditions, NameConditions::Filter(_)) && self.is_rfc_mode();
        if let Some(key) = missing_metadata(instance, self.qtype).filter(|_| has_metadata_records) {
            return Err(format!("its metadata has no valid {key:?}"));
        }
        let weight =
            describe_weight(instance, rank, is_healthy) + &self.describe_node_name(rendered).unwrap_or_default();
        let locality = selection.rules.zones_of(&group).map(|_| describe_locality(instance));
        Ok(match (locality, selection.rules.share_of_answers(&group).map(percent)) {
            _ if !is_healthy => format!("fails open, {weight}; {}", self.describe_failure(instance)),
            (Some(locality), Some(share)) => format!("{weight}; {locality}, in {share} of the answers"),
            (Some(locality), None) => format!("{weight}; {locality}, priority {}", rank.priority),
            (None, Some(share)) => format!("{weight}; its group gets {share} of the answers"),
            (None, None) => weight,
        })
    }

    /// The addresses of an instance that has registered the name of its node, as a further clause.
    fn describe_node_name(&self, rendered: RenderedInstance<'_>) -> Option<String> {
        let name = NodeHostName::of(&rendered.instance, self.found.context.address_style())?;
        let list = name.addresses.iter().map(|address| address.to_string()).collect::<Vec<_>>().join(", ");
        Some(match name.is_resolved {
            true => format!("; its host name resolves to {list}"),
            false => format!("; no other address is known for its host name, so it has its node's: {list}"),
        })
    }

    fn is_rfc_mode(&self) -> bool {
        self.found.context.config.policy.is_rfc_mode()
    }

    /// The reason why no name stands for an instance, if there is one.
    fn describe_hidden(&self, instance: &ServiceInstance) -> Option<String> {
        let ServiceInstance { node, service, .. } = instance;
        let permissions = [(Resource::Service, service.name.as_str()), (Resource::Node, node.name.as_str())];
        let denied = |(resource, name): (_, &str)| self.read_scope.explain_denial(&Permission::read(resource, name));
        if let Some(denial) = permissions.into_iter().find_map(denied) {
            return Some(denial);
        }
        match self.is_rfc_mode() {
            true if !instance.has_usable_address() => Some(describe_unusable(instance.dns_address())),
            true if self.qtype == rtype::SRV && !has_valid_ports(service) => {
                Some("its port is not 0 to 65535".to_owned())
            }
            _ => None,
        }
    }

    /// The reason why the name does not stand for an instance.
    fn describe_mismatch(&self, instance: &ServiceInstance) -> String {
        if let Some(reason) = self.describe_hidden(instance) {
            return reason;
        }
        let ServiceInstance { node, service, .. } = instance;
        let tags = &service.tags;
        match self.conditions {
            NameConditions::Query(query) if query.connect => {
                "the query is for the service mesh, which is not supported".to_owned()
            }
            NameConditions::Query(_) => {
                format!("its tags are {tags:?}, its metadata {:?}, its node's {:?}", service.meta, node.meta)
            }
            NameConditions::Filter(filter) => match (filter.label, filter.port_name) {
                _ if !filter.tags.matches(tags.iter().map(String::as_str)) => format!("its tags are {tags:?}"),
                (Some(label), _) if !matches_label(instance, label) => "it has another name".to_owned(),
                (_, Some(port)) => format!("it has no port {port:?}"),
                _ => "the query has failed".to_owned(),
            },
            NameConditions::Stable(_) => "the query has failed".to_owned(),
        }
    }

    /// The reason why the name takes an instance for unhealthy.
    fn describe_failure(&self, instance: &ServiceInstance) -> String {
        let checks = describe_checks(instance, |check| check.status == instance.status);
        match self.conditions {
            NameConditions::Query(query) => {
                let only = if query.only_passing { "only passing instances are returned; " } else { "" };
                format!("{only}{}: {checks}", instance.status.as_str())
            }
            _ if instance.status == HealthStatus::Critical => format!("critical: {checks}"),
            _ => format!("only_passing is set, and not passing: {checks}"),
        }
    }
}

fn describe_weight(instance: &ServiceInstance, SrvRank { weight, .. }: SrvRank, is_healthy: bool) -> String {
    let checks = describe_checks(instance, |check| check.status == instance.status);
    match &instance.status {
        _ if instance.service.draining => "draining: weight 0, TTL of at most 1 s".into(),
        HealthStatus::Critical if is_healthy => format!("weight {weight}; an ignored check is critical: {checks}"),
        HealthStatus::Warning if is_healthy => format!("warning, weight {weight}: {checks}"),
        _ => format!("weight {weight}"),
    }
}

/// The traffic rule with its resulting shares, and the shares of the zones within each of its groups.
fn describe_shares(selected: &SelectedService<'_>, context: &AnswerContext<'_>) -> Vec<String> {
    let rules = &selected.selection.rules;
    let is_divided = rules.traffic_groups.len() > 1;
    let mut steps = Vec::from_iter(selected.traffic_rule.map(|rule| {
        let effect = rule.effect(selected.entry.name(), &rules.split);
        match rules.verdict.failing_open {
            _ if is_divided || rule.shares.is_empty() => effect.to_string(),
            Some(_) => format!("{effect}; only shares of 0 apply while it fails open"),
            None => format!("{effect}; a name with a tag follows only the shares of 0 of other tags"),
        }
    }));
    for (number, group) in rules.traffic_groups.iter().enumerate().filter(|(_, group)| group.share > 0.0) {
        let scope = match selected.traffic_rule.and_then(|rule| rule.shares.get(number)) {
            _ if !is_divided => String::new(),
            Some(share) => format!("within {:?}, ", share.tag),
            None => "within the others, ".to_owned(),
        };
        steps.extend(group.zones.as_ref().map(|zones| scope + &describe_zones(zones, context)));
    }
    steps
}

fn describe_zones(zones: &ZoneShares, context: &AnswerContext<'_>) -> String {
    let (weight, zone_count) = zones.local_health();
    let [zone, region, elsewhere] = ZoneProximity::ALL.map(|proximity| percent(zones.share(proximity)));
    format!(
        "prefer_zone: this agent's zone {:?} has {} of the healthy weight in {}, so it gets {zone} of the traffic, the \
         rest of its region {region}, and others {elsewhere}",
        context.config.policy.zone,
        percent(weight),
        count(zone_count as usize, "zone"),
    )
}

fn describe_locality(instance: &ServiceInstance) -> String {
    match instance.service.locality.as_deref().map(|locality| (&*locality.region, &*locality.zone)) {
        None | Some(("", "")) => "no zone".to_owned(),
        Some(("", zone)) => format!("zone {zone:?}"),
        Some((region, "")) => format!("region {region:?}"),
        Some((region, zone)) => format!("zone {zone:?} of {region:?}"),
    }
}

fn percent(share: f64) -> String {
    format!("{:.0} %", 100.0 * share)
}

/// The reasons why the data of a service may not be the servers' current one.
fn describe_freshness(service: &str, context: &AnswerContext<'_>) -> impl Iterator<Item = String> {
    let catalog = context.catalog;
    let age = context.stale_seconds.map(|seconds| format!("this agent's catalog cache is {seconds} s old"));
    let notes = [
        (catalog.has_only_own_instances(service), "instances on other hosts are not known"),
        (
            catalog.may_lack_instances(service) && !catalog.has_only_own_instances(service),
            "instances may have changed since, so a query that matches none gets SERVFAIL",
        ),
        (catalog.is_overruled(service), "this agent's own checks and gossip override the cache"),
        (catalog.is_held_back(), "the servers cannot reach most hosts, and hold back: they mark none as failed"),
    ];
    age.into_iter().chain(notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()))
}

/// The checks with this status, and their output.
fn describe_checks(instance: &ServiceInstance, is_wanted: impl Fn(&Check) -> bool) -> String {
    let describe = |check: &Check| {
        let output = check.cause(&instance.node, &instance.service.address);
        let kind = if check.service_id.is_empty() { "node check" } else { "check" };
        if output.is_empty() { format!("{kind} {:?}", check.id) } else { format!("{kind} {:?}: {output}", check.id) }
    };
    let matching = instance.checks.iter().filter(|check| is_wanted(check));
    matching.map(|check| describe(check)).collect::<Vec<_>>().join("; ")
}

fn explain_instance(instance: &ServiceInstance, qtype: u16, verdict: Result<String, String>) -> InstanceExplanation {
    let answerable = verdict.is_ok();
    let addresses = instance.dns_addresses();
    let address = if qtype == rtype::AAAA { addresses.last() } else { addresses.first() };
    let metadata_errors = describe_errors(&instance.service.meta).into_iter();
    InstanceExplanation {
        node: instance.node.name.to_string(),
        id: instance.service.id.to_string(),
        address: address.copied().unwrap_or_default().to_owned(),
        port: instance.service.port,
        status: instance.status.as_str().to_owned(),
        answerable,
        why: [verdict.unwrap_or_else(|reason| reason)]
            .into_iter()
            .chain(metadata_errors)
            .collect::<Vec<_>>()
            .join("; "),
    }
}

fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}
