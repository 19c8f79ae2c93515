//! Compares two states of the catalog for changes of a service's instances. Pure.

use std::{collections::HashSet, fmt::Display, sync::Arc, time::SystemTime};

use usher_catalog::{
    CatalogState, ChangedServices, ServiceInstance,
    in_service::ExclusionReason,
    service_verdict::{DnsCriteria, ServiceVerdict},
};
use usher_model::{Check, CheckRole, HealthStatus, Service, Weights, api::RecordedState, lease_check_id};

/// Instances that are listed when others or a rule have changed their part in the answers. The rest is counted.
const MAX_BYSTANDERS: usize = 20;

/// Change of a service instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceTransition {
    /// Time at which this server saw it.
    pub at: SystemTime,
    pub node: String,
    pub id: String,
    pub address: String,
    pub port: i64,
    pub before: RecordedState,
    /// It equals `before` if only the instance's records have changed.
    pub after: RecordedState,
    /// Whether DNS returned it for the name of its service, and whether it does now.
    pub was_answered: bool,
    pub is_answered: bool,
    pub cause: String,
    pub origin: ChangeOrigin,
}

/// The kind of the check that has changed the state of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ChangeOrigin {
    Host,
    Maintenance,
    #[default]
    Other,
}

#[cfg(test)]
impl InstanceTransition {
    pub(super) fn at(at: SystemTime) -> Self {
        let [node, id, address, cause] = [const { String::new() }; 4];
        let [before, after] = [const { RecordedState::Absent }; 2];
        let (was_answered, is_answered, origin) = (false, false, ChangeOrigin::Other);
        Self { at, node, id, address, port: 0, before, after, was_answered, is_answered, cause, origin }
    }
}

/// Two states of the catalog.
pub(super) struct StateComparison<'a> {
    pub(super) before: &'a CatalogState,
    pub(super) after: &'a CatalogState,
    pub(super) changed: &'a ChangedServices,
    pub(super) criteria: DnsCriteria,
    pub(super) at: SystemTime,
}

type InstanceVersion<'a> = Option<&'a Arc<ServiceInstance>>;

impl StateComparison<'_> {
    /// Changes of the instances of `service`.
    pub(super) fn diff_service(&self, service: &str) -> Vec<InstanceTransition> {
        let [(old, former), (new, verdict)] = [self.before, self.after].map(|state| {
            let instances = state.stored_service(service).map_or_default(|entry| entry.instances.clone());
            // A rule counts until the leader removes it, which is a change of the state.
            let verdict = state.dns_verdict(service, &[], instances.iter().map(AsRef::as_ref), self.criteria, 0);
            (instances, verdict)
        });
        let verdicts = [&former, &verdict];
        let mut own_changes = Vec::new();
        let mut listed = HashSet::new();
        for difference in new.changes_since(&old) {
            let (old, new) = (difference.before(), difference.after());
            own_changes.extend(self.transition(old, new, self.own_cause(old, new), verdicts));
            listed.extend(new.map(Arc::as_ptr));
        }
        let [former_rule, rule] = verdicts.map(|it| it.rule.map_or("none".to_owned(), |rule| rule.view().to_string()));
        let new_rule = (former_rule != rule).then(|| format!("traffic rule changed from {former_rule} to {rule}"));
        let mut bystanders = new.iter().filter(|instance| {
            let [was_answered, is_answered] = verdicts.map(|verdict| verdict.judge(instance).is_ok());
            let is_affected = was_answered != is_answered || is_answered && new_rule.is_some();
            is_affected && !listed.contains(&Arc::as_ptr(instance))
        });
        let describe = |instance| self.transition(Some(instance), Some(instance), new_rule.clone(), verdicts);
        let mut changes: Vec<_> = bystanders.by_ref().take(MAX_BYSTANDERS).filter_map(describe).collect();
        if let (Some(last), more @ 1..) = (changes.last_mut(), bystanders.count()) {
            last.cause += &format!("; this change affects {more} more");
        }
        changes.extend(own_changes);
        changes
    }

    /// The change of an instance itself; `None` if that does not concern DNS.
    fn own_cause(&self, old: InstanceVersion<'_>, new: InstanceVersion<'_>) -> Option<String> {
        match (old, new) {
            (None, Some(new)) => Some(match find_cause(None, new) {
                Some(check) => format!("registered; {}", describe_check(check, new)),
                None => "registered".to_owned(),
            }),
            (Some(old), None) => Some(match self.changed.expired_check(&old.node.name, &old.service.id) {
                Some(check) if *check == lease_check_id(&old.service.id) => {
                    "deregistered: its lease has expired".to_owned()
                }
                Some(check) => format!("deregistered: check {check:?} was critical for too long"),
                None if self.after.stored_node(&old.node.name).is_some() => "deregistered".to_owned(),
                None => "its node was removed".to_owned(),
            }),
            (Some(old), Some(new)) => {
                let of_state = (state(old) != state(new)).then(|| reason(old, new));
                of_state.into_iter().chain(record_changes(old, new)).reduce(|all, next| format!("{all}; {next}"))
            }
            (None, None) => None,
        }
    }

    /// `None` if there is no `cause`, and the verdict on the instance is the same.
    fn transition(
        &self,
        old: InstanceVersion<'_>,
        new: InstanceVersion<'_>,
        cause: Option<String>,
        [former, verdict]: [&ServiceVerdict<'_>; 2],
    ) -> Option<InstanceTransition> {
        let instance = new.or(old)?;
        let was_answered = old.is_some_and(|old| former.judge(old).is_ok());
        let is_answered = new.is_some_and(|new| verdict.judge(new).is_ok());
        if cause.is_none() && was_answered == is_answered {
            return None;
        }
        let [before, after] = [old, new].map(|version| version.map_or_default(|it| state(it)));
        let is_evident = is_answered == (after.is_healthy() && after != RecordedState::Draining)
            && (was_answered == is_answered || before != after);
        let effect = (!is_evident).then(|| describe_verdict(instance, verdict));
        Some(InstanceTransition {
            at: self.at,
            node: instance.node.name.to_string(),
            id: instance.service.id.to_string(),
            address: instance.dns_addresses().first().copied().unwrap_or_default().to_owned(),
            port: instance.service.port,
            before,
            after,
            was_answered,
            is_answered,
            cause: Vec::from_iter(cause.into_iter().chain(effect)).join("; "),
            origin: new.map_or_default(|new| origin_of(old.map(AsRef::as_ref), new)),
        })
    }
}

fn describe_verdict(instance: &ServiceInstance, verdict: &ServiceVerdict<'_>) -> String {
    match verdict.judge(instance) {
        Ok(()) if instance.status == HealthStatus::Critical => "DNS returns it: the service fails open".to_owned(),
        Ok(()) if instance.service.draining => "DNS returns it: no other instance is ready".to_owned(),
        Ok(()) => "DNS returns it".to_owned(),
        Err(ExclusionReason::Unhealthy) if !instance.has_usable_address() => {
            "DNS omits it: no client can use its address".to_owned()
        }
        Err(reason) => format!("DNS omits it: {}", reason.describe(instance)),
    }
}

fn origin_of(before: Option<&ServiceInstance>, instance: &ServiceInstance) -> ChangeOrigin {
    let is_failed_host = |check: &Check| check.role() == CheckRole::Host && check.status != HealthStatus::Passing;
    match find_cause(before, instance) {
        Some(check) if check.is_maintenance() => ChangeOrigin::Maintenance,
        Some(check) if is_failed_host(check) => ChangeOrigin::Host,
        None if before.is_some_and(|old| old.checks.iter().any(|check| is_failed_host(check))) => ChangeOrigin::Host,
        _ => ChangeOrigin::Other,
    }
}

/// Describes the changes of the fields that decide which records DNS has for an instance.
fn record_changes(old: &ServiceInstance, new: &ServiceInstance) -> Vec<String> {
    fn changed<T: PartialEq + Display>(field: &str, old: T, new: T) -> Option<String> {
        (old != new).then(|| format!("{field} changed from {old} to {new}"))
    }
    // Without `..`, so that each new field needs a decision.
    let Service {
        port,
        weights: Weights { passing, warning },
        tags,
        // Compared with their defaults filled in.
        address: _,
        priority: _,
        locality: _,
        // Part of the state.
        draining: _,
        // A change of these makes another instance.
        id: _,
        name: _,
        // The history has only the main address and port, and no metadata, which some programs rewrite all the time.
        tagged_addresses: _,
        ports: _,
        meta: _,
        private_meta: _,
        // In no record.
        enable_tag_override: _,
        create_index: _,
        modify_index: _,
        kept_endpoint_index: _,
    } = &*new.service;
    let [(old_region, old_zone), (region, zone)] = [old, new].map(|it| region_and_zone(&it.service));
    let fields = [
        changed("address", old.registered_address(), new.registered_address()),
        changed("port", old.service.port, *port),
        changed("priority", old.service.srv_priority(), new.service.srv_priority()),
        changed("weight", old.service.weights.passing, *passing),
        changed("warning weight", old.service.weights.warning, *warning),
        changed("region", old_region, region),
        changed("zone", old_zone, zone),
    ];
    let mut changes: Vec<String> = fields.into_iter().flatten().collect();
    let (old, new) = (&old.service.tags, tags);
    if old != new {
        changes.extend(describe_tags("added", new, old).into_iter().chain(describe_tags("removed", old, new)));
    }
    changes
}

fn region_and_zone(service: &Service) -> (&str, &str) {
    let [region, zone] = service.locality.as_ref().map_or_default(|it| [it.region.as_str(), &it.zone]);
    let or_none = |text| if str::is_empty(text) { "none" } else { text };
    (or_none(region), or_none(zone))
}

/// Names the `tags` that are not among `others`; `None` if there are none.
fn describe_tags(verb: &str, tags: &[String], others: &[String]) -> Option<String> {
    const MAX_NAMED: usize = 5;
    const MAX_TAG_CHARS: usize = 64;
    let others: HashSet<&String> = others.iter().collect();
    let changed: Vec<&String> = tags.iter().filter(|tag| !others.contains(tag)).collect();
    let quoted = |tag: &&String| format!("{:?}", tag.chars().take(MAX_TAG_CHARS).collect::<String>());
    let named = changed.iter().take(MAX_NAMED).map(quoted).collect::<Vec<_>>().join(", ");
    match changed.len() {
        0 => None,
        1 => Some(format!("tag {named} {verb}")),
        2..=MAX_NAMED => Some(format!("tags {named} {verb}")),
        count => Some(format!("tags {named} and {} more {verb}", count - MAX_NAMED)),
    }
}

fn state(instance: &ServiceInstance) -> RecordedState {
    if instance.service.draining && instance.status != HealthStatus::Critical {
        return RecordedState::Draining;
    }
    RecordedState::Health(instance.status.clone())
}

fn reason(old: &ServiceInstance, new: &ServiceInstance) -> String {
    if state(new) == RecordedState::Draining {
        return "draining started".to_owned();
    }
    if state(old) == RecordedState::Draining && old.status == new.status {
        return "draining ended".to_owned();
    }
    if let Some(check) = find_cause(Some(old), new) {
        return describe_check(check, new);
    }
    // The status improved: the checks behind the old one have changed or were removed.
    let failing = old.checks.iter().filter(|check| check.status == old.status);
    let causes = failing.map(|check| match new.checks.iter().find(|it| it.id == check.id) {
        Some(check) => describe_check(check, new),
        None if check.is_maintenance() => "maintenance ended".to_owned(),
        None => format!("check {:?} was removed", check.id),
    });
    causes.collect::<Vec<_>>().join("; ")
}

/// First check that explains the new state and did not do so before.
fn find_cause<'i>(before: Option<&ServiceInstance>, instance: &'i ServiceInstance) -> Option<&'i Check> {
    if state(instance) == RecordedState::PASSING {
        return None;
    }
    let former = || before.into_iter().flat_map(|old| old.checks.iter());
    let had_status = |check: &Check| former().any(|it| it.id == check.id && it.status == check.status);
    instance.checks.iter().find(|check| check.status == instance.status && !had_status(check)).map(AsRef::as_ref)
}

fn describe_check(check: &Check, instance: &ServiceInstance) -> String {
    if check.is_maintenance() {
        return format!("maintenance: {}", check.notes);
    }
    let output = check.cause(&instance.node, &instance.service.address);
    let kind = if check.service_id.is_empty() { "node check" } else { "check" };
    let summary = format!("{kind} {:?} is {}", check.id, check.status.as_str());
    if output.is_empty() { summary } else { format!("{summary}: {output}") }
}

#[cfg(test)]
mod tests {
    use usher_catalog::{
        ChangeSet,
        command::{Command, Deregistration, Registration},
        fail_open::FailOpenRule,
        service_rules::RuleChange,
        traffic::{TrafficRule, TrafficShare},
    };
    use usher_model::service::Locality;

    use super::*;

    #[derive(Default)]
    struct Fixture {
        state: CatalogState,
        index: u64,
    }

    impl Fixture {
        fn apply(&mut self, command: Command) {
            self.index += 1;
            self.state.apply(self.index, command, &mut ChangeSet::default()).unwrap();
        }

        fn register(&mut self, node: &str, id: &str, draining: bool, checks: &[(&str, &str, &str)]) {
            let service = Service { id: id.into(), name: "web".into(), port: 80, draining, ..Service::default() };
            let check = |(id, status, output): &(&str, &str, &str)| Check {
                node: node.into(),
                id: (*id).into(),
                status: (*status).into(),
                output: (*output).into(),
                notes: "by hand".into(),
                service_id: service.id.clone(),
                ..Check::default()
            };
            let checks = checks.iter().map(check).collect();
            let (node, address) = (node.into(), "10.0.0.1".into());
            self.apply(Command::Register(Registration {
                node,
                address,
                service: Some(service),
                checks,
                ..Registration::default()
            }));
        }

        fn remove(&mut self, node: &str, service_id: &str, check_id: &str) {
            let (node, service_id, check_id) = (node.into(), service_id.into(), check_id.into());
            self.apply(Command::Deregister(Deregistration { node, service_id, check_id, ..Deregistration::default() }));
        }

        /// Changes made by `act`, as text.
        fn after(&mut self, act: impl FnOnce(&mut Self)) -> Vec<String> {
            let before = self.state.clone();
            act(self);
            let (changed, criteria, at) = (&ChangedServices::default(), DnsCriteria::default(), SystemTime::now());
            let changes =
                StateComparison { before: &before, after: &self.state, changed, criteria, at }.diff_service("web");
            let describe = |it: InstanceTransition| {
                format!("{} {}: {}>{} {}", it.node, it.id, it.before.as_str(), it.after.as_str(), it.cause)
            };
            changes.into_iter().map(describe).collect()
        }
    }

    #[test]
    fn instances_come_and_go_for_a_reason() {
        let mut fixture = Fixture::default();
        let changes = fixture.after(|fixture| {
            fixture.register("a", "w1", false, &[("http", "passing", "")]);
            fixture.register("b", "w2", false, &[("http", "critical", "\nrefused\n")]);
        });
        assert_eq!(
            changes,
            ["a w1: >passing registered", "b w2: >critical registered; check \"http\" is critical: refused"]
        );
        let changes =
            fixture.after(|fixture| fixture.register("a", "w1", false, &[("http", "critical", "no response")]));
        assert_eq!(changes, ["a w1: passing>critical check \"http\" is critical: no response"]);
        let changes = fixture.after(|fixture| fixture.register("a", "w1", false, &[("http", "passing", "200")]));
        assert_eq!(changes, ["a w1: critical>passing check \"http\" is passing: 200"]);
        let changes =
            fixture.after(|fixture| fixture.register("a", "w1", false, &[("_service_maintenance:w1", "critical", "")]));
        assert_eq!(changes, ["a w1: passing>critical maintenance: by hand"]);
        let changes = fixture.after(|fixture| fixture.remove("a", "", "_service_maintenance:w1"));
        assert_eq!(changes, ["a w1: critical>passing maintenance ended"]);
        let changes = fixture.after(|fixture| fixture.register("a", "w1", true, &[]));
        assert_eq!(changes, ["a w1: passing>draining draining started; DNS returns it: no other instance is ready"]);
        let changes = fixture.after(|fixture| fixture.remove("a", "w1", ""));
        assert_eq!(changes, ["a w1: draining> deregistered"]);
        let changes = fixture.after(|fixture| fixture.remove("b", "", ""));
        assert_eq!(changes, ["b w2: critical> its node was removed"]);
    }

    #[test]
    fn a_cause_keeps_the_end_of_a_long_output() {
        let mut fixture = Fixture::default();
        fixture.register("a", "w1", false, &[("http", "passing", "")]);
        let output = format!("Get \"http://{}/\": dial tcp: connect: connection refused\n", "ä".repeat(4_000));
        let changes =
            fixture.after(|fixture| fixture.register("a", "w1", false, &[("http", "critical", output.as_str())]));
        let [change] = changes.as_slice() else { panic!("{changes:?}") };
        assert!(change.contains("is critical: Get \"http://ä"), "{change}");
        assert!(change.ends_with(" connect: connection refused") && change.chars().count() < 250, "{change}");
    }

    #[test]
    fn other_records_are_a_change() {
        let mut fixture = Fixture::default();
        let mut register = |node_address: &str, port, tags: &[&str]| {
            let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
            let service = Some(Service { id: "w1".into(), name: "web".into(), port, tags, ..Service::default() });
            let (node, address) = ("a".into(), node_address.into());
            fixture.after(|it| {
                it.apply(Command::Register(Registration { node, address, service, ..Registration::default() }))
            })
        };
        register("10.0.0.1", 80, &["v1", "blue"]);
        assert_eq!(register("10.0.0.1", 80, &["blue", "v1"]), [""; 0]);
        assert_eq!(
            register("10.0.0.2", 81, &["blue", "v1"]),
            ["a w1: passing>passing address changed from 10.0.0.1 to 10.0.0.2; port changed from 80 to 81"]
        );
        assert_eq!(
            register("10.0.0.2", 81, &["v2"]),
            ["a w1: passing>passing tag \"v2\" added; tags \"blue\", \"v1\" removed"]
        );
    }

    #[test]
    fn a_new_warning_weight_or_locality_is_a_change() {
        let mut fixture = Fixture::default();
        let mut register = |warning, region: &str, zone: &str| {
            let locality = Locality { region: region.into(), zone: zone.into(), ..Locality::default() }.non_empty();
            let weights = Weights { passing: 1, warning };
            let service =
                Some(Service { id: "w1".into(), name: "web".into(), weights, locality, ..Service::default() });
            let (node, address) = ("a".into(), "10.0.0.1".into());
            let registration = Registration { node, address, service, ..Registration::default() };
            fixture.after(|fixture| fixture.apply(Command::Register(registration)))
        };
        register(1, "", "");
        assert_eq!(register(2, "", ""), ["a w1: passing>passing warning weight changed from 1 to 2"]);
        assert_eq!(
            register(2, "eu", "a"),
            ["a w1: passing>passing region changed from none to eu; zone changed from none to a"]
        );
        assert_eq!(register(2, "eu", "b"), ["a w1: passing>passing zone changed from a to b"]);
    }

    #[test]
    fn an_instance_enters_and_leaves_the_answers_without_a_change_of_its_own() {
        let mut fixture = Fixture::default();
        fixture.register("a", "w1", false, &[("http", "passing", "")]);
        fixture.register("b", "w2", true, &[]);
        assert_eq!(
            fixture.after(|fixture| fixture.register("a", "w1", false, &[("http", "critical", "")])),
            [
                "b w2: draining>draining DNS returns it: no other instance is ready",
                "a w1: passing>critical check \"http\" is critical"
            ]
        );
        fixture.remove("b", "", "");
        let rule = FailOpenRule { pattern: "web".into(), below: 50, until: Some(1) };
        assert_eq!(
            fixture.after(|fixture| fixture.apply(Command::FailOpen(RuleChange::Set(rule)))),
            ["a w1: critical>critical DNS returns it: the service fails open"]
        );
        assert_eq!(
            fixture.after(|fixture| fixture.apply(Command::FailOpen(RuleChange::Expire(2)))),
            ["a w1: critical>critical DNS omits it: it is not healthy"]
        );
    }

    #[test]
    fn a_traffic_rule_lists_some_of_its_instances_and_counts_the_others() {
        let mut fixture = Fixture::default();
        (0..25).for_each(|number| fixture.register(&format!("n{number:02}"), "w", false, &[]));
        let shares = vec![TrafficShare { tag: "v2".into(), percent: 10 }];
        let rule = TrafficRule { pattern: "w*".into(), shares, ..TrafficRule::default() };
        let changes = fixture.after(|fixture| fixture.apply(Command::Traffic(RuleChange::Set(rule))));
        assert_eq!(changes.len(), MAX_BYSTANDERS);
        let last = "n19 w: passing>passing traffic rule changed from none to v2=10; this change affects 5 more";
        assert_eq!(changes.last().unwrap(), last);
    }

    #[test]
    fn an_unchanged_status_is_no_change() {
        let mut fixture = Fixture::default();
        fixture.register("a", "w1", false, &[("http", "passing", "1")]);
        assert!(fixture.after(|fixture| fixture.register("a", "w1", false, &[("http", "passing", "2")])).is_empty());
    }
}
