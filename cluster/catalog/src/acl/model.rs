//! Data model of access control. Plain values; every field has a default, so that fields can be added.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use usher_model::permission::AclRule;
use uuid::Uuid;

use super::Secret;

/// An ACL token. Requests with its secret have its permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclToken {
    /// Its accessor id, which is public.
    pub accessor: Uuid,
    /// The secret that clients send.
    pub secret: Secret,
    pub description: String,
    /// Ids of its policies.
    pub policies: Vec<Uuid>,
    /// Ids of its roles.
    pub roles: Vec<Uuid>,
    pub services: Vec<ServiceIdentity>,
    pub nodes: Vec<NodeIdentity>,
    pub templates: Vec<AclTemplatedPolicy>,
    /// Whether it is valid only in the datacenter that created it.
    pub local: bool,
    /// The auth method of the login that created it; empty for other tokens.
    pub method: String,
    /// Creation time, in milliseconds since 1970.
    pub created: u64,
    /// Expiration time, in milliseconds since 1970.
    pub until: Option<u64>,
    pub create_index: u64,
    /// The Raft index that last changed it.
    pub modify_index: u64,
}

impl AclToken {
    /// Accessor id of the anonymous token, which applies to requests without a token.
    pub const ANONYMOUS: Uuid = Uuid::from_u128(2);
    /// Secret of the anonymous token.
    pub const ANONYMOUS_SECRET: &'static str = "anonymous";
}

/// Permission for instances of a service: to register under its name and to discover others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceIdentity {
    pub name: String,
    /// Datacenters it applies in; empty for all.
    pub datacenters: Vec<String>,
}

/// Permission for the agent of a node: to register the node and to discover services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeIdentity {
    pub name: String,
    pub datacenter: String,
}

/// A policy generated from a template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclTemplatedPolicy {
    /// The template: `builtin/service`, …
    pub template: String,
    /// The name to insert, if the template takes one.
    pub name: String,
    /// Datacenters it applies in; empty for all.
    pub datacenters: Vec<String>,
}

/// A named set of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclPolicy {
    pub id: Uuid,
    pub name: String,
    pub description: String,
    /// The rules as text, as the user wrote them.
    pub text: String,
    pub rules: Vec<AclRule>,
    /// Datacenters it applies in; empty for all.
    pub datacenters: Vec<String>,
    pub create_index: u64,
    /// The Raft index that last changed it.
    pub modify_index: u64,
}

impl AclPolicy {
    /// Id of the policy that allows everything. It always exists.
    pub const MANAGEMENT: Uuid = Uuid::from_u128(1);
    /// Id of the policy that allows reading everything. It always exists, but is in no list.
    pub const READ_ONLY: Uuid = Uuid::from_u128(2);
}

/// A named set of policies and identities that tokens can share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclRole {
    pub id: Uuid,
    pub name: String,
    pub description: String,
    /// Ids of its policies.
    pub policies: Vec<Uuid>,
    pub services: Vec<ServiceIdentity>,
    pub nodes: Vec<NodeIdentity>,
    pub templates: Vec<AclTemplatedPolicy>,
    pub create_index: u64,
    /// The Raft index that last changed it.
    pub modify_index: u64,
}

/// An auth method: a trusted issuer of signed identities that clients log in with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthMethod {
    pub name: String,
    /// Its kind: `jwt`.
    pub kind: String,
    pub display_name: String,
    pub description: String,
    /// Lifetime of tokens created by a login, in milliseconds; 0 for until logout.
    pub max_ttl: u64,
    /// Whether tokens created by a login are valid in every datacenter.
    pub global: bool,
    pub config: String,
    pub create_index: u64,
    /// The Raft index that last changed it.
    pub modify_index: u64,
}

/// Gives tokens created by logins an identity, a role or a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BindingRule {
    pub id: Uuid,
    pub description: String,
    pub method: String,
    /// Filter on the claims of the login; empty to match all.
    pub selector: String,
    pub kind: BindType,
    /// Name of the grant, which may contain variables for claims.
    pub bind_name: String,
    /// Name to insert into a templated policy.
    pub bind_vars_name: String,
    pub create_index: u64,
    /// The Raft index that last changed it.
    pub modify_index: u64,
}

/// The kind of grant that a binding rule gives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BindType {
    /// A service identity.
    #[default]
    Service,
    /// A node identity.
    Node,
    /// The role with that name, if it exists.
    Role,
    /// The policy with that name, if it exists.
    Policy,
    TemplatedPolicy,
}

impl BindType {
    /// The name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Node => "node",
            Self::Role => "role",
            Self::Policy => "policy",
            Self::TemplatedPolicy => "templated-policy",
        }
    }

    /// The kind with that name in the API.
    pub fn parse(text: &str) -> Option<Self> {
        let all = [Self::Service, Self::Node, Self::Role, Self::Policy, Self::TemplatedPolicy];
        all.into_iter().find(|kind| kind.as_str() == text)
    }
}

/// A change of access control. Indexes are set on apply. Removing what does not exist is no error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclChange {
    /// Adds the defaults of access control that are missing.
    #[serde(rename = "Found")]
    EnsureDefaults(Box<AclDefaults>),
    /// Bootstrap: creates the first token. Possible once, and again if `reset` is the index of the last bootstrap.
    Bootstrap {
        token: Box<AclToken>,
        /// The reset index, as given by an operator.
        reset: Option<u64>,
    },
    /// Creates a token. Its accessor id and secret must be unused.
    CreateToken(Box<AclToken>),
    /// Replaces a token's description, policies, roles and identities.
    UpdateToken(Box<AclToken>),
    DeleteTokens(Vec<Uuid>),
    /// Adds a policy, or replaces the one with the same id.
    PutPolicy(Box<AclPolicy>),
    /// Removes a policy, also from the tokens and roles that have it.
    DeletePolicy(Uuid),
    /// Adds a role, or replaces the one with the same id.
    PutRole(Box<AclRole>),
    /// Removes a role, also from the tokens that have it.
    DeleteRole(Uuid),
    /// Adds an auth method, or replaces the one with the same name.
    PutMethod(Box<AuthMethod>),
    /// Removes an auth method with its binding rules and tokens.
    DeleteMethod(String),
    /// Adds a binding rule, or replaces the one with the same id.
    PutBinding(Box<BindingRule>),
    DeleteBinding(Uuid),
    /// Replaces the secret that servers authenticate to each other with.
    ReplaceServerSecret(Secret),
    /// Replaces tokens, tickets and revocations of a host by another one, all at once. Refused as stale if the token
    /// `proof` is gone, or if the host has a revocation that is newer than `proof`.
    ExchangeTokens {
        node: String,
        proof: Uuid,
        ended: Vec<Uuid>,
        created: Box<AclToken>,
    },
    /// Replaces all tokens and tickets of a host by this record of its revocation.
    RevokeHost(Box<AclToken>),
    /// Replicates changes of another datacenter.
    Mirror {
        put: Vec<AclRecord>,
        /// Ids of policies, roles and tokens that were removed there.
        gone: Vec<Uuid>,
    },
}

/// The defaults of access control in a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclDefaults {
    /// The current time, in milliseconds since 1970.
    pub now: u64,
    /// Secret that servers authenticate to each other with.
    #[serde(rename = "servers")]
    pub server_secret: Secret,
    /// Tokens from the configuration.
    pub tokens: Vec<AclToken>,
}

/// One entry of access control, for snapshots and for replication to other datacenters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclRecord {
    Policy(Arc<AclPolicy>),
    Role(Arc<AclRole>),
    Token(Arc<AclToken>),
    Method(Arc<AuthMethod>),
    Binding(Arc<BindingRule>),
    /// Data that belongs to no single entry.
    #[serde(rename = "Standing")]
    Meta {
        /// Secret that servers authenticate to each other with.
        #[serde(rename = "servers")]
        server_secret: Secret,
        /// Index at which the first token was created; 0 for never.
        #[serde(rename = "bootstrapped")]
        bootstrap_index: u64,
        index: u64,
    },
}
