//! Reads of access control, and the permissions of a secret.

use std::sync::Arc;

use uuid::Uuid;

use super::Indexed;
use crate::{
    acl::{AclPolicy, AclRole, AclTables, AclToken, AuthMethod, BindingRule, ReplicatedAcl, Secret},
    rules::{CompiledRules, TokenRules},
    state::CatalogState,
    subscription::{SubscribedTokens, TokenLookup},
};

/// Reads with an index. Each pairs with `Topic::Acl`.
impl CatalogState {
    fn with_acl_index<T>(&self, value: T) -> Indexed<T> {
        Indexed::new(self.acl.index, value)
    }

    /// All tokens, ordered by accessor id.
    pub fn tokens(&self) -> Indexed<Vec<Arc<AclToken>>> {
        self.with_acl_index(self.acl.tokens.values().map(|entry| entry.token.clone()).collect())
    }

    /// All policies, roles and tokens.
    pub fn replicated_acl(&self) -> ReplicatedAcl {
        ReplicatedAcl::of(&self.acl)
    }

    /// The times at which tokens expire, each with the accessor id, the earliest first.
    pub fn token_expiries(&self) -> impl Iterator<Item = (u64, Uuid)> {
        self.acl.by_expiry.iter().copied()
    }

    /// The tokens of hosts, without tickets and revocations.
    pub fn host_tokens(&self) -> impl Iterator<Item = Arc<AclToken>> {
        self.acl.of_hosts.iter().filter_map(|accessor| self.token(accessor).value)
    }

    /// The tickets for any number of hosts.
    pub fn reusable_tickets(&self) -> impl Iterator<Item = Arc<AclToken>> {
        self.acl.reusable_tickets.iter().filter_map(|accessor| self.token(accessor).value)
    }

    /// The token with that accessor id.
    pub fn token(&self, accessor: &Uuid) -> Indexed<Option<Arc<AclToken>>> {
        self.with_acl_index(self.acl.tokens.get(accessor).map(|entry| entry.token.clone()))
    }

    /// The token with that secret.
    pub fn token_by_secret(&self, secret: &Secret) -> Option<Arc<AclToken>> {
        self.acl.by_secret(secret).map(|entry| entry.token.clone())
    }

    /// Whether any host has a token of its own, or was revoked.
    pub fn has_hosts(&self) -> bool {
        self.acl.tokens.values().any(|entry| entry.token.host().or(entry.token.revoked_host()).is_some())
    }

    /// The tokens of a host, the tickets for its name, and its revocation.
    pub fn tokens_about_host(&self, node: &str) -> Vec<Arc<AclToken>> {
        self.acl.about_host(node)
    }

    /// The record that this host was revoked.
    pub fn revocation(&self, node: &str) -> Option<Arc<AclToken>> {
        self.acl.revocation(node)
    }

    /// All stored policies, ordered by id. Built-in policies are included only if they are stored.
    pub fn policies(&self) -> Indexed<Vec<Arc<AclPolicy>>> {
        self.with_acl_index(self.acl.policy_set.policies.values().cloned().collect())
    }

    /// The policy with that id.
    pub fn policy(&self, id: &Uuid) -> Indexed<Option<Arc<AclPolicy>>> {
        self.with_acl_index(self.acl.policy_set.policy(id))
    }

    /// The policy with that name.
    pub fn policy_named(&self, name: &str) -> Indexed<Option<Arc<AclPolicy>>> {
        self.with_acl_index(self.acl.policy_set.policy_named(name))
    }

    /// All roles, ordered by id.
    pub fn roles(&self) -> Indexed<Vec<Arc<AclRole>>> {
        self.with_acl_index(self.acl.policy_set.roles.values().cloned().collect())
    }

    /// The role with that id.
    pub fn role(&self, id: &Uuid) -> Indexed<Option<Arc<AclRole>>> {
        self.with_acl_index(self.acl.policy_set.roles.get(id).cloned())
    }

    /// The role with that name.
    pub fn role_named(&self, name: &str) -> Indexed<Option<Arc<AclRole>>> {
        self.with_acl_index(self.acl.policy_set.role_named(name).cloned())
    }

    /// All auth methods, ordered by name.
    pub fn auth_methods(&self) -> Indexed<Vec<Arc<AuthMethod>>> {
        self.with_acl_index(self.acl.auth_methods.values().cloned().collect())
    }

    /// The auth method with that name.
    pub fn auth_method(&self, name: &str) -> Indexed<Option<Arc<AuthMethod>>> {
        self.with_acl_index(self.acl.auth_methods.get(name).cloned())
    }

    /// All binding rules, ordered by id.
    pub fn binding_rules(&self) -> Indexed<Vec<Arc<BindingRule>>> {
        self.with_acl_index(self.acl.binding_rules.values().cloned().collect())
    }

    /// The binding rule with that id.
    pub fn binding_rule(&self, id: &Uuid) -> Indexed<Option<Arc<BindingRule>>> {
        self.with_acl_index(self.acl.binding_rules.get(id).cloned())
    }

    /// Index at which the first token was created; 0 if that is still possible.
    pub fn acl_bootstrap_index(&self) -> u64 {
        self.acl.bootstrap_index
    }

    /// Secret that servers authenticate to each other with; empty until access control is set up.
    pub fn server_secret(&self) -> &Secret {
        &self.acl.server_secret
    }
}

/// Token lookups.
impl CatalogState {
    /// The permissions of a secret. `make` compiles the token's rules if they are not cached.
    pub fn lookup_token(&self, secret: &Secret, make: impl Fn(Arc<TokenRules>) -> CompiledRules) -> TokenLookup {
        if let Some(subscribed) = &self.subscribed {
            return subscribed.token(secret, make);
        }
        match self.acl.compiled_rules(secret, make) {
            Some(rules) => TokenLookup::Rules(rules),
            None => TokenLookup::NotFound,
        }
    }

    /// The rules of the token with that secret.
    pub(crate) fn token_rules(&self, secret: &Secret) -> Option<TokenRules> {
        self.acl.token_rules(secret)
    }

    /// The current version of the token data.
    pub fn acl_version(&self) -> AclVersion {
        AclVersion {
            acl: self.acl.clone(),
            subscribed_tokens: self.subscribed.as_ref().map(|subscribed| subscribed.token_table()),
        }
    }
}

/// A version of the token data, kept to detect changes.
#[derive(Debug)]
pub struct AclVersion {
    acl: Arc<AclTables>,
    subscribed_tokens: Option<SubscribedTokens>,
}

impl AclVersion {
    /// Whether the data is unchanged in `state`.
    pub fn is_current(&self, state: &CatalogState) -> bool {
        let tokens_are_current = match (&self.subscribed_tokens, &state.subscribed) {
            (None, None) => true,
            (Some(tokens), Some(subscribed)) => subscribed.token_table().ptr_eq(tokens),
            _ => false,
        };
        tokens_are_current && Arc::ptr_eq(&self.acl, &state.acl)
    }
}
