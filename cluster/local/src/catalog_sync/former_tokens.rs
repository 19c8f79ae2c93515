//! Tokens of removed registrations, until the catalog has removed them, too. Pure.
//!
//! Deregistrations normally use the agent token. If that is missing or lacks permission, they fall back to the token of
//! the original registration.

use std::collections::HashMap;

use parking_lot::Mutex;
use usher_catalog::acl::Secret;

use crate::registrations::SyncTarget;

/// Maximum number of tokens kept. If more registrations are removed while there is no leader, the table is cleared.
const MAX_TOKENS: usize = 4096;

/// The tokens by what was registered with them.
#[derive(Debug, Default)]
pub(super) struct FormerTokens(Mutex<HashMap<SyncTarget, Secret>>);

impl FormerTokens {
    /// Keeps the token of a registration that was removed.
    pub(super) fn keep(&self, target: SyncTarget, token: Secret) {
        let mut tokens = self.0.lock();
        if tokens.len() >= MAX_TOKENS {
            tokens.clear();
        }
        tokens.insert(target, token);
    }

    /// Removed objects that may still be in the catalog.
    pub(super) fn targets(&self) -> Vec<SyncTarget> {
        self.0.lock().keys().cloned().collect()
    }

    pub(super) fn get(&self, target: &SyncTarget) -> Option<Secret> {
        self.0.lock().get(target).cloned()
    }

    /// Drops the token of a target that is in sync with the catalog.
    pub(super) fn forget(&self, target: &SyncTarget) {
        self.0.lock().remove(target);
    }
}
