//! Credentials that are created and revoked in the primary datacenter. Soon after, every datacenter has to judge them alike,
//! and a revoked one never returns.
//!
//! Each is a token with a policy of its own, which permits to write one key. It is revoked by removing either of them.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use rand::seq::IteratorRandom;
use usher_catalog::{
    acl::{AclChange, AclPolicy, AclToken},
    authz::EntryPoint,
    command::Command,
};
use usher_cluster::agent::Agent;
use usher_model::permission::{AccessLevel, AclRule, Permission, Resource};
use uuid::Uuid;

use super::closed_cluster::MANAGEMENT;
use crate::closed_cluster::AsManagement as _;

/// Secret of a token that the configuration names, and that is deleted soon after its creation.
pub(super) const DELETED: &str = "0d9b6c52-4f3e-49c1-a0b7-5e8f21d4c673";
/// Time after which a change counts in every datacenter, if nothing keeps them apart.
pub(super) const SPREADING: Duration = Duration::from_secs(10);
/// Credentials that are valid at a time.
const MAX_VALID: usize = 6;

/// A token with what it permits while it is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Credential {
    secret: String,
    resource: Resource,
    name: String,
    is_valid: bool,
    /// Time of its last change.
    since: Duration,
}

thread_local! {
    /// The credentials by number. One whose last change was not acknowledged is missing.
    static CREDENTIALS: RefCell<BTreeMap<u32, Credential>> = const { RefCell::new(BTreeMap::new()) };
}

/// Numbers of the credentials that the configuration has.
const OF_MANAGEMENT: u32 = 0;
const OF_DELETED: u32 = 1;

fn put(number: u32, secret: &str, (resource, name): (Resource, &str), is_valid: bool) {
    let since = turmoil::sim_elapsed().unwrap_or_default();
    let credential = Credential { secret: secret.to_owned(), resource, name: name.to_owned(), is_valid, since };
    CREDENTIALS.with_borrow_mut(|credentials| credentials.insert(number, credential));
}

fn accessor(number: u32) -> Uuid {
    Uuid::from_u128(0xacce_0000_0000 + u128::from(number))
}

fn policy(number: u32) -> Uuid {
    Uuid::from_u128(0x0011_0000_0000 + u128::from(number))
}

/// Creates and revokes credentials through a server of the primary datacenter, unless it `is_paused`.
pub(super) async fn run(agent: Agent, is_paused: impl Fn() -> bool) {
    put(OF_MANAGEMENT, MANAGEMENT, (Resource::Acl, ""), true);
    loop {
        tokio::time::sleep(Duration::from_millis(rand::random_range(300..1_500))).await;
        if is_paused() {
            continue;
        }
        let valid: Vec<u32> = CREDENTIALS.with_borrow(|credentials| {
            credentials.iter().filter(|(_, it)| it.is_valid).map(|(number, _)| *number).collect()
        });
        if !CREDENTIALS.with_borrow(|credentials| credentials.contains_key(&OF_DELETED)) {
            delete_configured(&agent).await;
        } else if valid.len() > MAX_VALID {
            // The first one is the management token.
            revoke(&agent, valid[rand::random_range(1..valid.len())]).await;
        } else {
            create(&agent).await;
        }
    }
}

async fn commit(agent: &Agent, change: AclChange) -> bool {
    agent.local_datacenter().write(Command::Access(change)).await.is_ok_and(|applied| applied.outcome.is_ok())
}

async fn delete_configured(agent: &Agent) {
    let token = agent.catalog().load().token_by_secret(&DELETED.into()).map(|token| token.accessor);
    if let Some(accessor) = token
        && commit(agent, AclChange::DeleteTokens(vec![accessor])).await
    {
        put(OF_DELETED, DELETED, (Resource::Node, "any"), false);
    }
}

async fn create(agent: &Agent) {
    let number = rand::random();
    let (name, secret) = (format!("key-{number}"), Uuid::new_v4().to_string());
    let rules = vec![AclRule::exact(Resource::Key, &name, AccessLevel::Write)];
    let new_policy = AclPolicy { id: policy(number), name: name.clone(), rules, ..AclPolicy::default() };
    let token = AclToken {
        accessor: accessor(number),
        secret: secret.as_str().into(),
        policies: vec![policy(number)],
        ..AclToken::default()
    };
    if commit(agent, AclChange::PutPolicy(Box::new(new_policy))).await
        && commit(agent, AclChange::CreateToken(Box::new(token))).await
    {
        put(number, &secret, (Resource::Key, &name), true);
    }
}

async fn revoke(agent: &Agent, number: u32) {
    let Some(credential) = CREDENTIALS.with_borrow_mut(|credentials| credentials.remove(&number)) else { return };
    let change = match rand::random() {
        true => AclChange::DeleteTokens(vec![accessor(number)]),
        false => AclChange::DeletePolicy(policy(number)),
    };
    // Removing again what is gone changes nothing.
    while !commit(agent, change.clone()).await {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    put(number, &credential.secret, (credential.resource, &credential.name), false);
}

/// Asks an agent about one credential. Returns what it says if that is wrong, although nothing has kept the datacenters
/// apart since `calm_since`.
pub(super) async fn check(agent: &Agent, calm_since: Duration) -> Option<String> {
    let now = turmoil::sim_elapsed()?;
    let is_settled = |credential: &Credential| credential.since.max(calm_since) + SPREADING < now;
    let (number, credential) = CREDENTIALS.with_borrow(|credentials| {
        let settled = credentials.iter().filter(|(_, credential)| is_settled(credential));
        settled.choose(&mut rand::rng()).map(|(number, credential)| (*number, credential.clone()))
    })?;
    let authorizer = agent.resolve_token(&credential.secret, EntryPoint::Http).await;
    let is_valid = authorizer.may(&Permission::write(credential.resource, &credential.name));
    let is_unchanged = CREDENTIALS.with_borrow(|credentials| credentials.get(&number) == Some(&credential));
    (is_valid != credential.is_valid && is_unchanged).then(|| {
        let Credential { name, since, .. } = credential;
        format!("the token for {name:?} counts as valid: {is_valid}, since {since:?} it is the opposite")
    })
}
