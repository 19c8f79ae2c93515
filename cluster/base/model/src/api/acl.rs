//! Access control: tokens, policies, roles, auth methods and tickets. Times are in RFC 3339, hashes in base64.

use serde_json::Value;

api_types! {
    /// A link to a policy or a role.
    pub struct AclLink {
        #[serde(rename = "ID")]
        id: String,
        name: String,
    }

    /// The links of a token or role.
    pub struct LinksView {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        policies: Vec<AclLink>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        roles: Vec<AclLink>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        service_identities: Vec<ServiceIdentityView>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        node_identities: Vec<NodeIdentityView>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        templated_policies: Vec<TemplatedPolicyView>,
    }

    pub struct ServiceIdentityView {
        service_name: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        datacenters: Vec<String>,
    }

    pub struct NodeIdentityView {
        node_name: String,
        datacenter: String,
    }

    pub struct TemplatedPolicyView {
        template_name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        template_variables: Option<TemplateVariables>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        datacenters: Vec<String>,
    }

    pub struct TemplateVariables {
        name: String,
    }

    /// `/v1/acl/token/:id`.
    pub struct TokenView {
        #[serde(rename = "AccessorID")]
        accessor_id: String,
        #[serde(rename = "SecretID")]
        secret_id: String,
        description: String,
        #[serde(flatten)]
        links: LinksView,
        local: bool,
        #[serde(skip_serializing_if = "String::is_empty")]
        auth_method: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        expiration_time: String,
        create_time: String,
        hash: String,
        create_index: u64,
        modify_index: u64,
    }

    /// A token with the policies and roles it links to (`?expanded`).
    pub struct ExpandedTokenView {
        #[serde(flatten)]
        token: TokenView,
        expanded_policies: Vec<PolicyView>,
        expanded_roles: Vec<RoleView>,
        #[serde(rename = "AgentACLDefaultPolicy")]
        default_policy: String,
        #[serde(rename = "AgentACLDownPolicy")]
        down_policy: String,
        resolved_by_agent: String,
    }

    /// `/v1/acl/policy/:id`.
    pub struct PolicyView {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        description: String,
        rules: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        datacenters: Vec<String>,
        hash: String,
        create_index: u64,
        modify_index: u64,
    }

    /// A policy in a list, without its rules.
    pub struct PolicySummaryView {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        description: String,
        datacenters: Option<Vec<String>>,
        hash: String,
        create_index: u64,
        modify_index: u64,
    }

    /// `/v1/acl/role/:id`.
    pub struct RoleView {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        description: String,
        #[serde(flatten)]
        links: LinksView,
        hash: String,
        create_index: u64,
        modify_index: u64,
    }

    /// `/v1/acl/auth-method/:name`; in a list without `Config`.
    pub struct AuthMethodView {
        name: String,
        #[serde(rename = "Type")]
        kind: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        display_name: String,
        description: String,
        #[serde(rename = "MaxTokenTTL", skip_serializing_if = "String::is_empty")]
        max_token_ttl: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        token_locality: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        config: Option<Value>,
        create_index: u64,
        modify_index: u64,
    }

    /// `/v1/acl/binding-rule/:id`.
    pub struct BindingRuleView {
        #[serde(rename = "ID")]
        id: String,
        description: String,
        auth_method: String,
        selector: String,
        bind_type: String,
        bind_name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        bind_vars: Option<TemplateVariables>,
        create_index: u64,
        modify_index: u64,
    }

    /// `/v1/acl/templated-policy/name/:name`.
    pub struct PolicyTemplateView {
        template_name: String,
        description: String,
        /// A JSON schema of its variables; empty if it has none.
        schema: String,
        template: String,
    }

    /// `/v1/acl/explain/:id`.
    pub struct PermissionExplanation {
        allowed: bool,
        permission: String,
        name: String,
        token: TokenSummary,
        rule: String,
        sources: Vec<String>,
        words: String,
    }

    pub struct TokenSummary {
        #[serde(rename = "AccessorID")]
        accessor_id: String,
        description: String,
    }

    /// Requests that would be denied, by token, permission and name (`/v1/acl/refused`).
    pub struct DenialView {
        #[serde(rename = "AccessorID")]
        accessor_id: String,
        description: String,
        permission: String,
        name: String,
        times: u64,
        last: String,
        way: String,
    }

    /// `/v1/acl/ticket`.
    pub struct TicketView {
        /// The text that the host joins with.
        ticket: String,
        /// The token to delete if the ticket shall not be used.
        #[serde(rename = "AccessorID")]
        accessor_id: String,
        expiration_time: String,
    }

    /// An entry of `/v1/acl/tickets`.
    pub struct TicketEntry {
        #[serde(rename = "AccessorID")]
        accessor_id: String,
        /// `once`, `reusable`, or `return` for a host that is away.
        kind: String,
        /// Empty for any new host.
        node: String,
        services: Vec<String>,
        expiration_time: String,
    }
}
