//! Collects a token's rules: those of its policies and roles, and those generated for identities and templates.

use std::sync::{Arc, OnceLock};

use usher_model::permission::{AccessLevel, AclRule, Resource};

use super::{
    AclTemplatedPolicy, AclToken, NodeIdentity, Secret, ServiceIdentity,
    built_in_policies::management_policy,
    membership,
    table::{AclTables, PolicySet},
};
use crate::{
    rule_groups::{RuleGroup, RuleGroups, SourcedRule},
    rule_set::RuleSet,
    rules::{CompiledRules, TokenRules},
};

/// Rules for service discovery.
fn discovery_rules() -> [AclRule; 2] {
    [AclRule::all(Resource::Node, AccessLevel::Read), AclRule::all(Resource::Service, AccessLevel::Read)]
}

fn service_rules(name: &str) -> Vec<AclRule> {
    let own = AclRule::exact(Resource::Service, name, AccessLevel::Write);
    let proxy = AclRule::exact(Resource::Service, &format!("{name}-sidecar-proxy"), AccessLevel::Write);
    [own, proxy].into_iter().chain(discovery_rules()).collect()
}

fn node_rules(name: &str) -> Vec<AclRule> {
    vec![AclRule::exact(Resource::Node, name, AccessLevel::Write), AclRule::all(Resource::Service, AccessLevel::Read)]
}

/// The rules that a template generates for `name`, if it takes one; `None` for an unknown template.
pub fn template_rules(template: &str, name: &str) -> Option<Vec<AclRule>> {
    let all = AclRule::all;
    Some(match template {
        "builtin/service" => service_rules(name),
        "builtin/node" => node_rules(name),
        membership::AGENTS => discovery_rules()
            .into_iter()
            .chain([all(Resource::Node, AccessLevel::Write), all(Resource::Query, AccessLevel::Read)])
            // Agents need the DNSSEC keys to sign responses.
            .chain([all(Resource::Keyring, AccessLevel::Read)])
            .collect(),
        "builtin/dns" => discovery_rules().into_iter().chain([all(Resource::Query, AccessLevel::Read)]).collect(),
        "builtin/nomad-server" => vec![
            all(Resource::Acl, AccessLevel::Write),
            all(Resource::Agent, AccessLevel::Read),
            all(Resource::Node, AccessLevel::Read),
            all(Resource::Service, AccessLevel::Write),
        ],
        "builtin/nomad-client" => vec![
            all(Resource::Agent, AccessLevel::Read),
            all(Resource::Node, AccessLevel::Read),
            all(Resource::Service, AccessLevel::Write),
            all(Resource::Key, AccessLevel::Read),
        ],
        // It is for identities of the service mesh, which does not exist here.
        "builtin/workload-identity" => Vec::new(),
        membership::DNSSEC => vec![all(Resource::Keyring, AccessLevel::Read)],
        // Servers exchange tickets; they permit nothing.
        membership::TICKET
        | membership::IMAGE_TICKET
        | membership::RETURN_TICKET
        | membership::REVOCATION
        | membership::ADMISSION => Vec::new(),
        _ => return None,
    })
}

impl AclToken {
    /// The token's rules with their sources.
    fn token_rules(&self, policy_set: &PolicySet) -> TokenRules {
        let mut rules = RuleGroups::default();
        let no_owner = String::new();
        // The links of a ticket are for the token that it is exchanged for.
        let token = if self.as_ticket().is_some() { &Self::default() } else { self };
        add_rules(policy_set, &mut rules, &no_owner, RuleSources::of_token(token));
        for role in token.roles.iter().filter_map(|id| policy_set.roles.get(id)) {
            let owner = format!(" of role {:?}", role.name);
            let holder = RuleSources {
                policies: &role.policies,
                services: &role.services,
                nodes: &role.nodes,
                templates: &role.templates,
            };
            add_rules(policy_set, &mut rules, &owner, holder);
        }
        TokenRules {
            accessor: self.accessor,
            description: self.description.clone(),
            rules,
            created: self.created,
            until: self.until,
            local: self.local,
        }
    }
}

/// The sources of rules that tokens and roles have in common.
struct RuleSources<'a> {
    policies: &'a [uuid::Uuid],
    services: &'a [ServiceIdentity],
    nodes: &'a [NodeIdentity],
    templates: &'a [AclTemplatedPolicy],
}

impl<'a> RuleSources<'a> {
    fn of_token(token: &'a AclToken) -> Self {
        Self { policies: &token.policies, services: &token.services, nodes: &token.nodes, templates: &token.templates }
    }
}

/// Appends the rules of a token or role. `owner` is added to the name of each source.
fn add_rules(policy_set: &PolicySet, into: &mut RuleGroups, owner: &str, holder: RuleSources<'_>) {
    let mut add_set = |set: Arc<RuleSet>, name: String, datacenters: &[String]| {
        into.add(RuleGroup { set, source: format!("{name}{owner}"), datacenters: datacenters.to_vec() });
    };
    for policy in holder.policies.iter().filter_map(|id| policy_set.policy(id)) {
        add_set(policy_set.rule_set(&policy), format!("policy {:?}", policy.name), &policy.datacenters);
    }
    let mut add = |rules: Vec<AclRule>, name: String, datacenters: &[String]| {
        add_set(RuleSet::new(rules), name, datacenters);
    };
    for ServiceIdentity { name, datacenters } in holder.services {
        add(service_rules(name), format!("service identity {name:?}"), datacenters);
    }
    for NodeIdentity { name, datacenter } in holder.nodes {
        add(node_rules(name), format!("node identity {name:?}"), std::slice::from_ref(datacenter));
    }
    for AclTemplatedPolicy { template, name, datacenters } in holder.templates {
        let rules = template_rules(template, name).unwrap_or_default();
        let named = if name.is_empty() { String::new() } else { format!(" for {name:?}") };
        add(rules, format!("template {template:?}{named}"), datacenters);
    }
}

/// The rules of the servers' own secret.
fn server_rules() -> Arc<TokenRules> {
    let sourced = |rule| SourcedRule { rule, source: "a server of this cluster".to_owned(), datacenters: Vec::new() };
    let rules = management_policy().rules.into_iter().map(sourced).collect();
    Arc::new(TokenRules { description: "a server of this cluster".to_owned(), rules, ..TokenRules::default() })
}

impl AclTables {
    /// The rules of the token with that secret.
    pub(crate) fn token_rules(&self, secret: &Secret) -> Option<TokenRules> {
        self.by_secret(secret).map(|entry| entry.token.token_rules(&self.policy_set))
    }

    /// The compiled rules of a secret. `make` compiles them if they are not cached.
    pub(crate) fn compiled_rules(
        &self,
        secret: &Secret,
        make: impl Fn(Arc<TokenRules>) -> CompiledRules,
    ) -> Option<Arc<CompiledRules>> {
        /// Servers have all permissions in every datacenter, so one value serves all states.
        static SERVERS: OnceLock<Arc<CompiledRules>> = OnceLock::new();
        if let Some(entry) = self.by_secret(secret) {
            let compile = || Arc::new(make(Arc::new(entry.token.token_rules(&self.policy_set))));
            return Some(entry.compiled.get_or_init(compile).clone());
        }
        let is_server = !self.server_secret.is_empty() && self.server_secret.digest() == secret.digest();
        is_server.then(|| SERVERS.get_or_init(|| Arc::new(make(server_rules()))).clone())
    }
}
