//! Tests of the configuration as a whole. `testdata/config` has files that were recorded with Consul.

mod cluster;
mod documented;
mod wrong_types;

use std::{
    collections::BTreeSet,
    fs,
    num::NonZeroU8,
    path::{Path, PathBuf},
};

use proptest::prelude::*;
use serde_json::{Map, Value, json};
pub(crate) use usher_cloud::auto_join::parse_entry;
use usher_dns_core::policy::{CompatMode, TcPolicy};
use usher_gossip::GossipTuning;

use super::{
    address::{self, HostInterface},
    key::{KeyTable, ValueType},
    keys::AGENT_TABLE,
    *,
};

/// Keys that Consul lacks. Its own tables omit one by mistake, and its later versions have one.
const OURS: &[&str] = &[
    "acl.enforce",
    "acl.tokens.dns_clients",
    "acl.tokens.initial_agents",
    "advertise_addr_wan_ipv6",
    "audit.reads",
    "auto_encrypt.ca_key_file",
    "auto_encrypt.require_token",
    "await_restore",
    "backup_interval",
    "dns_config.cert_file",
    "dns_config.compat",
    "dns_config.cookie_secret",
    "dns_config.dnssec",
    "dns_config.dnssec.algorithm",
    "dns_config.dnssec.enabled",
    "dns_config.dnssec.ksk_lifetime",
    "dns_config.dnssec.sign_transfers",
    "dns_config.dnssec.zsk_lifetime",
    "dns_config.failover",
    "dns_config.history",
    "dns_config.host_resolvers",
    "dns_config.io_uring",
    "dns_config.udp_backend",
    "dns_config.key_file",
    "dns_config.keys",
    "dns_config.prefer_zone",
    "dns_config.notify",
    "dns_config.transfers",
    "dns_config.log_queries",
    "dns_config.enable_service_meta_txt",
    "dns_config.minimal_any",
    "dns_config.name_servers",
    "dns_config.domain_recursors",
    "dns_config.recursor_cache_size",
    "dns_config.recursor_retry_nxdomain",
    "dns_config.recursor_stale_max",
    "dns_config.recursor_strategy",
    "dns_config.responses_per_second",
    "dns_config.udp_payload_size",
    "dns_config.updates",
    "dns_config.zone_cuts",
    "encrypt_wan",
    "forward",
    "forward_config",
    "forward_config.close_failed",
    "forward_config.close_failed_after",
    "forward_config.connect_timeout",
    "forward_config.idle_timeout",
    "forward_config.max_connections",
    "forward_config.max_connections_each",
    "forward_config.udp_idle_timeout",
    "forward_config.wait_timeout",
    "hold_back",
    "hold_back.max_time",
    "hold_back.min_hosts",
    "hold_back.percent",
    "http_config.host_names",
    "ports.dns_https",
    "ports.dns_quic",
    "ports.dns_tls",
    "restart_grace",
    "rollout_revision",
    "run_unprotected",
    "secure",
    "secure_join_file",
    "zones",
];

pub(crate) fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/config").join(name)
}

fn host() -> Vec<HostInterface> {
    address::test_interfaces(&[("eth0", "10.0.0.5/24")])
}

fn files(paths: &[PathBuf]) -> AgentFlags {
    AgentFlags { config_files: paths.to_vec(), ..AgentFlags::default() }
}

fn hcl(texts: &[&str]) -> AgentFlags {
    AgentFlags { hcl: texts.iter().map(|text| (*text).to_owned()).collect(), ..AgentFlags::default() }
}

fn load_text(text: &str) -> Result<Config, ConfigError> {
    load_with_interfaces(&hcl(&[text]), &host())
}

/// Loads a text that must be valid together with `data_dir`.
pub(crate) fn load_valid(text: &str) -> Config {
    load_text(&format!("data_dir = \"/nowhere\"\n{text}")).unwrap_or_else(|error| panic!("{text}: {error}"))
}

pub(crate) fn load_error(text: &str) -> String {
    match load_text(&format!("data_dir = \"/nowhere\"\n{text}")) {
        Ok(_) => panic!("{text} is valid"),
        Err(error) => error.to_string(),
    }
}

/// Collects the paths of all keys in a value, as far as `table` describes them.
fn paths(value: &Value, table: &KeyTable, before: &str, into: &mut BTreeSet<String>) {
    let Value::Object(object) = value else { return };
    for (name, value) in object {
        let key = table.find(name).unwrap_or_else(|| panic!("{before}{name}"));
        let path = format!("{before}{}", key.name);
        match (key.value_type, value) {
            (ValueType::Object(inner), value) => paths(value, inner, &format!("{path}."), into),
            (ValueType::ObjectList(inner), Value::Array(items)) => {
                items.iter().for_each(|item| paths(item, inner, &format!("{path}."), into));
            }
            _ => {}
        }
        into.insert(path);
    }
}

fn known_paths(table: &KeyTable, before: &str, into: &mut BTreeSet<String>) {
    for key in table.keys() {
        let path = format!("{before}{}", key.name);
        if let ValueType::Object(inner) = key.value_type {
            known_paths(inner, &format!("{path}."), into);
        }
        into.insert(path);
    }
}

#[test]
fn every_key_of_the_reference_is_known_and_every_known_key_is_the_reference_s() {
    let text = fs::read_to_string(testdata("full.json")).unwrap();
    let mut in_file = BTreeSet::new();
    paths(&serde_json::from_str(&text).unwrap(), AGENT_TABLE, "", &mut in_file);
    let mut known = BTreeSet::new();
    known_paths(AGENT_TABLE, "", &mut known);
    OURS.iter().for_each(|name| assert!(known.remove(*name)));
    let later = fs::read_to_string(testdata("later.json")).unwrap();
    paths(&serde_json::from_str(&later).unwrap(), AGENT_TABLE, "", &mut in_file);
    // Lists of tables have an item in the file, or none where Consul accepts none, so their keys are not compared.
    let lists =
        ["services.", "service.checks.", "checks.", "segments.", "acl.tokens.managed_service_provider.", "watches."];
    in_file.retain(|path| !lists.iter().any(|list| path.starts_with(list)));
    // Definitions may have more keys than those that Consul 1.8 accepts in files.
    let is_in_definition = |path: &str| path.starts_with("service.") || path.starts_with("check.");
    known.retain(|path| !is_in_definition(path) || in_file.contains(path));
    let missing: Vec<&String> = known.symmetric_difference(&in_file).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
#[cfg(unix)] // Windows refuses unix sockets
fn a_file_with_every_key_is_valid_and_warns_of_what_has_no_effect() {
    use super::key::KeyEffect;

    let all =
        AgentFlags { hcl: vec!["run_unprotected = true".into()], ..files(&["full.json", "later.json"].map(testdata)) };
    let config = load_with_interfaces(&all, &host()).unwrap();
    let warned =
        |key: &str| config.warnings.iter().any(|warning| warning.0.contains(&format!(": {key} has no effect")));
    for key in AGENT_TABLE.keys().filter(|key| !OURS.contains(&key.name)) {
        let expected = !matches!(key.effect, KeyEffect::Used | KeyEffect::Ignored);
        assert_eq!(warned(key.name), expected, "{}", key.name);
    }
    assert!(warned("limits.rpc_rate") && warned("service.connect") && warned("addresses.grpc"));
    assert_eq!(config.agent.services.len(), 2);
    assert_eq!(config.agent.checks.len(), 2);
    assert_eq!(config.agent.node_name, "full");
    assert_eq!(config.dns.policy.recursors.len(), 2);
}

#[test]
fn an_agent_that_would_be_open_where_it_should_be_closed_does_not_start() {
    let closed = "auto_config { enabled = true }";
    let refused = load_error(closed);
    for word in ["auto_config.enabled = true", "run_unprotected = true"] {
        assert!(refused.contains(word), "{refused}");
    }
    let accepted = load_valid(&format!("{closed} run_unprotected = true"));
    assert!(
        accepted.warnings.iter().any(|warning| warning.0.contains(": auto_config has no effect")),
        "{:?}",
        accepted.warnings
    );
    load_valid("acl { enabled = true default_policy = \"deny\" } verify_incoming = false");
}

#[test]
fn the_agent_s_certificate_has_two_names() {
    let named =
        |text: &str| load_valid(&format!("ports {{ dns_tls = 853 }} {text}")).dns.encrypted.certificate.unwrap();
    let newer = "tls { defaults { cert_file = \"new\" key_file = \"k\" } }";
    assert_eq!(named(newer).certificate, Path::new("new"));
    assert_eq!(named(&format!("cert_file = \"old\" {newer}")).certificate, Path::new("new"));
    assert_eq!(named("cert_file = \"old\" key_file = \"k\"").certificate, Path::new("old"));
}

#[test]
fn refused_definitions_are_reported_with_their_file() {
    let refused = |text: &str| load_valid(text).refused_definitions;
    assert!(refused("service { name = \"a\" check { ttl = \"1s\" } }").is_empty());
    for (text, expected) in [
        ("service { port = 1 }", "-hcl number 1: service number 1: Missing service name"),
        (
            "services = [{ name = \"a\" }, { name = \"b\" check { http = \"http://x/\" } }]",
            "-hcl number 1: service \"b\": Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks. \
             Give the check an interval, such as \"10s\"",
        ),
        ("check { id = \"c\" }", "-hcl number 1: check \"c\": Invalid check: TTL must be > 0 for TTL checks"),
        (
            "service { name = \"l\" lease = \"1ms\" }",
            "-hcl number 1: service \"l\": Invalid lease: Lease must be at least 1s",
        ),
        (
            "service { name = \"x\" weights { passing = 0 } }",
            "-hcl number 1: service \"x\": Invalid Weights: Passing must be greater than 0",
        ),
    ] {
        assert_eq!(refused(text), [expected], "{text}");
    }
    let others = load_valid("services = [{ name = \"a\" }, { port = 1 }, { name = \"b\" }]").agent.services;
    assert_eq!(others.iter().map(|service| service.name.as_str()).collect::<Vec<_>>(), ["a", "b"]);
    let scripts = "check \"s\": Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
                   'enable_local_script_checks' to true";
    assert_eq!(load_error("check { name = \"s\" args = [\"true\"] interval = \"1s\" }"), scripts);
    let can_never_pass = load_valid("check { name = \"t\" tcp = \"db\" interval = \"1s\" }");
    assert!(can_never_pass.refused_definitions.is_empty());
    let expected = "-hcl number 1: check \"t\": a check can never pass: Invalid TCP \"db\"";
    assert!(can_never_pass.warnings[0].0.starts_with(expected), "{:?}", can_never_pass.warnings);
    let allowed = "enable_local_script_checks = true check { name = \"s\" args = [\"true\"] interval = \"1s\" }";
    assert!(refused(allowed).is_empty());
}

#[test]
fn forms_of_hcl_are_valid_where_the_reference_takes_them() {
    // Consul ignores a key without a value at the end of a file, and truncates a fraction.
    let differing = ["node_name =", "ports { dns = .5 }"];
    // Consul refuses a missing final newline and a byte order mark, which some editors leave.
    let saved_by_editors = ["node_name = <<EOF\nabc\nEOF", "\u{FEFF}node_name = \"a\""];
    // Consul refuses repeated blocks, although it merges those of two files.
    let repeated = [
        "service { name = \"a\" } service { name = \"b\" }",
        "ports { dns = 1 } ports { http = 2 }",
        "ports = { dns = 1 } ports = { http = 2 }",
        "ports = [{ dns = 1 }, {http=2}]",
        "node_meta { a = \"x\" } node_meta { b = \"y\" }",
        "dns_config { soa { refresh = 1 } soa { retry = 2 } }",
    ];
    let forms: Vec<(String, bool)> =
        serde_json::from_str(&fs::read_to_string(testdata("hcl-forms.json")).unwrap()).unwrap();
    assert!(forms.len() > 100);
    for (form, valid) in forms {
        let result = load_text(&format!("data_dir = \"/x\"\n{form}"));
        let is_tolerated = saved_by_editors.iter().chain(&repeated).any(|tolerated| *tolerated == form);
        let expected = valid && !differing.contains(&form.as_str()) || is_tolerated;
        assert_eq!(result.is_ok(), expected, "{form}: {:?}", result.err().map(|error| error.to_string()));
    }
}

#[test]
fn an_empty_configuration_wants_a_data_directory_and_has_consul_s_defaults() {
    assert!(load_text("").unwrap_err().to_string().starts_with("data_dir cannot be empty: "));
    let config = load_valid("");
    assert_eq!((config.agent.datacenter.as_str(), config.dns.policy.domain.as_str()), ("dc1", "consul"));
    assert_eq!(
        (config.agent.bind.to_string().as_str(), config.agent.advertise.to_string().as_str()),
        ("0.0.0.0", "10.0.0.5")
    );
    assert_eq!(config.dns.addrs, ["127.0.0.1:8600".parse().unwrap()]);
    assert_eq!(config.http.addrs, [HttpListenAddr::Tcp("127.0.0.1:8500".parse().unwrap())]);
    assert_eq!(
        (config.agent.server_port, config.agent.serf_lan_port, config.agent.serf_wan_port),
        (8300, 8301, Some(8302))
    );
    assert_eq!((config.agent.raft.multiplier, config.agent.rpc_hold), (5, Duration::from_secs(7)));
    assert_eq!(config.log.level, tracing::Level::INFO);
    assert_eq!(config.http.options.default_query_time, Duration::from_secs(300));
    assert_eq!(config.http.options.http_max_conns_per_client, 200);
    assert!(!config.agent.server && config.process.leave_on_terminate && !config.process.skip_leave_on_interrupt);
    assert_eq!(config.dns.policy.recursor_timeout, Duration::from_secs(2));
    assert_eq!((config.dns.policy.recursor_cache_size, config.dns.policy.recursor_stale_max), (10_000, Duration::ZERO));
    assert!(!config.dns.policy.recursor_random);
    assert!(config.warnings.is_empty(), "{:?}", config.warnings);
}

#[test]
fn recursor_settings_apply() {
    let text = "data_dir = \"/x\" dns_config { recursor_strategy = \"random\" recursor_cache_size = 0 \
                recursor_stale_max = \"36h\" }";
    let dns = load_text(text).unwrap().dns.policy;
    assert!(dns.recursor_random);
    assert_eq!((dns.recursor_cache_size, dns.recursor_stale_max), (0, Duration::from_hours(36)));
}

#[test]
fn dev_mode_needs_no_settings() {
    let config = load_with_interfaces(&AgentFlags { dev: true, ..AgentFlags::default() }, &[]).unwrap();
    assert!(
        config.agent.server && config.agent.data_dir.is_none() && config.http.options.enable_debug && !config.bootstrap
    );
    assert_eq!((config.agent.bind.to_string().as_str(), config.agent.raft.multiplier), ("127.0.0.1", 1));
    assert_eq!(config.log.level, tracing::Level::INFO);
    assert!(!config.process.leave_on_terminate && config.process.skip_leave_on_interrupt);
    let options = config.agent;
    assert!(options.bootstrap_expect == 1 && options.server && options.data_dir.is_none());
}

#[test]
fn later_sources_win_lists_are_appended_and_maps_merged() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        path
    };
    fs::create_dir(directory.path().join("d")).unwrap();
    fs::create_dir(directory.path().join("d/sub")).unwrap();
    let first = write(
        "first.hcl",
        "data_dir = \"/x\" recursors = [\"1.0.0.1\"] node_meta { a = \"1\" b = \"1\" } node_name = \"first\" \
         service { name = \"s1\" } log_level = \"WARN\" dns_config { node_ttl = \"1s\" service_ttl { a = \"1s\" } }",
    );
    write("d/b.json", r#"{"node_name": "b", "recursors": ["1.0.0.3"], "services": [{"name": "s3"}]}"#);
    write("d/a.hcl", "node_name = \"a\" domain = \"a.\" recursors = [\"1.0.0.2\"] service { name = \"s2\" }");
    write("d/c.txt", "not read");
    let flags = AgentFlags {
        config_files: vec![first, directory.path().join("d")],
        hcl: vec!["datacenter = \"by-hcl\" dns_config { only_passing = true service_ttl { b = \"2s\" } }".into()],
        lists: json!({"recursors": ["1.0.0.0"]}).as_object().cloned().unwrap(),
        values: json!({"datacenter": "by-flag", "log_level": "ERR", "node_meta": {"b": "2"}})
            .as_object()
            .cloned()
            .unwrap(),
        ..AgentFlags::default()
    };
    let config = load_with_interfaces(&flags, &host()).unwrap();
    assert_eq!(config.agent.node_name, "b");
    assert_eq!(config.dns.policy.domain, "a");
    assert_eq!(config.agent.datacenter, "by-hcl");
    assert_eq!(config.log.level, tracing::Level::ERROR);
    let recursors: Vec<String> = config.dns.policy.recursors.iter().map(ToString::to_string).collect();
    assert_eq!(recursors, ["1.0.0.0:53", "1.0.0.1:53", "1.0.0.2:53", "1.0.0.3:53"]);
    assert_eq!(Value::from_iter(config.agent.node_meta.clone()), json!({"a": "1", "b": "2"}));
    assert_eq!(config.dns.policy.node_ttl, Duration::from_secs(1));
    assert!(config.dns.policy.only_passing);
    assert_eq!(config.dns.policy.service_ttl.len(), 2);
    let services: Vec<&str> = config.agent.services.iter().map(|service| service.name.as_str()).collect();
    assert_eq!(services, ["s1", "s2", "s3"]);
    assert!(config.warnings.iter().any(|warning| warning.0.contains("c.txt, extension must be .hcl or .json")));
}

#[test]
fn the_format_may_be_given() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("noext");
    fs::write(&path, "{\"data_dir\": \"/x\"}").unwrap();
    let with = |format: Option<&str>| {
        let flags = AgentFlags { config_format: format.map(str::to_owned), ..files(std::slice::from_ref(&path)) };
        load_with_interfaces(&flags, &host()).map(|_| ()).map_err(|error| error.to_string())
    };
    assert_eq!(with(Some("json")), Ok(()));
    assert_eq!(with(Some("yaml")), Err("-config-format must be either 'hcl' or 'json'".into()));
    assert!(
        with(None).unwrap_err().ends_with("noext: its name must end in .hcl or .json, unless -config-format is set")
    );
    fs::write(&path, "data_dir = \"/x\"").unwrap();
    assert_eq!(with(Some("hcl")), Ok(()));
    assert!(with(Some("json")).unwrap_err().starts_with(&format!("failed to parse {}:1:1: ", path.display())));
}

#[test]
fn errors_name_the_file_the_place_and_the_key() {
    let directory = tempfile::tempdir().unwrap();
    let message = |name: &str, text: &[u8]| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        let error = load_with_interfaces(&files(std::slice::from_ref(&path)), &host()).unwrap_err().to_string();
        error.replace(&path.display().to_string(), "FILE")
    };
    let table: [(&str, &[u8], &str); 8] = [
        ("a.hcl", b"data_dir = \"x\"\nports {\n  foo = 1\n}", "failed to parse FILE:3:3: invalid config key ports.foo"),
        ("b.hcl", b"a = 1 b = 2", "failed to parse FILE:1:1: invalid config key a, invalid config key b"),
        (
            "c.hcl",
            b"\nservice { check { ttl = 5 } }",
            "failed to parse FILE:2:19: 'service.check.ttl' expected a duration such as \"10s\", got a number",
        ),
        (
            "d.json",
            b"{\"ports\": {\"dns\": \"x\"}}",
            "failed to parse FILE: 'ports.dns' expected a whole number, got a string",
        ),
        ("e.json", b"{\"data_dir\": ", "failed to parse FILE:1:13: EOF while parsing a value"),
        ("f.hcl", b"a = ", "failed to parse FILE:1:5: expected a value, got the end of the file"),
        (
            "g.hcl",
            b"a = \"\xff\"",
            "failed to parse FILE: it is not UTF-8: line 1 has an invalid character. Save it as UTF-8",
        ),
        ("h.json", b"[]", "failed to parse FILE: 'the top level' expected a map, got a list"),
    ];
    for (name, text, expected) in table {
        assert_eq!(message(name, text), expected);
    }
    let missing = directory.path().join("missing.hcl");
    assert!(load_with_interfaces(&files(&[missing]), &host()).unwrap_err().to_string().starts_with("cannot read "));
}

#[test]
fn values_that_consul_refuses() {
    let table = [
        ("datacenter = \"\"", "datacenter cannot be empty"),
        ("datacenter = \"DC One!\"", "datacenter cannot be \"dc one!\". Please use only [a-z0-9-_]"),
        ("advertise_addr = \"0.0.0.0\"", "Advertise address cannot be 0.0.0.0, :: or [::]"),
        ("advertise_addr_wan = \"::\"", "Advertise WAN address cannot be 0.0.0.0, :: or [::]"),
        ("advertise_addr = \"foo\"", "advertise_addr: invalid ip address: foo"),
        ("ports { dns = 700000 }", "ports.dns cannot be 700000. Must be at most 65535"),
        ("ports { dns = 8600 http = 8600 }", "HTTP address 127.0.0.1:8600 already configured for DNS"),
        (
            "ports { dns_tls = 8500 } cert_file = \"c\" key_file = \"k\"",
            "DNS over TLS address 127.0.0.1:8500 already configured for HTTP",
        ),
        (
            "ports { dns_quic = 8600 } cert_file = \"c\" key_file = \"k\"",
            "DNS over QUIC address 127.0.0.1:8600 already configured for DNS",
        ),
        (
            "ports { dns_https = 443 }",
            "ports.dns_https needs a certificate and its key: neither dns_config.cert_file nor cert_file is set",
        ),
        ("bootstrap = true", "'bootstrap = true' requires 'server = true'"),
        ("bootstrap_expect = 1", "'bootstrap = true' requires 'server = true'"),
        ("bootstrap_expect = 3", "'bootstrap_expect > 0' requires 'server = true'"),
        (
            "server = true bootstrap = true bootstrap_expect = 3",
            "'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive",
        ),
        ("bootstrap_expect = -1", "bootstrap_expect cannot be -1. Must be greater than or equal to zero"),
        (
            "bind_addr = \"1.2.3.4 5.6.7.8\"",
            "bind_addr cannot contain multiple addresses. Use 'addresses.{dns,http,https}' instead.",
        ),
        ("bind_addr = \"unix:///foo\"", "bind_addr cannot be a unix socket"),
        ("bind_addr = \"\"", "bind_addr cannot be empty"),
        (
            "bind_addr = \"::\"",
            "No public IPv6 address found. Please configure the one to use with 'bind' (-bind, bind_addr).",
        ),
        (
            "bind_addr = \"{{ GetPublicIP }}\"",
            "bind_addr: template \"{{ GetPublicIP }}\" matches no address of this host",
        ),
        (
            "client_addr = \"{{ GetInterfaceIP `eth9` }}\"",
            "client_addr: template \"{{ GetInterfaceIP `eth9` }}\" matches no address of this host",
        ),
        ("client_addr = \"foo\"", "client_addr: invalid ip address: foo"),
        ("addresses { dns = \"unix:///foo\" }", "DNS address cannot be a unix socket"),
        ("performance { raft_multiplier = 11 }", "performance.raft_multiplier cannot be 11. Must be between 1 and 10"),
        ("performance { raft_multiplier = 0 }", "performance.raft_multiplier cannot be 0. Must be between 1 and 10"),
        (
            "dns_config { udp_answer_limit = -1 }",
            "dns_config.udp_answer_limit cannot be -1. Must be greater than or equal to zero",
        ),
        ("dns_config { compat = \"bind\" }", "dns_config.compat cannot be \"bind\": it is \"rfc\" or \"consul\""),
        (
            "dns_config { udp_payload_size = 511 }",
            "dns_config.udp_payload_size cannot be 511. Must be between 512 and 65467",
        ),
        ("dns_config { cookie_secret = \"0123\" }", "dns_config.cookie_secret is not 32 hexadecimal digits"),
        ("dns_config { zone_cuts = [\"a..b\"] }", "zone cut \"a..b\" is not a DNS name"),
        ("dns_config { name_servers = [\"a..b\"] }", "name server \"a..b\" is not a DNS name"),
        ("http_config { allow_write_http_from = [\"foo\"] }", "allow_write_http_from: invalid cidr: foo"),
        ("serf_lan_allowed_cidrs = [\"10.0.0.0\"]", "serf_lan_allowed_cidrs: invalid cidr: 10.0.0.0"),
        #[cfg(unix)]
        ("enable_syslog = true syslog_facility = \"LOCAL8\"", "invalid syslog facility: LOCAL8"),
        ("log_level = \"bogus\"", "Invalid log level: bogus. Valid log levels are: [TRACE DEBUG INFO WARN ERR]"),
        ("recursors = [\"foo\"]", "Invalid recursor address: foo"),
        ("dns_config { domain_recursors { lan = [\"foo\"] } }", "Invalid recursor address: foo"),
        (
            "dns_config { domain_recursors { \"a..b\" = [] } }",
            "dns_config.domain_recursors: \"a..b\" is not a DNS name",
        ),
        (
            "dns_config { domain_recursors { \"dc9.consul\" = [\"10.0.0.1\"] } }",
            "dns_config.domain_recursors: \"dc9.consul\" has no recursors: its names are answered from the catalog",
        ),
        (
            "dns_config { recursor_strategy = \"fastest\" }",
            "dns_config.recursor_strategy cannot be \"fastest\": it is \"sequential\" or \"random\"",
        ),
        (
            "dns_config { recursor_cache_size = -1 }",
            "dns_config.recursor_cache_size cannot be -1. Must be greater than or equal to zero",
        ),
        #[cfg(unix)]
        ("unix_sockets { mode = \"999\" }", "unix_sockets.mode: \"999\" is not an octal file mode"),
        ("node_id = \"x\"", "node_id \"x\" is not a UUID"),
        ("encrypt = \"abc\"", "encrypt has invalid key: illegal base64 data"),
        ("encrypt = \"AAAA\"", "encrypt has invalid key: key size must be 16, 24 or 32 bytes"),
        (
            "autopilot { max_trailing_logs = -8 }",
            "autopilot.max_trailing_logs cannot be -8. Must be greater than or equal to zero",
        ),
        ("protocol = 9", "Protocol version '9' too high. Must be in range: [2, 3]"),
        ("protocol = 1", "Protocol version '1' too low. Must be in range: [2, 3]"),
        ("raft_protocol = 9", "raft_protocol: Protocol version 9 must be >= 1 and <= 3"),
        ("check_output_max_size = 0", "check_output_max_size cannot be 0. Must be between 1 and 1048576"),
        (
            "ui = true ui_content_path = \"/v1/ui\"",
            "ui_content_path cannot be \"/v1/ui\": it can contain letters, digits, '-', '_' and '/', and must not be \
             a path of the API",
        ),
        ("raft_trailing_logs = 0", "raft_trailing_logs cannot be 0. Must be greater than zero"),
        ("ports { server = -1 }", "ports.server cannot be -1. Must be between 1 and 65535"),
        ("advertise_addr_ipv4 = \"::1\"", "advertise_addr_ipv4 is of the wrong address family: ::1"),
    ];
    for (text, expected) in table {
        let got = load_error(text);
        assert!(got.ends_with(expected), "{text}: {got}");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    assert_eq!(
        load_text(&format!("data_dir = {}", json!(file.path()))).unwrap_err().to_string(),
        format!("data_dir \"{}\" is not a directory", file.path().display())
    );
}

#[test]
fn valid_values_apply() {
    let config = load_valid(
        "server = true bootstrap_expect = 1 client_addr = \"127.0.0.1 ::1\" \
         ports { serf_wan = -1 dns = 53 } datacenter = \"DC2\" \
         log_file = \"/var/log/x\" log_rotate_bytes = 5 log_rotate_max_files = -1",
    );
    assert!(config.bootstrap && config.agent.bootstrap_expect == 1);
    assert_eq!(config.agent.datacenter, "dc2");
    assert_eq!(config.dns.addrs, ["127.0.0.1:53".parse().unwrap(), "[::1]:53".parse().unwrap()]);
    assert_eq!(config.agent.serf_wan_port, None);
    let file = config.log.file.unwrap();
    assert_eq!((file.max_bytes, file.max_files, file.max_age), (5, -1, Duration::from_secs(86_400)));

    let config = load_valid("server = true bootstrap_expect = 4 ports { dns = -1 http = 0 }");
    assert!(!config.bootstrap && config.agent.bootstrap_expect == 4);
    assert!(config.dns.addrs.is_empty() && config.http.addrs.is_empty());
    assert!(config.warnings.iter().any(|warning| warning.0.contains("even number")));
    assert_eq!(load_valid("bind_addr = \"{{ GetInterfaceIP \\\"eth0\\\" }}\"").agent.advertise.to_string(), "10.0.0.5");
}

#[test]
#[cfg(unix)]
fn unix_sockets_apply() {
    let config = load_valid(r#"addresses { http = "unix:///run/u.sock" } unix_sockets { mode = "0660" user = "12" }"#);
    assert_eq!(config.http.addrs, [HttpListenAddr::Unix("/run/u.sock".into())]);
    assert_eq!(config.http.sockets, SocketPermissions { mode: Some(0o660), user: Some(12), group: None });
}

#[test]
fn templates_stand_for_addresses_in_every_setting() {
    let config = load_valid(
        "client_addr = \"127.0.0.1 {{ GetPrivateIPs }}\" addresses { dns = \"{{ GetPrivateIP }}\" http = \"{{ GetPublicIPs }}\" } \
         advertise_addr = \"{{ GetInterfaceIP \\\"eth0\\\" }}\" advertise_addr_wan = \"{{ GetPublicIP }}\" \
         retry_join = [\"{{ GetPrivateInterfaces | math \\\"network\\\" \\\"+1\\\" | attr \\\"address\\\" }}\", \"b\"] \
         recursors = [\"{{ GetPrivateIP }}\"]",
    );
    assert_eq!(config.dns.addrs, ["10.0.0.5:8600".parse().unwrap()]);
    // A setting whose template matches nothing counts as not set.
    assert_eq!(config.http.addrs.len(), 2);
    assert_eq!(
        (config.agent.advertise.to_string(), config.agent.advertise_wan),
        ("10.0.0.5".to_owned(), config.agent.advertise)
    );
    assert!(config.warnings.iter().any(|warning| warning.0.starts_with("advertise_addr_wan: template")));
    assert_eq!(config.agent.lan.retry_join.addresses, ["10.0.0.1", "b"]);
    assert_eq!(config.dns.policy.recursors, ["10.0.0.5:53".parse().unwrap()]);
}

#[test]
fn compat_modes_of_dns() {
    let policy = |text: &str| load_valid(text).dns.policy;
    let policy_of = |inside: &str| policy(&format!("dns_config {{ {inside} }}"));
    let rfc = policy("");
    assert_eq!((rfc.compat, rfc.truncation, rfc.udp_payload_size), (CompatMode::Rfc, TcPolicy::BySize, None));
    let consul = policy_of("compat = \"consul\"");
    assert_eq!((consul.compat, consul.truncation), (CompatMode::Consul, TcPolicy::Never));
    assert_eq!(consul.udp_payload_size, Some(65_467));
    assert_eq!(policy_of("compat = \"consul\" enable_truncate = true").truncation, TcPolicy::Always);
    assert_eq!(policy_of("enable_truncate = false").truncation, TcPolicy::Never);
    let all = policy_of(
        "udp_payload_size = 1400 responses_per_second = 20 minimal_any = true zone_cuts = [\"Service.Consul.\"] \
         name_servers = [\"ns1.example.\"] cookie_secret = \"000102030405060708090a0b0c0d0e0f\"",
    );
    assert_eq!((all.udp_payload_size, all.responses_per_second, all.minimal_any), (Some(1400), 20, true));
    assert_eq!((all.zone_cuts, all.name_servers), (vec!["service.consul".to_owned()], vec!["ns1.example".to_owned()]));
    assert_eq!(all.cookie_secret, Some([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]));
}

#[test]
fn a_dev_client_does_not_bootstrap() {
    let flags =
        |values: Value| AgentFlags { dev: true, values: values.as_object().cloned().unwrap(), ..AgentFlags::default() };
    let options = load_with_interfaces(&flags(json!({"server": false})), &[]).unwrap().agent;
    assert!(!options.server && options.bootstrap_expect == 0);
    let error = load_with_interfaces(&flags(json!({"bootstrap_expect": 3})), &[]).unwrap_err().to_string();
    assert_eq!(error, "'bootstrap_expect > 0' not allowed in dev mode");
}

#[test]
fn debug_settings_hold_no_secrets() {
    let config = load_valid(
        "encrypt = \"SECRETSECRETSECRETSECQ==\" retry_join = [\"provider=x secret=SECRET\", \"provider=linode api_token=SECRET\"] acl { tokens { master = \"SECRET\" } } service { name = \"a\" token = \"SECRET\" }",
    );
    let mut shown = config.debug_config("id").to_string();
    config.warnings.iter().for_each(|warning| shown.push_str(&warning.0));
    assert!(shown.contains("\"NodeID\":\"id\"") && !shown.contains("SECRET"), "{shown}");
}

/// Any JSON value.
fn anything() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "[0-9a-z:/{} .-]{0,12}".prop_map(Value::from),
        Just(json!("127.0.0.1")),
        Just(json!("5s")),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::vec(("[a-z_]{1,6}", inner), 0..3)
                .prop_map(|pairs| Value::Object(pairs.into_iter().collect::<Map<_, _>>())),
        ]
    })
}

fn known_keys() -> Vec<&'static str> {
    AGENT_TABLE.keys().map(|key| key.name).collect()
}

proptest! {
    #[test]
    fn no_file_makes_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), json in any::<bool>()) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(if json { "a.json" } else { "a.hcl" });
        fs::write(&path, bytes).unwrap();
        let _ = load_with_interfaces(&files(&[path]), &host());
    }

    #[test]
    fn no_value_makes_it_panic(
        pairs in prop::collection::vec((prop::sample::select(known_keys()), anything()), 0..6),
    ) {
        let object: Map<String, Value> = pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        let text = Value::Object(object).to_string();
        let _ = load_with_interfaces(&hcl(&["data_dir = \"/x\"", &text]), &host());
    }
}

#[test]
fn an_unusable_host_name_causes_a_warning() {
    for (name, warns) in [("*.example.com", true), ("lb:8501", true), ("Lb.Example.", false), ("fd00::1", false)] {
        let config = load_valid(&format!("http_config {{ host_names = [{name:?}] }}"));
        assert_eq!(config.warnings.iter().any(|warning| warning.0.contains("host_names")), warns, "{name}");
    }
}
