//! DNSSEC keys. Each has a schedule of when it is published in the zone, signs, and is removed.
//!
//! The state of a key follows from the current time alone, so all agents agree without messages. The leader writes all
//! keys at once, with a compare-and-set on their index.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    outcome::CommandRefusal,
    secret::Secret,
    watch::{ChangeSet, Topic},
};

/// A DNSSEC key. All times are Unix times in seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SigningKey {
    /// DNSSEC algorithm number (13: P-256 with SHA-256, 15: Ed25519).
    pub algorithm: u8,
    /// Whether it is a KSK, which signs the DNSKEY, CDS and CDNSKEY records; else it is a ZSK, which signs all others.
    pub signs_keys: bool,
    /// The key pair: PKCS #8 in base64.
    pub secret: Secret,
    /// When its DNSKEY record enters the zone.
    pub published: u64,
    /// When a ZSK starts to sign. A KSK signs while it is published; from this time its CDS and CDNSKEY records are in
    /// the zone.
    pub active: u64,
    /// When its active time ends.
    pub retired: Option<u64>,
    /// When its DNSKEY record leaves the zone.
    pub removed: Option<u64>,
}

/// All keys, with the index of their last change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SigningKeys {
    pub keys: Vec<SigningKey>,
    /// Index of the last change; 0 for none.
    pub index: u64,
    /// The time as of which servers sign zone transfers, in seconds since 1970; 0 if they do not. With one time for all
    /// servers, all make the same signatures.
    pub transfers_signed_at: u64,
}

/// Replaces all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SigningChange {
    /// The new keys, all of them.
    pub keys: Vec<SigningKey>,
    /// Applies only if this index last changed the current keys.
    pub cas: u64,
    /// See [`SigningKeys::transfers_signed_at`].
    pub transfers_signed_at: u64,
}

/// Replaces the keys.
pub(crate) fn apply(
    current: &mut Arc<SigningKeys>,
    index: u64,
    change: SigningChange,
    changes: &mut ChangeSet,
) -> Result<(), CommandRefusal> {
    let SigningChange { keys, cas, transfers_signed_at } = change;
    if cas != current.index {
        return Err(CommandRefusal::Stale);
    }
    *current = Arc::new(SigningKeys { keys, index, transfers_signed_at });
    changes.add(Topic::Signing);
    Ok(())
}
