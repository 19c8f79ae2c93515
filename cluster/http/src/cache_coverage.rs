//! Whether a client agent's cache can answer for a caller's own token. The cache has only what the agent's tokens may read,
//! and a part of a result would pass for the whole.

use std::sync::Arc;

use usher_catalog::{
    SubscriptionKey,
    acl::{AclToken, Secret},
    authz::{CompiledRules, EntryPoint},
};
use usher_cluster::agent::Agent;
use usher_model::permission::{Permission, Resource};

/// Whether the agent knows the permissions of the caller's `secret`, and gets all the data of `key` that they allow.
pub(super) async fn covers_read(agent: &Agent, secret: &str, key: &SubscriptionKey) -> bool {
    let Some(caller) = load_rules(agent, secret).await else { return false };
    let own_tokens: Vec<Secret> = agent.acl_resolver().agent_tokens().tokens_for_reads().cloned().collect();
    let mut has_nodes = false;
    let mut has_services = false;
    for token in own_tokens.into_iter().chain([Secret::from(AclToken::ANONYMOUS_SECRET)]) {
        let Some(own) = load_rules(agent, token.reveal()).await else { continue };
        has_nodes |= match key {
            SubscriptionKey::Node(name) => own.allows(&Permission::read(Resource::Node, name)),
            _ => own.may_read_all_nodes(),
        };
        has_services |= match key {
            SubscriptionKey::Service(name) => own.allows(&Permission::read(Resource::Service, name)),
            _ => own.may_read_all_services(),
        };
        if (has_nodes && has_services) || own.read_class() == caller.read_class() {
            return true;
        }
    }
    false
}

/// Subscribes to the rules of a token, and returns the last known ones, whatever the down policy.
async fn load_rules(agent: &Agent, secret: &str) -> Option<Arc<CompiledRules>> {
    let authorizer = agent.resolve_token(secret, EntryPoint::Http).await;
    authorizer.refresh(&agent.catalog().load());
    authorizer.compiled_rules()
}
