//! Envelope of every datagram and frame: version, cluster, and encryption if there are keys.
//!
//! ```text
//!   0x55 | version | flags | cluster (4) | payload                       plaintext
//!   0x55 | version | flags | cluster (4) | nonce (12), ciphertext, tag   encrypted; the header is authenticated
//! ```
//!
//! Rejected messages are classified, so that log and sender get the reason.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;
use usher_invariant::DebugUnwrap as _;

use super::{
    GossipPool,
    keyring::{ENCRYPTION_OVERHEAD_BYTES, Keyring},
};

const MAGIC: u8 = 0x55;
/// Version of the gossip protocol, for datagrams and exchanges. Others are refused.
const VERSION: u8 = 1;
const ENCRYPTED: u8 = 1;
const REFUSAL: u8 = 2;
pub(super) const HEAD_BYTES: usize = 7;
/// Bytes of a datagram reserved for the envelope, with or without keys, since keys may be added later.
pub(super) const OVERHEAD: usize = HEAD_BYTES + ENCRYPTION_OVERHEAD_BYTES;

/// Seals and opens the messages of one cluster.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    cluster: [u8; 4],
    keyring: Arc<Keyring>,
    policy: EncryptionPolicy,
}

/// Treatment of plaintext gossip when there are keys. While keys are rolled out to a running pool, some members have
/// none yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncryptionPolicy {
    /// Refuse incoming plaintext.
    pub verify_incoming: bool,
    /// Send no plaintext.
    pub verify_outgoing: bool,
}

impl Default for EncryptionPolicy {
    fn default() -> Self {
        Self { verify_incoming: true, verify_outgoing: true }
    }
}

/// Contents of an envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OpenedPacket {
    pub(super) payload: Vec<u8>,
    pub(super) encrypted: bool,
    /// Whether the payload is the reason of a refusal, in plaintext.
    pub(super) refusal: bool,
}

/// Reason why a message is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub(super) enum RejectReason {
    #[error("it is not gossip")]
    NotGossip,
    #[error("it is Consul's gossip, and Consul agents cannot join an Usher cluster")]
    Consul,
    #[error("it is gossip of version {0}, and this agent uses version 1")]
    Version(u8),
    #[error("it comes from another cluster")]
    OtherCluster,
    #[error("it is not encrypted, but this agent encrypts gossip: its sender has no key")]
    Unencrypted,
    #[error("it is encrypted, but this agent has no gossip key")]
    Encrypted,
    #[error("it is encrypted with a key that this agent does not have")]
    UnknownKey,
    #[error("its address is in none of the networks that may gossip (serf_lan_allowed_cidrs, serf_wan_allowed_cidrs)")]
    DisallowedNetwork,
}

impl Envelope {
    pub(super) fn new(cluster: &str, keyring: Arc<Keyring>, policy: EncryptionPolicy) -> Self {
        let digest: [u8; 32] = Sha256::digest(cluster.as_bytes()).into();
        let [a, b, c, d, ..] = digest;
        Self { cluster: [a, b, c, d], keyring, policy }
    }

    /// The same envelope with other keys.
    pub(super) fn with_keyring(&self, keyring: Arc<Keyring>) -> Self {
        Self { keyring, ..self.clone() }
    }

    pub(super) fn seal(&self, payload: Vec<u8>) -> Vec<u8> {
        if self.policy.verify_outgoing { self.encrypt(payload) } else { self.wrap_plaintext(&payload) }
    }

    /// Whether [`Self::seal`] does the same as [`Self::encrypt`].
    pub(super) fn seals_encrypted(&self) -> bool {
        self.policy.verify_outgoing
    }

    /// Encrypts the payload if there are keys, whatever the policy says.
    pub(super) fn encrypt(&self, payload: Vec<u8>) -> Vec<u8> {
        if !self.keyring.is_encrypting() {
            return self.wrap_plaintext(&payload);
        }
        let head = self.head(ENCRYPTED);
        // The keyring is not empty and stays so: its last key cannot be removed.
        let mut sealed = self.keyring.seal(&head, payload).debug_unwrap();
        sealed.splice(..0, head);
        sealed
    }

    fn wrap_plaintext(&self, payload: &[u8]) -> Vec<u8> {
        [&self.head(0)[..], payload].concat()
    }

    /// Encodes the reason of a refusal in plaintext, since there may be no common key.
    pub(super) fn encode_refusal(&self, reason: &str) -> Vec<u8> {
        [&self.head(REFUSAL)[..], reason.as_bytes()].concat()
    }

    pub(super) fn open(&self, bytes: &[u8]) -> Result<OpenedPacket, RejectReason> {
        let (head, body) = bytes.split_first_chunk::<HEAD_BYTES>().ok_or(RejectReason::NotGossip)?;
        let [magic, version, flags, cluster @ ..] = *head;
        if magic != MAGIC {
            return Err(RejectReason::NotGossip);
        }
        if version != VERSION {
            return Err(RejectReason::Version(version));
        }
        // A refusal has its own reason, and may come from another cluster.
        if flags & REFUSAL != 0 {
            return Ok(OpenedPacket { payload: body.to_vec(), encrypted: false, refusal: true });
        }
        if cluster != self.cluster {
            return Err(RejectReason::OtherCluster);
        }
        let payload = match (flags & ENCRYPTED != 0, self.keyring.is_encrypting()) {
            (false, true) if self.policy.verify_incoming => return Err(RejectReason::Unencrypted),
            (false, _) => body.to_vec(),
            (true, false) => return Err(RejectReason::Encrypted),
            (true, true) => self.keyring.open(head, body).ok_or(RejectReason::UnknownKey)?,
        };
        Ok(OpenedPacket { payload, encrypted: flags & ENCRYPTED != 0, refusal: false })
    }

    fn head(&self, flags: u8) -> [u8; HEAD_BYTES] {
        let [a, b, c, d] = self.cluster;
        [MAGIC, VERSION, flags, a, b, c, d]
    }
}

/// Limits log messages about rejected senders to one per hour for each sender and reason.
#[derive(Debug, Default)]
pub(super) struct RejectionLog {
    seen: Mutex<HashMap<(IpAddr, RejectReason), Instant>>,
}

impl RejectionLog {
    /// At this size nothing is logged until old entries expire.
    const MAX_ENTRIES: usize = 1024;
    const REMEMBERED: Duration = Duration::from_secs(3600);

    /// Logs that a message of `sender` was rejected, unless that was logged within the last hour. Returns whether it
    /// was logged.
    pub(super) fn log(&self, now: Instant, pool: GossipPool, sender: IpAddr, reason: RejectReason) -> bool {
        let mut seen = self.seen.lock();
        let is_old = |at: &Instant| now.saturating_duration_since(*at) >= Self::REMEMBERED;
        if seen.get(&(sender, reason)).is_some_and(|at| !is_old(at)) {
            return false;
        }
        if seen.len() >= Self::MAX_ENTRIES {
            seen.retain(|_, at| !is_old(at));
        }
        if seen.len() >= Self::MAX_ENTRIES {
            return false;
        }
        seen.insert((sender, reason), now);
        drop(seen);
        pool_log!(pool, warn, "gossip of {sender} is refused: {reason}");
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "AAECAwQFBgcICQoLDA0ODw==";
    const B: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";

    fn envelope(cluster: &str, key: Option<&str>) -> Envelope {
        envelope_with_policy(cluster, key, EncryptionPolicy::default())
    }

    fn envelope_with_policy(cluster: &str, key: Option<&str>, policy: EncryptionPolicy) -> Envelope {
        Envelope::new(cluster, Arc::new(Keyring::load(key, None).unwrap()), policy)
    }

    #[test]
    fn rejected_messages_are_classified() {
        let opened = |from: &Envelope, to: &Envelope| to.open(&from.seal(b"hello".to_vec()));
        let (clear, encrypted) = (envelope("dc1", None), envelope("dc1", Some(A)));
        for (from, to, encrypted) in [(&clear, &clear, false), (&encrypted, &encrypted, true)] {
            let expected = OpenedPacket { payload: b"hello".to_vec(), encrypted, refusal: false };
            assert_eq!(opened(from, to), Ok(expected));
        }
        assert_eq!(opened(&clear, &encrypted), Err(RejectReason::Unencrypted));
        assert_eq!(opened(&encrypted, &clear), Err(RejectReason::Encrypted));
        assert_eq!(opened(&encrypted, &envelope("dc1", Some(B))), Err(RejectReason::UnknownKey));
        assert_eq!(opened(&clear, &envelope("dc2", None)), Err(RejectReason::OtherCluster));
        assert_eq!(opened(&encrypted, &envelope("dc2", Some(A))), Err(RejectReason::OtherCluster));
        let mut other = clear.seal(b"hello".to_vec());
        other[1] = 9;
        assert_eq!(clear.open(&other), Err(RejectReason::Version(9)));
        for garbage in [&b""[..], b"U", b"GET / HTTP/1.1\r\n", &[MAGIC, VERSION, 0, 0, 0, 0]] {
            assert_eq!(clear.open(garbage), Err(RejectReason::NotGossip), "{garbage:?}");
        }
    }

    #[test]
    fn members_communicate_while_keys_are_rolled_out() {
        let stage = |incoming, outgoing| {
            envelope_with_policy(
                "dc1",
                Some(A),
                EncryptionPolicy { verify_incoming: incoming, verify_outgoing: outgoing },
            )
        };
        let stages = [envelope("dc1", None), stage(false, false), stage(false, true), stage(true, true)];
        for (n, one) in stages.iter().enumerate() {
            for (m, other) in stages.iter().enumerate() {
                let understood = other.open(&one.seal(b"hello".to_vec())).is_ok();
                // Neighbouring stages always understand each other.
                assert_eq!(understood, if n <= 1 { m <= 2 } else { m >= 1 }, "from stage {n} to stage {m}");
            }
        }
        let sealed = stages[1].encrypt(b"a key".to_vec());
        assert_eq!(stages[0].open(&sealed), Err(RejectReason::Encrypted));
        assert_eq!(stages[3].open(&sealed).map(|opened| opened.payload), Ok(b"a key".to_vec()));
        let other =
            envelope_with_policy("dc1", Some(B), EncryptionPolicy { verify_incoming: false, verify_outgoing: true });
        assert_eq!(other.open(&sealed), Err(RejectReason::UnknownKey), "an unknown key stays unknown");
    }

    #[test]
    fn modified_messages_are_rejected() {
        let envelope = envelope("dc1", Some(A));
        let sealed = envelope.seal(b"hello".to_vec());
        assert_eq!(sealed.len(), 5 + OVERHEAD);
        for position in HEAD_BYTES..sealed.len() {
            let mut changed = sealed.clone();
            changed[position] ^= 1;
            assert_eq!(envelope.open(&changed), Err(RejectReason::UnknownKey), "{position}");
        }
    }

    #[test]
    fn a_refusal_is_understood_by_everybody() {
        let refusal = envelope("dc1", Some(A)).encode_refusal("because");
        let expected = OpenedPacket { payload: b"because".to_vec(), encrypted: false, refusal: true };
        assert_eq!(envelope("dc2", Some(B)).open(&refusal), Ok(expected));
    }

    #[tokio::test(start_paused = true)]
    async fn rejections_are_logged_once_per_sender_and_reason() {
        let (rejections, now) = (RejectionLog::default(), Instant::now());
        let sender = IpAddr::from([10, 0, 0, 1]);
        assert!(rejections.log(now, GossipPool::Lan, sender, RejectReason::UnknownKey));
        assert!(!rejections.log(now, GossipPool::Lan, sender, RejectReason::UnknownKey));
        assert!(rejections.log(now, GossipPool::Lan, sender, RejectReason::OtherCluster));
        assert!(rejections.log(now + RejectionLog::REMEMBERED, GossipPool::Lan, sender, RejectReason::UnknownKey));
        for n in 0..5000u32 {
            rejections.log(now, GossipPool::Lan, IpAddr::from(n.to_be_bytes()), RejectReason::UnknownKey);
        }
        assert!(rejections.seen.lock().len() <= RejectionLog::MAX_ENTRIES);
    }
}
