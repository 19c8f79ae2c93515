//! The tables of access control, with their lookup keys.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use imbl::{OrdMap, OrdSet};
use usher_model::NodeName;
use uuid::Uuid;

use super::{
    AclPolicy, AclRecord, AclRole, AclToken, AuthMethod, BindingRule, Secret, SecretDigest,
    built_in_policies::{management_policy, read_only_policy},
};
use crate::{rule_set::RuleSet, rules::CompiledRules};

/// All data of access control. A clone shares all of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AclTables {
    pub(crate) tokens: OrdMap<Uuid, Arc<TokenEntry>>,
    /// Accessor ids by secret. Tokens of two datacenters may have the same secret; then the lowest id counts, on every
    /// server alike.
    pub(crate) by_secret: OrdSet<(SecretDigest, Uuid)>,
    /// Accessor ids of the tokens, tickets and revocations of hosts, by the host's name.
    by_host: OrdSet<(NodeName, Uuid)>,
    /// Accessor ids by the ids of the token's policies and roles.
    by_link: OrdSet<(Uuid, Uuid)>,
    /// Accessor ids of the tokens of hosts.
    pub(crate) of_hosts: OrdSet<Uuid>,
    /// Accessor ids of the tickets for any number of hosts.
    pub(crate) reusable_tickets: OrdSet<Uuid>,
    /// Accessor ids of the tokens that expire, by that time.
    pub(crate) by_expiry: OrdSet<(u64, Uuid)>,
    pub(crate) policy_set: Arc<PolicySet>,
    pub(crate) auth_methods: OrdMap<String, Arc<AuthMethod>>,
    pub(crate) binding_rules: OrdMap<Uuid, Arc<BindingRule>>,
    /// Secret that servers authenticate to each other with.
    pub(crate) server_secret: Secret,
    /// Index at which the first token was created; 0 for never.
    pub(crate) bootstrap_index: u64,
    pub(crate) index: u64,
}

/// Policies and roles.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PolicySet {
    pub(crate) policies: OrdMap<Uuid, Arc<AclPolicy>>,
    pub(crate) roles: OrdMap<Uuid, Arc<AclRole>>,
    /// The rules of each policy, which all its tokens share.
    rule_sets: OrdMap<Uuid, Arc<RuleSet>>,
}

/// A token with its compiled rules.
#[derive(Debug, Default)]
pub(crate) struct TokenEntry {
    pub(crate) token: Arc<AclToken>,
    /// Compiled on first use. The entry is replaced when one of the token's policies or roles changes.
    pub(crate) compiled: OnceLock<Arc<CompiledRules>>,
}

/// Ignores the cache.
impl PartialEq for TokenEntry {
    fn eq(&self, other: &Self) -> bool {
        self.token == other.token
    }
}

impl PolicySet {
    pub(crate) fn put_policy(&mut self, policy: Arc<AclPolicy>) {
        self.rule_sets.insert(policy.id, RuleSet::new(policy.rules.clone()));
        self.policies.insert(policy.id, policy);
    }

    pub(crate) fn remove_policy(&mut self, id: &Uuid) {
        self.rule_sets.remove(id);
        self.policies.remove(id);
    }

    /// The rules of a policy. Those of a built-in policy that is not stored are not shared.
    pub(crate) fn rule_set(&self, policy: &AclPolicy) -> Arc<RuleSet> {
        self.rule_sets.get(&policy.id).cloned().unwrap_or_else(|| RuleSet::new(policy.rules.clone()))
    }

    /// The policy with that id. The two built-in ones always exist.
    pub(crate) fn policy(&self, id: &Uuid) -> Option<Arc<AclPolicy>> {
        let built_in = || match *id {
            AclPolicy::MANAGEMENT => Some(Arc::new(management_policy())),
            AclPolicy::READ_ONLY => Some(Arc::new(read_only_policy())),
            _ => None,
        };
        self.policies.get(id).cloned().or_else(built_in)
    }

    /// The policy with that name.
    pub(crate) fn policy_named(&self, name: &str) -> Option<Arc<AclPolicy>> {
        let known = self.policies.values().find(|policy| policy.name == name).cloned();
        known.or_else(|| {
            [management_policy(), read_only_policy()].into_iter().find(|policy| policy.name == name).map(Arc::new)
        })
    }

    pub(crate) fn role_named(&self, name: &str) -> Option<&Arc<AclRole>> {
        self.roles.values().find(|role| role.name == name)
    }
}

impl AclTables {
    pub(crate) fn put_token(&mut self, token: AclToken) {
        self.remove_token(&token.accessor);
        self.by_secret.insert((token.secret.digest(), token.accessor));
        self.by_host.extend(token.named_host().map(|host| (NodeName::from(host), token.accessor)));
        self.by_link.extend(token.policies.iter().chain(&token.roles).map(|link| (*link, token.accessor)));
        self.of_hosts.extend(token.host().is_some().then_some(token.accessor));
        self.reusable_tickets.extend(token.as_ticket().is_some_and(|it| it.is_reusable).then_some(token.accessor));
        self.by_expiry.extend(token.until.map(|until| (until, token.accessor)));
        self.tokens.insert(token.accessor, Arc::new(TokenEntry { token: Arc::new(token), compiled: OnceLock::new() }));
    }

    pub(crate) fn remove_token(&mut self, accessor: &Uuid) -> Option<Arc<TokenEntry>> {
        let entry = self.tokens.remove(accessor)?;
        self.by_secret.remove(&(entry.token.secret.digest(), *accessor));
        if let Some(host) = entry.token.named_host() {
            self.by_host.remove(&(NodeName::from(host), *accessor));
        }
        for link in entry.token.policies.iter().chain(&entry.token.roles) {
            self.by_link.remove(&(*link, *accessor));
        }
        self.of_hosts.remove(accessor);
        self.reusable_tickets.remove(accessor);
        if let Some(until) = entry.token.until {
            self.by_expiry.remove(&(until, *accessor));
        }
        Some(entry)
    }

    pub(crate) fn by_secret(&self, secret: &Secret) -> Option<&Arc<TokenEntry>> {
        let digest = secret.digest();
        let (known, accessor) = self.by_secret.range((digest, Uuid::nil())..).next()?;
        // The range also has the secrets that sort after this one.
        if *known != digest {
            return None;
        }
        self.tokens.get(accessor)
    }

    /// The tokens that have any of these policies or roles.
    pub(super) fn linked_to(&self, links: impl IntoIterator<Item = Uuid>) -> Vec<Arc<AclToken>> {
        let linked = links.into_iter().flat_map(|link| self.by_link.range((link, Uuid::nil())..=(link, Uuid::max())));
        let accessors: BTreeSet<_> = linked.map(|(_, accessor)| accessor).collect();
        accessors
            .into_iter()
            .filter_map(|accessor| self.tokens.get(accessor))
            .map(|entry| entry.token.clone())
            .collect()
    }

    /// The tokens of a host, the tickets for its name, and its revocation.
    pub(crate) fn about_host(&self, node: &str) -> Vec<Arc<AclToken>> {
        let node = NodeName::from(node);
        let named = self.by_host.range((node.clone(), Uuid::nil())..=(node, Uuid::max()));
        named.filter_map(|(_, accessor)| self.tokens.get(accessor)).map(|entry| entry.token.clone()).collect()
    }

    pub(crate) fn revocation(&self, node: &str) -> Option<Arc<AclToken>> {
        self.about_host(node).into_iter().find(|token| token.revoked_host().is_some())
    }

    /// All entries, for a snapshot.
    pub(crate) fn records(&self) -> Vec<AclRecord> {
        if *self == Self::default() {
            return Vec::new();
        }
        let server_secret = self.server_secret.clone();
        let bootstrap_index = self.bootstrap_index;
        let index = self.index;
        let meta = AclRecord::Meta { server_secret, bootstrap_index, index };
        let policies = self.policy_set.policies.values().cloned().map(AclRecord::Policy);
        let roles = self.policy_set.roles.values().cloned().map(AclRecord::Role);
        let tokens = self.tokens.values().map(|entry| AclRecord::Token(entry.token.clone()));
        let methods = self.auth_methods.values().cloned().map(AclRecord::Method);
        let bindings = self.binding_rules.values().cloned().map(AclRecord::Binding);
        let all = [meta].into_iter().chain(policies).chain(roles).chain(tokens);
        all.chain(methods).chain(bindings).collect()
    }

    /// Adds an entry of a snapshot. The error names an entry that exists already.
    pub(crate) fn add_record(&mut self, record: AclRecord) -> Result<(), String> {
        let duplicate = |kind: &str, id: &dyn std::fmt::Display| Err(format!("{kind} {id}"));
        match record {
            AclRecord::Policy(policy) if self.policy_set.policies.contains_key(&policy.id) => {
                duplicate("policy", &policy.id)
            }
            AclRecord::Role(role) if self.policy_set.roles.contains_key(&role.id) => duplicate("role", &role.id),
            AclRecord::Token(token) if self.tokens.contains_key(&token.accessor) => duplicate("token", &token.accessor),
            record => {
                self.put_record(record);
                Ok(())
            }
        }
    }

    /// Adds an entry, or replaces the existing one.
    pub(crate) fn put_record(&mut self, record: AclRecord) {
        match record {
            AclRecord::Policy(policy) => Arc::make_mut(&mut self.policy_set).put_policy(policy),
            AclRecord::Role(role) => _ = Arc::make_mut(&mut self.policy_set).roles.insert(role.id, role),
            AclRecord::Token(token) => self.put_token(AclToken::clone(&token)),
            AclRecord::Method(method) => _ = self.auth_methods.insert(method.name.clone(), method),
            AclRecord::Binding(binding) => _ = self.binding_rules.insert(binding.id, binding),
            AclRecord::Meta { server_secret, bootstrap_index, index } => {
                (self.server_secret, self.bootstrap_index, self.index) = (server_secret, bootstrap_index, index);
            }
        }
    }
}
