//! Validates the merged configuration as a whole: dependent defaults, addresses, limits.
//!
//! Pure, except that it looks at the data directory and the host's accounts. The host's interfaces are a parameter.

use std::{fs, path::PathBuf, time::Duration};

use serde_json::{Map, Value};
use usher_catalog::service_verdict::DnsCriteria;
use usher_cluster::agent::Options;
use usher_net::JoinParser;
use usher_telemetry::logging::{self, LogRotation, SyslogTarget, level_by_name};

use super::{
    AgentFlags, Config, ConfigError, DnsSettings, HttpSettings, HttpsSettings, ProcessSettings, VERSION, Warning, acl,
    address::{self, HostInterface},
    audit, cluster, definitions, dns, exposures, forward, health, http, identity, invalid,
    keys::{LOG_ROTATE_AGE, Ports, Settings, part_options},
    listen::{self, ListenAddresses, enabled_port},
    sources::{self, MergedConfig},
    system, telemetry, tls, watches,
};

/// Period over which a server gathers coordinates before it writes them, as in Consul.
const COORDINATE_PERIOD: Duration = Duration::from_secs(5);
const COORDINATE_PERIOD_DEV: Duration = Duration::from_millis(100);

/// Builds the configuration from the merged settings.
pub(crate) fn build(
    merged: MergedConfig,
    flags: &AgentFlags,
    host: &[HostInterface],
    parse_join: JoinParser,
) -> Result<Config, ConfigError> {
    let dev = flags.dev;
    let MergedConfig { mut value, services, checks, mut warnings, refused_definitions, contents, .. } = merged;
    let mut settings = parse_settings(&mut value, host)?;
    system::check_settings(&settings)?;
    let https = tls::https_options(&settings, &mut warnings)?;
    let internal_rpc = tls::internal_rpc_options(&settings, &mut warnings)?;
    tls::apply_defaults(&mut settings);

    settings.datacenter = identity::datacenter(&settings.datacenter)?;
    let data_dir = data_dir(&settings.data_dir, dev, &mut warnings)?;
    let has_default_node_name = settings.node_name.trim().is_empty();
    settings.node_name =
        identity::node_name(&settings.node_name, data_dir.as_deref(), !settings.node_id.is_empty(), &mut warnings)?;
    // The node keeps this name while the agent runs, even if the host's name changes.
    value.insert("node_name".to_owned(), settings.node_name.as_str().into());
    identity::check_node_meta(&settings.node_meta)?;
    let (bootstrap, bootstrap_expect) = bootstrap(&settings, dev, &mut warnings)?;
    let addresses = ListenAddresses::build(&settings, host, flags.addresses, &mut warnings)?;
    warn_unused_ports(&settings.ports, dev, &mut warnings);
    dns::warn_of_conflicts(&settings, &mut warnings);
    let parsed = Options { services: services.into(), checks, ..part_options(&value, Options::default())? };
    let mut agent = Options {
        data_dir,
        bootstrap_expect,
        tagged_addresses: listen::tagged_addresses(&settings, host, &mut warnings)?,
        coordinate_period: if dev { COORDINATE_PERIOD_DEV } else { COORDINATE_PERIOD },
        ..agent_options(parsed, &settings, &addresses, parse_join, &mut warnings)?
    };
    agent.checks.extend(definitions::report_of_invalid(&refused_definitions));
    warnings.extend(definitions::shared_heartbeats(&agent.services, &agent.checks));
    warnings.extend(definitions::warnings(&agent.services, dns::dotted_names(&settings)?));
    let dns = DnsSettings {
        policy: dns::policy(&settings, &value)?,
        port: enabled_port(settings.ports.dns),
        encrypted: dns::encrypted(&settings, &addresses.dns_ips, &agent.acl.agent_tokens.dns_clients)?,
        addrs: addresses.dns,
        backend: dns::backend(&settings)?,
    };
    let dns_criteria =
        DnsCriteria { only_passing: dns.policy.only_passing, ignores_priorities: !dns.policy.is_rfc_mode() };
    let api_options = usher_http::Options {
        dns_max_stale: dns.policy.max_stale,
        dns_criteria,
        ..part_options(&value, Default::default())?
    };
    warnings.extend(dns::empty_zone_warnings(&dns.policy.zones));
    let mut config = Config {
        dev,
        bootstrap,
        has_default_node_name,
        forward: forward::forward_settings(
            &settings,
            part_options(&value, Default::default())?,
            &dns.policy,
            dns.is_enabled(),
        )?,
        dns,
        http: HttpSettings {
            options: http::http_options(&settings, api_options, dev, &mut warnings)?,
            port: enabled_port(settings.ports.http),
            client_addrs: addresses.client,
            addrs: addresses.http,
            encrypted: HttpsSettings { port: enabled_port(settings.ports.https), addrs: addresses.https, tls: https },
            sockets: listen::unix_sockets(&settings.unix_sockets)?,
            metrics: telemetry::metrics_filter(&settings.telemetry, &mut warnings),
        },
        tls: internal_rpc,
        log: log_options(&settings)?,
        audit: audit::audit_options(&settings.audit, &mut warnings)?,
        process: process_settings(&settings),
        watches: watches::watches(&settings.watches)?,
        warnings,
        refused_definitions,
        contents,
        agent,
        values: value,
        interfaces: host.to_vec(),
        parse_join,
    };
    config.agent.exposures = exposures::find(&settings, &config.agent, &config.http);
    listen::check_distinct(&config)?;
    system::check_listeners(&config)?;
    Ok(config)
}

/// Parses the merged values after expanding templates and older keys. An error if they ask for protection that is not
/// built.
fn parse_settings(values: &mut Map<String, Value>, host: &[HostInterface]) -> Result<Settings, ConfigError> {
    expand_address_lists(values, host)?;
    acl::apply_legacy_keys(values);
    let settings = sources::parse_settings(values)?;
    let unbuilt = find_unbuilt(values);
    if !unbuilt.is_empty() && !settings.run_unprotected {
        return Err(ConfigError::Unprotected(unbuilt));
    }
    Ok(settings)
}

/// Completes the options of the agent by those that are derived from settings and its addresses.
fn agent_options(
    parsed: Options,
    settings: &Settings,
    addresses: &ListenAddresses,
    parse_join: JoinParser,
    warnings: &mut Vec<Warning>,
) -> Result<Options, ConfigError> {
    let allow_remote_scripts = settings.enable_script_checks;
    let allow_local_scripts = allow_remote_scripts || settings.enable_local_script_checks;
    // Scripts that are not allowed stop the start: they are more than a slip in one definition.
    let disallowed = definitions::disallowed_scripts(&parsed.services, &parsed.checks, allow_local_scripts);
    if !disallowed.is_empty() {
        return Err(ConfigError::Refused(disallowed));
    }
    Ok(Options {
        node_name: settings.node_name.clone(),
        node_id: identity::node_id(&settings.node_id)?,
        datacenter: settings.datacenter.clone(),
        server: settings.server,
        await_restore: settings.await_restore,
        bind: addresses.bind,
        serf_lan: Some(addresses.serf_lan),
        serf_wan: Some(addresses.serf_wan),
        advertise: addresses.advertise,
        advertise_wan: addresses.advertise_wan,
        server_port: settings.ports.server,
        serf_lan_port: settings.ports.serf_lan,
        serf_wan_port: enabled_port(settings.ports.serf_wan),
        node_meta: settings.node_meta.clone(),
        region: settings.locality.region.clone(),
        zone: settings.locality.zone.clone(),
        health: health::complete(parsed.health.clone(), settings)?,
        enable_local_script_checks: allow_local_scripts,
        enable_remote_script_checks: allow_remote_scripts,
        version: VERSION.to_owned(),
        acl: acl::acl_options(settings, warnings)?,
        dnssec: dns::signing(settings)?,
        ..cluster::cluster_options(parsed, settings, parse_join, warnings)?
    })
}

fn process_settings(settings: &Settings) -> ProcessSettings {
    ProcessSettings {
        pid_file: (!settings.pid_file.is_empty()).then(|| PathBuf::from(&settings.pid_file)),
        auto_reload: settings.auto_reload_config,
        leave_on_terminate: settings.leave_on_terminate.unwrap_or(!settings.server),
        skip_leave_on_interrupt: settings.skip_leave_on_interrupt.unwrap_or(settings.server),
        leave_drain: settings.performance.leave_drain_time.to_duration(),
    }
}

fn data_dir(given: &str, dev: bool, warnings: &mut Vec<Warning>) -> Result<Option<PathBuf>, ConfigError> {
    if dev {
        if !given.is_empty() {
            warnings.push(Warning(
                "with -dev, data_dir stores only the tokens of the agent. All other state is kept in memory".into(),
            ));
        }
        return Ok(None);
    }
    if given.is_empty() {
        return Err(invalid(
            "data_dir cannot be empty: set it or -data-dir to a directory for the agent's state. To try Usher without \
             one: usher agent -dev",
        ));
    }
    let path = PathBuf::from(given);
    match fs::metadata(&path) {
        Ok(metadata) if !metadata.is_dir() => Err(invalid(format!("data_dir \"{given}\" is not a directory"))),
        // A missing directory is created at the start.
        _ => Ok(Some(path)),
    }
}

/// Whether to bootstrap alone, and the number of servers expected for the bootstrap.
fn bootstrap(settings: &Settings, dev: bool, warnings: &mut Vec<Warning>) -> Result<(bool, u32), ConfigError> {
    let expect = settings.bootstrap_expect;
    if expect > 1 && settings.bootstrap {
        return Err(invalid("'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive"));
    }
    let alone = settings.bootstrap || expect == 1;
    if alone && !settings.server {
        return Err(invalid("'bootstrap = true' requires 'server = true'"));
    }
    if expect > 0 && !settings.server {
        return Err(invalid("'bootstrap_expect > 0' requires 'server = true'"));
    }
    if expect > 1 && dev {
        return Err(invalid("'bootstrap_expect > 0' not allowed in dev mode"));
    }
    let mut warn = |text: String| warnings.push(Warning(text));
    match expect {
        0 | 1 => {}
        2 => warn("bootstrap_expect = 2: A cluster with 2 servers will provide no failure tolerance.".into()),
        _ if expect.is_multiple_of(2) => warn(
            "bootstrap_expect is even number: A cluster with an even number of servers does not achieve optimum \
             fault tolerance."
                .into(),
        ),
        _ => {}
    }
    if alone {
        warn(
            "This server starts a cluster alone. Start additional servers without bootstrap and bootstrap_expect"
                .into(),
        );
    }
    if expect > 1 {
        warn(format!("bootstrap_expect > 0: expecting {expect} servers"));
    }
    Ok((alone, if alone || (dev && settings.server) { 1 } else { expect }))
}

fn warn_unused_ports(ports: &Ports, dev: bool, warnings: &mut Vec<Warning>) {
    for (key, port) in [("ports.grpc", ports.grpc), ("ports.grpc_tls", ports.grpc_tls)] {
        if port > 0 && !dev {
            let why = "it belongs to the service mesh, which is not part of this product";
            warnings.push(Warning(format!("{key} has no effect: {why}")));
        }
    }
}

/// Expands the templates in lists of hosts.
fn expand_address_lists(values: &mut Map<String, Value>, host: &[HostInterface]) -> Result<(), ConfigError> {
    for key in ["recursors", "retry_join", "retry_join_wan", "start_join", "start_join_wan"] {
        let Some(Value::Array(list)) = values.get_mut(key) else { continue };
        let texts: Vec<String> = list.iter().filter_map(Value::as_str).map(str::to_owned).collect();
        let expanded = address::expand_list(&texts, host).map_err(|source| ConfigError::Address { key, source })?;
        *list = expanded.into_iter().map(Value::from).collect();
    }
    Ok(())
}

/// Options of the log from the settings.
fn log_options(settings: &Settings) -> Result<logging::Options, ConfigError> {
    let level = level_by_name(&settings.log_level).ok_or_else(|| {
        invalid(format!("Invalid log level: {}. Valid log levels are: [TRACE DEBUG INFO WARN ERR]", settings.log_level))
    })?;
    let file = (!settings.log_file.is_empty()).then(|| LogRotation {
        path: settings.log_file.clone(),
        max_bytes: u64::try_from(settings.log_rotate_bytes).unwrap_or(0),
        max_age: settings.log_rotate_duration.positive().unwrap_or(LOG_ROTATE_AGE),
        max_files: settings.log_rotate_max_files,
    });
    let facility = &settings.syslog_facility;
    let known =
        || SyslogTarget::for_facility(facility).ok_or_else(|| invalid(format!("invalid syslog facility: {facility}")));
    let syslog = settings.enable_syslog.then(known).transpose()?;
    Ok(logging::Options { level, json: settings.log_json, file, syslog })
}

/// Settings for protection that is not built, each with what stays open without it. An agent does not start if it would be
/// open where its operator expects it to be closed, unless `run_unprotected` accepts that.
fn find_unbuilt(merged: &Map<String, Value>) -> Vec<String> {
    let enabled = merged.get("auto_config").and_then(|table| table.get("enabled"));
    let requested = enabled == Some(&Value::Bool(true));
    requested
        .then(|| "auto_config.enabled = true (servers do not send any configuration)".to_owned())
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unbuilt_protection_is_detected() {
        for (config, expected) in [
            (json!({"auto_config": {"enabled": true}}), true),
            (json!({"auto_config": {"enabled": false}}), false),
            (json!({"verify_incoming": true, "tls": {"defaults": {"verify_incoming": true}}}), false),
            (json!({"auto_encrypt": {"tls": true, "allow_tls": true}, "encrypt_verify_incoming": true}), false),
        ] {
            assert_eq!(!find_unbuilt(config.as_object().unwrap()).is_empty(), expected, "{config}");
        }
    }
}
