//! Decides whether a member that is down has left. Anybody who knows the gossip key can say so of it. So in a cluster with
//! access control the servers take such a member for failed, unless one of them has confirmed that it left: then its host
//! has asked for that itself, or an operator.
//!
//! The signature is a tag of the member's record.

use std::{fmt, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use usher_model::TagKey;

use super::record::MemberRecord;
use crate::event::ServerSignature;

type LeaveCheck = dyn Fn(&MemberRecord, Option<&ServerSignature>) -> Option<bool> + Send + Sync;

/// Checks the signatures of servers. By default none is needed.
#[derive(Clone, Default)]
pub struct LeaveGuard(Option<Arc<LeaveCheck>>);

impl LeaveGuard {
    /// A guard that calls `check` with a member's record and the signature in it. `None` means that none is needed.
    pub(super) fn with_check(
        check: impl Fn(&MemberRecord, Option<&ServerSignature>) -> Option<bool> + Send + Sync + 'static,
    ) -> Self {
        Self(Some(Arc::new(check)))
    }

    /// Whether this guard ever needs a signature.
    pub(super) fn is_checking(&self) -> bool {
        self.0.is_some()
    }

    /// Whether a member with this record has left, if it is down. `None` if no signature is needed now.
    pub(super) fn confirms(&self, record: &MemberRecord) -> Option<bool> {
        let check = self.0.as_ref()?;
        let signature = record.tags().get(TagKey::LeaveSignature).and_then(|text| STANDARD.decode(text).ok());
        let signature: Option<ServerSignature> = signature.and_then(|bytes| bytes.try_into().ok());
        check(record, signature.as_ref())
    }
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
