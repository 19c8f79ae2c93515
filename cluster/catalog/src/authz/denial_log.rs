//! Log of requests that access control would have refused if `acl.enforce` were on: by token, permission and count.

use std::{collections::HashMap, time::SystemTime};

use parking_lot::Mutex;
use usher_model::permission::{AccessLevel, Permission, Resource};
use uuid::Uuid;

use super::entry_point::EntryPoint;
use crate::rules::TokenRules;

/// Maximum number of different denials; beyond it the oldest is dropped.
const MAX_DENIALS: usize = 1000;

/// A permission that a token lacked, with its number of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedDenial {
    /// Accessor id of the token.
    pub accessor: Uuid,
    pub description: String,
    pub resource: Resource,
    pub access: AccessLevel,
    pub name: String,
    /// The interface of the last such request.
    pub entry_point: EntryPoint,
    pub count: u64,
    pub last_at: SystemTime,
}

/// All denials, by token and permission.
#[derive(Debug, Default)]
pub(super) struct DenialLog(Mutex<HashMap<(Uuid, Resource, AccessLevel, String), LoggedDenial>>);

impl DenialLog {
    pub(super) fn record(&self, token_rules: &TokenRules, permission: &Permission<'_>, entry_point: EntryPoint) {
        let Permission { resource, access, name, .. } = *permission;
        let now = SystemTime::now();
        let mut known = self.0.lock();
        let key = (token_rules.accessor, resource, access, name.to_owned());
        if known.len() >= MAX_DENIALS && !known.contains_key(&key) {
            let oldest = known.iter().min_by_key(|(_, denial)| denial.last_at).map(|(key, _)| key.clone());
            oldest.map(|key| known.remove(&key));
        }
        let denial = known.entry(key).or_insert_with(|| LoggedDenial {
            accessor: token_rules.accessor,
            description: token_rules.description.clone(),
            resource,
            access,
            name: name.to_owned(),
            entry_point,
            count: 0,
            last_at: now,
        });
        (denial.entry_point, denial.last_at) = (entry_point, now);
        denial.count += 1;
    }

    /// All denials, the most frequent first.
    pub(super) fn list(&self) -> Vec<LoggedDenial> {
        let mut list: Vec<_> = self.0.lock().values().cloned().collect();
        list.sort_by(|a, b| b.count.cmp(&a.count).then_with(|| a.name.cmp(&b.name)));
        list
    }
}
