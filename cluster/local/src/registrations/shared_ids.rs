//! Several instances may define a check with one id, as after a copy of a definition. Each keeps its own check. Pure.
//!
//! A check never changes its id. One whose id is taken when it arrives is listed as `ID~INSTANCE`.

use std::collections::{HashMap, HashSet};

use usher_model::{CheckId, ServiceId, check::CheckSpec};

use super::RegistrationTable;
use crate::check_ids::{SEPARATOR, defined_id, derived_id};

/// The ids that several owners define.
pub fn shared_check_ids<'a>(specs: impl IntoIterator<Item = &'a CheckSpec>) -> HashSet<CheckId> {
    let mut owners = HashMap::new();
    let is_shared = |spec: &&'a CheckSpec| *owners.entry(&spec.id).or_insert(&spec.service_id) != &spec.service_id;
    specs.into_iter().filter(is_shared).map(|spec| spec.id.clone()).collect()
}

impl RegistrationTable {
    /// The id under which the check that `owner` defines as `id` is listed, or would be. It is no other owner's.
    pub(crate) fn own_id(&self, id: &CheckId, owner: &ServiceId) -> CheckId {
        let derived = derived_id(id, owner);
        match self.owner_of(id) {
            Some(holder) if holder == owner => id.clone(),
            None if self.owner_of(&derived) != Some(owner) => id.clone(),
            _ => self.own_id(&derived, owner),
        }
    }

    /// The same for a check of the files, in which these ids are `shared`. No instance gets such an id itself: after a
    /// restart another one might have it.
    pub(super) fn own_id_in_files(&self, spec: &CheckSpec, shared: &HashSet<CheckId>) -> CheckId {
        let CheckSpec { id, service_id: owner, .. } = spec;
        let gives_way = shared.contains(id) && !owner.is_empty() && self.owner_of(id) != Some(owner);
        self.own_id(&if gives_way { derived_id(id, owner) } else { id.clone() }, owner)
    }

    /// The checks that a request for this id means: those that are defined with it. `ID~INSTANCE` selects one of them.
    pub(crate) fn checks_named(&self, id: &CheckId) -> Vec<CheckId> {
        let prefix = CheckId::from(format!("{id}{SEPARATOR}"));
        let is_derived = |key: &CheckId| key.folded().starts_with(prefix.folded().as_str());
        let derived = self.specs.range(prefix.clone()..).take_while(|(key, _)| is_derived(key));
        let derived = derived.filter(|(key, spec)| defined_id(key, &spec.service_id) == *id);
        let selected = id.rmatch_indices(SEPARATOR).filter_map(|(at, _)| Some(CheckId::from(id.get(..at)?)));
        let mut selected = selected.filter(|key| self.owner_of(key).is_some_and(|owner| derived_id(key, owner) == *id));
        let listed = self.owner_of(id).map(|_| id.clone()).or_else(|| selected.next());
        listed.into_iter().chain(derived.map(|(key, _)| key.clone())).collect()
    }

    /// The instance that has a check, also while it is reaped or its file is not read yet. Empty for the node.
    fn owner_of(&self, id: &CheckId) -> Option<&ServiceId> {
        let spec = self.specs.get(id).or_else(|| self.checks.get(id).map(|entry| &entry.spec));
        spec.map(|spec| &spec.service_id).or_else(|| Some(&self.orphaned_checks.get(id)?.stored.spec.service_id))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use usher_model::{HealthStatus, ServiceDefinition};

    use super::{
        super::{CheckResult, RegistrationOperation, RegistrationSource, ReturnTerms},
        *,
    };

    /// The TTL of a check stands for its target, which works or is dead.
    const WORKS: Option<Duration> = Some(Duration::from_secs(1));
    const DEAD: Option<Duration> = Some(Duration::from_secs(2));

    fn define(name: &str, checks: &[(&str, Option<Duration>)]) -> ServiceDefinition {
        let checks = checks.iter().map(|(id, ttl)| CheckSpec { id: (*id).into(), ttl: *ttl, ..CheckSpec::default() });
        ServiceDefinition { name: name.into(), checks: checks.collect(), ..ServiceDefinition::default() }
    }

    /// The files of up to two services, in both orders.
    fn all_files() -> Vec<Vec<ServiceDefinition>> {
        let lists: [&[(&str, Option<Duration>)]; 6] = [
            &[("", DEAD)],
            &[("x", WORKS)],
            &[("x", DEAD)],
            &[("", WORKS), ("", DEAD)],
            &[("", DEAD), ("x", WORKS)],
            &[("x", DEAD), ("x", WORKS)],
        ];
        let mut files = Vec::new();
        for one in lists.map(|list| define("a", list)) {
            files.push(vec![one.clone()]);
            for other in lists.map(|list| define("b", list)) {
                files.extend([vec![one.clone(), other.clone()], vec![other, one.clone()]]);
            }
        }
        files
    }

    fn empty() -> RegistrationTable {
        RegistrationTable::new(&crate::OwnNode::named("n1"))
    }

    fn reloaded(mut table: RegistrationTable, files: &[ServiceDefinition]) -> RegistrationTable {
        let reload = RegistrationOperation::Reload { services: files.into(), checks: Vec::new(), keep_api: true };
        table.apply(reload).unwrap();
        table
    }

    fn register(table: &mut RegistrationTable, definition: ServiceDefinition) {
        let (definition, source) = (Box::new(definition), RegistrationSource::Api);
        table
            .apply(RegistrationOperation::RegisterService { definition, source, replace_existing_checks: true })
            .unwrap();
    }

    fn run_checks(table: &mut RegistrationTable) {
        let status = |spec: &CheckSpec| if spec.ttl == WORKS { HealthStatus::Passing } else { HealthStatus::Critical };
        let specs = table.specs().clone();
        for spec in specs.values() {
            table.set_result(CheckResult::new(spec, status(spec), "ran".into()));
        }
    }

    fn is_in_dns(table: &RegistrationTable, service: &ServiceDefinition) -> bool {
        table.checks_of(&service.effective_id()).all(|check| check.status == HealthStatus::Passing)
    }

    fn works(service: &ServiceDefinition) -> bool {
        service.checks.iter().all(|check| check.ttl == WORKS)
    }

    fn named(table: &RegistrationTable, id: &str) -> Vec<String> {
        table.checks_named(&id.into()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn no_edit_copy_or_order_of_definitions_changes_who_is_in_dns_without_a_check() {
        let all = all_files();
        for before in &all {
            let mut first = reloaded(empty(), before);
            run_checks(&mut first);
            assert_eq!(reloaded(first.clone(), before).state().checks, first.state().checks, "{before:?}");
            for after in &all {
                let mut table = reloaded(first.clone(), after);
                for service in after {
                    let worked = before.iter().any(|former| former.name == service.name && works(former));
                    assert_eq!(table.checks_of(&service.effective_id()).count(), service.checks.len());
                    if worked || !works(service) {
                        assert_eq!(is_in_dns(&table, service), worked, "{}: {before:?}, then {after:?}", service.name);
                    }
                }
                run_checks(&mut table);
                assert!(after.iter().all(|it| is_in_dns(&table, it) == works(it)), "{before:?}, then {after:?}");
            }
        }
    }

    #[test]
    fn an_id_names_all_checks_that_are_defined_with_it() {
        let mut table = empty();
        for (name, id) in [("a", "x"), ("squatter", "x~b"), ("b", "X"), ("c", "x"), ("c", "x"), ("d", "x2")] {
            register(&mut table, define(name, &[(id, WORKS)]));
        }
        assert_eq!(named(&table, "x"), ["x", "X~b~b", "x~c"]);
        assert_eq!(
            [named(&table, "x~a"), named(&table, "x~c"), named(&table, "x~d")],
            [vec!["x"], vec!["x~c"], vec![]]
        );
    }

    #[test]
    fn a_reaped_instance_keeps_the_id_for_its_return() {
        let mut table = empty();
        register(&mut table, define("a", &[("x", DEAD)]));
        let spec = table.specs().values().next().unwrap().clone();
        let terms = Some(ReturnTerms { passed_at: None });
        table.apply(RegistrationOperation::Reap { check: spec.id.clone(), spec: spec.clone(), terms }).unwrap();
        register(&mut table, define("b", &[("x", WORKS)]));
        let result = CheckResult::new(&spec, HealthStatus::Passing, String::new());
        assert!(table.apply(RegistrationOperation::Revive { result }).unwrap().existed);
        assert_eq!(named(&table, "x"), ["x", "x~b"]);
    }

    #[test]
    fn an_undo_leaves_the_check_of_another_instance() {
        let mut table = empty();
        let before = table.undo_record_of_service(&"b".into(), &["x".into()]);
        register(&mut table, define("a", &[("x", WORKS)]));
        register(&mut table, define("b", &[("x", WORKS)]));
        table.apply(RegistrationOperation::Undo(Box::new(before))).unwrap();
        assert_eq!(named(&table, "x"), ["x"]);
    }
}
