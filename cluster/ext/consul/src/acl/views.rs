//! ACL objects of the catalog as the types of the API.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use usher_catalog::{
    CatalogState,
    acl::{AclPolicy, AclRole, AclTemplatedPolicy, AclToken, AuthMethod, BindingRule, NodeIdentity, ServiceIdentity},
    authz::AclSettings,
};
use usher_cluster::agent::AclReplicationStatus;
use usher_model::api::{
    AclLink, AuthMethodView, BindingRuleView, ExpandedTokenView, LinksView, NodeIdentityView, PolicySummaryView,
    PolicyView, RoleView, ServiceIdentityView, TemplateVariables, TemplatedPolicyView, TokenView,
};
use usher_syntax::duration;
use uuid::Uuid;

/// Replaces a secret that the caller may not read.
pub const HIDDEN: &str = "<hidden>";

fn links(
    state: &CatalogState,
    (policies, roles): (&[Uuid], &[Uuid]),
    services: &[ServiceIdentity],
    nodes: &[NodeIdentity],
    templates: &[AclTemplatedPolicy],
) -> LinksView {
    let link = |id: Uuid, name: &str| AclLink { id: id.to_string(), name: name.to_owned() };
    let service = |it: &ServiceIdentity| ServiceIdentityView {
        service_name: it.name.clone(),
        datacenters: it.datacenters.clone(),
    };
    let node = |it: &NodeIdentity| NodeIdentityView { node_name: it.name.clone(), datacenter: it.datacenter.clone() };
    let templated = |it: &AclTemplatedPolicy| TemplatedPolicyView {
        template_name: it.template.clone(),
        template_variables: variables(&it.name),
        datacenters: it.datacenters.clone(),
    };
    LinksView {
        policies: policies.iter().filter_map(|id| state.policy(id).value).map(|it| link(it.id, &it.name)).collect(),
        roles: roles.iter().filter_map(|id| state.role(id).value).map(|it| link(it.id, &it.name)).collect(),
        service_identities: services.iter().map(service).collect(),
        node_identities: nodes.iter().map(node).collect(),
        templated_policies: templates.iter().map(templated).collect(),
    }
}

fn variables(name: &str) -> Option<TemplateVariables> {
    (!name.is_empty()).then(|| TemplateVariables { name: name.to_owned() })
}

/// `with_secret` shows the secret; otherwise it is hidden.
pub(super) fn token(token: &AclToken, state: &CatalogState, with_secret: bool) -> TokenView {
    let links = links(state, (&token.policies, &token.roles), &token.services, &token.nodes, &token.templates);
    TokenView {
        accessor_id: token.accessor.to_string(),
        secret_id: if with_secret { token.secret.reveal() } else { HIDDEN }.to_owned(),
        description: token.description.clone(),
        hash: hash(&(&token.description, &links)),
        links,
        local: token.local,
        auth_method: token.method.clone(),
        expiration_time: token.until.map_or_default(format_time),
        create_time: format_time(token.created),
        create_index: token.create_index,
        modify_index: token.modify_index,
    }
}

/// `settings` are those of this agent, which resolves the token.
pub(super) fn expanded_token(
    token: &AclToken,
    state: &CatalogState,
    with_secret: bool,
    settings: &AclSettings,
) -> ExpandedTokenView {
    let roles: Vec<_> = token.roles.iter().filter_map(|id| state.role(id).value).collect();
    let mut policies: Vec<Uuid> = Vec::new();
    for id in token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies)) {
        if !policies.contains(id) {
            policies.push(*id);
        }
    }
    ExpandedTokenView {
        token: self::token(token, state, with_secret),
        expanded_policies: policies.iter().filter_map(|id| Some(policy(&*state.policy(id).value?))).collect(),
        expanded_roles: roles.iter().map(|it| role(it, state)).collect(),
        default_policy: if settings.allow_by_default { "allow" } else { "deny" }.to_owned(),
        down_policy: settings.down_policy.as_str().to_owned(),
        resolved_by_agent: settings.node.clone(),
    }
}

/// The first token. `ID` repeats its secret for clients of the older API.
pub(super) fn bootstrap_token(token: &AclToken, state: &CatalogState) -> impl Serialize {
    #[derive(Serialize)]
    struct BootstrapToken {
        #[serde(rename = "ID")]
        id: String,
        #[serde(flatten)]
        token: TokenView,
    }
    BootstrapToken { id: token.secret.reveal().to_owned(), token: self::token(token, state, true) }
}

pub(super) fn policy(policy: &AclPolicy) -> PolicyView {
    PolicyView {
        id: policy.id.to_string(),
        name: policy.name.clone(),
        description: policy.description.clone(),
        rules: policy.text.clone(),
        datacenters: policy.datacenters.clone(),
        hash: policy_hash(&policy.name, &policy.description, &policy.text, &policy.datacenters),
        create_index: policy.create_index,
        modify_index: policy.modify_index,
    }
}

/// The `Hash` of a policy with these fields.
pub fn policy_hash(name: &str, description: &str, rules: &str, datacenters: &[impl Serialize]) -> String {
    hash(&(name, description, rules, datacenters))
}

pub(super) fn policy_summary(of: &AclPolicy) -> PolicySummaryView {
    let PolicyView { id, name, description, rules: _, datacenters, hash, create_index, modify_index } = policy(of);
    let datacenters = Some(datacenters).filter(|datacenters| !datacenters.is_empty());
    PolicySummaryView { id, name, description, datacenters, hash, create_index, modify_index }
}

pub(super) fn role(role: &AclRole, state: &CatalogState) -> RoleView {
    let links = links(state, (&role.policies, &[]), &role.services, &role.nodes, &role.templates);
    RoleView {
        id: role.id.to_string(),
        name: role.name.clone(),
        description: role.description.clone(),
        hash: hash(&(&role.name, &role.description, &links)),
        links,
        create_index: role.create_index,
        modify_index: role.modify_index,
    }
}

pub(super) fn auth_method(method: &AuthMethod, with_config: bool) -> AuthMethodView {
    let ttl = Duration::from_millis(method.max_ttl);
    AuthMethodView {
        name: method.name.clone(),
        kind: method.kind.clone(),
        display_name: method.display_name.clone(),
        description: method.description.clone(),
        max_token_ttl: if ttl.is_zero() { String::new() } else { duration::format(ttl) },
        token_locality: if method.global { "global" } else { "" }.to_owned(),
        config: with_config.then(|| serde_json::from_str(&method.config).ok()).flatten(),
        create_index: method.create_index,
        modify_index: method.modify_index,
    }
}

pub(super) fn binding_rule(rule: &BindingRule) -> BindingRuleView {
    BindingRuleView {
        id: rule.id.to_string(),
        description: rule.description.clone(),
        auth_method: rule.method.clone(),
        selector: rule.selector.clone(),
        bind_type: rule.kind.as_str().to_owned(),
        bind_name: rule.bind_name.clone(),
        bind_vars: variables(&rule.bind_vars_name),
        create_index: rule.create_index,
        modify_index: rule.modify_index,
    }
}

/// State of the replication from the primary datacenter.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ReplicationView {
    enabled: bool,
    running: bool,
    source_datacenter: String,
    replication_type: &'static str,
    replicated_index: u64,
    replicated_role_index: u64,
    replicated_token_index: u64,
    last_success: String,
    last_error: String,
    last_error_message: String,
}

impl ReplicationView {
    pub(super) fn new(primary: Option<&str>, replication: Option<AclReplicationStatus>) -> Self {
        let at = |at: Option<u64>| at.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), format_time);
        let (Some(primary), Some(replication)) = (primary, replication) else {
            return Self { last_success: at(None), last_error: at(None), ..Self::default() };
        };
        Self {
            enabled: true,
            running: replication.running,
            source_datacenter: primary.to_owned(),
            // Consul's name for replication of tokens along with policies and roles.
            replication_type: "tokens",
            replicated_index: replication.index,
            replicated_role_index: replication.index,
            replicated_token_index: replication.index,
            last_success: at(replication.succeeded),
            last_error: at(replication.failed),
            last_error_message: replication.error,
        }
    }
}

/// A content hash, which clients compare to detect changes.
fn hash(value: &impl Serialize) -> String {
    let value = serde_json::to_value(value).unwrap_or(Value::Null);
    STANDARD.encode(Sha256::digest(value.to_string()))
}

/// Formats milliseconds since 1970 as RFC 3339 in UTC.
pub(super) fn format_time(milliseconds: u64) -> String {
    let time = i64::try_from(milliseconds).ok().and_then(|time| jiff::Timestamp::from_millisecond(time).ok());
    time.unwrap_or(jiff::Timestamp::MAX).to_string()
}
