//! Signatures of servers: in a cluster with access control they sign what agents do on request of others, and agents
//! follow nothing else. Gossip itself proves only that its sender knows the gossip key.
//!
//! All servers have the same key, made from the secret that they share. Client agents ask them for its public part.

use std::{fmt, sync::Arc};

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use futures_util::future::BoxFuture;
use sha2::{Digest as _, Sha256};

use super::{event_buffer::WireEvent, exchange::ExchangeRequest, keyring::KeyringOperation, leave_guard::LeaveGuard};
use crate::event::{ServerSignature, SignedEvent, UserEvent};

/// Separates this use of the servers' secret from all others.
const KEY_CONTEXT: &[u8] = b"usher signatures of servers";

/// Signs with the servers' key.
pub struct ServerSigner(Ed25519KeyPair);

/// Public part of the servers' key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerKey(Vec<u8>);

impl ServerSigner {
    /// The signer of servers that share `secret`; `None` without one.
    pub fn from_secret(secret: &str) -> Option<Self> {
        let seed = Sha256::new().chain_update(KEY_CONTEXT).chain_update(secret).finalize();
        let key = Ed25519KeyPair::from_seed_unchecked(&seed).ok();
        key.filter(|_| !secret.is_empty()).map(Self)
    }

    /// The public part of the key.
    pub fn key(&self) -> ServerKey {
        ServerKey(self.0.public_key().as_ref().to_vec())
    }

    pub(super) fn sign_event(&self, event: &Arc<UserEvent>) -> Option<ServerSignature> {
        self.sign(&event_bytes(event))
    }

    /// Signs a key operation for one member, so that this one cannot pass it on to others.
    pub(super) fn sign_key_operation(&self, member: &str, operation: &KeyringOperation) -> Option<ServerSignature> {
        self.sign(&key_operation_bytes(member, operation))
    }

    /// Confirms that a member leaves. `started` is the start time of its process: the next one has not left.
    pub fn sign_leave(&self, name: &str, node_id: &str, started: u64) -> Option<ServerSignature> {
        self.sign(&leave_bytes(name, node_id, started))
    }

    fn sign(&self, bytes: &[u8]) -> Option<ServerSignature> {
        self.0.sign(bytes).as_ref().try_into().ok()
    }
}

impl ServerKey {
    /// The key from its bytes. Any are taken: no signature fits to those that are no key.
    pub fn from_bytes(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// Its bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether a server has signed the event.
    pub fn has_signed_event(&self, signed: &SignedEvent) -> bool {
        self.has_signed(&event_bytes(&signed.event), signed.signature.as_ref())
    }

    /// Whether a server has signed the key operation for this member.
    pub fn has_signed_key_operation(
        &self,
        member: &str,
        operation: &KeyringOperation,
        signature: Option<&ServerSignature>,
    ) -> bool {
        self.has_signed(&key_operation_bytes(member, operation), signature)
    }

    fn has_signed(&self, bytes: &[u8], signature: Option<&ServerSignature>) -> bool {
        let key = UnparsedPublicKey::new(&ED25519, &self.0);
        signature.is_some_and(|signature| key.verify(bytes, signature).is_ok())
    }
}

impl LeaveGuard {
    /// A guard that verifies with the key from `key`. As long as that is `None`, no signature is needed.
    pub fn new(key: impl Fn() -> Option<ServerKey> + Send + Sync + 'static) -> Self {
        Self::with_check(move |record, signature| {
            let signed = leave_bytes(record.name(), &record.node_id, record.started);
            Some(key()?.has_signed(&signed, signature))
        })
    }
}

/// Decides whether another member may change this one's gossip keys. By default all may that know one.
#[derive(Clone, Default)]
pub struct KeyringGuard(Option<Arc<KeyringCheck>>);

type KeyringCheck = dyn Fn(KeyringOperation, Option<ServerSignature>) -> BoxFuture<'static, bool> + Send + Sync;

impl KeyringGuard {
    /// A guard that calls `check` with each operation and its signature.
    pub fn new(
        check: impl Fn(KeyringOperation, Option<ServerSignature>) -> BoxFuture<'static, bool> + Send + Sync + 'static,
    ) -> Self {
        Self(Some(Arc::new(check)))
    }

    pub(super) async fn allows(&self, operation: &KeyringOperation, signature: Option<ServerSignature>) -> bool {
        match &self.0 {
            Some(check) => check(operation.clone(), signature).await,
            None => true,
        }
    }
}

impl fmt::Debug for KeyringGuard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("KeyringGuard").field(&self.0.is_some()).finish()
    }
}

/// The event with its id and time, without its age, which changes on the way.
fn event_bytes(event: &Arc<UserEvent>) -> Vec<u8> {
    WireEvent { event: event.clone(), age_ms: 0, signature: None }.encode()
}

fn key_operation_bytes(member: &str, operation: &KeyringOperation) -> Vec<u8> {
    let request = ExchangeRequest::Keyring { operation: operation.clone(), signature: None }.encode();
    [&request[..], member.as_bytes()].concat()
}

fn leave_bytes(name: &str, node_id: &str, started: u64) -> Vec<u8> {
    [b"leave", name.as_bytes(), &[0], node_id.as_bytes(), &[0], &started.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::event::NewEvent;

    #[test]
    fn only_what_the_servers_signed_is_theirs() {
        let event = |time| {
            let event = NewEvent { name: "deploy".into(), payload: vec![1], ..NewEvent::default() };
            Arc::new(UserEvent { id: Uuid::from_u128(7), time, event })
        };
        let signer = ServerSigner::from_secret("shared").unwrap();
        let signature = signer.sign_event(&event(1));
        let key = ServerKey::from_bytes(ServerSigner::from_secret("shared").unwrap().key().as_bytes().to_vec());
        assert!(key.has_signed_event(&SignedEvent { event: event(1), signature }));
        assert!(!key.has_signed_event(&SignedEvent { event: event(2), signature }), "another event");
        assert!(!key.has_signed_event(&SignedEvent { event: event(1), signature: None }));
        let other = ServerSigner::from_secret("other").unwrap().key();
        assert!(!other.has_signed_event(&SignedEvent { event: event(1), signature }));
        assert!(!ServerKey::from_bytes(Vec::new()).has_signed_event(&SignedEvent { event: event(1), signature }));
        assert!(ServerSigner::from_secret("").is_none());

        let (install, remove) = (KeyringOperation::Install("a".into()), KeyringOperation::Remove("a".into()));
        let signature = signer.sign_key_operation("n1", &install);
        assert!(key.has_signed_key_operation("n1", &install, signature.as_ref()));
        for (member, operation, signature) in
            [("n2", &install, signature), ("n1", &remove, signature), ("n1", &install, None)]
        {
            assert!(!key.has_signed_key_operation(member, operation, signature.as_ref()), "{member} {operation:?}");
        }
    }
}
