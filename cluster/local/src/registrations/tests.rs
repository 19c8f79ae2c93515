//! Changes of the table, with snapshot, files and targets after each.

use std::time::Duration;

use usher_model::AnyCase;

use super::*;

fn service(id: &str, name: &str, checks: &[&str]) -> ServiceDefinition {
    ServiceDefinition {
        id: id.into(),
        name: name.into(),
        checks: checks.iter().map(|id| check(id, "")).collect(),
        ..ServiceDefinition::default()
    }
}

fn check(id: &str, service_id: &str) -> CheckSpec {
    CheckSpec {
        id: id.into(),
        name: "c".to_owned(),
        service_id: service_id.into(),
        ttl: Some(Duration::from_secs(1)),
        ..CheckSpec::default()
    }
}

fn api(definition: ServiceDefinition, replace_existing_checks: bool) -> RegistrationOperation {
    RegistrationOperation::RegisterService {
        definition: Box::new(definition),
        source: RegistrationSource::Api,
        replace_existing_checks,
    }
}

fn config(definition: ServiceDefinition) -> RegistrationOperation {
    RegistrationOperation::RegisterService {
        definition: Box::new(definition),
        source: RegistrationSource::Config,
        replace_existing_checks: false,
    }
}

fn alone(spec: CheckSpec) -> RegistrationOperation {
    RegistrationOperation::RegisterCheck { spec: Box::new(spec), source: RegistrationSource::Api }
}

fn reload(services: Vec<ServiceDefinition>, checks: Vec<CheckSpec>, keep_api: bool) -> RegistrationOperation {
    RegistrationOperation::Reload { services, checks, keep_api }
}

fn deregister(id: &str) -> RegistrationOperation {
    RegistrationOperation::DeregisterService { id: id.into() }
}

fn after(operations: Vec<RegistrationOperation>) -> RegistrationTable {
    let mut records = RegistrationTable::new(&crate::OwnNode::named("n1"));
    for operation in operations {
        records.apply(operation).unwrap();
    }
    records
}

/// Visible registrations as `service:check,check`, and node checks as `:check`.
fn shown(records: &RegistrationTable) -> Vec<String> {
    let state = records.state();
    let checks_of = |id: &str| {
        let own = state.checks.values().filter(|check| check.service_id == id);
        own.map(|check| check.id.as_str()).collect::<Vec<_>>().join(",")
    };
    let mut all: Vec<String> = state.services.keys().map(|id| format!("{id}:{}", checks_of(id))).collect();
    if !checks_of("").is_empty() {
        all.push(format!(":{}", checks_of("")));
    }
    all
}

/// Files that are written (`+`) and removed (`-`).
fn files(effect: &OperationEffect) -> Vec<String> {
    let name = |change: &FileChange| match change {
        FileChange::WriteService(key, _) => format!("+service {key}"),
        FileChange::WriteCheck(key, _) => format!("+check {key}"),
        FileChange::RemoveService(key) => format!("-service {key}"),
        FileChange::RemoveCheck(key) => format!("-check {key}"),
        FileChange::WriteDraining(key, _) => format!("+draining {key}"),
        FileChange::RemoveDraining(key) => format!("-draining {key}"),
    };
    effect.files.iter().map(name).collect()
}

#[test]
fn registrations_are_visible_by_service() {
    let cases: [(Vec<RegistrationOperation>, &[&str]); 9] = [
        (vec![api(service("a", "web", &["x", "y"]), false)], &["a:x,y"]),
        (vec![api(service("a", "web", &["x"]), false), api(service("a", "web", &["y"]), false)], &["a:x,y"]),
        (vec![api(service("a", "web", &["x"]), false), api(service("a", "web", &["y"]), true)], &["a:y"]),
        (vec![api(service("a", "web", &["x"]), false), api(service("a", "web", &[]), true)], &["a:"]),
        (vec![api(service("a", "web", &["x"]), false), deregister("a")], &[]),
        (vec![api(service("a", "web", &["x"]), false), api(service("b", "web", &["x"]), false)], &["a:x", "b:x~b"]),
        (vec![api(service("a", "web", &["x"]), false), alone(check("x", "")), deregister("A")], &[":x~node"]),
        (vec![api(service("Web", "web", &["X"]), false), api(service("web", "web", &["x"]), false)], &["web:x"]),
        (vec![api(service("a", "web", &[]), false), alone(check("x", "A")), alone(check("n", ""))], &["a:x", ":n"]),
    ];
    for (operations, expected) in cases {
        let description = format!("{operations:?}");
        assert_eq!(shown(&after(operations)), expected, "{description}");
    }
}

#[test]
fn only_what_the_api_registered_is_kept_and_only_when_it_differs() {
    let mut records = RegistrationTable::new(&crate::OwnNode::named("n1"));
    let mut files_of = |operation| files(&records.apply(operation).unwrap());
    let none: [&str; 0] = [];
    assert_eq!(files_of(config(service("c", "web", &["cx"]))), none);
    assert_eq!(files_of(api(service("a", "web", &["x"]), false)), ["+service a", "+check x"]);
    assert_eq!(files_of(api(service("a", "web", &["x"]), false)), none);
    assert_eq!(files_of(api(service("a", "other", &["x"]), false)), ["+service a"]);
    assert_eq!(files_of(api(service("a", "other", &["y"]), true)), ["-check x", "+check y"]);
    assert_eq!(files_of(config(service("a", "web", &["y"]))), ["-service a", "-check y"]);
    assert_eq!(files_of(deregister("a")), none);
    assert_eq!(files_of(alone(check("n", ""))), ["+check n"]);
    assert_eq!(files_of(RegistrationOperation::DeregisterCheck { id: "N".into() }), ["-check N"]);
}

#[test]
fn every_change_names_what_the_catalog_must_follow() {
    let mut records = RegistrationTable::new(&crate::OwnNode::named("n1"));
    let mut targets_of = |operation| records.apply(operation).unwrap().targets;
    assert_eq!(targets_of(api(service("A", "web", &["x"]), false)), [SyncTarget::Service("a".into())]);
    assert_eq!(targets_of(alone(check("N", ""))), [SyncTarget::Check("n".into())]);
    assert_eq!(targets_of(alone(check("y", "a"))), [SyncTarget::Service("a".into())]);
    assert_eq!(
        targets_of(RegistrationOperation::DeregisterCheck { id: "y".into() }),
        [SyncTarget::Service("a".into())]
    );
    assert_eq!(targets_of(deregister("a")), [SyncTarget::Service("a".into())]);
    assert_eq!(targets_of(deregister("a")), []);
}

#[test]
fn a_check_of_an_unknown_service_is_refused_or_waits_if_a_file_declares_it() {
    let mut records = after(vec![config(service("a", "web", &[]))]);
    let error = records.apply(alone(check("x", "nosuch"))).unwrap_err();
    assert_eq!(error.to_string(), "ServiceID \"nosuch\" does not exist");
    records.apply(reload(vec![service("b", "web", &[])], vec![check("x", "Late")], true)).unwrap();
    assert_eq!((shown(&records), records.waiting_checks().len()), (vec!["b:".to_owned()], 1));
    for _ in 0..2 {
        records.apply(api(service("late", "web", &["own"]), true)).unwrap();
        assert_eq!((shown(&records)[1].as_str(), records.waiting_checks().len()), ("late:own,x", 0));
        records.apply(deregister("late")).unwrap();
        assert_eq!((shown(&records), records.waiting_checks().len()), (vec!["b:".to_owned()], 1));
    }
    records.apply(reload(vec![service("b", "web", &[])], vec![], true)).unwrap();
    assert!(records.waiting_checks().is_empty());
}

#[test]
fn a_reload_replaces_what_files_declared() {
    let start = || {
        after(vec![
            config(service("old", "web", &["ox"])),
            config(service("both", "web", &["bx", "by"])),
            api(service("api", "web", &["ax"]), false),
            alone(check("bz", "both")),
        ])
    };
    let declared = || vec![service("both", "web", &["bx"]), service("new", "web", &[])];
    let mut kept = start();
    kept.apply(reload(declared(), vec![check("n", "")], true)).unwrap();
    assert_eq!(shown(&kept), ["api:ax", "both:bx,bz", "new:", ":n"]);
    let mut forgotten = start();
    forgotten.apply(reload(declared(), vec![], false)).unwrap();
    assert_eq!(shown(&forgotten), ["both:bx", "new:"]);
    let mut emptied = start();
    emptied.apply(reload(vec![], vec![], true)).unwrap();
    assert_eq!(shown(&emptied), ["api:ax"]);
}

#[test]
fn results_outlast_a_registration_and_a_reload() {
    let passing = |id: &str| CheckSpec { status: Some(HealthStatus::Passing), ..check(id, "") };
    let status = |records: &RegistrationTable| records.check(&"x".into()).unwrap().status.clone();
    let first = ServiceDefinition { checks: vec![passing("x")], ..service("a", "web", &[]) };
    let mut records = after(vec![config(first), config(service("a", "web", &["x"]))]);
    assert_eq!(status(&records), HealthStatus::Passing);
    records.apply(reload(vec![service("a", "web", &["x"])], vec![], true)).unwrap();
    assert_eq!(status(&records), HealthStatus::Passing);
}

#[test]
fn a_reload_leaves_what_is_running_as_it_is_until_new_checks_have_results() {
    let mut records = after(vec![api(service("api", "web", &[]), false)]);
    let status = |records: &RegistrationTable, id: &str| records.check(&id.into()).unwrap().status.clone();
    records.apply(reload(vec![service("a", "web", &["first"])], vec![check("of-api", "api")], true)).unwrap();
    let at_start = ["first", "of-api"].map(|id| status(&records, id));
    assert_eq!(at_start, [HealthStatus::Critical, HealthStatus::Critical]);
    let services = || vec![service("a", "web", &["first", "second"]), service("b", "web", &["new"])];
    let warning = CheckSpec { status: Some(HealthStatus::Warning), ..check("decided", "") };
    records.apply(reload(services(), vec![check("n", ""), check("more", "api"), warning], true)).unwrap();
    let expected = [
        ("first", HealthStatus::Critical),
        ("second", HealthStatus::Critical),
        ("new", HealthStatus::Critical),
        ("n", HealthStatus::Passing),
        ("more", HealthStatus::Critical),
        ("decided", HealthStatus::Warning),
    ];
    for (id, expected) in expected {
        assert_eq!(status(&records, id), expected, "{id}");
    }
}

#[test]
fn checks_show_their_service_as_it_is_now() {
    let tagged = ServiceDefinition { tags: vec!["t".to_owned()], ..service("a", "other", &[]) };
    let mut records = after(vec![api(service("a", "web", &["x"]), false), api(tagged, false)]);
    let seen = |records: &RegistrationTable| {
        let check = records.state().checks.get("x").unwrap().clone();
        (check.service_name.to_string(), check.service_tags.join(","))
    };
    assert_eq!(seen(&records), ("other".to_owned(), "t".to_owned()));
    records.apply(RegistrationOperation::AdoptTags { id: "a".into(), tags: vec!["u".to_owned()] }).unwrap();
    assert_eq!(seen(&records), ("other".to_owned(), "u".to_owned()));
    assert_eq!(records.service(&"a".into()).unwrap().tags, ["u"]);
}

#[test]
fn the_type_of_a_check_is_shown_as_consul_does() {
    let kind = |operations| after(operations).state().checks.get("x").unwrap().kind.clone();
    assert_eq!(kind(vec![alone(check("x", ""))]), "ttl");
    assert_eq!(kind(vec![config(service("a", "web", &["x"]))]), "ttl");
    assert_eq!(kind(vec![reload(vec![], vec![check("x", "")], true)]), "");
}

#[test]
fn saved_registrations_are_restored_and_orphans_dropped_at_the_reload() {
    let stored = |spec: CheckSpec| StoredCheck {
        spec,
        status: HealthStatus::Warning,
        output: "hm".to_owned(),
        ended_service: None,
    };
    let services = vec![StoredService { definition: service("a", "web", &[]) }];
    let of_file = ["extra", "both", "_service_maintenance:filed"].map(|id| stored(check(id, "filed")));
    let mut checks = vec![stored(check("x", "a")), stored(check("n", "")), stored(check("O", "gone"))];
    checks.extend(of_file);
    let mut records = RegistrationTable::restore(
        &crate::OwnNode::named("n1"),
        AddressMoves::default(),
        services,
        checks,
        ScriptPolicy::default(),
    );
    assert_eq!(shown(&records), ["a:x", ":n"]);
    let effect = records.apply(reload(vec![service("filed", "web", &["own", "both"])], vec![], true)).unwrap();
    assert_eq!(files(&effect), ["-check both", "-check O"]);
    assert_eq!(shown(&records), ["a:x", "filed:_service_maintenance:filed,both,extra,own", ":n"]);
    let check = records.check(&"extra".into()).unwrap();
    assert_eq!((check.status.clone(), check.output.as_str()), (HealthStatus::Warning, "hm"));
    let effect = records.apply(reload(vec![service("filed", "web", &["own", "both"])], vec![], true)).unwrap();
    assert_eq!(files(&effect), [""; 0]);
    let check = records.check(&"x".into()).unwrap();
    assert_eq!((check.status.clone(), check.output.as_str()), (HealthStatus::Warning, "hm"));
}

#[test]
fn programs_that_may_no_longer_be_run_are_not() {
    let spec = CheckSpec { args: vec!["true".to_owned()], ..check("x", "a") };
    let restored = |from_api| {
        let stored = StoredCheck { spec: spec.clone(), status: HealthStatus::Passing, ..StoredCheck::default() };
        let services = vec![StoredService { definition: service("a", "web", &[]) }];
        let scripts = ScriptPolicy { from_config: true, from_api };
        RegistrationTable::restore(
            &crate::OwnNode::named("n1"),
            AddressMoves::default(),
            services,
            vec![stored],
            scripts,
        )
    };
    assert!(restored(true).specs().contains_key(&AnyCase("x")));
    let records = restored(false);
    assert!(!records.specs().contains_key(&AnyCase("x")), "nobody runs it");
    let check = records.check(&"x".into()).unwrap();
    assert_eq!(check.status, HealthStatus::Critical);
    assert!(check.output.starts_with("Scripts are disabled on this agent from remote calls"), "{}", check.output);
}

fn maintain(service_id: Option<&str>, enable: bool, reason: &str) -> RegistrationOperation {
    let (service_id, reason) = (service_id.map(ServiceId::from), reason.to_owned());
    RegistrationOperation::SetMaintenance { service_id, enable, reason, token: String::new() }
}

#[test]
fn maintenance_is_a_check_that_lasts_until_it_is_ended() {
    let mut records = after(vec![config(service("Web", "web", &["x"])), maintain(Some("WEB"), true, "upgrade")]);
    let id = "_service_maintenance:Web";
    let seen = |records: &RegistrationTable| {
        let check = records.state().checks.get(id).unwrap();
        [&check.name, &check.notes, check.status.as_str(), &check.kind, &check.service_name].map(str::to_owned)
    };
    let expected = ["Service Maintenance Mode", "upgrade", "critical", "maintenance", "web"];
    assert_eq!(seen(&records), expected);
    let effect = records.apply(maintain(Some("web"), true, "again")).unwrap();
    assert_eq!((files(&effect), seen(&records)[1].as_str()), (vec![], "upgrade"), "being there it keeps its reason");
    records.apply(reload(vec![service("Web", "web", &["y"])], vec![], false)).unwrap();
    records.apply(api(service("Web", "web", &["z"]), true)).unwrap();
    assert_eq!(shown(&records), ["Web:_service_maintenance:Web,z"]);
    assert_eq!(seen(&records), expected);
    let effect = records.apply(maintain(Some("web"), false, "")).unwrap();
    assert_eq!(files(&effect), ["-check _service_maintenance:Web"]);
    assert_eq!(effect.targets, [SyncTarget::Service("web".into())]);
    assert_eq!(files(&records.apply(maintain(Some("web"), false, "")).unwrap()), [""; 0]);
    assert_eq!(shown(&records), ["Web:z"]);
}

#[test]
fn maintenance_goes_with_its_service_and_is_restored() {
    let mut records = after(vec![api(service("a", "web", &[]), false), maintain(Some("a"), true, "")]);
    let effect = records.apply(maintain(None, true, "")).unwrap();
    let Some(FileChange::WriteCheck(_, stored)) = effect.files.first() else { panic!("{effect:?}") };
    let restored = RegistrationTable::restore(
        &crate::OwnNode::named("n1"),
        AddressMoves::default(),
        vec![],
        vec![(**stored).clone()],
        ScriptPolicy::default(),
    );
    for records in [&records, &restored] {
        let check = records.state().checks.get("_node_maintenance").unwrap();
        assert_eq!((check.name.as_str(), check.kind.as_str()), ("Node Maintenance Mode", "maintenance"));
        assert!(check.notes.starts_with("Maintenance mode is enabled for this node, but no reason"), "{}", check.notes);
    }
    records.apply(deregister("a")).unwrap();
    assert_eq!(shown(&records), [":_node_maintenance"]);
    let refused = records.apply(maintain(Some("a"), true, "")).unwrap_err();
    assert_eq!(refused.to_string(), "No service registered with ID \"a\"");
}

fn result(records: &RegistrationTable, key: &str, status: HealthStatus, output: &str) -> CheckResult {
    let spec = records.specs().get(&AnyCase(key)).unwrap().clone();
    CheckResult::new(&spec, status, output.to_owned())
}

#[test]
fn results_change_no_definition_and_changes_of_others_disturb_none() {
    let mut records = after(vec![api(service("a", "web", &["x", "y"]), false)]);
    let before = records.specs().clone();
    let mut is_urgent =
        |key, status, output| records.set_result(result(&records, key, status, output)).unwrap().is_urgent;
    assert!(is_urgent("x", HealthStatus::Passing, "fine"));
    assert!(is_urgent("y", HealthStatus::Critical, "bad"), "the first result says why");
    assert!(is_urgent("y", HealthStatus::Critical, "another reason"), "so does the second reason of a failure");
    assert!(!is_urgent("y", HealthStatus::Critical, "still bad"));
    assert!(records.specs().ptr_eq(&before));
    assert_eq!(records.state().checks.get("x").unwrap().output, "fine");
    records.apply(api(service("a", "web", &["x", "y"]), false)).unwrap();
    assert!(records.specs().ptr_eq(&before), "the same again is the same");
    records.apply(api(service("a", "other", &["x", "z"]), true)).unwrap();
    let (old, new) = (before.get(&AnyCase("x")).unwrap(), records.specs().get(&AnyCase("x")).unwrap());
    assert!(Arc::ptr_eq(old, new), "whatever else changes");
    assert_eq!(records.specs().keys().collect::<Vec<_>>(), ["x", "z"]);
    assert_eq!(records.check(&"x".into()).unwrap().status, HealthStatus::Passing);
}

#[test]
fn a_result_of_another_definition_counts_no_more() {
    let mut records = after(vec![api(service("a", "web", &["x"]), false)]);
    let late = result(&records, "x", HealthStatus::Passing, "");
    let slower = CheckSpec { ttl: Some(Duration::from_secs(9)), ..check("x", "a") };
    records.apply(alone(slower)).unwrap();
    assert_eq!(records.set_result(late.clone()), None);
    records.apply(deregister("a")).unwrap();
    assert_eq!(records.set_result(late), None);
}

#[test]
fn only_what_is_critical_still_takes_its_service_with_it() {
    let mut records = after(vec![api(service("a", "web", &["x"]), false), alone(check("n", ""))]);
    let reap = |records: &mut RegistrationTable, key: &str| {
        let spec = records.specs().get(&AnyCase(key)).unwrap().clone();
        records.apply(RegistrationOperation::Reap { check: key.into(), spec, terms: None }).unwrap().existed
    };
    let passing = result(&records, "x", HealthStatus::Passing, "");
    records.set_result(passing);
    assert!(!reap(&mut records, "x"));
    assert!(!reap(&mut records, "n"), "a check of the node takes nothing with it");
    let critical = result(&records, "x", HealthStatus::Critical, "");
    records.set_result(critical);
    assert!(reap(&mut records, "x"));
    assert_eq!(shown(&records), [":n"]);
}

/// The former token may be deleted next.
#[test]
fn a_registration_that_changes_only_the_token_is_stored_and_synced_with_it() {
    let of_service = |token: &str| api(ServiceDefinition { token: token.to_owned(), ..service("a", "a", &[]) }, false);
    let of_check = |token: &str| alone(CheckSpec { token: token.to_owned(), ..check("a", "") });
    type WithToken = fn(&str) -> RegistrationOperation;
    let cases: [(WithToken, _); 2] =
        [(of_service, SyncTarget::Service("a".into())), (of_check, SyncTarget::Check("a".into()))];
    for (register, target) in cases {
        let mut records = after(vec![register("first")]);
        assert_eq!(records.apply(register("first")).unwrap().files.len(), 0);
        assert_eq!(records.apply(register("second")).unwrap().files.len(), 1);
        assert_eq!(records.token_of(&target), Some(("second".to_owned(), false)));
    }
}

#[test]
fn a_reload_keeps_a_maintenance_check_in_any_spelling() {
    let declared = vec![check("_Node_Maintenance", ""), check("other", "")];
    let records = after(vec![reload(vec![], declared, false), reload(vec![], vec![], false)]);
    assert_eq!(shown(&records), [":_Node_Maintenance"]);
}
