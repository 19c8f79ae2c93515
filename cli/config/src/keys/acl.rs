//! Settings in `acl { … }`: access control.

use std::collections::BTreeMap;

use super::{
    super::key::{
        Reload::{Now, Waits},
        settings,
    },
    unsupported,
};

settings! {
    /// Access control.
    pub(crate) struct Acl { ineffective: unsupported::ACL }
    enabled: Option<bool> { default_text: "`false`", help: "Check the permissions of every request by its token." }
    default_policy: Option<String> { default_text: "`allow`",
        help: "Policy for requests that match no rule: `allow` or `deny`." }
    enforce: Option<bool> { default_text: "`true`",
        help: "Refuse requests without permission. `false` allows them and lists those that would have been refused." }
    enable_key_list_policy: bool { help: "Require the permission `list` on a prefix to list its keys." }
    down_policy: Option<String> { default_text: "`extend-cache`",
        help: "Policy of a client agent while no server is reachable: `extend-cache` continues with the known permissions, `deny` and `allow` apply to all requests." }
    enable_token_persistence: Option<bool> { default_text: "`true`",
        help: "Store the agent's own tokens that are set over the API. Each stays until the configured one changes." }
    tokens: AclTokens {}
}

settings! {
    /// Tokens that the agent itself uses.
    pub(crate) struct AclTokens { ineffective: unsupported::ACL_TOKENS }
    initial_management: String { aliases: &["master"], reload: Waits, secret: true,
        help: "Secret of a management token, created by the first leader." }
    initial_agents: String { secret: true,
        help: "Secret of a token for agents, created by the first leader. It may write nodes and read nodes, services and prepared queries." }
    default: String { reload: Now, secret: true, help: "Token for requests and DNS queries without one." }
    agent: String { reload: Now, secret: true, help: "Token for the agent's updates of its own node." }
    agent_recovery: String { aliases: &["agent_master"], reload: Now, secret: true,
        help: "Token that is local to this agent, for access while no server is reachable." }
    replication: String { reload: Now, secret: true, help: "Token for replication from the primary datacenter." }
    dns: String { reload: Now, secret: true, help: "Token for DNS queries, in place of `default`." }
    dns_clients: BTreeMap<String, String> { reload: Now, secret: true,
        help: "Tokens for DNS queries, by [client](access-control.md#dns): `\"10.1.0.0/16\" = \"SECRET\"`." }
    config_file_service_registration: String { reload: Now, secret: true,
        help: "Token for services and checks in configuration files that have none." }
}
