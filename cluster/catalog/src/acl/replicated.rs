//! The part of access control that other datacenters replicate: policies, roles and tokens.

use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    AclPolicy, AclRecord, AclRole,
    table::{AclTables, TokenEntry},
};

/// Policies, roles and tokens. Versions share their memory, so a comparison costs only their differences.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<AclRecord>", into = "Vec<AclRecord>")]
pub struct ReplicatedAcl {
    policies: OrdMap<Uuid, Arc<AclPolicy>>,
    roles: OrdMap<Uuid, Arc<AclRole>>,
    tokens: OrdMap<Uuid, Arc<TokenEntry>>,
    /// Records of the other kinds that the message format allows. Servers send none, and replication ignores them.
    others: Vec<AclRecord>,
}

/// Identifies a record. Users can choose ids, so records of two kinds may have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AclRecordId {
    Policy(Uuid),
    Role(Uuid),
    Token(Uuid),
}

impl AclRecordId {
    pub fn uuid(self) -> Uuid {
        let (Self::Policy(id) | Self::Role(id) | Self::Token(id)) = self;
        id
    }
}

impl ReplicatedAcl {
    pub(crate) fn of(tables: &AclTables) -> Self {
        Self {
            policies: tables.policy_set.policies.clone(),
            roles: tables.policy_set.roles.clone(),
            tokens: tables.tokens.clone(),
            others: Vec::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.policies.len() + self.roles.len() + self.tokens.len()
    }

    pub fn get(&self, id: AclRecordId) -> Option<AclRecord> {
        match id {
            AclRecordId::Policy(id) => self.policies.get(&id).cloned().map(AclRecord::Policy),
            AclRecordId::Role(id) => self.roles.get(&id).cloned().map(AclRecord::Role),
            AclRecordId::Token(id) => self.tokens.get(&id).map(|entry| AclRecord::Token(entry.token.clone())),
        }
    }

    /// The records that were added, changed or removed since `earlier`, in order.
    pub fn changed_since(&self, earlier: &Self) -> impl Iterator<Item = AclRecordId> {
        let policies = changed_ids(&earlier.policies, &self.policies).map(AclRecordId::Policy);
        let roles = changed_ids(&earlier.roles, &self.roles).map(AclRecordId::Role);
        policies.chain(roles).chain(changed_ids(&earlier.tokens, &self.tokens).map(AclRecordId::Token))
    }

    /// Adds or replaces a record.
    pub(crate) fn put(&mut self, record: AclRecord) {
        match record {
            AclRecord::Policy(policy) => _ = self.policies.insert(policy.id, policy),
            AclRecord::Role(role) => _ = self.roles.insert(role.id, role),
            AclRecord::Token(token) => {
                self.tokens.insert(token.accessor, Arc::new(TokenEntry { token, compiled: OnceLock::new() }));
            }
            AclRecord::Method(_) | AclRecord::Binding(_) | AclRecord::Meta { .. } => self.others.push(record),
        }
    }

    pub(crate) fn remove(&mut self, id: AclRecordId) {
        match id {
            AclRecordId::Policy(id) => _ = self.policies.remove(&id),
            AclRecordId::Role(id) => _ = self.roles.remove(&id),
            AclRecordId::Token(id) => _ = self.tokens.remove(&id),
        }
    }

    pub(crate) fn remove_tokens(&mut self) {
        self.tokens.clear();
    }
}

impl From<Vec<AclRecord>> for ReplicatedAcl {
    fn from(records: Vec<AclRecord>) -> Self {
        let mut acl = Self::default();
        records.into_iter().for_each(|record| acl.put(record));
        acl
    }
}

impl From<ReplicatedAcl> for Vec<AclRecord> {
    fn from(acl: ReplicatedAcl) -> Self {
        acl.changed_since(&ReplicatedAcl::default()).filter_map(|id| acl.get(id)).chain(acl.others.clone()).collect()
    }
}

/// The ids of the entries that were added, changed or removed.
pub(super) fn changed_ids<T: PartialEq>(
    before: &OrdMap<Uuid, T>,
    after: &OrdMap<Uuid, T>,
) -> impl Iterator<Item = Uuid> {
    before.diff(after).map(|change| match change {
        DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => *id,
    })
}
