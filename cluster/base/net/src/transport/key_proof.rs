//! The proof that a caller of the server port has the gossip key. Pure.
//!
//! The caller encrypts the address that it has dialled, and authenticates the server's random challenge and its own
//! handshake with it. So a proof fits no other connection, no other type of connection, and no server at another address
//! to which a stranger passes it on. The connection itself is neither encrypted nor protected against changes.

use std::{fmt::Debug, net::SocketAddr, sync::Arc};

/// Begins the authenticated data of a proof, and of no gossip message.
const PURPOSE: &[u8] = b"usher: proof for the server port";

/// Random bytes of a server.
pub(super) type KeyChallenge = [u8; 32];

/// The keys of a gossip pool.
pub trait PoolKeys: Debug + Send + Sync {
    /// Encrypts `text` with the primary key, and authenticates `context`. `None` without keys.
    fn seal(&self, context: &[u8], text: Vec<u8>) -> Option<Vec<u8>>;

    /// Decrypts with any key.
    fn open(&self, context: &[u8], sealed: &[u8]) -> Option<Vec<u8>>;
}

/// An agent's keys for giving and verifying proofs.
#[derive(Debug)]
pub struct ProofKeys {
    pub lan: Arc<dyn PoolKeys>,
    pub wan: Arc<dyn PoolKeys>,
    /// The addresses of its own server port, in its datacenter and for others.
    pub advertised: [SocketAddr; 2],
}

/// The reason why a proof is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofRefusal {
    #[error("the server admits only agents that have its gossip key: check encrypt")]
    UnknownKey,
    #[error("the server is called as {0}, which is not its advertised address")]
    OtherAddress(String),
}

impl ProofKeys {
    /// The proof for a server of this datacenter, or of a remote one. `None` without a key.
    pub(super) fn prove(&self, is_remote: bool, context: &[u8], server: SocketAddr) -> Option<Vec<u8>> {
        let keys = if is_remote { &self.wan } else { &self.lan };
        keys.seal(context, address_text(server).into_bytes())
    }

    /// Verifies the proof on a connection that was accepted at `local`.
    pub(super) fn verify(&self, context: &[u8], proof: &[u8], local: SocketAddr) -> Result<(), ProofRefusal> {
        let opened = self.lan.open(context, proof).or_else(|| self.wan.open(context, proof));
        let dialled = String::from_utf8_lossy_owned(opened.ok_or(ProofRefusal::UnknownKey)?);
        let is_own = self.advertised.into_iter().chain([local]).any(|own| address_text(own) == dialled);
        is_own.ok_or(ProofRefusal::OtherAddress(dialled))
    }
}

/// The data that a proof authenticates.
pub(super) fn context(challenge: &KeyChallenge, handshake: &[u8]) -> Vec<u8> {
    [PURPOSE, challenge, handshake].concat()
}

/// An address without the parts in which its two ends may differ.
fn address_text(address: SocketAddr) -> String {
    SocketAddr::new(address.ip().to_canonical(), address.port()).to_string()
}
