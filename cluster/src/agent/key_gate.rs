//! Decides whether a server's port admits only agents that have the gossip key.
//!
//! It does once gossip admits only those, and every live member can prove the key. So the port closes by itself after the
//! last agent of 0.7.0 is upgraded, and opens for one that is downgraded.

use std::sync::Arc;

use parking_lot::Mutex;
use usher_gossip::{
    Keyring,
    membership::{MemberList, MemberStatus},
};
use usher_model::TagKey;
use usher_net::transport::key_proof::PoolKeys;

use super::GossipPools;

/// A key ring as the server port uses it.
#[derive(Debug)]
pub(super) struct PortKeyring(pub(super) Arc<Keyring>);

impl PoolKeys for PortKeyring {
    fn seal(&self, context: &[u8], text: Vec<u8>) -> Option<Vec<u8>> {
        self.0.seal(context, text)
    }

    fn open(&self, context: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        self.0.open(context, sealed)
    }
}

/// Keeps the verdict on the last list of members, because all of them may connect at once.
#[derive(Default)]
pub(super) struct KeyGate(Mutex<Option<(Arc<MemberList>, bool)>>);

impl KeyGate {
    pub(super) fn is_closed(&self, pools: &GossipPools) -> bool {
        pools.lan.keyring().is_encrypting()
            && pools.node.options.lan.gossip.encryption_policy.verify_incoming
            && self.can_all_prove(pools.lan.members())
            && pools.wan.as_ref().is_none_or(|wan| can_all_prove(&wan.members()))
    }

    fn can_all_prove(&self, members: Arc<MemberList>) -> bool {
        let mut last = self.0.lock();
        last.take_if(|(known, _)| !Arc::ptr_eq(known, &members));
        last.get_or_insert_with(|| (members.clone(), can_all_prove(&members))).1
    }
}

fn can_all_prove(members: &MemberList) -> bool {
    members.iter().all(|member| member.status != MemberStatus::Alive || member.tags.contains_key(TagKey::KeyProof))
}

#[cfg(test)]
mod tests {
    use std::{io, net::SocketAddr, time::Duration};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use usher_gossip::generate_key;
    use usher_net::transport::{
        AcceptedConnection, AgentTransport,
        handshake::{self, Handshake, RpcType},
        key_proof::ProofKeys,
    };
    use usher_platform::net::{TcpListener, TcpStream};

    use super::*;

    fn transport([lan, wan]: [Option<&str>; 2], advertised: SocketAddr) -> AgentTransport {
        let [lan, wan] = [lan, wan].map(|key| Arc::new(PortKeyring(Arc::new(Keyring::load(key, None).unwrap()))));
        AgentTransport::new(Default::default(), "dc1").with_keys(ProofKeys { lan, wan, advertised: [advertised; 2] })
    }

    async fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    async fn admit(listener: &TcpListener, server: &AgentTransport) {
        let (stream, _) = listener.accept().await.unwrap();
        let AcceptedConnection { mut stream, first, .. } = server.accept(stream).await.unwrap();
        let given = handshake::receive(&mut [first].as_slice().chain(&mut stream)).await.unwrap().unwrap();
        if handshake::demand_key(server, &mut stream, listener.local_addr().unwrap(), given).await.unwrap().is_ok() {
            handshake::accept(&mut stream).await.unwrap();
        }
    }

    async fn dial(caller: &AgentTransport, address: SocketAddr) -> io::Result<()> {
        handshake::dial(caller, address, Handshake::CALLS, Duration::from_secs(60)).await.map(drop)
    }

    #[tokio::test]
    async fn the_key_of_either_pool_admits() {
        let keys = [(); 3].map(|()| generate_key());
        let [lan, wan, other] = keys.each_ref().map(|key| Some(key.as_str()));
        let (listener, address) = listen().await;
        let server = transport([lan, wan], address);
        for (keys, datacenter, is_admitted) in [
            ([lan, None], "dc1", true),
            ([other, wan], "dc2", true),
            ([other, wan], "dc1", false),
            ([None, None], "dc1", false),
        ] {
            let caller = transport(keys, address).to_datacenter(datacenter);
            let ((), dialled) = tokio::join!(admit(&listener, &server), dial(&caller, address));
            let expected = if is_admitted { Ok(()) } else { Err(true) };
            assert_eq!(dialled.map_err(|error| handshake::is_key_refused(&error)), expected, "{keys:?} {datacenter}");
        }
    }

    #[tokio::test]
    async fn a_proof_that_is_passed_on_fits_only_its_address_and_its_handshake() {
        let key = generate_key();
        let ((listener, address), (between, dialled)) = (listen().await, listen().await);
        let raft = Handshake { rpc_type: RpcType::Raft, ..Handshake::CALLS };
        for (advertised, sent, refusal) in [
            (dialled, Handshake::CALLS, ""),
            (address, Handshake::CALLS, "not its advertised address"),
            (dialled, raft, "gossip key"),
        ] {
            let agent = transport([Some(&key), None], advertised);
            let pass_on = async {
                let (mut caller, _) = between.accept().await.unwrap();
                let mut server = TcpStream::connect(address).await.unwrap();
                handshake::receive(&mut caller).await.unwrap().unwrap();
                server.write_all(&sent.to_bytes()).await.unwrap();
                let _closed = tokio::io::copy_bidirectional(&mut caller, &mut server).await;
            };
            let ((), (), result) = tokio::join!(admit(&listener, &agent), pass_on, dial(&agent, dialled));
            let error = result.err().map_or_default(|error| error.to_string());
            assert!(error.contains(refusal) && error.is_empty() == refusal.is_empty(), "{error}");
        }
    }
}
