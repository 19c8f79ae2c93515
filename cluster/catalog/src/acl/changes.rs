//! Applies changes of access control. Clients of Consul match the texts of refusals.

use std::{
    collections::HashSet,
    ops::{Deref, DerefMut},
    sync::{Arc, OnceLock},
};

use uuid::Uuid;

use super::{
    built_in_policies::management_policy,
    model::{AclChange, AclDefaults, AclPolicy, AclRecord, AclRole, AclToken},
    replicated::changed_ids,
    table::{AclTables, PolicySet, TokenEntry},
};
use crate::{
    outcome::CommandRefusal,
    secret::SecretDigest,
    watch::{ChangeSet, Topic},
};

/// Applies a change at Raft index `index`.
pub(crate) fn apply(
    tables: &mut Arc<AclTables>,
    index: u64,
    change: AclChange,
    changes: &mut ChangeSet,
) -> Result<(), CommandRefusal> {
    let before = tables.clone();
    let mut writer = AclWriter { acl: AclTables::clone(&before), changed_secrets: Vec::new() };
    apply_change(&mut writer, index, change)?;
    // Unchanged tables are shared with the previous version, so comparing the pointers is enough.
    let rules_changed = !Arc::ptr_eq(&writer.policy_set, &before.policy_set);
    if rules_changed {
        writer.invalidate_tokens(&before.policy_set);
    }
    let AclWriter { mut acl, changed_secrets } = writer;
    let other_data = |acl: &AclTables| {
        (acl.auth_methods.clone(), acl.binding_rules.clone(), acl.server_secret.clone(), acl.bootstrap_index)
    };
    if changed_secrets.is_empty() && !rules_changed && other_data(&acl) == other_data(&before) {
        return Ok(());
    }
    changed_secrets.into_iter().for_each(|secret| changes.add(Topic::AclToken(secret)));
    changes.add(Topic::Acl);
    acl.index = index;
    *tables = Arc::new(acl);
    Ok(())
}

/// The next version, with the secrets whose permissions changed.
struct AclWriter {
    acl: AclTables,
    changed_secrets: Vec<SecretDigest>,
}

impl AclWriter {
    fn put_token(&mut self, token: AclToken) {
        self.changed_secrets.push(token.secret.digest());
        self.acl.put_token(token);
    }

    fn remove_token(&mut self, accessor: &Uuid) {
        let removed = self.acl.remove_token(accessor);
        self.changed_secrets.extend(removed.map(|entry| entry.token.secret.digest()));
    }

    fn put_record(&mut self, record: AclRecord) {
        match record {
            AclRecord::Token(token) => self.put_token(AclToken::clone(&token)),
            record => self.acl.put_record(record),
        }
    }

    /// Drops the compiled rules of the tokens whose policies or roles differ from those `before`.
    fn invalidate_tokens(&mut self, before: &PolicySet) {
        let policies: HashSet<_> = changed_ids(&before.policies, &self.policy_set.policies).collect();
        let mut roles: HashSet<_> = changed_ids(&before.roles, &self.policy_set.roles).collect();
        let has_changed_policy = |links: &[Uuid]| links.iter().any(|id| policies.contains(id));
        let holders = self.policy_set.roles.values().filter(|role| has_changed_policy(&role.policies));
        roles.extend(holders.map(|role| role.id));
        for token in self.linked_to(policies.into_iter().chain(roles)) {
            self.changed_secrets.push(token.secret.digest());
            self.acl.tokens.insert(token.accessor, Arc::new(TokenEntry { token, compiled: OnceLock::new() }));
        }
    }
}

impl Deref for AclWriter {
    type Target = AclTables;

    fn deref(&self) -> &AclTables {
        &self.acl
    }
}

impl DerefMut for AclWriter {
    fn deref_mut(&mut self) -> &mut AclTables {
        &mut self.acl
    }
}

fn apply_change(acl: &mut AclWriter, index: u64, change: AclChange) -> Result<(), CommandRefusal> {
    match change {
        AclChange::EnsureDefaults(defaults) => ensure_defaults(acl, index, *defaults),
        AclChange::Bootstrap { token, reset } => return bootstrap(acl, index, *token, reset),
        AclChange::CreateToken(token) => return create_token(acl, index, *token),
        AclChange::UpdateToken(token) => return update_token(acl, index, *token),
        AclChange::ReplaceServerSecret(secret) => acl.server_secret = secret,
        AclChange::ExchangeTokens { node, proof, ended, created } => {
            let proof = acl.tokens.get(&proof).ok_or(CommandRefusal::Stale)?.token.clone();
            if acl.revocation(&node).is_some_and(|revocation| revocation.create_index > proof.create_index) {
                return Err(CommandRefusal::Stale);
            }
            ended.iter().for_each(|accessor| acl.remove_token(accessor));
            return create_token(acl, index, *created);
        }
        AclChange::RevokeHost(revocation) => {
            let ended = acl.about_host(revocation.revoked_host().unwrap_or_default());
            ended.iter().for_each(|token| acl.remove_token(&token.accessor));
            return create_token(acl, index, *revocation);
        }
        AclChange::DeleteTokens(accessors) => {
            let is_removable = |accessor: &&Uuid| **accessor != AclToken::ANONYMOUS;
            accessors.iter().filter(is_removable).for_each(|accessor| acl.remove_token(accessor));
        }
        AclChange::PutPolicy(policy) => return put_policy(acl, index, *policy),
        AclChange::DeletePolicy(id) if id == AclPolicy::MANAGEMENT => {}
        AclChange::DeletePolicy(id) => {
            if acl.policy_set.policies.contains_key(&id) {
                let policy_set = Arc::make_mut(&mut acl.policy_set);
                policy_set.remove_policy(&id);
                let holders: Vec<_> =
                    policy_set.roles.values().filter(|role| role.policies.contains(&id)).cloned().collect();
                for role in holders {
                    let mut role = AclRole::clone(&role);
                    role.policies.retain(|policy| *policy != id);
                    policy_set.roles.insert(role.id, Arc::new(role));
                }
                update_tokens(acl, [id], |token| token.policies.retain(|it| *it != id));
            }
        }
        AclChange::PutRole(role) => return put_role(acl, index, *role),
        AclChange::DeleteRole(id) => {
            if acl.policy_set.roles.contains_key(&id) {
                Arc::make_mut(&mut acl.policy_set).roles.remove(&id);
                update_tokens(acl, [id], |token| token.roles.retain(|it| *it != id));
            }
        }
        AclChange::PutMethod(mut method) => {
            let known = acl.auth_methods.get(&method.name);
            if known.is_some_and(|known| known.kind != method.kind) {
                return Err(invalid("the Type field of an Auth Method is immutable"));
            }
            (method.create_index, method.modify_index) = (known.map_or(index, |known| known.create_index), index);
            acl.auth_methods.insert(method.name.clone(), Arc::from(method));
        }
        AclChange::DeleteMethod(name) => {
            if acl.auth_methods.remove(&name).is_some() {
                let rules = acl.binding_rules.clone().into_iter().filter(|(_, rule)| rule.method != name);
                acl.binding_rules = rules.collect();
                let entries = acl.tokens.values().filter(|entry| entry.token.method == name);
                let accessors: Vec<Uuid> = entries.map(|entry| entry.token.accessor).collect();
                accessors.iter().for_each(|accessor| acl.remove_token(accessor));
            }
        }
        AclChange::PutBinding(mut rule) => {
            let known = acl.binding_rules.get(&rule.id);
            if known.is_some_and(|known| known.method != rule.method) {
                return Err(invalid("the AuthMethod field of an Binding Rule is immutable"));
            }
            if !acl.auth_methods.contains_key(&rule.method) {
                return Err(CommandRefusal::Invalid(format!("cannot find auth method with name {:?}", rule.method)));
            }
            (rule.create_index, rule.modify_index) = (known.map_or(index, |known| known.create_index), index);
            acl.binding_rules.insert(rule.id, Arc::from(rule));
        }
        AclChange::DeleteBinding(id) => _ = acl.binding_rules.remove(&id),
        AclChange::Mirror { put, gone } => mirror(acl, put, &gone),
    }
    Ok(())
}

fn invalid(text: &str) -> CommandRefusal {
    CommandRefusal::Invalid(text.to_owned())
}

/// Applies `change` to every token that has any of these policies or roles.
fn update_tokens(acl: &mut AclWriter, links: impl IntoIterator<Item = Uuid>, change: impl Fn(&mut AclToken)) {
    for token in acl.linked_to(links) {
        let mut token = AclToken::clone(&token);
        change(&mut token);
        acl.put_token(token);
    }
}

/// Adds the defaults that are missing. Existing tokens of the configuration stay as they are.
fn ensure_defaults(acl: &mut AclWriter, index: u64, defaults: AclDefaults) {
    let AclDefaults { now, server_secret, tokens } = defaults;
    if !acl.policy_set.policies.contains_key(&AclPolicy::MANAGEMENT) {
        let policy = AclPolicy { create_index: index, modify_index: index, ..management_policy() };
        Arc::make_mut(&mut acl.policy_set).put_policy(Arc::new(policy));
    }
    if acl.server_secret.is_empty() {
        acl.server_secret = server_secret;
    }
    if !acl.tokens.contains_key(&AclToken::ANONYMOUS) {
        acl.put_token(AclToken {
            accessor: AclToken::ANONYMOUS,
            secret: AclToken::ANONYMOUS_SECRET.into(),
            description: "Anonymous Token".to_owned(),
            created: now,
            create_index: index,
            modify_index: index,
            ..AclToken::default()
        });
    }
    for token in tokens {
        if acl.by_secret(&token.secret).is_none() {
            acl.put_token(AclToken { create_index: index, modify_index: index, ..token });
            if acl.bootstrap_index == 0 {
                acl.bootstrap_index = index;
            }
        }
    }
}

fn bootstrap(acl: &mut AclWriter, index: u64, token: AclToken, reset: Option<u64>) -> Result<(), CommandRefusal> {
    if acl.bootstrap_index > 0 && reset != Some(acl.bootstrap_index) {
        return Err(CommandRefusal::BootstrapUsed { reset_index: acl.bootstrap_index });
    }
    create_token(acl, index, token)?;
    acl.bootstrap_index = index;
    Ok(())
}

fn create_token(acl: &mut AclWriter, index: u64, token: AclToken) -> Result<(), CommandRefusal> {
    if acl.tokens.contains_key(&token.accessor) {
        return Err(CommandRefusal::AccessorInUse);
    }
    if acl.by_secret(&token.secret).is_some() || token.secret == acl.server_secret {
        return Err(invalid("Invalid Token: SecretID is already in use"));
    }
    let (policies, roles) = existing_links(&acl.policy_set, token.policies, token.roles);
    acl.put_token(AclToken { policies, roles, create_index: index, modify_index: index, ..token });
    Ok(())
}

fn update_token(acl: &mut AclWriter, index: u64, token: AclToken) -> Result<(), CommandRefusal> {
    let Some(known) = acl.tokens.get(&token.accessor).map(|entry| entry.token.clone()) else {
        return Err(CommandRefusal::Invalid(format!("Cannot find token {:?}", token.accessor.to_string())));
    };
    let (policies, roles) = existing_links(&acl.policy_set, token.policies, token.roles);
    let next = AclToken {
        description: token.description,
        policies,
        roles,
        services: token.services,
        nodes: token.nodes,
        templates: token.templates,
        ..AclToken::clone(&known)
    };
    if next != *known {
        acl.put_token(AclToken { modify_index: index, ..next });
    }
    Ok(())
}

/// Removes duplicates and links to policies and roles that were removed in the meantime.
pub(super) fn existing_links(policy_set: &PolicySet, policies: Vec<Uuid>, roles: Vec<Uuid>) -> (Vec<Uuid>, Vec<Uuid>) {
    let existing = |ids: Vec<Uuid>, exists: &dyn Fn(&Uuid) -> bool| {
        let mut kept: Vec<Uuid> = Vec::with_capacity(ids.len());
        for id in ids.into_iter().filter(exists) {
            if !kept.contains(&id) {
                kept.push(id);
            }
        }
        kept
    };
    (
        existing(policies, &|id| policy_set.policy(id).is_some()),
        existing(roles, &|id| policy_set.roles.contains_key(id)),
    )
}

fn put_policy(acl: &mut AclWriter, index: u64, mut policy: AclPolicy) -> Result<(), CommandRefusal> {
    let known = acl.policy_set.policies.get(&policy.id).cloned();
    if acl.policy_set.policy_named(&policy.name).is_some_and(|other| other.id != policy.id) {
        let subject = if known.is_some() { "A policy with name" } else { "A Policy with Name" };
        return Err(CommandRefusal::Invalid(format!("Invalid Policy: {subject} {:?} already exists", policy.name)));
    }
    if let Some(known) = &known {
        (policy.create_index, policy.modify_index) = (known.create_index, known.modify_index);
        if policy == **known {
            return Ok(());
        }
    }
    policy.create_index = known.map_or(index, |known| known.create_index);
    policy.modify_index = index;
    Arc::make_mut(&mut acl.policy_set).put_policy(Arc::new(policy));
    Ok(())
}

fn put_role(acl: &mut AclWriter, index: u64, mut role: AclRole) -> Result<(), CommandRefusal> {
    let known = acl.policy_set.roles.get(&role.id).cloned();
    if acl.policy_set.role_named(&role.name).is_some_and(|other| other.id != role.id) {
        let subject = if known.is_some() { "A role with name" } else { "A Role with Name" };
        return Err(CommandRefusal::Invalid(format!("Invalid Role: {subject} {:?} already exists", role.name)));
    }
    (role.policies, _) = existing_links(&acl.policy_set, std::mem::take(&mut role.policies), Vec::new());
    if let Some(known) = &known {
        (role.create_index, role.modify_index) = (known.create_index, known.modify_index);
        if role == **known {
            return Ok(());
        }
    }
    role.create_index = known.map_or(index, |known| known.create_index);
    role.modify_index = index;
    Arc::make_mut(&mut acl.policy_set).roles.insert(role.id, Arc::new(role));
    Ok(())
}

/// Applies changes of another datacenter, with its ids and indexes. Local tokens and other data of this cluster alone stay.
fn mirror(acl: &mut AclWriter, put: Vec<AclRecord>, gone: &[Uuid]) {
    for id in gone.iter().filter(|id| **id != AclPolicy::MANAGEMENT) {
        if acl.policy_set.policies.contains_key(id) || acl.policy_set.roles.contains_key(id) {
            let policy_set = Arc::make_mut(&mut acl.policy_set);
            policy_set.remove_policy(id);
            policy_set.roles.remove(id);
        }
        if acl.tokens.get(id).is_some_and(|entry| !entry.token.local) && *id != AclToken::ANONYMOUS {
            acl.remove_token(id);
        }
    }
    for record in put {
        let is_shared = match &record {
            AclRecord::Policy(_) | AclRecord::Role(_) => true,
            AclRecord::Token(token) => !token.local,
            _ => false,
        };
        if is_shared {
            acl.put_record(record);
        }
    }
}
