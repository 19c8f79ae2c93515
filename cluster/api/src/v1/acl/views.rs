//! ACL objects in Consul's JSON.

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
use usher_syntax::duration;
use uuid::Uuid;

/// Replaces a secret that the caller may not read.
const HIDDEN: &str = "<hidden>";

/// A link to an object by ID and name.
#[derive(Serialize)]
struct LinkView {
    #[serde(rename = "ID")]
    id: Uuid,
    #[serde(rename = "Name")]
    name: String,
}

/// The links of a token or role.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LinksView {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<LinkView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<LinkView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_identities: Vec<ServiceIdentityView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node_identities: Vec<NodeIdentityView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<TemplatedPolicyView>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceIdentityView {
    service_name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    datacenters: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeIdentityView {
    node_name: String,
    datacenter: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplatedPolicyView {
    template_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    template_variables: Option<TemplateVariablesView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    datacenters: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplateVariablesView {
    name: String,
}

impl LinksView {
    fn new(
        state: &CatalogState,
        (policies, roles): (&[Uuid], &[Uuid]),
        services: &[ServiceIdentity],
        nodes: &[NodeIdentity],
        templates: &[AclTemplatedPolicy],
    ) -> Self {
        let policies = policies.iter().filter_map(|id| state.policy(id).value);
        let roles = roles.iter().filter_map(|id| state.role(id).value);
        let service = |it: &ServiceIdentity| ServiceIdentityView {
            service_name: it.name.clone(),
            datacenters: it.datacenters.clone(),
        };
        let node =
            |it: &NodeIdentity| NodeIdentityView { node_name: it.name.clone(), datacenter: it.datacenter.clone() };
        let templated = |it: &AclTemplatedPolicy| TemplatedPolicyView {
            template_name: it.template.clone(),
            template_variables: (!it.name.is_empty()).then(|| TemplateVariablesView { name: it.name.clone() }),
            datacenters: it.datacenters.clone(),
        };
        Self {
            policies: policies.map(|policy| LinkView { id: policy.id, name: policy.name.clone() }).collect(),
            roles: roles.map(|role| LinkView { id: role.id, name: role.name.clone() }).collect(),
            service_identities: services.iter().map(service).collect(),
            node_identities: nodes.iter().map(node).collect(),
            templated_policies: templates.iter().map(templated).collect(),
        }
    }
}

/// An ACL token.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TokenView {
    #[serde(rename = "AccessorID")]
    accessor_id: Uuid,
    #[serde(rename = "SecretID")]
    secret_id: String,
    description: String,
    #[serde(flatten)]
    links: LinksView,
    local: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    auth_method: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_time: Option<String>,
    create_time: String,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl TokenView {
    /// `with_secret` shows the secret; otherwise it is hidden.
    pub(super) fn of(token: &AclToken, state: &CatalogState, with_secret: bool) -> Self {
        let links = (token.policies.as_slice(), token.roles.as_slice());
        let links = LinksView::new(state, links, &token.services, &token.nodes, &token.templates);
        Self {
            accessor_id: token.accessor,
            secret_id: if with_secret { token.secret.reveal() } else { HIDDEN }.to_owned(),
            description: token.description.clone(),
            hash: hash(&(&token.description, &links)),
            links,
            local: token.local,
            auth_method: token.method.clone(),
            expiration_time: token.until.map(format_time),
            create_time: format_time(token.created),
            create_index: token.create_index,
            modify_index: token.modify_index,
        }
    }
}

/// A token with the policies and roles it links to (`?expanded`).
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ExpandedTokenView {
    #[serde(flatten)]
    token: TokenView,
    expanded_policies: Vec<PolicyView>,
    expanded_roles: Vec<RoleView>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    default_policy: &'static str,
    #[serde(rename = "AgentACLDownPolicy")]
    down_policy: &'static str,
    resolved_by_agent: String,
}

impl ExpandedTokenView {
    /// `settings` are those of this agent, which resolves the token.
    pub(super) fn of(token: &AclToken, state: &CatalogState, with_secret: bool, settings: &AclSettings) -> Self {
        let roles: Vec<_> = token.roles.iter().filter_map(|id| state.role(id).value).collect();
        let mut policies: Vec<Uuid> = Vec::new();
        for id in token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies)) {
            if !policies.contains(id) {
                policies.push(*id);
            }
        }
        Self {
            token: TokenView::of(token, state, with_secret),
            expanded_policies: policies
                .iter()
                .filter_map(|id| Some(PolicyView::of(&*state.policy(id).value?)))
                .collect(),
            expanded_roles: roles.iter().map(|role| RoleView::of(role, state)).collect(),
            default_policy: if settings.allow_by_default { "allow" } else { "deny" },
            down_policy: settings.down_policy.as_str(),
            resolved_by_agent: settings.node.clone(),
        }
    }
}

/// The first token. `ID` repeats its secret for clients of the older API.
#[derive(Serialize)]
pub(super) struct BootstrapTokenView {
    #[serde(rename = "ID")]
    id: String,
    #[serde(flatten)]
    token: TokenView,
}

impl BootstrapTokenView {
    pub(super) fn of(token: &AclToken, state: &CatalogState) -> Self {
        Self { id: token.secret.reveal().to_owned(), token: TokenView::of(token, state, true) }
    }
}

/// A policy.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PolicyView {
    #[serde(rename = "ID")]
    id: Uuid,
    name: String,
    description: String,
    rules: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    datacenters: Vec<String>,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl PolicyView {
    pub(super) fn of(policy: &AclPolicy) -> Self {
        Self {
            id: policy.id,
            name: policy.name.clone(),
            description: policy.description.clone(),
            rules: policy.text.clone(),
            datacenters: policy.datacenters.clone(),
            hash: policy_hash(policy),
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        }
    }
}

/// A policy in a list, without its rules.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PolicySummaryView<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    description: &'a str,
    datacenters: Option<&'a [String]>,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl<'a> PolicySummaryView<'a> {
    pub(super) fn of(policy: &'a AclPolicy) -> Self {
        Self {
            id: policy.id,
            name: &policy.name,
            description: &policy.description,
            datacenters: Some(policy.datacenters.as_slice()).filter(|datacenters| !datacenters.is_empty()),
            hash: policy_hash(policy),
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        }
    }
}

/// A role.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RoleView {
    #[serde(rename = "ID")]
    id: Uuid,
    name: String,
    description: String,
    #[serde(flatten)]
    links: LinksView,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl RoleView {
    pub(super) fn of(role: &AclRole, state: &CatalogState) -> Self {
        let links = LinksView::new(state, (&role.policies, &[]), &role.services, &role.nodes, &role.templates);
        Self {
            id: role.id,
            name: role.name.clone(),
            description: role.description.clone(),
            hash: hash(&(&role.name, &role.description, &links)),
            links,
            create_index: role.create_index,
            modify_index: role.modify_index,
        }
    }
}

/// An auth method; in a list without `Config`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AuthMethodView {
    name: String,
    #[serde(rename = "Type")]
    kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    display_name: String,
    description: String,
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "Option::is_none")]
    max_token_ttl: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token_locality: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Value>,
    create_index: u64,
    modify_index: u64,
}

impl AuthMethodView {
    pub(super) fn of(method: &AuthMethod, with_config: bool) -> Self {
        let ttl = Duration::from_millis(method.max_ttl);
        Self {
            name: method.name.clone(),
            kind: method.kind.clone(),
            display_name: method.display_name.clone(),
            description: method.description.clone(),
            max_token_ttl: (!ttl.is_zero()).then(|| duration::format(ttl)),
            token_locality: method.global.then_some("global"),
            config: with_config.then(|| serde_json::from_str(&method.config).ok()).flatten(),
            create_index: method.create_index,
            modify_index: method.modify_index,
        }
    }
}

/// A binding rule.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct BindingRuleView {
    #[serde(rename = "ID")]
    id: Uuid,
    description: String,
    auth_method: String,
    selector: String,
    bind_type: &'static str,
    bind_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    bind_vars: Option<TemplateVariablesView>,
    create_index: u64,
    modify_index: u64,
}

impl BindingRuleView {
    pub(super) fn of(rule: &BindingRule) -> Self {
        Self {
            id: rule.id,
            description: rule.description.clone(),
            auth_method: rule.method.clone(),
            selector: rule.selector.clone(),
            bind_type: rule.kind.as_str(),
            bind_name: rule.bind_name.clone(),
            bind_vars: (!rule.bind_vars_name.is_empty())
                .then(|| TemplateVariablesView { name: rule.bind_vars_name.clone() }),
            create_index: rule.create_index,
            modify_index: rule.modify_index,
        }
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

fn policy_hash(policy: &AclPolicy) -> String {
    hash(&(&policy.name, &policy.description, &policy.text, &policy.datacenters))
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
