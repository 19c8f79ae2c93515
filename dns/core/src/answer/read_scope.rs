//! The part of the catalog that DNS may return. Queries carry no ACL token, so `acl.tokens.dns` applies, else
//! `default`.
//!
//! Entries without read permission do not exist for DNS. A negative answer says that permissions may be the reason
//! ([`info_code::PROHIBITED`]) wherever that is possible, so it does not reveal which names exist.

use std::sync::Arc;

use usher_catalog::{
    CatalogState, SubscriptionKey,
    authz::{AclResolver, Authorizer, CompiledRules, EntryPoint, NeedsSubscription},
};
use usher_model::permission::{Permission, Resource};

use super::{ede::info_code, response::Answer};
use crate::wire::rcode;

/// How much of the catalog may be returned.
#[derive(Clone, Copy, Debug, Default)]
pub enum ReadScope<'a> {
    #[default]
    All,
    /// Entries that these rules allow.
    Rules(&'a CompiledRules),
    /// Everything, but reads that the rules would deny are recorded.
    Permissive(&'a Authorizer),
    /// Nothing: the token is unknown.
    UnknownToken,
    /// Not known yet: the token's rules are not held here.
    NeedsSubscription(&'a SubscriptionKey),
}

impl ReadScope<'_> {
    /// Whether the permissions are known. If not, `out` has the error or the missing subscription.
    pub(super) fn is_decided(&self, out: &mut Answer<'_>) -> bool {
        match self {
            Self::UnknownToken => {
                out.rcode = rcode::SERVFAIL;
                out.set_ede(info_code::PROHIBITED, format_args!("the token of this agent's DNS does not exist"));
                false
            }
            Self::NeedsSubscription(subscription_key) => {
                out.need_permissions(subscription_key);
                false
            }
            _ => true,
        }
    }

    /// Whether a service may be returned.
    pub(crate) fn may_read_service(&self, name: &str) -> bool {
        self.is_allowed(&Permission::read(Resource::Service, name))
    }

    /// Whether a node may be returned.
    pub(crate) fn may_read_node(&self, name: &str) -> bool {
        self.is_allowed(&Permission::read(Resource::Node, name))
    }

    /// Whether every node may be returned.
    pub(super) fn may_read_all_nodes(&self) -> bool {
        match self {
            Self::All => true,
            Self::Rules(rules) => rules.may_read_all_nodes(),
            Self::Permissive(_) | Self::UnknownToken | Self::NeedsSubscription(_) => false,
        }
    }

    /// A number that is equal for scopes with the same permissions for nodes, once these are known.
    pub(super) fn nodes_id(&self) -> u64 {
        match self {
            Self::Rules(rules) if !rules.may_read_all_nodes() => rules.id(),
            Self::Permissive(authorizer) => authorizer.compiled_rules().map_or(0, |rules| rules.id()),
            _ => 0,
        }
    }

    /// Whether missing permissions may be the reason for a service without instances.
    pub(super) fn may_hide_instances(&self, service: &str) -> bool {
        matches!(self, Self::Rules(rules) if !rules.may_read_all_nodes()) || !self.may_read_service(service)
    }

    /// Describes why the permission is denied; `None` if it is not.
    pub(crate) fn explain_denial(&self, permission: &Permission<'_>) -> Option<String> {
        let Self::Rules(rules) = self else {
            return (!self.is_allowed(permission)).then(|| "the token of this agent's DNS does not exist".to_owned());
        };
        let reason = rules.explain(permission);
        if reason.allowed {
            return None;
        }
        let reason_text = match &reason.rule {
            Some(rule) => format!("{rule} of {}", reason.sources.join(" and ")),
            None => "no rule applies".to_owned(),
        };
        let token_rules = rules.token_rules();
        let description =
            if token_rules.description.is_empty() { String::new() } else { format!(" {:?}", token_rules.description) };
        Some(format!(
            "token{description} ({}), which is used for DNS, lacks {permission}: {reason_text}",
            token_rules.accessor
        ))
    }

    fn is_allowed(&self, permission: &Permission<'_>) -> bool {
        match self {
            Self::All => true,
            Self::Rules(rules) => rules.allows(permission),
            Self::Permissive(authorizer) => authorizer.may(permission),
            Self::UnknownToken | Self::NeedsSubscription(_) => false,
        }
    }
}

/// The permissions of a token, as of one state of the catalog.
#[derive(Debug)]
pub struct DnsAuthorizer {
    authorizer: Result<Authorizer, SubscriptionKey>,
    rules: Option<Arc<CompiledRules>>,
    is_permissive: bool,
}

impl DnsAuthorizer {
    /// Resolves the token's permissions. An empty token stands for all DNS clients.
    pub fn new(acl_resolver: &Arc<AclResolver>, state: &CatalogState, token: &str) -> Self {
        let authorizer = acl_resolver.resolve_token(state, token, EntryPoint::Dns);
        let authorizer = authorizer.map_err(|NeedsSubscription(subscription_key)| subscription_key);
        let rules = authorizer.as_ref().ok().and_then(Authorizer::compiled_rules);
        Self { authorizer, rules, is_permissive: !acl_resolver.settings().enforce }
    }

    /// The same token's permissions for data of another datacenter. `state` is the catalog that has the token.
    pub fn in_datacenter(&self, datacenter: &str, state: &CatalogState) -> Self {
        let authorizer = self.authorizer.clone().and_then(|authorizer| {
            let there = authorizer.in_datacenter(datacenter, state);
            there.map_err(|NeedsSubscription(subscription_key)| subscription_key)
        });
        let rules = authorizer.as_ref().ok().and_then(Authorizer::compiled_rules);
        Self { authorizer, rules, is_permissive: self.is_permissive }
    }

    /// When the permissions expire, in milliseconds since 1970.
    pub fn expires_at(&self) -> Option<u64> {
        self.rules.as_ref()?.token_rules().until
    }

    /// The part of the catalog that may be returned.
    pub fn read_scope(&self) -> ReadScope<'_> {
        match (&self.authorizer, &self.rules) {
            (Err(subscription_key), _) => ReadScope::NeedsSubscription(subscription_key),
            (Ok(authorizer), _) if self.is_permissive && authorizer.compiled_rules().is_some() => {
                ReadScope::Permissive(authorizer)
            }
            (Ok(_), Some(rules)) => ReadScope::Rules(rules),
            (Ok(authorizer), None) if authorizer.require_known_token().is_err() => ReadScope::UnknownToken,
            (Ok(_), None) => ReadScope::All,
        }
    }
}
