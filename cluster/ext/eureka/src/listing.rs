//! Lists of applications with their instances, and deltas between two versions of the catalog.

use std::{collections::HashSet, ptr, sync::Arc};

use serde_json::{Value, json};
use usher_catalog::{
    CatalogState, ServiceEntry, ServiceInstance, in_service::InstanceReadiness, service_verdict::ServiceVerdict,
};
use usher_model::permission::{Permission, Resource};

use super::{app_instance::AppInstance, xml};
use crate::deltas::StatusCounts;

/// The service of the Usher servers themselves, which is not listed: nobody balances load over them.
const SERVER_SERVICE: &str = "consul";

/// Format of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EurekaFormat {
    Json,
    Xml,
}

impl EurekaFormat {
    pub(super) fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Xml => "application/xml",
        }
    }

    /// The fields of an instance in this format.
    pub(super) fn instance_fields(self, (instance, action): InstanceChange<'_>) -> Value {
        let shown = instance.to_eureka();
        let mut fields = shown.to_fields();
        if self == Self::Json {
            // Eureka's server has changed the spelling, and each client reads one of the two.
            fields.insert("overriddenStatus".to_owned(), shown.overridden_status.as_str().into());
        }
        fields.insert("actionType".to_owned(), action.into());
        fields.into()
    }

    /// Serialises a value as the element `name`.
    pub(super) fn write_element(self, name: &str, value: &Value) -> Vec<u8> {
        match self {
            Self::Json => json!({ name: value }).to_string().into_bytes(),
            Self::Xml => {
                let mut text = String::new();
                xml::write(name, value, &mut text);
                text.into_bytes()
            }
        }
    }
}

/// An instance with its Eureka action type: `ADDED`, `MODIFIED` or `DELETED`.
pub(super) type InstanceChange<'a> = (AppInstance<'a>, &'static str);

/// Tells whether the caller has a permission.
pub(super) type PermissionCheck<'f> = &'f dyn Fn(&Permission<'_>) -> bool;

fn may_read(may: PermissionCheck<'_>, instance: &ServiceInstance) -> bool {
    may(&Permission::read(Resource::Node, &instance.node.name))
        && may(&Permission::read(Resource::Service, &instance.service.name))
}

/// Whether the caller's lists have an application. The instances of the others, which may be most, are not read.
fn is_listed_app(may: PermissionCheck<'_>, name: &str) -> bool {
    name != SERVER_SERVICE && may(&Permission::read(Resource::Service, name))
}

/// The verdict on the instances that the caller may read.
fn judge_app<'s>(state: &'s CatalogState, entry: &ServiceEntry, may: PermissionCheck<'_>) -> ServiceVerdict<'s> {
    state.list_verdict(entry.name(), &[], entry.instances.iter().map(AsRef::as_ref).filter(|it| may_read(may, it)))
}

/// The readable instances of one application.
pub(super) fn app_instances<'a>(
    state: &'a CatalogState,
    entry: &'a ServiceEntry,
    may: PermissionCheck<'_>,
) -> impl Iterator<Item = AppInstance<'a>> {
    let verdict = judge_app(state, entry, may);
    entry.instances.iter().filter(move |it| may_read(may, it)).map(move |instance| AppInstance::new(instance, &verdict))
}

/// The readable instances of all applications.
pub(super) fn all_instances<'a>(
    state: &'a CatalogState,
    may: PermissionCheck<'_>,
) -> impl Iterator<Item = InstanceChange<'a>> {
    let entries = state.service_entries().filter(move |entry| is_listed_app(may, entry.name()));
    entries.flat_map(move |entry| app_instances(state, entry, may)).map(|instance| (instance, "ADDED"))
}

/// Whether an instance is found without the name of its application.
pub(super) fn is_listed(instance: &ServiceInstance) -> bool {
    instance.service.name.as_str() != SERVER_SERVICE
}

/// The readable ones of these instances of `state`, which are ordered by application.
pub(super) fn selected_instances<'a>(
    state: &CatalogState,
    selected: &'a [Arc<ServiceInstance>],
    may: PermissionCheck<'_>,
) -> Vec<InstanceChange<'a>> {
    let mut listed = Vec::new();
    for app in selected.chunk_by(|one, other| one.service.name == other.service.name) {
        if let Some(entry) = app.first().and_then(|first| state.stored_service(&first.service.name)) {
            let verdict = judge_app(state, entry, may);
            listed
                .extend(app.iter().filter(|it| may_read(may, it)).map(|it| (AppInstance::new(it, &verdict), "ADDED")));
        }
    }
    listed
}

/// An instance before and after a change.
type InstanceVersions<'a> = (Option<AppInstance<'a>>, Option<AppInstance<'a>>);

/// The changes of readable instances between two versions of the catalog, ordered by application. Only the services that
/// differ are read.
fn item_changes<'a>(
    before: &'a CatalogState,
    after: &'a CatalogState,
    may: PermissionCheck<'_>,
) -> Vec<InstanceVersions<'a>> {
    let all = |state, entry: Option<&'a Arc<ServiceEntry>>| {
        entry.into_iter().flat_map(move |it| app_instances(state, it, may))
    };
    let mut changes = Vec::new();
    for name in after.diff_since(before).services.iter().filter(|name| is_listed_app(may, name)) {
        match (before.stored_service(name), after.stored_service(name)) {
            (Some(old), Some(new)) => changes.extend(app_changes((before, old), (after, new), may)),
            (old, None) => changes.extend(all(before, old).map(|removed| (Some(removed), None))),
            (None, new) => changes.extend(all(after, new).map(|added| (None, Some(added)))),
        }
    }
    changes
}

/// The changes of one application. The status of an instance that drains or has a traffic rule also changes with the other
/// instances, so it may have changed and changed back.
fn app_changes<'a>(
    (old_state, old): (&CatalogState, &'a ServiceEntry),
    (new_state, new): (&CatalogState, &'a ServiceEntry),
    may: PermissionCheck<'_>,
) -> Vec<InstanceVersions<'a>> {
    let old_verdict = judge_app(old_state, old, may);
    let new_verdict = judge_app(new_state, new, may);
    let has_shares = [old_verdict.rule, new_verdict.rule].iter().flatten().any(|rule| !rule.shares.is_empty());
    let mut changes: Vec<_> = new.instances.changes_since(&old.instances).map(|it| (it.before(), it.after())).collect();
    let changed: HashSet<_> = changes.iter().filter_map(|(_, after)| after.map(Arc::as_ptr)).collect();
    let dependent = new.instances.iter().filter(|it| has_shares || InstanceReadiness::of(it).is_last_resort());
    changes.extend(dependent.filter(|it| !changed.contains(&Arc::as_ptr(it))).map(|it| (Some(it), Some(it))));
    changes.retain(|(before, after)| after.or(*before).is_some_and(|instance| may_read(may, instance)));
    let listed = |instance: Option<&'a Arc<ServiceInstance>>, verdict| instance.map(|it| AppInstance::new(it, verdict));
    changes.into_iter().map(|(before, after)| (listed(before, &old_verdict), listed(after, &new_verdict))).collect()
}

/// The delta between two versions of the catalog.
pub(super) fn changes_between<'a>(
    before: &'a CatalogState,
    after: &'a CatalogState,
    may: PermissionCheck<'_>,
) -> Vec<InstanceChange<'a>> {
    let with_action = |versions| match versions {
        (None, Some(new)) => Some((new, "ADDED")),
        (Some(_), Some(new)) => Some((new, "MODIFIED")),
        (old, None) => Some((old?, "DELETED")),
    };
    item_changes(before, after, may).into_iter().filter_map(with_action).collect()
}

/// The delta for a client whose list may be older than `before`: every instance counts as changed. The client then lacks
/// none, and if it has one too many its hash differs, so that it reads the whole list.
pub(super) fn changes_and_all_others<'a>(
    before: &'a CatalogState,
    after: &'a CatalogState,
    may: PermissionCheck<'_>,
) -> Vec<InstanceChange<'a>> {
    let mut changes = changes_between(before, after, may);
    let changed: HashSet<_> = changes.iter().map(|(it, _)| ptr::from_ref(it.instance)).collect();
    changes.extend(all_instances(after, may).filter(|(it, _)| !changed.contains(&ptr::from_ref(it.instance))));
    changes.sort_by_key(|(it, _)| &it.instance.service.name);
    changes
}

/// Updates the counts of another version of the catalog to `state`.
pub(super) fn count_statuses(
    earlier: StatusCounts,
    state: &Arc<CatalogState>,
    may: PermissionCheck<'_>,
) -> StatusCounts {
    let mut by_status = earlier.by_status;
    for (before, after) in item_changes(&earlier.state, state, may) {
        if let Some(count) = before.and_then(|old| by_status.get_mut(old.status().as_str())) {
            *count = count.saturating_sub(1);
        }
        if let Some(new) = after {
            *by_status.entry(new.status().as_str()).or_default() += 1;
        }
    }
    by_status.retain(|_, count| *count > 0);
    StatusCounts { state: state.clone(), by_status }
}

/// Eureka's hash of a list: the number of instances per status. Clients compare it with their own copy.
pub(super) fn apps_hashcode(counts: &StatusCounts) -> String {
    counts.by_status.iter().map(|(status, count)| format!("{status}_{count}_")).collect()
}

/// Serialises applications. The instances must be sorted by application. Only one converted instance is in memory at a
/// time.
pub(super) fn write_applications<'a>(
    format: EurekaFormat,
    instances: impl Iterator<Item = InstanceChange<'a>>,
    hash: &str,
) -> Vec<u8> {
    let mut text = String::new();
    let mut app = None::<String>;
    let is_json = format == EurekaFormat::Json;
    text.push_str(if is_json { "{\"applications\":{\"application\":[" } else { "<applications>" });
    for change in instances {
        let fields = format.instance_fields(change);
        let name = fields.get("app").and_then(Value::as_str).unwrap_or_default().to_owned();
        let is_new = app.as_ref() != Some(&name);
        if is_new {
            if app.is_some() {
                text.push_str(if is_json { "]}," } else { "</application>" });
            }
            match format {
                EurekaFormat::Json => {
                    text.push_str(&format!("{{\"name\":{},\"instance\":[", Value::from(name.as_str())))
                }
                EurekaFormat::Xml => {
                    text.push_str("<application>");
                    xml::write("name", &Value::from(name.as_str()), &mut text);
                }
            }
            app = Some(name);
        }
        match format {
            EurekaFormat::Json => {
                text.push_str(if is_new { "" } else { "," });
                text.push_str(&fields.to_string());
            }
            EurekaFormat::Xml => xml::write("instance", &fields, &mut text),
        }
    }
    if app.is_some() {
        text.push_str(if is_json { "]}" } else { "</application>" });
    }
    match format {
        EurekaFormat::Json => {
            text.push_str(&format!("],\"versions__delta\":\"1\",\"apps__hashcode\":{}}}}}", Value::from(hash)));
        }
        EurekaFormat::Xml => {
            text.push_str("<versions__delta>1</versions__delta>");
            text.push_str(&format!("<apps__hashcode>{hash}</apps__hashcode></applications>"));
        }
    }
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use usher_catalog::{
        ChangeSet,
        command::{Command, Deregistration, Registration},
    };
    use usher_model::Service;

    use super::*;

    fn with(state: &CatalogState, index: u64, id: &str, port: i64) -> CatalogState {
        let mut next = state.clone();
        let service =
            Service { id: id.into(), name: "Web".into(), port, draining: id == "draining", ..Service::default() };
        let node = if id == "c" { "other" } else { "n" };
        let address = "10.0.0.1".to_owned();
        let registration =
            Registration { node: node.into(), address, service: Some(service), ..Registration::default() };
        next.apply(index, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        next
    }

    #[test]
    fn changes_are_what_differs() {
        let before = with(&with(&CatalogState::default(), 1, "a", 1), 2, "b", 2);
        let mut after = with(&with(&before, 3, "b", 3), 4, "c", 4);
        let gone = Deregistration { node: "n".into(), service_id: "a".into(), ..Deregistration::default() };
        after.apply(5, Command::Deregister(gone), &mut ChangeSet::default()).unwrap();
        let changes = changes_between(&before, &after, &|_| true);
        let found: Vec<_> = changes.iter().map(|(it, action)| (it.instance.service.id.as_str(), *action)).collect();
        assert_eq!(found, [("a", "DELETED"), ("b", "MODIFIED"), ("c", "ADDED")]);
        assert_eq!(changes_between(&after, &after, &|_| true), []);
        let may = |permission: &Permission<'_>| permission.name != "other";
        let counts = count_statuses(StatusCounts::default(), &Arc::new(before.clone()), &may);
        assert_eq!(apps_hashcode(&counts), "UP_2_");
        assert_eq!(apps_hashcode(&count_statuses(counts, &Arc::new(after.clone()), &may)), "UP_1_");
    }

    #[test]
    fn a_draining_instance_changes_its_status_with_the_others() {
        let alone = Arc::new(with(&CatalogState::default(), 1, "draining", 1));
        let replaced = Arc::new(with(&alone, 2, "new", 2));
        let changes = changes_between(&alone, &replaced, &|_| true);
        let found: Vec<_> = changes.iter().map(|(it, action)| format!("{action} {}", it.status().as_str())).collect();
        assert_eq!(found, ["ADDED UP", "MODIFIED OUT_OF_SERVICE"]);
        let mut alone_again = CatalogState::clone(&replaced);
        let gone = Deregistration { node: "n".into(), service_id: "new".into(), ..Deregistration::default() };
        alone_again.apply(3, Command::Deregister(gone), &mut ChangeSet::default()).unwrap();
        assert_eq!(changes_between(&alone, &alone_again, &|_| true).len(), 1, "a client may have seen it replaced");
        let mut counts = StatusCounts::default();
        for (state, hash) in [(&alone, "UP_1_"), (&replaced, "OUT_OF_SERVICE_1_UP_1_"), (&alone, "UP_1_")] {
            counts = count_statuses(counts, state, &|_| true);
            assert_eq!(apps_hashcode(&counts), hash);
        }
    }

    #[test]
    fn the_instances_of_a_hidden_application_are_not_read() {
        let before = with(&CatalogState::default(), 1, "a", 1);
        let after = with(&before, 2, "b", 2);
        let may = |permission: &Permission<'_>| {
            assert_eq!(permission.resource, Resource::Service);
            false
        };
        assert_eq!(changes_and_all_others(&before, &after, &may), []);
    }

    #[test]
    fn both_forms_hold_the_same() {
        let state = with(&with(&CatalogState::default(), 1, "a", 1), 2, "b", 2);
        let written = |format, filter: fn(&Permission<'_>) -> bool| {
            String::from_utf8(write_applications(format, all_instances(&state, &filter), "UP_2_")).unwrap()
        };
        let json: Value = serde_json::from_str(&written(EurekaFormat::Json, |_| true)).unwrap();
        let apps = &json["applications"]["application"];
        assert_eq!((&apps[0]["name"], apps[0]["instance"].as_array().unwrap().len()), (&json!("WEB"), 2));
        let xml = xml::read(&written(EurekaFormat::Xml, |_| true)).unwrap();
        assert_eq!(xml["application"]["instance"][1]["instanceId"], apps[0]["instance"][1]["instanceId"]);
        assert_eq!(xml["apps__hashcode"], json["applications"]["apps__hashcode"]);
        let none: Value = serde_json::from_str(&written(EurekaFormat::Json, |_| false)).unwrap();
        assert_eq!(none["applications"]["application"], json!([]));
    }
}
