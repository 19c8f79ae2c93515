//! Decides whether a member that is down has left. Anybody who knows the gossip key can say so of it. So in a cluster with
//! access control the servers take such a member for failed, unless one of them has confirmed that it left: then its host
//! has asked for that itself, or an operator.
//!
//! ```text
//!   a member leaves ─► it has announced signatures before ───────► left if a server has signed that, else failed
//!                   └► it never has, as agents of earlier versions ─► left
//! ```
//!
//! Signature and announcement are tags of the member's record, which members of earlier versions pass on. A later record
//! may lack the announcement, because anybody can write one. So servers remember it, also across a restart.

use std::{collections::BTreeSet, fmt, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use usher_model::TagKey;

use super::record::MemberRecord;
use crate::event::ServerSignature;

/// Fingerprints remembered, two for each member. With more of them every member needs a signature.
const MAX_FINGERPRINTS: usize = 40_000;

type LeaveCheck = dyn Fn(&MemberRecord, Option<&ServerSignature>) -> Option<bool> + Send + Sync;

/// Checks the signatures of servers. By default none is needed.
#[derive(Clone, Default)]
pub struct LeaveGuard(Option<Arc<SignatureCheck>>);

struct SignatureCheck {
    check: Box<LeaveCheck>,
    /// Fingerprints of the names and ids of members that have announced signatures.
    announced: Mutex<BTreeSet<u64>>,
}

impl LeaveGuard {
    /// A guard that calls `check` with a member's record and the signature in it. `None` means that none is needed.
    pub(super) fn with_check(
        check: impl Fn(&MemberRecord, Option<&ServerSignature>) -> Option<bool> + Send + Sync + 'static,
    ) -> Self {
        Self(Some(Arc::new(SignatureCheck { check: Box::new(check), announced: Mutex::default() })))
    }

    /// Remembers the member if its record announces signatures, whether or not another record replaces this one.
    pub(super) fn observe(&self, record: &MemberRecord) {
        if self.is_checking() && record.tags().contains_key(TagKey::SignedLeave) {
            self.remember(fingerprints(record));
        }
    }

    /// Remembers members by their [`LeaveGuard::fingerprints`] from before a restart.
    pub(super) fn remember(&self, fingerprints: impl IntoIterator<Item = u64>) {
        let Some(guard) = &self.0 else { return };
        let mut announced = guard.announced.lock();
        for fingerprint in fingerprints {
            if announced.len() < MAX_FINGERPRINTS {
                announced.insert(fingerprint);
            }
        }
    }

    /// Fingerprints of the members that have announced signatures.
    pub(super) fn fingerprints(&self) -> Vec<u64> {
        self.0.as_ref().map_or_default(|guard| guard.announced.lock().iter().copied().collect())
    }

    /// Whether this guard ever needs a signature.
    pub(super) fn is_checking(&self) -> bool {
        self.0.is_some()
    }

    /// Whether a member with this record has left, if it is down. `None` if no signature is needed now.
    pub(super) fn confirms(&self, record: &MemberRecord) -> Option<bool> {
        let guard = self.0.as_ref()?;
        if !guard.needs_signature(record) {
            return None;
        }
        let signature = record.tags().get(TagKey::LeaveSignature).and_then(|text| STANDARD.decode(text).ok());
        let signature: Option<ServerSignature> = signature.and_then(|bytes| bytes.try_into().ok());
        (guard.check)(record, signature.as_ref())
    }
}

impl SignatureCheck {
    fn needs_signature(&self, record: &MemberRecord) -> bool {
        let announced = self.announced.lock();
        announced.len() >= MAX_FINGERPRINTS || fingerprints(record).any(|it| announced.contains(&it))
    }
}

/// Fingerprints of the member's name and id. Either one suffices, since a forged record may have another id or name. Names
/// ignore case, as in the catalog.
fn fingerprints(record: &MemberRecord) -> impl Iterator<Item = u64> {
    let texts = [("name", record.name()), ("id", &*record.node_id)].into_iter().filter(|(_, text)| !text.is_empty());
    texts.map(|(kind, text)| {
        let hash = Sha256::new().chain_update(kind).chain_update(text.to_ascii_lowercase()).finalize();
        hash.iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte))
    })
}

impl MemberRecord {
    /// Adds the signature of a server that confirms that the member leaves.
    pub(super) fn confirm_leave(&mut self, signature: ServerSignature) {
        self.set_tags(self.tags().with(TagKey::LeaveSignature, &STANDARD.encode(signature)));
    }
}

impl fmt::Debug for LeaveGuard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("LeaveGuard").field(&self.0.is_some()).finish()
    }
}
