//! Access control settings, under their newer and older names.
//!
//! Pure: settings in, validated values out.

use std::path::PathBuf;

use serde_json::{Map, Value};
use usher_catalog::{
    acl::Secret,
    authz::{AclSettings as Judging, AgentTokens, DnsClientMatcher, DownPolicy},
};
use usher_cluster::agent::acl::Options;

use super::{
    ConfigError, Warning, dns, identity,
    keys::{AclTokens, Settings},
};

/// Older keys and their paths in `acl`.
const LEGACY_KEYS: [(&str, &[&str]); 8] = [
    ("acl_agent_master_token", &["tokens", "agent_recovery"]),
    ("acl_agent_token", &["tokens", "agent"]),
    ("acl_default_policy", &["default_policy"]),
    ("acl_down_policy", &["down_policy"]),
    ("acl_enable_key_list_policy", &["enable_key_list_policy"]),
    ("acl_master_token", &["tokens", "initial_management"]),
    ("acl_replication_token", &["tokens", "replication"]),
    ("acl_token", &["tokens", "default"]),
];

/// Moves the values of older keys to the newer ones, unless those are set.
pub(crate) fn apply_legacy_keys(values: &mut Map<String, Value>) {
    if let Some(primary) = values.remove("acl_datacenter").filter(|it| it.as_str().is_some_and(|it| !it.is_empty())) {
        set(values, &["primary_datacenter"], primary);
        // In old files `acl_datacenter` switches access control on.
        set(values, &["acl", "enabled"], true.into());
    }
    for (older, newer) in LEGACY_KEYS {
        if let Some(value) = values.remove(older) {
            set(values, &[&["acl"], newer].concat(), value);
        }
    }
}

fn set(values: &mut Map<String, Value>, path: &[&str], value: Value) {
    let [name, rest @ ..] = path else { return };
    let entry = values.entry(*name);
    if rest.is_empty() {
        entry.or_insert(value);
    } else if let Value::Object(table) = entry.or_insert_with(|| Map::new().into()) {
        set(table, rest, value);
    }
}

/// DNS tokens by client, in order of precedence.
fn dns_client_tokens(settings: &Settings) -> Result<Vec<(DnsClientMatcher, Secret)>, ConfigError> {
    let invalid =
        |given: &str, reason: &str| Err(ConfigError::Invalid(format!("acl.tokens.dns_clients: {given:?} {reason}")));
    let mut all = Vec::new();
    for (given, secret) in &settings.acl.tokens.dns_clients {
        let clients: DnsClientMatcher = match given.parse() {
            Ok(clients) => clients,
            Err(error) => return invalid(given, &format!("is not a valid client: {error}")),
        };
        if !dns::is_known_key(&clients, settings) {
            return invalid(given, "is not a key in dns_config.keys");
        }
        all.push((clients, Secret::new(secret.trim())));
    }
    all.sort_by_key(|(clients, _)| clients.match_order());
    Ok(all)
}

/// Builds the agent's ACL options. An unknown policy is an error.
pub(crate) fn acl_options(settings: &Settings, warnings: &mut Vec<Warning>) -> Result<Options, ConfigError> {
    let acl = &settings.acl;
    let invalid = |key: &str, given: &str, allowed: &str| {
        Err(ConfigError::Invalid(format!("acl.{key} cannot be {given:?}: it is {allowed}")))
    };
    let allow_by_default = match acl.default_policy.as_deref().map(str::to_ascii_lowercase).as_deref() {
        None | Some("" | "allow") => true,
        Some("deny") => false,
        Some(other) => return invalid("default_policy", other, "\"allow\" or \"deny\""),
    };
    let down = match acl.down_policy.as_deref().unwrap_or_default().to_ascii_lowercase().as_str() {
        // Permissions are always fetched ahead of time, so `async-cache` equals `extend-cache`.
        "" | "extend-cache" | "async-cache" => DownPolicy::Extend,
        "deny" => DownPolicy::Deny,
        "allow" => DownPolicy::Allow,
        other => return invalid("down_policy", other, "\"extend-cache\", \"deny\" or \"allow\""),
    };
    let enabled = acl.enabled.unwrap_or(!allow_by_default);
    if acl.enabled.is_none() && enabled {
        let text = "acl.default_policy = \"deny\" enables access control. Set acl.enabled = true to make this explicit";
        warnings.push(Warning(text.to_owned()));
    }
    let enforce = acl.enforce.unwrap_or(true);
    if enabled && !enforce {
        let text = "acl.enforce = false: requests without permission are allowed, except those to the ACL API. 'usher \
                    acl refused' lists them";
        warnings.push(Warning(text.to_owned()));
    }
    let AclTokens {
        initial_management,
        initial_agents,
        default,
        agent,
        agent_recovery,
        replication,
        dns,
        config_file_service_registration,
        dns_clients: _,
    } = &acl.tokens;
    let secret = |text: &String| Secret::new(text.trim());
    let given = |text| Some(secret(text)).filter(|secret| !secret.is_empty());
    Ok(Options {
        settings: Judging {
            enabled,
            allow_by_default,
            enforce,
            key_list_policy: acl.enable_key_list_policy,
            down_policy: down,
            ..Judging::default()
        },
        agent_tokens: AgentTokens {
            replaced: std::collections::BTreeSet::new(),
            default: secret(default),
            agent: secret(agent),
            recovery: secret(agent_recovery),
            replication: secret(replication),
            dns: secret(dns),
            config_file_registration: secret(config_file_service_registration),
            dns_clients: dns_client_tokens(settings)?,
        },
        initial_management: given(initial_management),
        agents: given(initial_agents),
        tokens_dir: Some(&settings.data_dir).filter(|path| !path.is_empty()).map(PathBuf::from),
        token_persistence: acl.enable_token_persistence,
        primary_datacenter: identity::primary_datacenter(&settings.primary_datacenter)?,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use usher_catalog::authz::DownPolicy;

    use super::apply_legacy_keys;
    use crate::tests::{load_error, load_valid};

    #[test]
    fn older_names_count_where_newer_ones_say_nothing() {
        let mut values = json!({
            "acl_datacenter": "dc1", "acl_token": "a", "acl_master_token": "b", "acl_default_policy": "deny",
            "acl": {"default_policy": "allow", "tokens": {"agent": "c"}}, "acl_agent_token": "d",
        });
        apply_legacy_keys(values.as_object_mut().unwrap());
        let expected = json!({
            "primary_datacenter": "dc1",
            "acl": {
                "default_policy": "allow", "enabled": true,
                "tokens": {"agent": "c", "default": "a", "initial_management": "b"},
            },
        });
        assert_eq!(values, expected);
    }

    #[test]
    fn down_policy_has_an_older_name() {
        for text in
            ["acl_down_policy = \"deny\" acl { enabled = true }", "acl { enabled = true down_policy = \"deny\" }"]
        {
            assert_eq!(load_valid(text).agent.acl.settings.down_policy, DownPolicy::Deny, "{text}");
        }
    }

    #[test]
    fn dns_clients_have_tokens_by_network_and_key() {
        let keys = "dns_config { keys { laptop = \"MDEyMzQ1Njc4OWFiY2RlZg==\" } }";
        let tokens = |clients: &str| format!("{keys} acl {{ tokens {{ dns_clients {{ {clients} }} }} }}");
        let config = load_valid(&tokens("\"10.0.0.0/8\" = \"a\" \"key:LAPTOP\" = \"b\" \"10.1.0.0/16\" = \"c\""));
        let order: Vec<_> =
            config.agent.acl.agent_tokens.dns_clients.iter().map(|(_, secret)| secret.reveal()).collect();
        assert_eq!(order, ["b", "c", "a"]);
        for (clients, expected) in [
            ("desk = \"a\"", "acl.tokens.dns_clients: \"desk\" is not a valid client: expected a network"),
            ("\"key:desk\" = \"a\"", "\"key:desk\" is not a key in dns_config.keys"),
        ] {
            let error = load_error(&tokens(clients));
            assert!(error.contains(expected), "{error}");
        }
        let encrypted = "ports { dns_tls = 853 } cert_file = \"c\" key_file = \"k\"";
        let error = load_error(&format!("{encrypted} {}", tokens("\"cert:a.test\" = \"a\"")));
        assert!(error.contains("need trusted CAs"), "{error}");
        let error = load_error("dns_config { keys { laptop = \"hmac-md5:MDEyMzQ1Njc4OWFiY2RlZg==\" } }");
        assert!(error.contains("key \"laptop\": its algorithm is none of") && !error.contains("MDEy"), "{error}");
        let error = load_error(&keys.replace("keys", "compat = \"consul\" keys"));
        assert!(error.contains("dns_config.keys needs dns_config.compat = \"rfc\""), "{error}");
    }
}
