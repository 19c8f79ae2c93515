//! Services and checks in configuration files. Pure.

use usher_api::schema::InputSource;
use usher_catalog::discoverability::DottedNames;
use usher_cluster::local::{
    LocalError,
    definition::{CheckSpec, ServiceDefinition},
    service_warnings, validate_declared_check, validate_declared_service,
};

use super::{ConfigError, SourceContent, Warning, identity, invalid, keys::Settings};

/// Definitions of services, which are validated except for their checks.
pub(super) fn services(settings: &Settings) -> Result<Vec<ServiceDefinition>, ConfigError> {
    let mut services = Vec::with_capacity(settings.services.len());
    for service in &settings.services {
        let service = service.clone().into_definition(InputSource::File);
        if service.weights.is_some_and(|weights| weights.passing < 1) {
            let text =
                format!("Invalid weight definition for service {}: Passing must be greater than 0", service.name);
            return Err(invalid(text));
        }
        if service.weights.is_some_and(|weights| weights.warning < 0) {
            let text = format!(
                "Invalid weight definition for service {}: Warning must be greater or equal than 0",
                service.name
            );
            return Err(invalid(text));
        }
        identity::check_meta(&service.meta)
            .map_err(|problem| invalid(format!("invalid meta for service {}: {problem}", service.name)))?;
        services.push(service);
    }
    Ok(services)
}

/// Warnings of services that DNS cannot answer as they are meant, each with its source.
pub(super) fn warnings(
    services: &[ServiceDefinition],
    contents: &[SourceContent],
    dotted_names: DottedNames,
) -> Vec<Warning> {
    let of_service = |service: &ServiceDefinition| {
        let id = if service.id.is_empty() { &service.name } else { &service.id };
        let with_source = |warning: String| match contents.iter().rfind(|content| content.services.contains(id)) {
            Some(content) => Warning(format!("{}: {warning}", content.source)),
            None => Warning(warning),
        };
        service_warnings(service, dotted_names).into_iter().map(with_source).collect::<Vec<_>>()
    };
    services.iter().flat_map(of_service).collect()
}

/// Errors of definitions that run scripts although scripts are disabled. Their other errors are reported with their files.
pub(super) fn disallowed_scripts(services: &[ServiceDefinition], checks: &[CheckSpec], allowed: bool) -> Vec<String> {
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
