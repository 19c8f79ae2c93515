//! Replays the recorded cases, one test per file: `cargo test --test binary dns_many`.
//!
//! A failure names the file, the step with its number, and the differences. Steps that are expected to differ are
//! listed in `testdata/conformance/pending.json`. If the RFCs require other behaviour than Consul's, the file is
//! replayed twice: with `dns_config { compat = "consul" }`, where all steps must pass, and without, where exactly the
//! steps listed in `testdata/conformance/compat.json` must differ. `USHER_BIN` selects another binary, and with
//! `USHER_PENDING=off` every step counts.
//!
//! The files of DNS are also replayed with hickory-server as the UDP backend. `hickory.json` lists the steps that differ.

use std::sync::LazyLock;

use usher_tests::{
    agent::AgentBuilder,
    binary::{is_ours, usher},
    conformance::{
        case::RecordedCase,
        pending::{self, COMPAT_STEPS, HICKORY_STEPS, PENDING_STEPS},
        recorded,
        run::run,
    },
};

/// Whether an agent with default settings serves UDP by hickory-server. That depends on its system, and on the host.
static IS_HICKORY_DEFAULT: LazyLock<bool> = LazyLock::new(|| {
    is_ours() && AgentBuilder::dev().start().wait_for_output("serving DNS over UDP").contains("backend=hickory")
});

#[test]
#[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
fn the_default_backend_serves_in_batches() {
    assert!(!*IS_HICKORY_DEFAULT);
}

/// Replays a file with the default backend for UDP, or with hickory-server.
fn replay(name: &str, selects_hickory: bool) {
    let mut case = RecordedCase::load(name).unwrap_or_else(|error| panic!("{error:#}"));
    let is_hickory = selects_hickory || *IS_HICKORY_DEFAULT;
    if selects_hickory {
        case.agent_args
            .extend(["-log-level=debug", r#"-hcl=dns_config { udp_backend = "hickory" }"#].map(str::to_owned));
    }
    let check = |case: &RecordedCase, lists: &[&str]| {
        let lists = [lists, if is_hickory { &[HICKORY_STEPS] } else { &[] }].concat();
        let report =
            run(usher(), case, &pending::pending_steps(name, &lists).unwrap_or_else(|error| panic!("{error:#}")));
        assert!(report.is_good(), "testdata/conformance/cases/{name}.json ({})\n{report}", case.name);
        let ran = Vec::from_iter(&report.udp_backends);
        assert!(!selects_hickory || ran == ["hickory"], "{ran:?} ran");
        eprintln!("{name}: {} steps passed, UDP by {ran:?}", report.passed);
    };
    if pending::differs_in_rfc_mode(name).unwrap_or_else(|error| panic!("{error:#}")) {
        check(&case, &[PENDING_STEPS, COMPAT_STEPS]);
        case.use_consul_mode();
    }
    check(&case, &[PENDING_STEPS]);
}

/// Replays the files with hickory-server.
macro_rules! with_hickory {
    ($($name:ident)*) => {
        const DNS_FILES: &[&str] = &[$(stringify!($name)),*];

        mod hickory {
            $(
                #[test]
                #[ignore = "needs time"]
                fn $name() {
                    super::replay(stringify!($name), true);
                }
            )*
        }
    };
}

with_hickory! {
    acl_dns dc_dns dns_a_record_limit dns_addr dns_agent_state dns_alt_domain dns_datacenter dns_domain dns_edns
    dns_health dns_many dns_meta_txt dns_names dns_negative dns_no_compression dns_node dns_only_passing dns_ptr
    dns_query dns_raw dns_recursor dns_service_address dns_soa dns_tags_rfc2782 dns_truncate dns_ttl
    dns_udp_answer_limit dns_weights
}

macro_rules! files {
    ($($(#[$only:meta])? $name:ident)*) => {
        const FILES: &[&str] = &[$(stringify!($name)),*];
        $(
            #[test]
            $(#[$only])?
            fn $name() {
                replay(stringify!($name), false);
            }
        )*
    };
}

files! {
    acl_bootstrap acl_catalog_read acl_catalog_write acl_config_tokens acl_default_allow acl_dns
    acl_key_list acl_keys acl_login acl_login_claims acl_needs acl_off acl_policies acl_query acl_register acl_roles
    acl_session_event acl_token_expiry acl_token_persistence acl_tokens acl_txn_operator acl_ways cli_acl
    cli_acl_validate
    cli_basic cli_catalog cli_kv cli_services cli_validate
    dc_acl dc_blocking dc_dns dc_http dc_kv dc_translate
    dns_a_record_limit dns_addr dns_agent_state dns_alt_domain dns_datacenter dns_domain dns_edns dns_health
    dns_many dns_meta_txt dns_names dns_negative dns_no_compression dns_node dns_only_passing dns_ptr dns_query
    dns_raw dns_recursor dns_service_address dns_soa dns_tags_rfc2782 dns_truncate dns_ttl dns_udp_answer_limit
    dns_weights
    event event_filters
    http_agent_check http_agent_check_run http_agent_config http_agent_health http_agent_reports http_agent_self
    http_agent_service
    http_agent_service_bad http_agent_service_checks http_blocking http_catalog_read
    http_catalog_register http_clients http_config http_health_read http_internal_ui http_limits http_near
    http_translate http_ways
    kv_basic kv_blocking kv_cas kv_limits
    operator
    query
    session session_checks session_lock session_ttl
    snapshot snapshot_of_consul
    tls_bad_files tls_client_cert tls_create tls_https tls_reload
    txn_catalog txn_kv

    #[ignore = "needs time"] acl_agent
    #[ignore = "needs time"] cli_acl_tokens
    #[ignore = "needs time"] cli_agent_state
    #[ignore = "needs time"] cli_wide
    #[ignore = "needs time"] dc_cli
    #[ignore = "needs time"] dc_down
    #[ignore = "needs time"] dc_query
    #[ignore = "needs time"] http_agent_ttl_maint
}

#[test]
fn every_recorded_file_is_replayed() {
    let mut listed: Vec<&str> = FILES.to_vec();
    listed.sort_unstable();
    assert_eq!(listed, recorded(), "the files listed here are those in testdata/conformance/cases");
    listed.retain(|name| name.contains("dns"));
    assert_eq!(listed, DNS_FILES);
}

#[test]
fn the_pending_list_names_what_is_there() {
    for name in [PENDING_STEPS, COMPAT_STEPS, HICKORY_STEPS] {
        pending::load(name).and_then(|list| pending::check(&list)).unwrap_or_else(|error| panic!("{name}: {error:#}"));
    }
}
