//! Raises the conditions that follow from the state of the agent's parts, and publishes all conditions.
//!
//! ```text
//!   Raft, gossip, tokens, the disk ─► Conditions ◄─ parts that raise their own
//!                                         ├─► a metric for each kind
//!                                         └─► a gossip tag with the kinds ─► the servers' report
//! ```
//!
//! Gossip carries them because an agent without a valid token, or without a way to the server port, can send nothing else.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::Instant;
use usher_catalog::{
    acl::Secret,
    authz::{AgentTokens, Authorizer, EntryPoint, NeedsSubscription},
};
use usher_gossip::membership::Member;
use usher_model::{
    STALL_TIME, TagKey,
    permission::{Permission, Resource},
};
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    datadir::DataDir,
    ticks::sleep_to_tick,
};
use usher_raft::{Consensus, Leadership, RefusedCopy, StallCause};

use super::{Inner, replacement};
use crate::context::NodeContext;

/// 1 while a condition of the kind in its label is active, else 0.
const GAUGE: &str = "usher.condition";

const INTERVAL: Duration = Duration::from_secs(2);
/// Shortest time between two changes of the tag, each of which goes to all members.
const TAG_INTERVAL: Duration = Duration::from_secs(10);

/// The kinds of the conditions that a member has published, without those of later versions.
pub fn published_conditions(member: &Member) -> impl Iterator<Item = ConditionKind> {
    member.tags.get(TagKey::Conditions).unwrap_or_default().split(',').filter_map(ConditionKind::named)
}

/// Runs until it is dropped.
pub(super) async fn run(agent: Arc<Inner>) {
    let testing_tokens = async {
        let mut unknown = Vec::new();
        while agent.node.acl_resolver.settings().enabled {
            sleep_to_tick(INTERVAL).await;
            unknown = test_tokens(&agent, &unknown).await;
            test_registration_tokens(&agent).await;
        }
    };
    tokio::join!(observe_and_publish(&agent), testing_tokens, replacement::report(&agent));
}

async fn observe_and_publish(agent: &Inner) {
    let gauges: Vec<_> =
        ConditionKind::ALL.iter().map(|kind| (kind, metrics::gauge!(GAUGE, "kind" => kind.name()))).collect();
    let mut tagged = BTreeSet::new();
    let mut next_tag = Instant::now();
    loop {
        observe_parts(agent, &agent.node.conditions);
        let active: BTreeSet<ConditionKind> = agent.node.conditions.active().iter().map(|it| it.kind).collect();
        gauges.iter().for_each(|(kind, gauge)| gauge.set(u8::from(active.contains(kind))));
        if active != tagged && Instant::now() >= next_tag {
            let names: Vec<&str> = active.iter().map(|kind| kind.name()).collect();
            agent.pools.lan.set_tag(TagKey::Conditions, (!names.is_empty()).then(|| names.join(",")));
            tagged = active;
            next_tag = Instant::now() + TAG_INTERVAL;
        }
        sleep_to_tick(INTERVAL).await;
    }
}

fn observe_parts(agent: &Inner, conditions: &ConditionRegistry) {
    let options = &agent.node.options;
    if let Some(consensus) = agent.role.consensus() {
        observe_stall(consensus, conditions);
        conditions.set(ConditionKind::DiskFull, "raft", consensus.disk_shortage().map(|reason| reason.to_string()));
        // A write also waits while the disk is full.
        let is_hung = consensus.is_disk_stalled() && !consensus.is_disk_full();
        let stalled = is_hung.then(|| "a write to the Raft log is stalled".to_owned());
        conditions.set(ConditionKind::DiskHung, "raft", stalled);
        let describe =
            |refused: &RefusedCopy| format!("{} has the data directory of {}", refused.copy, refused.original);
        let copies: Vec<String> = consensus.refused_copies().iter().map(describe).collect();
        conditions.set(ConditionKind::ServerCopied, "", (!copies.is_empty()).then(|| copies.join("; ")));
        let renamed = consensus.awaited_predecessor().map(|former| format!("it has the data directory of {former}"));
        conditions.set(ConditionKind::ServerRenamed, "", renamed);
        // A server that has been in a cluster may have a string from before a rotation, and must not start over.
        let secure = options.secure.as_ref().filter(|it| it.has_foreign_join_string && consensus.is_pristine());
        let detail =
            secure.map(|it| format!("only a first start uses it; the data directory is {}", it.data_dir.display()));
        conditions.set(ConditionKind::JoinStringUnused, "", detail);
    }
    let is_space_low = agent.data_dir.lock().as_ref().is_some_and(DataDir::is_space_low);
    let low_directory = options.data_dir.as_ref().filter(|_| is_space_low).map(|path| path.display().to_string());
    conditions.set(ConditionKind::DiskSpaceLow, "", low_directory);
    let members = agent.pools.lan.members();
    let duplicate = members.duplicates().first().map(|other| format!("{} at {}", other.name, other.gossip_address()));
    conditions.set(ConditionKind::DuplicateNode, "", duplicate);
    let is_unreachable = members.named(&options.node_name).is_some_and(|own| own.is_unreachable());
    let unreachable = is_unreachable.then(|| format!("no probe arrives at {}", options.advertise));
    conditions.set(ConditionKind::AddressUnreachable, "", unreachable);
    let problem = agent.node.secrets_problem.lock().clone();
    conditions.set(ConditionKind::SecretsOutdated, "", Some(problem).filter(|problem| !problem.is_empty()));
    let Some(server) = agent.role.server() else { return };
    let replication = server.acl_replication.get();
    let is_failing = replication.running && replication.failed > replication.succeeded;
    conditions.set(ConditionKind::ReplicationFailing, "", is_failing.then_some(replication.error));
}

/// Looks up the agent's own tokens, and returns the unknown ones. Without a current catalog, these are the tokens of
/// `unknown_before` that the agent still has.
async fn test_tokens(agent: &Inner, unknown_before: &[Secret]) -> Vec<Secret> {
    let is_stale = !agent.node.catalog.freshness().is_current();
    let tokens = Arc::clone(&agent.node.acl_resolver.agent_tokens());
    let mut invalid = BTreeSet::new();
    let mut unknown = Vec::new();
    for (name, secret) in own_tokens(&tokens) {
        let is_invalid = match is_stale {
            true => unknown_before.contains(secret),
            false => resolve(agent, secret).await.is_some_and(|token| token.require_known_token().is_err()),
        };
        if is_invalid {
            invalid.insert(name);
            unknown.push(secret.clone());
        }
    }
    let detail = (!invalid.is_empty()).then(|| format!("acl.tokens: {}", Vec::from_iter(invalid).join(", ")));
    agent.node.conditions.set(ConditionKind::TokenInvalid, "", detail);
    unknown
}

/// Finds the services that the servers would refuse if they had to be registered again, as after a reboot.
async fn test_registration_tokens(agent: &Inner) {
    let NodeContext { catalog, acl_resolver, conditions, .. } = &*agent.node;
    if !catalog.freshness().is_current() || !acl_resolver.settings().enforce {
        return;
    }
    let mut refused = BTreeSet::new();
    for (secret, services) in agent.local.services_by_token() {
        if !acl_resolver.agent_tokens().is_replaced(&secret)
            && let Some(token) = resolve(agent, &secret).await
        {
            refused.extend(services.into_iter().filter(|name| !token.may(&Permission::write(Resource::Service, name))));
        }
    }
    let detail = (!refused.is_empty()).then(|| format!("services: {}", Vec::from_iter(refused).join(", ")));
    conditions.set(ConditionKind::ServiceTokenInvalid, "", detail);
}

/// The tokens that the agent uses in its datacenter, by their keys in `acl.tokens`.
pub(super) fn own_tokens(tokens: &AgentTokens) -> Vec<(&'static str, &Secret)> {
    let own = [
        ("agent", &tokens.agent),
        ("default", &tokens.default),
        ("dns", &tokens.dns),
        ("config_file_service_registration", &tokens.config_file_registration),
    ];
    let of_clients = tokens.dns_clients.iter().map(|(_, secret)| ("dns_clients", secret));
    own.into_iter().chain(of_clients).filter(|(_, secret)| !secret.is_empty()).collect()
}

/// The permissions of a token, if they are held here. Otherwise they are subscribed to for the next test.
async fn resolve(agent: &Inner, secret: &Secret) -> Option<Authorizer> {
    let resolved = agent.node.acl_resolver.resolve_token(&agent.node.catalog.load(), secret.reveal(), EntryPoint::Http);
    match (resolved, agent.role.subscription_source()) {
        (Ok(authorizer), _) => Some(authorizer),
        (Err(NeedsSubscription(key)), Some(source)) => {
            let _without_servers = source.subscribe(key).await;
            None
        }
        (Err(_), None) => None,
    }
}

fn observe_stall(consensus: &Consensus, conditions: &ConditionRegistry) {
    let Leadership { stall, is_leader, last_contact, .. } = consensus.leadership();
    // A stall that a new leader ends needs no operator, and only the leader reports its own.
    let is_reported =
        |stall: &StallCause| last_contact >= Some(2 * STALL_TIME) && (is_leader || *stall != StallCause::NotCommitting);
    let current = stall.filter(is_reported).zip(consensus.leader());
    for (stall, kind) in [
        (StallCause::Lagging, ConditionKind::ServerLagging),
        (StallCause::NotForwarding, ConditionKind::LeaderUnreachable),
        (StallCause::NotCommitting, ConditionKind::LeaderStalled),
    ] {
        let leader = current.filter(|(found, _)| *found == stall).map(|(_, (_, address))| address);
        conditions.set(kind, "", leader.map(|address| format!("the leader is {address}")));
    }
}
