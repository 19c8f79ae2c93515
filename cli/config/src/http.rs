//! Options of the HTTP API and the UI. Pure.

use std::time::Duration;

use usher_http::{Options, RateLimits, UiOptions, is_ui_path};
use usher_net::tls::renewal::is_usable_name;

use super::{
    ConfigError, Warning,
    address::networks,
    dns, invalid,
    keys::{RequestLimits, Settings},
    listen::enabled_port,
    telemetry::metrics_sinks,
};

/// Completes the options of the API by those that are derived from settings.
pub(crate) fn http_options(
    settings: &Settings,
    parsed: Options,
    dev: bool,
    warnings: &mut Vec<Warning>,
) -> Result<Options, ConfigError> {
    warnings.extend(parsed.host_names.iter().filter(|name| !is_usable_name(name)).map(|name| {
        Warning(format!(
            "http_config.host_names: {name:?} has no effect: use a host name in ASCII or an IP address, without a \
             wildcard, brackets or a port"
        ))
    }));
    Ok(Options {
        allow_write_http_from: networks("allow_write_http_from", &settings.http_config.allow_write_http_from)?,
        metrics_sinks: metrics_sinks(settings),
        rate_limits: rates(&settings.limits.request_limits)?,
        translate_wan_addrs: settings.translate_wan_addrs,
        dotted_names: dns::dotted_names(settings)?,
        pretty: dev,
        ui: UiOptions {
            dashboard: dashboard(settings, warnings),
            path: settings.ui_config.enabled.unwrap_or(settings.ui).then(|| page_path(settings)).transpose()?,
            dns_port: enabled_port(settings.ports.dns),
            datacenter: settings.datacenter.to_ascii_lowercase(),
            domain: settings.domain.trim_matches('.').to_lowercase(),
        },
        ..parsed
    })
}

/// Converts rates to the time between requests. A rate of zero or less means no limit, as in Consul.
fn rates(limits: &RequestLimits) -> Result<RateLimits, ConfigError> {
    let interval = |rate: Option<f64>| match rate {
        Some(rate) if rate > 0.0 => Duration::try_from_secs_f64(1.0 / rate).unwrap_or(Duration::MAX),
        _ => Duration::ZERO,
    };
    let read = interval(limits.read_rate);
    let write = interval(limits.write_rate);
    match limits.mode.as_str() {
        "disabled" | "" => Ok(RateLimits::default()),
        mode @ ("permissive" | "enforcing") => Ok(RateLimits { enforced: mode == "enforcing", read, write }),
        mode => Err(invalid(format!(
            "limits.request_limits.mode cannot be {mode:?}: it is \"disabled\", \"permissive\" or \"enforcing\""
        ))),
    }
}

/// URL template of a service's dashboard. An invalid one is ignored with a warning.
fn dashboard(settings: &Settings, warnings: &mut Vec<Warning>) -> Option<String> {
    let template = settings.ui_config.dashboard_url_templates.get("service")?;
    if ["http://", "https://"].iter().any(|scheme| template.starts_with(scheme)) {
        return Some(template.clone());
    }
    warnings.push(Warning(format!(
        "ui_config.dashboard_url_templates.service has no effect: {template:?} begins neither with http:// nor with https://"
    )));
    None
}

/// URL path of the UI, with a slash at both ends.
fn page_path(settings: &Settings) -> Result<String, ConfigError> {
    let given = settings.ui_config.content_path.as_ref().unwrap_or(&settings.ui_content_path);
    let parts: Vec<&str> = given.split('/').filter(|part| !part.is_empty()).collect();
    let path = format!("/{}/", parts.join("/"));
    match parts.first() {
        Some(first) if is_ui_path(&path) && !["v1", "debug"].contains(first) => Ok(path),
        _ => Err(invalid(format!(
            "ui_content_path cannot be \"{given}\": it can contain letters, digits, '-', '_' and '/', and must not be \
             a path of the API"
        ))),
    }
}
