//! The permissions of callers' tokens from before a restart, for requests that come while no server can be reached.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::time::Instant;
use usher_catalog::acl::Secret;

use super::{SubscriptionKey, partial_catalog::StoredPart};

/// The saved permissions by their [`rights_key`], each with the time at which it was read from disk.
#[derive(Default)]
pub(super) struct SavedRights(Mutex<BTreeMap<SubscriptionKey, (StoredPart, Instant)>>);

impl SavedRights {
    pub(super) fn replace(&self, parts: impl IntoIterator<Item = StoredPart>) {
        *self.0.lock() = parts.into_iter().map(|part| (part.key.clone(), (part, Instant::now()))).collect();
    }

    /// Takes out the data for `key`, if that is of a token's permissions and they were saved.
    pub(super) fn take(&self, key: &SubscriptionKey) -> Option<StoredPart> {
        let SubscriptionKey::Rights(secret) = key else { return None };
        let (part, read) = self.0.lock().remove(&rights_key(secret))?;
        Some(StoredPart { key: key.clone(), age: part.age + read.elapsed(), ..part })
    }
}

/// The key of a caller's token in the file, from which the secret cannot be recovered.
pub(super) fn rights_key(secret: &Secret) -> SubscriptionKey {
    let digest = usher_syntax::hex(secret.digest().as_bytes());
    SubscriptionKey::Rights(Secret::new(digest))
}
