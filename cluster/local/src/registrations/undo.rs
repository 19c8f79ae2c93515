//! Restores the state before a registration that the catalog refused. Pure.

use std::collections::HashSet;

use usher_model::{CheckId, Service, ServiceDefinition, ServiceId};

use super::{LocalCheck, LocalService, OperationEffect, RegistrationSource, RegistrationTable};

/// State that a registration of the API replaces.
#[derive(Clone, Debug, Default)]
pub(crate) struct UndoRecord {
    /// Id of the service, and its previous state.
    service: Option<(ServiceId, Option<LocalService>)>,
    /// The instance that has the checks; empty for the node.
    owner: ServiceId,
    /// Ids of the checks, and their previous states.
    checks: Vec<(CheckId, Option<LocalCheck>)>,
}

impl UndoRecord {
    pub(super) fn forget_checks_of_files(&mut self) {
        self.checks
            .retain(|(_, previous)| previous.as_ref().is_none_or(|check| check.source == RegistrationSource::Api));
    }
}

impl RegistrationTable {
    /// State that the registration of this service with these checks replaces.
    pub(crate) fn undo_record_of_service(&self, key: &ServiceId, checks: &[CheckId]) -> UndoRecord {
        let previous = self.services.get(key).cloned();
        let checks: Vec<CheckId> = checks.iter().map(|id| self.own_id(id, key)).collect();
        let declared: HashSet<&CheckId> = checks.iter().collect();
        let old = previous.iter().flat_map(|previous| &previous.checks).filter(|check| !declared.contains(check));
        let checks = checks.iter().chain(old).map(|check| (check.clone(), self.checks.get(check).cloned())).collect();
        UndoRecord { service: Some((key.clone(), previous)), owner: key.clone(), checks }
    }

    /// The same for a single check.
    pub(crate) fn undo_record_of_check(&self, id: &CheckId, owner: &ServiceId) -> UndoRecord {
        let key = &self.own_id(id, owner);
        UndoRecord { service: None, owner: owner.clone(), checks: vec![(key.clone(), self.checks.get(key).cloned())] }
    }

    /// Restores the previous state. Definitions that configuration files have added since stay.
    pub(super) fn undo(&mut self, before: UndoRecord, effect: &mut OperationEffect) {
        if let Some((key, previous)) = before.service {
            if self.services.get(&key).is_some_and(|current| current.source == RegistrationSource::Config) {
                return;
            }
            match previous {
                None => {
                    self.remove_service(&key, effect);
                }
                Some(LocalService { source, origin, token, service, declared_tags, declares_draining, .. }) => {
                    let others_tags = declared_tags.is_some().then(|| service.tags.clone());
                    let definition = declaration(&service, declared_tags, token);
                    self.put_service(
                        &ServiceDefinition { draining: declares_draining, origin, ..definition },
                        source,
                        effect,
                    );
                    if let Some(tags) = others_tags {
                        self.adopt_tags(&key, tags);
                        effect.declared_tags.push((key, None));
                    }
                }
            }
        }
        for (key, previous) in before.checks {
            // Another instance may have got the id meanwhile.
            let key = self.own_id(&key, &before.owner);
            match previous {
                None => {
                    self.remove_check(&key, effect);
                }
                Some(LocalCheck { source, spec, check, .. }) => {
                    // If the check still exists, keep its newer result.
                    let known = self.checks.get(&key).map(|current| current.check.clone()).unwrap_or(check);
                    self.put_check((*spec).clone(), source, Some(known.as_ref()), effect);
                }
            }
        }
    }
}

/// Definition of a service without its checks, one of which may represent a lease.
fn declaration(service: &Service, declared_tags: Option<Vec<String>>, token: String) -> ServiceDefinition {
    ServiceDefinition { tags: declared_tags.unwrap_or_else(|| service.tags.clone()), token, ..service.into() }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use usher_model::{AnyCase, HealthStatus, Locality, check::CheckSpec};

    use super::{
        super::{CheckResult, RegistrationOperation},
        *,
    };

    fn register(
        records: &mut RegistrationTable,
        port: i64,
        checks: &[&str],
        replace_existing_checks: bool,
    ) -> UndoRecord {
        let spec = |id: &&str| CheckSpec {
            id: (*id).into(),
            ttl: Some(Duration::from_secs(u64::try_from(port).unwrap())),
            ..CheckSpec::default()
        };
        let definition = ServiceDefinition {
            name: "Web".into(),
            address: "10.0.0.1".to_owned(),
            tags: vec![port.to_string()],
            enable_tag_override: true,
            locality: Locality { socket_path: format!("/run/{port}"), ..Locality::default() }.non_empty(),
            port,
            priority: Some(port),
            checks: checks.iter().map(spec).collect(),
            ..ServiceDefinition::default()
        };
        let keys: Vec<CheckId> = checks.iter().map(|&id| id.into()).collect();
        let before = records.undo_record_of_service(&"web".into(), &keys);
        let definition = Box::new(definition);
        records
            .apply(RegistrationOperation::RegisterService {
                definition,
                source: RegistrationSource::Api,
                replace_existing_checks,
            })
            .unwrap();
        before
    }

    fn all(records: &RegistrationTable) -> impl PartialEq + std::fmt::Debug + use<> {
        (records.state().services.clone(), records.state().checks.clone())
    }

    #[test]
    fn undo_restores_the_previous_state() {
        let mut records = RegistrationTable::new(&crate::OwnNode::named("n"));
        register(&mut records, 1, &["a", "B"], false);
        records.apply(RegistrationOperation::AdoptTags { id: "web".into(), tags: vec!["theirs".to_owned()] }).unwrap();
        for (checks, replace) in [(["a", "c"], false), (["a", "c"], true), (["b", "a"], true)] {
            let shown = all(&records);
            let before = register(&mut records, 2, &checks, replace);
            assert_ne!(all(&records), shown);
            let effect = records.apply(RegistrationOperation::Undo(Box::new(before))).unwrap();
            assert_eq!(all(&records), shown, "{checks:?} {replace}");
            assert!(!effect.files.is_empty() && effect.targets.len() == 1);
        }
        assert_eq!(records.specs().get(&AnyCase("a")).unwrap().ttl, Some(Duration::from_secs(1)));
    }

    #[test]
    fn undo_removes_new_registrations() {
        let mut records = RegistrationTable::new(&crate::OwnNode::named("n"));
        let before = register(&mut records, 1, &["a"], false);
        records.apply(RegistrationOperation::Undo(Box::new(before))).unwrap();
        assert!(records.state().services.is_empty() && records.state().checks.is_empty());
    }

    #[test]
    fn newer_results_survive_an_undo() {
        let mut records = RegistrationTable::new(&crate::OwnNode::named("n"));
        register(&mut records, 1, &["a"], false);
        let before = register(&mut records, 2, &["a"], false);
        let spec = records.specs().get(&AnyCase("a")).unwrap().clone();
        let result = CheckResult::new(&spec, HealthStatus::Passing, "up".to_owned());
        records.set_result(result);
        records.apply(RegistrationOperation::Undo(Box::new(before))).unwrap();
        assert_eq!(records.check(&"a".into()).unwrap().output, "up");
    }
}
