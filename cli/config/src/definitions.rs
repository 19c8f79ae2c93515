//! Services and checks in configuration files. Pure.

use std::{collections::BTreeSet, time::Duration};

use usher_local::{
    LocalError, declared_checks, service_warnings, shared_check_ids, validate_declared_check, validate_declared_service,
};
use usher_model::{
    HealthStatus, INVALID_DEFINITIONS, ServiceDefinition, check::CheckSpec, discoverability::DottedNames,
};

use super::Warning;

/// Maximum number of invalid definitions that are reported to the catalog, and of characters of each. The log has all.
const MAX_REPORTED: usize = 20;
const MAX_REPORTED_CHARS: usize = 400;
/// TTL of the check that reports them: longer than an agent runs.
const REPORT_TTL: Duration = Duration::from_hours(10 * 365 * 24);

/// Warnings of services that DNS cannot answer as they are meant, each with its source.
pub(crate) fn warnings(services: &[ServiceDefinition], dotted_names: DottedNames) -> Vec<Warning> {
    let of_service = |service: &ServiceDefinition| {
        let source = service.origin.file().unwrap_or_default().to_owned();
        service_warnings(service, dotted_names).into_iter().map(move |warning| Warning(format!("{source}: {warning}")))
    };
    services.iter().flat_map(of_service).collect()
}

/// Warnings of heartbeats that count for several instances, so that one program would keep a dead one in DNS.
pub(crate) fn shared_heartbeats(services: &[ServiceDefinition], checks: &[CheckSpec]) -> Vec<Warning> {
    let alone = checks.iter().map(|spec| CheckSpec { id: spec.effective_id(), ..spec.clone() });
    let specs: Vec<_> = services.iter().flat_map(declared_checks).chain(alone).filter(|it| it.ttl.is_some()).collect();
    let warning = |id| {
        Warning(format!(
            "several instances have the TTL check \"{id}\": a heartbeat counts for all. Give each its own id"
        ))
    };
    BTreeSet::from_iter(shared_check_ids(&specs)).into_iter().map(warning).collect()
}

/// The check that reports invalid definitions to the catalog, if there are any. As a check of the configuration it goes
/// with the reload that mends them.
pub(crate) fn report_of_invalid(refused: &[String]) -> Option<CheckSpec> {
    let line = |reason: &String| reason.replace('\n', " ").chars().take(MAX_REPORTED_CHARS).collect::<String>();
    (!refused.is_empty()).then(|| CheckSpec {
        id: INVALID_DEFINITIONS.into(),
        name: "Skipping invalid definitions".to_owned(),
        notes: refused.iter().take(MAX_REPORTED).map(line).collect::<Vec<_>>().join("\n"),
        status: Some(HealthStatus::Passing),
        ttl: Some(REPORT_TTL),
        ..CheckSpec::default()
    })
}

/// Errors of definitions that run scripts although scripts are disabled. Their other errors are reported with their files.
pub(crate) fn disallowed_scripts(services: &[ServiceDefinition], checks: &[CheckSpec], allowed: bool) -> Vec<String> {
    let disabled =
        |result: Result<(), LocalError>| result.err().filter(|it| matches!(it, LocalError::ScriptsDisabled(_)));
    let service = |it: &ServiceDefinition| {
        disabled(validate_declared_service(it, allowed)).map(|error| format!("service \"{}\": {error}", it.name))
    };
    let check = |it: &CheckSpec| {
        disabled(validate_declared_check(it, allowed)).map(|error| format!("check \"{}\": {error}", it.name))
    };
    services.iter().filter_map(service).chain(checks.iter().filter_map(check)).collect()
}
