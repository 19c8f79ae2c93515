//! Replays the recorded cases, one test per file: `cargo test --test binary dns_many`.
//!
//! A failure names the file, the step with its number, and the differences. Steps that are expected to differ are
//! listed in `testdata/conformance/pending.json`. If the RFCs require other behaviour than Consul's, the file is
//! replayed twice: with `dns_config { compat = "consul" }`, where all steps must pass, and without, where exactly the
//! steps listed in `testdata/conformance/compat.json` must differ. `USHER_BIN` selects another binary, and with
//! `USHER_PENDING=off` every step counts.

use usher_tests::{
    binary::usher,
    conformance::{
        case::RecordedCase,
        pending::{self, PendingSteps},
        recorded,
        run::run,
    },
};

fn replay(name: &str) {
    let mut case = RecordedCase::load(name).unwrap_or_else(|error| panic!("{error:#}"));
    let pending = pending::pending_steps(name).unwrap_or_else(|error| panic!("{error:#}"));
    if let Some(differing) = pending::pending_in_rfc_mode(name).unwrap_or_else(|error| panic!("{error:#}")) {
        check(name, &case, &differing);
        case.use_consul_mode();
    }
    check(name, &case, &pending);
}

fn check(name: &str, case: &RecordedCase, pending: &PendingSteps) {
    let report = run(usher(), case, pending);
    assert!(report.is_good(), "testdata/conformance/cases/{name}.json ({})\n{report}", case.name);
    eprintln!("{name}: {} steps passed", report.passed);
}

macro_rules! files {
    ($($name:ident)*) => {
        const FILES: &[&str] = &[$(stringify!($name)),*];
        $(
            #[test]
            fn $name() {
                replay(stringify!($name));
            }
        )*
    };
}

files! {
    acl_agent acl_bootstrap acl_catalog_read acl_catalog_write acl_config_tokens acl_default_allow acl_dns
    acl_key_list acl_keys acl_login acl_needs acl_off acl_policies acl_query acl_register acl_roles
    acl_session_event acl_token_expiry acl_token_persistence acl_tokens acl_txn_operator acl_ways cli_acl
    cli_acl_tokens cli_acl_validate
    cli_agent_state cli_basic cli_catalog cli_kv cli_services cli_validate cli_wide
    dc_acl dc_blocking dc_cli dc_dns dc_down dc_http dc_kv dc_query dc_translate
    dns_a_record_limit dns_addr dns_agent_state dns_alt_domain dns_datacenter dns_domain dns_edns dns_health
    dns_many dns_meta_txt dns_names dns_negative dns_no_compression dns_node dns_only_passing dns_ptr dns_query
    dns_raw dns_recursor dns_service_address dns_soa dns_tags_rfc2782 dns_truncate dns_ttl dns_udp_answer_limit
    dns_weights
    event event_filters
    http_agent_check http_agent_check_run http_agent_config http_agent_health http_agent_reports http_agent_self
    http_agent_service
    http_agent_service_bad http_agent_service_checks http_agent_ttl_maint http_blocking http_catalog_read
    http_catalog_register http_clients http_config http_health_read http_internal_ui http_limits http_near
    http_translate http_ways
    kv_basic kv_blocking kv_cas kv_limits
    operator
    query
    session session_checks session_lock session_ttl
    snapshot snapshot_of_consul
    tls_bad_files tls_client_cert tls_create tls_https tls_reload
    txn_catalog txn_kv
}

#[test]
fn every_recorded_file_is_replayed() {
    let mut listed: Vec<&str> = FILES.to_vec();
    listed.sort_unstable();
    assert_eq!(listed, recorded(), "the files listed here are those in testdata/conformance/cases");
}

#[test]
fn the_pending_list_names_what_is_there() {
    let list = pending::load().unwrap_or_else(|error| panic!("{error:#}"));
    pending::check(&list).unwrap_or_else(|error| panic!("pending.json: {error:#}"));
    let list = pending::load_compat().unwrap_or_else(|error| panic!("{error:#}"));
    pending::check(&list).unwrap_or_else(|error| panic!("compat.json: {error:#}"));
}
