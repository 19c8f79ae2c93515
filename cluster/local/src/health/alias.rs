//! Alias checks: derives their status from the checks of a service or node. Pure.
//!
//! Where an alias check leads to other alias checks, the checks behind all of them count, each once. So cycles settle,
//! and no output repeats that of another alias check.

use std::{cmp::Reverse, collections::BTreeSet};

use usher_catalog::NodeEntry;
use usher_model::{
    Check, HealthStatus, ServiceId,
    check::{CheckKind, CheckSpec},
};

use crate::{RegistrationTable, registrations::severity};

pub(super) struct AliasResult {
    pub(super) status: HealthStatus,
    pub(super) output: String,
}

impl AliasResult {
    fn of(check: &Check) -> Self {
        let output = match severity(&check.status) {
            0 => return Self { status: HealthStatus::Passing, output: "All checks passing.".to_owned() },
            // The output of an alias check names the check behind it already.
            _ if check.kind == CheckKind::Alias.name() => check.output.clone(),
            _ => format!("Aliased check {:?} failing: {}", check.name, check.output),
        };
        Self { status: check.status.clone(), output }
    }

    fn missing(service: &str, node: &str) -> Self {
        Self { status: HealthStatus::Critical, output: format!("Service {service} could not be found on node {node}") }
    }

    /// The first of those with the worst status.
    fn worst(results: impl IntoIterator<Item = Self>) -> Self {
        let worst = results.into_iter().min_by_key(|result| Reverse(severity(&result.status)));
        worst.unwrap_or_else(|| Self { status: HealthStatus::Passing, output: "No checks found.".to_owned() })
    }
}

/// Whether an alias check follows a target on this agent's own node, named `own`.
pub(super) fn is_local(spec: &CheckSpec, own: &str) -> bool {
    spec.alias_node.is_empty() || spec.alias_node == own
}

/// Status of an alias check with a target on this node, named `own`. The node's checks count for every service.
pub(super) fn evaluate_local(table: &RegistrationTable, spec: &CheckSpec, own: &str) -> AliasResult {
    let mut walk = AliasWalk { table, own, services: BTreeSet::new(), results: Vec::new() };
    walk.visit_target(&spec.alias_service);
    table.node_check_keys().filter_map(|key| table.check(key)).for_each(|check| walk.visit_check(check));
    AliasResult::worst(walk.results)
}

/// Status of an alias check with a target on another node. `entry` is the catalog's entry of that node.
pub(super) fn evaluate_remote(entry: Option<&NodeEntry>, spec: &CheckSpec) -> AliasResult {
    let Some(entry) = entry else {
        let output = format!("Node {} could not be found", spec.alias_node);
        return AliasResult { status: HealthStatus::Critical, output };
    };
    let service = spec.alias_service.as_str();
    if !service.is_empty() && entry.service(service).is_none() {
        return AliasResult::missing(service, &entry.node.name);
    }
    AliasResult::worst(entry.checks_of("").chain(entry.checks_of(service)).map(|check| AliasResult::of(check)))
}

/// Traversal of this agent's checks.
struct AliasWalk<'a> {
    table: &'a RegistrationTable,
    own: &'a str,
    /// The services visited so far. Each is visited once, so the traversal ends.
    services: BTreeSet<&'a ServiceId>,
    results: Vec<AliasResult>,
}

impl<'a> AliasWalk<'a> {
    fn visit_target(&mut self, id: &'a ServiceId) {
        if id.is_empty() || !self.services.insert(id) {
            return;
        }
        if self.table.service(id).is_none() {
            self.results.push(AliasResult::missing(id, self.own));
        }
        for check in self.table.checks_of(id) {
            self.visit_check(check);
        }
    }

    fn visit_check(&mut self, check: &Check) {
        match self.table.specs().get(&check.id) {
            Some(spec) if spec.kind() == Some(CheckKind::Alias) && is_local(spec, self.own) => {
                self.visit_target(&spec.alias_service);
            }
            _ => self.results.push(AliasResult::of(check)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use usher_model::{AnyCase, Node, Service, ServiceDefinition};

    use super::*;
    use crate::{
        RegistrationSource,
        registrations::{CheckResult, RegistrationOperation},
    };

    fn ttl(id: &str) -> CheckSpec {
        CheckSpec {
            id: id.into(),
            name: id.to_uppercase(),
            ttl: Some(Duration::from_secs(1)),
            status: Some(HealthStatus::Passing),
            ..CheckSpec::default()
        }
    }

    fn alias(id: &str, service: &str) -> CheckSpec {
        CheckSpec { id: id.into(), name: id.to_uppercase(), alias_service: service.into(), ..CheckSpec::default() }
    }

    fn table(services: &[(&str, &[CheckSpec])], node: &[CheckSpec]) -> RegistrationTable {
        let mut table = RegistrationTable::new(&crate::OwnNode::named("n1"));
        for (id, checks) in services {
            let definition = ServiceDefinition {
                id: (*id).into(),
                name: "s".into(),
                checks: checks.to_vec(),
                ..ServiceDefinition::default()
            };
            let definition = Box::new(definition);
            let operation = RegistrationOperation::RegisterService {
                definition,
                source: RegistrationSource::Api,
                replace_existing_checks: false,
            };
            table.apply(operation).unwrap();
        }
        for spec in node {
            table
                .apply(RegistrationOperation::RegisterCheck {
                    spec: Box::new(spec.clone()),
                    source: RegistrationSource::Api,
                })
                .unwrap();
        }
        table
    }

    fn set(records: &mut RegistrationTable, key: &str, status: HealthStatus, output: &str) {
        let spec = records.specs().get(&AnyCase(key)).unwrap().clone();
        records.set_result(CheckResult::new(&spec, status, output.to_owned()));
    }

    fn shown(records: &RegistrationTable, key: &str) -> String {
        let AliasResult { status, output } = evaluate_local(records, records.specs().get(&AnyCase(key)).unwrap(), "n1");
        format!("{}: {output}", status.as_str())
    }

    #[test]
    fn the_worst_check_of_the_target_counts() {
        let mut records =
            table(&[("web", &[ttl("a"), ttl("b")]), ("x", &[alias("f", "WEB")]), ("e", &[alias("g", "none")])], &[]);
        assert_eq!(shown(&records, "f"), "passing: All checks passing.");
        assert_eq!(shown(&records, "g"), "critical: Service none could not be found on node n1");
        set(&mut records, "a", HealthStatus::Warning, "hm");
        assert_eq!(shown(&records, "f"), "warning: Aliased check \"A\" failing: hm");
        set(&mut records, "b", HealthStatus::Critical, "bad");
        assert_eq!(shown(&records, "f"), "critical: Aliased check \"B\" failing: bad");
        let empty = table(&[("web", &[]), ("x", &[alias("f", "web")])], &[]);
        assert_eq!(shown(&empty, "f"), "passing: No checks found.");
    }

    #[test]
    fn the_nodes_checks_count_but_not_the_check_itself() {
        let mut records = table(&[("web", &[ttl("a")])], &[alias("f", "web"), ttl("n")]);
        assert_eq!(shown(&records, "f"), "passing: All checks passing.");
        set(&mut records, "n", HealthStatus::Critical, "down");
        assert_eq!(shown(&records, "f"), "critical: Aliased check \"N\" failing: down");
    }

    #[test]
    fn cycles_follow_the_checks_behind_them() {
        let services: [(&str, &[CheckSpec]); 3] =
            [("a", &[alias("fb", "b")]), ("b", &[alias("fc", "c")]), ("c", &[alias("fa", "a"), ttl("t")])];
        let mut records = table(&services, &[]);
        for key in ["fa", "fb", "fc"] {
            assert_eq!(shown(&records, key), "passing: All checks passing.", "{key}");
        }
        set(&mut records, "t", HealthStatus::Critical, "bad");
        for key in ["fa", "fb", "fc"] {
            assert_eq!(shown(&records, key), "critical: Aliased check \"T\" failing: bad", "{key}");
        }
        let own = table(&[("a", &[alias("f", "a")])], &[]);
        assert_eq!(shown(&own, "f"), "passing: No checks found.");
    }

    #[test]
    fn another_node_is_followed_through_the_catalog() {
        let check = |id: &str, service_id: &str, status: HealthStatus, kind: &str| {
            let (id, service_id, kind) = (id.to_owned(), service_id.to_owned(), kind.to_owned());
            Arc::new(Check {
                name: id.clone(),
                id: id.into(),
                service_id: service_id.into(),
                status,
                kind,
                output: "o".to_owned(),
                ..Check::default()
            })
        };
        let node = Arc::new(Node { name: "n2".into(), ..Node::default() });
        let web = Arc::new(Service { id: "web".into(), name: "web".into(), ..Service::default() });
        let entry = |checks: Vec<Arc<Check>>| NodeEntry::new(node.clone(), [web.clone()], checks);
        let follow = |service: &str, entry: Option<&NodeEntry>| {
            let AliasResult { status, output } =
                evaluate_remote(entry, &CheckSpec { alias_node: "n2".into(), ..alias("f", service) });
            format!("{}: {output}", status.as_str())
        };
        assert_eq!(follow("web", None), "critical: Node n2 could not be found");
        assert_eq!(follow("db", Some(&entry(vec![]))), "critical: Service db could not be found on node n2");
        let well = entry(vec![check("serfHealth", "", HealthStatus::Passing, "")]);
        assert_eq!(follow("web", Some(&well)), "passing: All checks passing.");
        let ill = entry(vec![
            check("c", "web", HealthStatus::Critical, "ttl"),
            check("o", "other", HealthStatus::Critical, ""),
        ]);
        assert_eq!(follow("WEB", Some(&ill)), "critical: Aliased check \"c\" failing: o");
        assert_eq!(follow("", Some(&ill)), "passing: No checks found.");
        let chain = entry(vec![check("c", "web", HealthStatus::Critical, "alias")]);
        assert_eq!(follow("web", Some(&chain)), "critical: o");
    }
}
