//! Tests of changes to access control, and of their effects on tokens.

use uuid::Uuid;

use super::*;
use crate::{CatalogState, ChangeSet, Topic, command::Command};

fn apply(state: &mut CatalogState, index: u64, change: AclChange) -> (Result<(), String>, ChangeSet) {
    let mut changes = ChangeSet::default();
    let outcome = state.apply(index, Command::Access(change), &mut changes);
    (outcome.map(|_| ()).map_err(|refusal| refusal.to_string()), changes)
}

fn token(number: u128) -> AclToken {
    let (accessor, secret) = (Uuid::from_u128(number), Secret::new(number.to_string()));
    AclToken { accessor, secret, ..AclToken::default() }
}

fn state_with_defaults() -> CatalogState {
    let mut state = CatalogState::default();
    let defaults = AclDefaults { server_secret: "s".into(), ..AclDefaults::default() };
    apply(&mut state, 1, AclChange::EnsureDefaults(Box::new(defaults))).0.unwrap();
    state
}

#[test]
fn defaults_are_added_once() {
    let mut state = state_with_defaults();
    let before = state.clone();
    let other = AclDefaults { server_secret: "other".into(), ..AclDefaults::default() };
    let (outcome, changes) = apply(&mut state, 2, AclChange::EnsureDefaults(Box::new(other)));
    assert!(outcome.is_ok() && changes.is_empty() && state == before);
    assert_eq!(state.server_secret().reveal(), "s");
}

#[test]
fn bootstrap_works_once_and_again_with_the_reset_index() {
    let mut state = state_with_defaults();
    let first = |number, reset| AclChange::Bootstrap { token: Box::new(token(number)), reset };
    assert!(apply(&mut state, 5, first(10, None)).0.is_ok());
    for reset in [None, Some(4)] {
        let refused = apply(&mut state, 6, first(11, reset)).0.unwrap_err();
        assert_eq!(refused, "Permission denied: ACL bootstrap no longer allowed (reset index: 5)");
    }
    assert!(apply(&mut state, 7, first(12, Some(5))).0.is_ok());
    assert!(apply(&mut state, 8, first(13, Some(5))).0.is_err());
    assert_eq!(state.tokens().value.len(), 3);
}

#[test]
fn a_policy_is_compiled_once_and_its_change_concerns_only_its_tokens() {
    use usher_model::permission::{AccessLevel, AclRule, Permission, Resource};

    use crate::rules::CompiledRules;

    let mut state = state_with_defaults();
    let [policy, role] = [20, 21].map(Uuid::from_u128);
    let put_policy = |access| {
        let rules = vec![AclRule::exact(Resource::Service, "web", access)];
        AclChange::PutPolicy(Box::new(AclPolicy { id: policy, name: "p".into(), rules, ..AclPolicy::default() }))
    };
    apply(&mut state, 2, put_policy(AccessLevel::Read)).0.unwrap();
    let put = AclRole { id: role, name: "r".into(), policies: vec![policy], ..AclRole::default() };
    apply(&mut state, 3, AclChange::PutRole(Box::new(put))).0.unwrap();
    let tokens =
        [AclToken { policies: vec![policy], ..token(30) }, AclToken { roles: vec![role], ..token(31) }, token(32)];
    for token in &tokens {
        apply(&mut state, 4, AclChange::CreateToken(Box::new(token.clone()))).0.unwrap();
    }
    let compile = |state: &CatalogState| {
        let make = |rules| CompiledRules::new(rules, "dc1", AccessLevel::Deny);
        tokens.each_ref().map(|token| state.acl.compiled_rules(&token.secret, make).unwrap())
    };
    let [direct, by_role, unrelated] = compile(&state);
    let rule_set = |rules: &CompiledRules| std::sync::Arc::as_ptr(&rules.token_rules().rules.all()[0].set);
    assert_eq!(rule_set(&direct), rule_set(&by_role));
    assert_eq!(direct.read_class(), by_role.read_class());
    assert_ne!(direct.read_class(), unrelated.read_class());

    let (_, changes) = apply(&mut state, 5, put_policy(AccessLevel::Deny));
    let is_woken = tokens.each_ref().map(|token| changes.contains(&Topic::AclToken(token.secret.digest())));
    assert_eq!(is_woken, [true, true, false]);
    let after = compile(&state);
    assert!(after.iter().all(|rules| !rules.allows(&Permission::read(Resource::Service, "web"))));
    assert_eq!(after[2].id(), unrelated.id());
}

#[test]
fn a_policy_does_not_concern_a_token_that_gave_it_up() {
    let mut state = state_with_defaults();
    let policy = Uuid::from_u128(20);
    let put = AclPolicy { id: policy, name: "p".into(), ..AclPolicy::default() };
    apply(&mut state, 2, AclChange::PutPolicy(Box::new(put))).0.unwrap();
    let holder = AclToken { policies: vec![policy], ..token(30) };
    apply(&mut state, 3, AclChange::CreateToken(Box::new(holder))).0.unwrap();
    assert_eq!(state.acl.linked_to([policy]).len(), 1);
    apply(&mut state, 4, AclChange::UpdateToken(Box::new(token(30)))).0.unwrap();
    assert!(state.acl.linked_to([policy]).is_empty());
}

#[test]
fn deleted_policies_and_roles_leave_their_tokens() {
    let mut state = state_with_defaults();
    let (policy, role) = (Uuid::from_u128(20), Uuid::from_u128(21));
    let put = AclPolicy { id: policy, name: "p".into(), ..AclPolicy::default() };
    apply(&mut state, 2, AclChange::PutPolicy(Box::new(put))).0.unwrap();
    let put = AclRole { id: role, name: "r".into(), policies: vec![policy], ..AclRole::default() };
    apply(&mut state, 3, AclChange::PutRole(Box::new(put))).0.unwrap();
    let missing = Uuid::from_u128(99);
    let new = AclToken { policies: vec![policy, missing, policy], roles: vec![role, missing], ..token(30) };
    apply(&mut state, 4, AclChange::CreateToken(Box::new(new))).0.unwrap();
    let current = |state: &CatalogState| state.token(&Uuid::from_u128(30)).value.unwrap();
    assert_eq!((current(&state).policies.as_slice(), current(&state).roles.as_slice()), (&[policy][..], &[role][..]));
    let (_, changes) = apply(&mut state, 5, AclChange::DeletePolicy(policy));
    assert!(changes.contains(&Topic::AclToken(current(&state).secret.digest())));
    assert!(current(&state).policies.is_empty() && state.role(&role).value.unwrap().policies.is_empty());
    apply(&mut state, 6, AclChange::DeleteRole(role)).0.unwrap();
    assert!(current(&state).roles.is_empty());
    apply(&mut state, 7, AclChange::DeletePolicy(AclPolicy::MANAGEMENT)).0.unwrap();
    apply(&mut state, 8, AclChange::DeleteTokens(vec![AclToken::ANONYMOUS])).0.unwrap();
    assert_eq!((state.policies().value.len(), state.tokens().value.len()), (1, 2), "what is built in stays");
}

#[test]
fn a_secret_belongs_to_every_token_that_has_it() {
    let mut state = state_with_defaults();
    // Two datacenters with the same configuration create a token with the same secret each.
    let (own, theirs) = (token(30), AclToken { accessor: Uuid::from_u128(29), ..token(30) });
    let secret = own.secret.clone();
    apply(&mut state, 2, AclChange::CreateToken(Box::new(own.clone()))).0.unwrap();
    let put = vec![AclRecord::Token(theirs.clone().into())];
    apply(&mut state, 3, AclChange::Mirror { put, gone: Vec::new() }).0.unwrap();
    for (index, gone, left) in [(4, own.accessor, theirs.accessor), (5, theirs.accessor, own.accessor)] {
        let mut state = state.clone();
        apply(&mut state, index, AclChange::Mirror { put: Vec::new(), gone: vec![gone] }).0.unwrap();
        assert_eq!(state.token_by_secret(&secret).map(|token| token.accessor), Some(left));
        apply(&mut state, index + 1, AclChange::DeleteTokens(vec![left])).0.unwrap();
        assert!(state.token_by_secret(&secret).is_none());
    }
}

#[test]
fn a_snapshot_contains_all_access_control() {
    let mut state = state_with_defaults();
    apply(&mut state, 2, AclChange::CreateToken(Box::new(token(30)))).0.unwrap();
    let method = AuthMethod { name: "m".into(), kind: "jwt".into(), ..AuthMethod::default() };
    apply(&mut state, 3, AclChange::PutMethod(Box::new(method))).0.unwrap();
    let rule = BindingRule { id: Uuid::from_u128(5), method: "m".into(), ..BindingRule::default() };
    apply(&mut state, 4, AclChange::PutBinding(Box::new(rule))).0.unwrap();
    let restored = CatalogState::from_records(state.records()).unwrap();
    assert_eq!(restored, state);
    assert!(restored.token_by_secret(&"30".into()).is_some());
    let of_method = AclToken { method: "m".into(), ..token(31) };
    apply(&mut state, 5, AclChange::CreateToken(Box::new(of_method))).0.unwrap();
    apply(&mut state, 6, AclChange::DeleteMethod("m".into())).0.unwrap();
    assert!(state.binding_rules().value.is_empty() && state.token_by_secret(&"31".into()).is_none());
}

#[test]
fn mirrored_tokens_are_added_and_local_ones_stay() {
    let mut state = state_with_defaults();
    apply(&mut state, 2, AclChange::CreateToken(Box::new(AclToken { local: true, ..token(30) }))).0.unwrap();
    let remote = AclToken { create_index: 7, modify_index: 9, ..token(40) };
    let local = AclToken { local: true, ..token(41) };
    let put = [remote.clone(), local].map(|token| AclRecord::Token(token.into())).to_vec();
    apply(&mut state, 3, AclChange::Mirror { put, gone: vec![Uuid::from_u128(30)] }).0.unwrap();
    let tokens = state.tokens().value;
    assert!(tokens.iter().any(|token| **token == remote) && tokens.len() == 3, "{tokens:?}");
}

#[test]
fn a_rotation_moves_rights_and_is_in_raft_snapshots_alone() {
    use crate::rotation::{ClusterSecrets, RotationChange, RunningRotation};

    let mut state = state_with_defaults();
    let given = vec![ServiceIdentity { name: "web".into(), datacenters: Vec::new() }];
    let host = |number, node: &str| AclToken {
        accessor: Uuid::from_u128(number),
        ..AclToken::for_host(node, "dc1", token(number).secret)
    };
    let create = |state: &mut CatalogState, index, token| {
        apply(state, index, AclChange::CreateToken(Box::new(token))).0.unwrap()
    };
    create(
        &mut state,
        2,
        AclToken { accessor: Uuid::from_u128(10), services: given.clone(), ..AclToken::shared_by_agents("10".into()) },
    );
    create(&mut state, 3, host(11, "up"));
    create(&mut state, 4, AclToken { services: given.clone(), ..host(12, "down") });
    let former_tokens = vec!["deleted".into(), "10".into()];
    let secrets =
        Some(ClusterSecrets { management: "m".into(), agents: "a".into(), former_tokens, ..ClusterSecrets::default() });
    let id = Uuid::from_u128(100);
    let rotation =
        RunningRotation { id, grace_ms: 50, secrets, server_secret: "next".into(), ..RunningRotation::default() };
    let step = |state: &mut CatalogState, index, change| {
        state.apply(index, Command::Rotation(change), &mut ChangeSet::default())
    };
    step(&mut state, 5, RotationChange::Begin(Box::new(rotation))).unwrap();
    create(&mut state, 6, host(13, "up"));
    assert!(
        CatalogState::from_records(state.records()).unwrap() == state && state.portable().rotations().current.is_none()
    );

    let finish = RotationChange::Finish { id, now: 1000, failed: vec!["down".into(), "shares".into()] };
    step(&mut state, 7, finish.clone()).unwrap();
    assert!(step(&mut state, 8, finish).is_err());
    let find = |secret: &str| state.token_by_secret(&secret.into());
    assert_eq!(
        ["m", "a", "13", "10", "11", "12"].map(|it| find(it).is_some()),
        [true, true, true, false, false, false]
    );
    assert_eq!((&find("a").unwrap().services, state.server_secret().reveal()), (&given, "next"));
    for (node, former, may_return) in
        [("down", "12", true), ("shares", "10", true), ("down", "10", false), ("up", "11", false)]
    {
        let ticket = state.token_by_secret(&AclToken::return_secret(node, &former.into()));
        assert_eq!(
            ticket.map(|it| (it.until, it.services.clone())),
            may_return.then(|| (Some(1050), given.clone())),
            "{node}"
        );
    }
}

#[test]
fn other_datacenters_are_sent_only_what_has_changed() {
    let token = |number: u128| {
        let secret = Secret::new(number.to_string());
        AclRecord::Token(AclToken { accessor: Uuid::from_u128(number), secret, ..AclToken::default() }.into())
    };
    let mut state = CatalogState::default();
    let mut snapshot_after = |index, put, gone| {
        state.apply(index, Command::Access(AclChange::Mirror { put, gone }), &mut ChangeSet::default()).unwrap();
        state.subscription_snapshot(&crate::SubscriptionKey::Access)
    };
    // These ids are scattered, so that each change touches several parts of the table.
    let id = |number: u128| 100 + number * 7919 % 100_003;
    let mut before = snapshot_after(1, (0..1000).map(id).map(token).collect(), Vec::new());
    let mut received = before.clone();
    for (index, first) in (2..).zip((0..3000).step_by(3)) {
        let put = (first + 1000..first + 1003).map(id).map(token).collect();
        let after = snapshot_after(index, put, (first..first + 3).map(id).map(Uuid::from_u128).collect());
        let (changed, removed) = after.changes_since(&before).unwrap();
        received = changed.clone().completed_by(received, &removed).unwrap();
        assert_eq!((changed.item_count(), received.item_count()), (3, 1000), "at {index}");
        before = after;
    }
    assert!(received == before);
}
