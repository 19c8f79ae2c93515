//! Selections of a service, by tags or by a prepared query, that have lost their last instance while the service has others,
//! and the names of services that have lost all. Pure.
//!
//! The tag of a standby or a canary may well have no healthy instance, so only names that clients use count. Forwards and
//! executions of prepared queries are reported under their DNS names.

use usher_catalog::{Lookup, ServiceInstance, in_service::ExclusionReason, prepared_query::ServiceQuery};
use usher_http::context::ItemPermission;
use usher_model::{
    ServiceName,
    api::{ProblemKind, ProblemSeverity},
};
use usher_rpc::query_reports::FailedName;

use super::{
    facts::{ClusterFacts, JudgedService},
    group::ProblemGroups,
    wording::listed,
};

/// What a DNS name selects instances by.
#[derive(Debug, PartialEq, Eq)]
enum NameSelector<'n> {
    Tags(Vec<&'n str>),
    PreparedQuery(&'n str),
}

pub(super) fn examine<'a>(facts: &ClusterFacts<'_>, service: &JudgedService<'a>, groups: &mut ProblemGroups<'a>) {
    let Some(names) = facts.failed_names.get(&ServiceName::from(service.name)).filter(|_| !service.is_down) else {
        return;
    };
    let (lost, failed): (Vec<_>, Vec<_>) = names
        .iter()
        .filter_map(|name| Some((name.text.trim_end_matches('.'), lost_instances(facts, service, name)?)))
        .unzip();
    if lost.is_empty() {
        return;
    }
    let group =
        groups.entry(ProblemSeverity::Critical, ProblemKind::FailedTag, service.name, &listed(lost.into_iter()));
    group.services.insert(service.name);
    for instance in failed.into_iter().flatten() {
        group.add_instance(service.name, instance);
    }
}

/// Reports the services whose last instance was removed, while clients still use them.
pub(super) fn examine_removed<'a>(facts: &'a ClusterFacts<'_>, groups: &mut ProblemGroups<'a>) {
    for (service, names) in &*facts.failed_names {
        let lost: Vec<_> =
            names.iter().filter(|name| name.was_answered).map(|name| name.text.trim_end_matches('.')).collect();
        if lost.is_empty() || !facts.state.service_entry(service).is_absent() {
            continue;
        }
        if facts.caller.may_read(ItemPermission::service(service)) {
            let group =
                groups.entry(ProblemSeverity::Critical, ProblemKind::FailedTag, service, &listed(lost.into_iter()));
            group.services.insert(service);
        }
    }
}

/// The instances of a name that has no healthy one. `None` if it has one, or has never had any, like a misspelled name.
fn lost_instances<'a>(
    facts: &ClusterFacts<'_>,
    service: &JudgedService<'a>,
    name: &FailedName,
) -> Option<Vec<&'a ServiceInstance>> {
    let select =
        |query: &ServiceQuery| service.instances.iter().copied().filter(|it| query.selects(it)).collect::<Vec<_>>();
    let (selected, has_healthy) = match parse_selector(&name.text, &service.name.to_ascii_lowercase())? {
        NameSelector::Tags(tags) => {
            let selected =
                select(&ServiceQuery { tags: tags.into_iter().map(str::to_owned).collect(), ..Default::default() });
            let has_healthy = selected.iter().any(|it| service.verdict.judge(it) != Err(ExclusionReason::Unhealthy));
            (selected, has_healthy)
        }
        NameSelector::PreparedQuery(name) => {
            let Lookup::Found(query) = facts.state.resolve_prepared_query(name) else { return None };
            let selected = select(&query.service);
            let has_healthy = selected.iter().any(|it| query.service.considers_healthy(it));
            (selected, has_healthy)
        }
    };
    (!has_healthy && (name.was_answered || !selected.is_empty())).then_some(selected)
}

/// Reads a name of this service. The agents that report it may have any domain, and this server may serve no DNS.
fn parse_selector<'n>(name: &'n str, service: &str) -> Option<NameSelector<'n>> {
    if let Some((tags, _)) = name.split_once(&format!("._and.{service}.service.")) {
        return Some(NameSelector::Tags(tags.split('.').collect()));
    }
    let before = |rest: String| Some(name.split_once(&rest)?.0);
    if let Some(tag) = before(format!(".{service}.service.")).or_else(|| before(format!("._sub._{service}._"))) {
        return Some(NameSelector::Tags(vec![tag]));
    }
    if let Some((query, _)) = name.rsplit_once(".query.") {
        let in_srv_form = query.strip_prefix('_').and_then(|rest| rest.rsplit_once("._"));
        return Some(NameSelector::PreparedQuery(in_srv_form.map_or(query, |(query, _)| query)));
    }
    let (tag, _) = name.strip_prefix(&format!("_{service}._"))?.split_once('.')?;
    (tag != "tcp").then(|| NameSelector::Tags(vec![tag]))
}

#[cfg(test)]
mod tests {
    use super::{NameSelector::*, *};

    #[test]
    fn each_form_of_a_name_has_its_selector() {
        for (name, expected) in [
            ("v1.2.db.service.dc1.consul.", Some(Tags(vec!["v1.2"]))),
            ("a.b._and.db.service.consul.", Some(Tags(vec!["a", "b"]))),
            ("_db._a.service.consul.", Some(Tags(vec!["a"]))),
            ("a._sub._db._tcp.consul.", Some(Tags(vec!["a"]))),
            ("main.query.consul.", Some(PreparedQuery("main"))),
            ("_main._tcp.query.consul.", Some(PreparedQuery("main"))),
            ("_db._tcp.service.consul.", None),
            ("db.service.consul.", None),
        ] {
            assert_eq!(parse_selector(name, "db"), expected, "{name}");
        }
    }
}
