//! Keys of Consul 1.8 and later that have no effect here. They are known, so that Consul's files can be used. A feature
//! that is not built, or not part of this product, causes one warning, so the keys in its table need none.

use usher_model::definition::{RawCheck, RawService};

use crate::key::{
    KeyEffect, KeyTable, SettingGroup as _, SettingKey, ValueType, enterprise, ignored, mesh, not_built, used,
};

const fn table(name: &'static str, others: &'static [SettingKey]) -> KeyTable {
    KeyTable { name, ineffective: others, ..KeyTable::NONE }
}

pub(super) const AGENT: &[SettingKey] = &[
    used("check", ValueType::Object(RawCheck::TABLE), ""),
    used("service", ValueType::Object(RawService::TABLE), ""),
    SettingKey {
        secret: true,
        ..used(
            "acl_agent_master_token",
            ValueType::String,
            "Deprecated name of `acl.tokens.agent_recovery`, which overrides it.",
        )
    },
    SettingKey {
        secret: true,
        ..used("acl_agent_token", ValueType::String, "Deprecated name of `acl.tokens.agent`, which overrides it.")
    },
    used(
        "acl_datacenter",
        ValueType::String,
        "Deprecated name of `primary_datacenter`, which overrides it. Also enables ACLs.",
    ),
    used("acl_default_policy", ValueType::String, "Deprecated name of `acl.default_policy`, which overrides it."),
    ignored("acl_disabled_ttl", ValueType::Duration),
    used("acl_down_policy", ValueType::String, "Deprecated name of `acl.down_policy`, which overrides it."),
    used(
        "acl_enable_key_list_policy",
        ValueType::Bool,
        "Deprecated name of `acl.enable_key_list_policy`, which overrides it.",
    ),
    SettingKey { effect: KeyEffect::Outdated, ..ignored("acl_enforce_version_8", ValueType::Any) },
    SettingKey {
        secret: true,
        ..used(
            "acl_master_token",
            ValueType::String,
            "Deprecated name of `acl.tokens.initial_management`, which overrides it.",
        )
    },
    SettingKey {
        secret: true,
        ..used(
            "acl_replication_token",
            ValueType::String,
            "Deprecated name of `acl.tokens.replication`, which overrides it.",
        )
    },
    SettingKey {
        secret: true,
        ..used("acl_token", ValueType::String, "Deprecated name of `acl.tokens.default`, which overrides it.")
    },
    ignored("acl_ttl", ValueType::Duration),
    ignored("ae_interval", ValueType::Duration),
    not_built("auto_config", ValueType::Object(&AUTO_CONFIG)),
    ignored("build_date", ValueType::String),
    ignored("cache", ValueType::Object(&CACHE)),
    ignored("check_reap_interval", ValueType::Duration),
    enterprise("cloud", ValueType::Any),
    mesh("config_entries", ValueType::Object(&CONFIG_ENTRIES)),
    mesh("connect", ValueType::Object(&CONNECT)),
    ignored("consul", ValueType::Object(&CONSUL)),
    mesh("default_intention_policy", ValueType::String),
    ignored("disable_anonymous_signature", ValueType::Bool),
    ignored("disable_host_node_id", ValueType::Bool).flags(&["disable-host-node-id"]),
    ignored("disable_http_unprintable_char_filter", ValueType::Bool),
    ignored("disable_kv_key_validation", ValueType::Bool),
    ignored("disable_remote_exec", ValueType::Bool),
    ignored("disable_update_check", ValueType::Bool),
    ignored("enable_acl_replication", ValueType::Bool),
    mesh("enable_central_service_config", ValueType::Bool),
    mesh("experiments", ValueType::StringList),
    enterprise("license_path", ValueType::String),
    not_built("log_sublevels", ValueType::StringMap),
    SettingKey {
        flags: &["non-voting-server", "read-replica"],
        aliases: &["read_replica"],
        effect: KeyEffect::Enterprise,
        ..ignored("non_voting_server", ValueType::Bool)
    },
    enterprise("partition", ValueType::String).flags(&["partition"]),
    ignored("peering", ValueType::Object(&PEERING)),
    mesh("primary_gateways", ValueType::StringList).flags(&["primary-gateway"]),
    mesh("primary_gateways_interval", ValueType::Duration),
    ignored("raft_boltdb", ValueType::Any),
    ignored("raft_logstore", ValueType::Object(&RAFT_LOGSTORE)),
    ignored("raft_snapshot_interval", ValueType::Duration),
    ignored("reporting", ValueType::Any),
    ignored("revision", ValueType::String),
    ignored("rpc", ValueType::Object(&RPC)),
    enterprise("segment", ValueType::String).flags(&["segment"]),
    enterprise("segment_limit", ValueType::Int),
    enterprise("segment_name_limit", ValueType::Int),
    enterprise("segments", ValueType::ObjectList(&SEGMENT)),
    ignored("server_rejoin_age_max", ValueType::Duration),
    enterprise("snapshot_agent", ValueType::Any),
    ignored("sync_coordinate_interval_min", ValueType::Duration),
    ignored("sync_coordinate_rate_target", ValueType::Float),
    ignored("tls_cipher_suites", ValueType::String),
    ignored("tls_prefer_server_cipher_suites", ValueType::Bool),
    not_built("ui_dir", ValueType::String).flags(&["ui-dir"]),
    ignored("use_streaming_backend", ValueType::Bool),
    ignored("version", ValueType::String),
    ignored("version_metadata", ValueType::String),
    ignored("version_prerelease", ValueType::String),
    mesh("xds", ValueType::Any),
];

pub(super) const ACL: &[SettingKey] = &[
    ignored("disabled_ttl", ValueType::Duration),
    // Tokens are always replicated, so that their permissions are known without a request.
    ignored("enable_token_replication", ValueType::Bool),
    enterprise("msp_disable_bootstrap", ValueType::Bool),
    // Changes are replicated at once, so there are no cached copies that could expire.
    ignored("policy_ttl", ValueType::Duration),
    ignored("role_ttl", ValueType::Duration),
    ignored("token_ttl", ValueType::Duration),
];

pub(super) const ACL_TOKENS: &[SettingKey] =
    &[enterprise("managed_service_provider", ValueType::ObjectList(&ACL_PROVIDER))];

static ACL_PROVIDER: KeyTable =
    table("acl_provider", &[ignored("accessor_id", ValueType::String), ignored("secret_id", ValueType::String)]);

pub(super) const ADDRESSES: &[SettingKey] = &[mesh("grpc", ValueType::String), mesh("grpc_tls", ValueType::String)];

pub(super) const AUDIT: &[SettingKey] = &[enterprise("rpc_enabled", ValueType::Bool)];

static AUTO_CONFIG: KeyTable = table(
    "auto_config",
    &[
        ignored("authorization", ValueType::Object(&AUTHORIZATION)),
        ignored("dns_sans", ValueType::StringList),
        ignored("enabled", ValueType::Bool),
        ignored("intro_token", ValueType::String),
        ignored("intro_token_file", ValueType::String),
        ignored("ip_sans", ValueType::StringList),
        ignored("server_addresses", ValueType::StringList),
    ],
);

static AUTHORIZATION: KeyTable = table(
    "authorization",
    &[ignored("enabled", ValueType::Bool), ignored("static", ValueType::Object(&STATIC_AUTHORIZATION))],
);

static STATIC_AUTHORIZATION: KeyTable = table(
    "static_authorization",
    &[
        ignored("allow_reuse", ValueType::Bool),
        ignored("bound_audiences", ValueType::StringList),
        ignored("bound_issuer", ValueType::String),
        ignored("claim_assertions", ValueType::StringList),
        ignored("claim_mappings", ValueType::StringMap),
        ignored("clock_skew_leeway", ValueType::Duration),
        ignored("expiration_leeway", ValueType::Duration),
        ignored("jwks_ca_cert", ValueType::String),
        ignored("jwks_url", ValueType::String),
        ignored("jwt_supported_algs", ValueType::StringList),
        ignored("jwt_validation_pub_keys", ValueType::StringList),
        ignored("list_claim_mappings", ValueType::StringMap),
        ignored("not_before_leeway", ValueType::Duration),
        ignored("oidc_discovery_ca_cert", ValueType::String),
        ignored("oidc_discovery_url", ValueType::String),
    ],
);

pub(super) const AUTO_ENCRYPT: &[SettingKey] =
    &[not_built("dns_san", ValueType::StringList), not_built("ip_san", ValueType::StringList)];

pub(super) const AUTOPILOT: &[SettingKey] = &[
    enterprise("disable_upgrade_migration", ValueType::Bool),
    enterprise("redundancy_zone_tag", ValueType::String),
    enterprise("upgrade_version_tag", ValueType::String),
];

static CACHE: KeyTable =
    table("cache", &[ignored("entry_fetch_max_burst", ValueType::Int), ignored("entry_fetch_rate", ValueType::Float)]);

static CONFIG_ENTRIES: KeyTable = table("config_entries", &[ignored("bootstrap", ValueType::Any)]);

static CONNECT: KeyTable = table(
    "connect",
    &[
        ignored("ca_config", ValueType::Any),
        ignored("ca_provider", ValueType::String),
        ignored("enable_mesh_gateway_wan_federation", ValueType::Bool),
        ignored("enable_serverless_plugin", ValueType::Bool),
        ignored("enabled", ValueType::Bool),
        ignored("test_ca_leaf_root_change_spread", ValueType::Duration),
    ],
);

static CONSUL: KeyTable = table(
    "consul",
    &[
        ignored("coordinate", ValueType::Object(&CONSUL_COORDINATE)),
        ignored("raft", ValueType::Object(&CONSUL_RAFT)),
        ignored("server", ValueType::Object(&CONSUL_SERVER)),
    ],
);

static CONSUL_COORDINATE: KeyTable = table(
    "consul_coordinate",
    &[
        ignored("update_batch_size", ValueType::Int),
        ignored("update_max_batches", ValueType::Int),
        ignored("update_period", ValueType::Duration),
    ],
);

static CONSUL_RAFT: KeyTable = table(
    "consul_raft",
    &[
        ignored("election_timeout", ValueType::Duration),
        ignored("heartbeat_timeout", ValueType::Duration),
        ignored("leader_lease_timeout", ValueType::Duration),
    ],
);

static CONSUL_SERVER: KeyTable = table("consul_server", &[ignored("health_interval", ValueType::Duration)]);

pub(super) const DNS_CONFIG: &[SettingKey] = &[
    ignored("allow_stale", ValueType::Bool),
    ignored("cache_max_age", ValueType::Duration),
    enterprise("prefer_namespace", ValueType::Bool),
    ignored("use_cache", ValueType::Bool),
];

pub(super) const HTTP_CONFIG: &[SettingKey] = &[
    // `idle_timeout` also limits the time for the head of a request.
    ignored("read_header_timeout", ValueType::Duration),
    ignored("use_cache", ValueType::Bool),
];

pub(super) const LIMITS: &[SettingKey] = &[
    not_built("rpc_client_timeout", ValueType::Duration),
    not_built("rpc_handshake_timeout", ValueType::Duration),
    not_built("rpc_max_burst", ValueType::Int),
    not_built("rpc_max_conns_per_client", ValueType::Int),
    not_built("rpc_rate", ValueType::Float),
];

static PEERING: KeyTable =
    table("peering", &[ignored("enabled", ValueType::Bool), ignored("test_allow_peer_registrations", ValueType::Bool)]);

pub(super) const PERFORMANCE: &[SettingKey] =
    &[mesh("grpc_keepalive_interval", ValueType::Duration), mesh("grpc_keepalive_timeout", ValueType::Duration)];

pub(super) const PORTS: &[SettingKey] = &[
    mesh("expose_max_port", ValueType::Int),
    mesh("expose_min_port", ValueType::Int),
    mesh("proxy_max_port", ValueType::Int),
    mesh("proxy_min_port", ValueType::Int),
    mesh("sidecar_max_port", ValueType::Int),
    mesh("sidecar_min_port", ValueType::Int),
];

static RAFT_LOGSTORE: KeyTable = table(
    "raft_logstore",
    &[
        ignored("backend", ValueType::String),
        ignored("boltdb", ValueType::Any),
        ignored("disable_log_cache", ValueType::Bool),
        ignored("verification", ValueType::Any),
        ignored("wal", ValueType::Any),
    ],
);

static RPC: KeyTable = table("rpc", &[ignored("enable_streaming", ValueType::Bool)]);

static SEGMENT: KeyTable = table(
    "segment",
    &[
        ignored("advertise", ValueType::String),
        ignored("bind", ValueType::String),
        ignored("name", ValueType::String),
        ignored("port", ValueType::Int),
        ignored("rpc_listener", ValueType::Bool),
    ],
);

pub(super) const TELEMETRY: &[SettingKey] = &[
    not_built("circonus_api_app", ValueType::String),
    not_built("circonus_api_token", ValueType::String),
    not_built("circonus_api_url", ValueType::String),
    not_built("circonus_broker_id", ValueType::String),
    not_built("circonus_broker_select_tag", ValueType::String),
    not_built("circonus_check_display_name", ValueType::String),
    not_built("circonus_check_force_metric_activation", ValueType::String),
    not_built("circonus_check_id", ValueType::String),
    not_built("circonus_check_instance_id", ValueType::String),
    not_built("circonus_check_search_tag", ValueType::String),
    not_built("circonus_check_tags", ValueType::String),
    not_built("circonus_submission_interval", ValueType::Duration),
    not_built("circonus_submission_url", ValueType::String),
    ignored("disable_compat_1.9", ValueType::Bool),
    ignored("disable_per_tenancy_usage_metrics", ValueType::Bool),
    not_built("enable_host_metrics", ValueType::Bool),
    ignored("prometheus_retention_time", ValueType::Duration),
    // A failed connection is tried again with the next metrics.
    ignored("retry_failed_connection", ValueType::Bool),
];

pub(super) const TLS: &[SettingKey] = &[mesh("grpc", ValueType::Object(&TLS_GRPC))];

/// Keys without effect in every table of `tls`.
pub(super) const TLS_DEFAULTS: &[SettingKey] =
    &[ignored("tls_cipher_suites", ValueType::String), ignored("use_auto_cert", ValueType::Bool)];

/// Keys without effect in `tls.https`. Consul accepts some there that have no meaning for HTTPS.
pub(super) const TLS_HTTPS: &[SettingKey] = &[
    ignored("tls_cipher_suites", ValueType::String),
    ignored("use_auto_cert", ValueType::Bool),
    ignored("verify_outgoing", ValueType::Bool),
    ignored("verify_server_hostname", ValueType::Bool),
];

static TLS_GRPC: KeyTable = table(
    "tls_grpc",
    &[
        ignored("ca_file", ValueType::String),
        ignored("ca_path", ValueType::String),
        ignored("cert_file", ValueType::String),
        ignored("key_file", ValueType::String),
        ignored("tls_cipher_suites", ValueType::String),
        ignored("tls_min_version", ValueType::String),
        ignored("use_auto_cert", ValueType::Bool),
        ignored("verify_incoming", ValueType::Bool),
        ignored("verify_outgoing", ValueType::Bool),
        ignored("verify_server_hostname", ValueType::Bool),
    ],
);

pub(super) const UI_CONFIG: &[SettingKey] = &[
    not_built("dir", ValueType::String),
    mesh("metrics_provider", ValueType::String),
    mesh("metrics_provider_files", ValueType::StringList),
    mesh("metrics_provider_options_json", ValueType::String),
    mesh("metrics_proxy", ValueType::Any),
];
