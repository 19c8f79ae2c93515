//! Plans which DNSSEC keys there are, and when each is published, signs and is removed.
//!
//! ```text
//!   ZSK:  published ──1 day──► active ──its lifetime──► retired ──1 day──► removed
//!                                     └─ the next one is published a day before ─┘
//!   KSK:  the same, but both sign the DNSKEY RRset for 35 days
//! ```
//!
//! In these 35 days validators that trust the old KSK learn the new one (RFC 5011). The first keys are active at once.
//! So are those of another algorithm: for a day every RRset is signed with both. Pure, except that keys are random.

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use usher_catalog::{acl::Secret, signing_keys::SigningKey};

use crate::options::{DnssecAlgorithm, DnssecOptions};

/// Time that a key is published before it signs and after it is retired, in seconds: no resolver caches the DNSKEY
/// RRset for as long.
const PUBLISH_TIME: u64 = 24 * 60 * 60;
/// Time that two KSKs are published together, in seconds: validators that follow changes of trust anchors wait for 30
/// days (RFC 5011, section 2.4.1).
const KSK_OVERLAP: u64 = 35 * PUBLISH_TIME;
/// How much later than the first one other datacenters renew a key, in seconds. Usually they find it renewed.
const LATER: u64 = PUBLISH_TIME / 2;
/// Maximum number of keys that are taken over from other datacenters: a DNSKEY response has to stay small.
const MAX_KEYS: usize = 16;

/// Adds the keys of other datacenters, which answer for the same zone. So all of them come to the same keys: every KSK
/// stays, since some resolver may trust it alone, and of the ZSKs the oldest one signs.
pub(super) fn merge_keys(own: &[SigningKey], others: &[SigningKey], now: u64) -> Vec<SigningKey> {
    let mut keys = own.to_vec();
    let earlier = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
    for other in others.iter().filter(|key| key.removed.is_none_or(|removed| removed > now)) {
        let has_room = keys.len() < MAX_KEYS;
        match keys.iter_mut().find(|key| key.secret == other.secret) {
            Some(key) => {
                key.retired = earlier(key.retired, other.retired);
                key.removed = earlier(key.removed, other.removed);
            }
            None if has_room => keys.push(other.clone()),
            None => {}
        }
    }
    let signs_on = |key: &&SigningKey| !key.signs_keys && key.retired.is_none();
    let oldest = keys.iter().filter(signs_on).min_by_key(|key| (key.active, key.secret.reveal())).cloned();
    for key in keys.iter_mut().filter(|key| signs_on(&&**key) && Some(&**key) != oldest.as_ref()) {
        retire(key, now + PUBLISH_TIME);
    }
    keys
}

/// Plans a rollover. Returns the new set of keys, or `None` if nothing changes. Of several datacenters the `is_first`
/// one decides on the algorithm.
pub(super) fn plan_rollover(
    known: &[SigningKey],
    options: &DnssecOptions,
    is_first: bool,
    now: u64,
) -> Option<Vec<SigningKey>> {
    let mut keys: Vec<SigningKey> =
        known.iter().filter(|key| key.removed.is_none_or(|removed| removed > now)).cloned().collect();
    let algorithm = options.algorithm as u8;
    for signs_keys in [true, false] {
        let lifetime = if signs_keys { options.ksk_lifetime } else { options.zsk_lifetime }.as_secs();
        let current = || keys.iter().filter(|key| key.signs_keys == signs_keys && key.retired.is_none());
        let has_algorithm = !is_first || current().any(|key| key.algorithm == algorithm);
        let due = lifetime + if is_first { 0 } else { LATER };
        let (active, overlap) = match current().map(|key| key.active).max() {
            None => (now, 0),
            Some(_) if !has_algorithm => (now, PUBLISH_TIME),
            Some(newest) if lifetime > 0 && now + PUBLISH_TIME >= newest + due => {
                ((newest + lifetime).max(now + PUBLISH_TIME), 0)
            }
            Some(_) => continue,
        };
        for old in keys.iter_mut().filter(|key| key.signs_keys == signs_keys && key.retired.is_none()) {
            retire(old, active + overlap);
        }
        let secret = generate_key(options.algorithm)?;
        keys.push(SigningKey { algorithm, signs_keys, secret, published: now, active, retired: None, removed: None });
    }
    (keys != known).then_some(keys)
}

/// Ends the active time of a key at `time`.
fn retire(key: &mut SigningKey, time: u64) {
    key.retired = Some(time);
    key.removed = Some(time + if key.signs_keys { KSK_OVERLAP } else { PUBLISH_TIME });
}

/// Generates a key.
fn generate_key(algorithm: DnssecAlgorithm) -> Option<Secret> {
    let random = SystemRandom::new();
    let key = match algorithm {
        DnssecAlgorithm::P256 => EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random),
        DnssecAlgorithm::Ed25519 => Ed25519KeyPair::generate_pkcs8(&random),
    };
    let key = key.map_err(|_| tracing::error!(target: "agent.server", "cannot generate a DNSSEC key"));
    Some(Secret::new(STANDARD.encode(key.ok()?)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const DAY: u64 = PUBLISH_TIME;

    fn options() -> DnssecOptions {
        let zone_key_lifetime = Duration::from_secs(30 * DAY);
        DnssecOptions { enabled: true, zsk_lifetime: zone_key_lifetime, ..DnssecOptions::default() }
    }

    /// Describes each key as `KSK` or `ZSK` with its algorithm, and the days on which it is published, active, retired
    /// and removed.
    fn describe(keys: &[SigningKey]) -> Vec<String> {
        let day = |time: Option<u64>| time.map_or("-".to_owned(), |time| (time / DAY).to_string());
        let describe_key = |key: &SigningKey| {
            let kind = if key.signs_keys { "KSK" } else { "ZSK" };
            let times = [Some(key.published), Some(key.active), key.retired, key.removed].map(day);
            format!("{kind}{} {}", key.algorithm, times.join(" "))
        };
        keys.iter().map(describe_key).collect()
    }

    #[test]
    fn the_next_key_is_published_before_it_signs_and_the_old_one_stays_after() {
        let first = plan_rollover(&[], &options(), true, 0).unwrap();
        assert_eq!(describe(&first), ["KSK13 0 0 - -", "ZSK13 0 0 - -"]);
        assert_eq!(plan_rollover(&first, &options(), true, 29 * DAY - 1), None);
        let second = plan_rollover(&first, &options(), true, 29 * DAY).unwrap();
        assert_eq!(describe(&second), ["KSK13 0 0 - -", "ZSK13 0 0 30 31", "ZSK13 29 30 - -"]);
        assert_eq!(plan_rollover(&second, &options(), true, 31 * DAY - 1), None);
        let third = plan_rollover(&second, &options(), true, 31 * DAY).unwrap();
        assert_eq!(describe(&third), ["KSK13 0 0 - -", "ZSK13 29 30 - -"]);
    }

    #[test]
    fn a_leader_that_comes_late_still_publishes_first() {
        let first = plan_rollover(&[], &options(), true, 0).unwrap();
        let late = plan_rollover(&first, &options(), true, 90 * DAY).unwrap();
        assert_eq!(describe(&late), ["KSK13 0 0 - -", "ZSK13 0 0 91 92", "ZSK13 90 91 - -"]);
    }

    #[test]
    fn trusted_keys_are_there_together_for_long() {
        let options = DnssecOptions { ksk_lifetime: Duration::from_secs(365 * DAY), ..options() };
        let first = plan_rollover(&[], &options, true, 0).unwrap();
        let second = plan_rollover(&first, &options, true, 364 * DAY).unwrap();
        assert_eq!(describe(&second)[0], "KSK13 0 0 365 400");
        assert!(describe(&second).contains(&"KSK13 364 365 - -".to_owned()));
    }

    #[test]
    fn another_algorithm_signs_beside_the_old_one() {
        let first = plan_rollover(&[], &options(), true, 0).unwrap();
        let other = DnssecOptions { algorithm: DnssecAlgorithm::Ed25519, ..options() };
        let both = plan_rollover(&first, &other, true, 5 * DAY).unwrap();
        assert_eq!(describe(&both), ["KSK13 0 0 6 41", "ZSK13 0 0 6 7", "KSK15 5 5 - -", "ZSK15 5 5 - -"]);
        assert_eq!(plan_rollover(&both, &other, true, 6 * DAY), None);
    }

    #[test]
    fn datacenters_come_to_the_same_keys() {
        let plan = |keys: &[SigningKey], is_first, day| {
            plan_rollover(keys, &options(), is_first, day * DAY).unwrap_or_else(|| keys.to_vec())
        };
        let (one, other) = (plan(&[], true, 0), plan(&[], true, 4));
        let sorted = |mut keys: Vec<SigningKey>| {
            keys.sort_by_key(|key| key.secret.reveal().to_owned());
            keys
        };
        let (merged, same) = (merge_keys(&one, &other, 5 * DAY), merge_keys(&other, &one, 5 * DAY));
        assert_eq!(sorted(merged.clone()), sorted(same.clone()));
        assert_eq!(describe(&merged), ["KSK13 0 0 - -", "ZSK13 0 0 - -", "KSK13 4 4 - -", "ZSK13 4 4 6 7"]);
        assert_eq!(merge_keys(&merged, &same, 6 * DAY), merged, "they stay so");
        // The first datacenter renews the key, and the other one takes it over.
        let renewed = plan(&merged, true, 29);
        assert_eq!(describe(&renewed), ["KSK13 0 0 - -", "ZSK13 0 0 30 31", "KSK13 4 4 - -", "ZSK13 29 30 - -"]);
        assert_eq!(plan(&same, false, 29).len(), 3, "the removed one is gone, and there is no new one");
        assert_eq!(sorted(merge_keys(&plan(&same, false, 29), &renewed, 29 * DAY)), sorted(renewed));
        assert_eq!(plan(&same, false, 30).len(), 4, "unless the first one does not");
        let algorithm = DnssecOptions { algorithm: DnssecAlgorithm::Ed25519, ..options() };
        assert_eq!(plan_rollover(&merged, &algorithm, false, 6 * DAY), None, "the first one decides on it");
    }
}
