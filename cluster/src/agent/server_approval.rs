//! A server's approval of user events, changes of gossip keys and leaves.
//!
//! ```text
//!   client agent ─► RPC ─┐
//!   server ──────────────┴─► may the token do this? ─► signed ─► gossip ─► each agent: did a server sign it?
//! ```
//!
//! Whoever knows the gossip key can send events and key operations to all agents. So with access control a server
//! judges each by the caller's token, and agents follow those alone that a server has signed. Whether there is access
//! control is the cluster's property: an agent without it does as its servers.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep, timeout},
};
use usher_catalog::rotation::RotationTable;
use usher_gossip::{KeyringGuard, LeaveGuard, ServerKey, ServerSigner, event::ServerSignature, membership::MemberList};
use usher_platform::clock;
use usher_raft::Consensus;
use usher_rpc::message::RpcRequest;

use crate::{
    context::NodeContext,
    role::{AgentRole, ClientRole},
    server_member::ServerMember,
};

/// Time limit for a server's reply with the key of the signatures.
const KEY_DEADLINE: Duration = Duration::from_secs(2);
/// Mean interval between requests for the key, of which there may be so many in a row. Signatures that nobody has made
/// cause no more than that.
const KEY_INTERVAL: Duration = Duration::from_secs(5);
const KEY_BURST: u32 = 6;
/// Pause before the key is asked for again: the server may not have applied the end of a rotation yet.
const KEY_PAUSE: Duration = Duration::from_millis(200);
/// Time after a rotation in which the former key verifies what was in progress.
const FORMER_KEY_TIME: Duration = Duration::from_secs(10);

/// Signs what this server allows, and verifies the signatures of others.
pub(super) struct ServerApproval {
    node: Arc<NodeContext>,
    /// The servers of a client agent, which judge what it does; `None` on a server.
    servers: Option<SigningServers>,
    /// On a server, whether its Raft state has access control. Known before the catalog is ready.
    is_closed: Option<watch::Receiver<bool>>,
}

/// The servers of a client agent.
struct SigningServers {
    forwarder: Arc<ClientRole>,
    known: Mutex<KnownSignatures>,
}

#[derive(Default)]
struct KnownSignatures {
    current: ServerSignatures,
    /// The key before the current one, and the time at which this agent has learned of the change.
    former: Option<(ServerKey, Instant)>,
    /// The time at which all requests so far are paid for by [`KEY_INTERVAL`].
    paid_until: Option<Instant>,
}

impl KnownSignatures {
    fn verify(&self, has_signed: impl Fn(&ServerKey) -> bool) -> bool {
        matches!(&self.current, ServerSignatures::Key(key) if has_signed(key))
            || self.former.as_ref().is_some_and(|(key, since)| since.elapsed() < FORMER_KEY_TIME && has_signed(key))
    }

    fn may_ask(&mut self) -> bool {
        let now = Instant::now();
        let paid_until = self.paid_until.map_or(now, |until| until.max(now)) + KEY_INTERVAL;
        let may_ask = paid_until <= now + KEY_INTERVAL * KEY_BURST;
        self.paid_until = if may_ask { Some(paid_until) } else { self.paid_until };
        may_ask
    }

    fn learn(&mut self, signatures: ServerSignatures) {
        if let (ServerSignatures::Key(before), ServerSignatures::Key(now)) = (&self.current, &signatures)
            && before != now
        {
            self.former = Some((before.clone(), Instant::now()));
        }
        self.current = signatures;
    }
}

/// A client agent's knowledge of its servers' signatures.
#[derive(Default)]
enum ServerSignatures {
    /// Its servers sign with this key.
    Key(ServerKey),
    /// They sign nothing: there is no access control, or they are of a version that does not sign.
    Unused,
    #[default]
    Unknown,
}

impl ServerApproval {
    pub(super) fn new(role: &AgentRole) -> Self {
        Self {
            node: role.node().clone(),
            servers: role.client().cloned().map(|forwarder| SigningServers { forwarder, known: Mutex::default() }),
            is_closed: role.consensus().map(Consensus::watch_access_control),
        }
    }

    /// The guard of this agent's gossip keys.
    pub(super) fn keyring_guard(self: &Arc<Self>) -> KeyringGuard {
        let approval = Arc::downgrade(self);
        KeyringGuard::new(move |operation, signature| {
            let approval = approval.upgrade();
            async move {
                let Some(approval) = approval else { return false };
                let has_signed = |key: &ServerKey| {
                    key.has_signed_key_operation(&approval.node.options.node_name, &operation, signature.as_ref())
                };
                approval.is_allowed(None, has_signed).await
            }
            .boxed()
        })
    }

    /// The guard of this server's gossip keys between datacenters: the servers of any of them may have signed.
    pub(super) fn wan_keyring_guard(self: &Arc<Self>, member: String) -> KeyringGuard {
        let approval = Arc::downgrade(self);
        KeyringGuard::new(move |operation, signature| {
            let approval = approval.upgrade();
            let member = member.clone();
            async move {
                let Some(approval) = approval else { return false };
                let Some(own) = approval.key() else { return !approval.node.acl_resolver.settings().enabled };
                let has_signed =
                    |key: &ServerKey| key.has_signed_key_operation(&member, &operation, signature.as_ref());
                has_signed(&own)
                    || approval.neighbouring_keys().iter().any(has_signed)
                    || signature.is_some() && approval.node.router.server_keys().await.iter().any(has_signed)
            }
            .boxed()
        })
    }

    /// The guard that decides whether members have left. Servers alone act on that.
    pub(super) fn leave_guard(self: &Arc<Self>) -> LeaveGuard {
        if self.servers.is_some() {
            return LeaveGuard::default();
        }
        let approval = Arc::downgrade(self);
        LeaveGuard::new(move || approval.upgrade()?.key())
    }

    /// The signature with which this agent leaves; `None` if there is no access control, or nobody signs. `started` is
    /// the start time of its process in gossip.
    pub(super) async fn leave_signature(&self, node_id: &str, started: u64) -> Option<ServerSignature> {
        let Some(servers) = &self.servers else {
            return self.signer()?.sign_leave(&self.node.options.node_name, node_id, started);
        };
        if !self.has_access_control() {
            return None;
        }
        let token = self.node.acl_resolver.agent_tokens().agent_token().clone();
        let node = self.node.options.node_name.clone();
        let node_id = node_id.to_owned();
        let request = RpcRequest::ConfirmLeave { node, node_id, started, token };
        match timeout(KEY_DEADLINE, servers.forwarder.confirm_leave(request)).await {
            Ok(Ok(signature)) => signature,
            Ok(Err(error)) => {
                tracing::warn!(
                    target: "agent", %error,
                    "The servers will mark this agent as failed: it has no permission to leave"
                );
                None
            }
            Err(_) => None,
        }
    }

    /// The role of a client agent whose servers authorize what it does. `members` are gossip's own, which know a server
    /// sooner than the published ones.
    pub(super) fn judging_servers(&self, members: &MemberList) -> Option<&ClientRole> {
        let is_closed = self.has_access_control() || has_closed_server(members);
        self.servers.as_ref().filter(|_| is_closed).map(|servers| &*servers.forwarder)
    }

    /// The key that verifies this server's signatures; `None` if it signs nothing.
    pub(super) fn key(&self) -> Option<ServerKey> {
        self.signer().map(|signer| signer.key())
    }

    /// Signs what this server allows; `None` if it signs nothing.
    pub(super) fn signer(&self) -> Option<ServerSigner> {
        let signs = self.servers.is_none() && self.node.acl_resolver.settings().enabled;
        if signs { ServerSigner::from_secret(self.node.catalog.load().server_secret().reveal()) } else { None }
    }

    /// Whether this agent or one of its servers has access control.
    pub(super) fn has_access_control(&self) -> bool {
        self.node.acl_resolver.settings().enabled || has_closed_server(&self.node.members.borrow())
    }

    /// Whether a server has allowed something, which is signed if `has_signed` says so. A client agent asks a server
    /// for the key of the signatures, and again when one does not fit: the key changes with a rotation, and
    /// when another cluster's snapshot is restored. `members` are gossip's own, with those that came with an event; the
    /// published ones follow later.
    pub(super) async fn is_allowed(
        &self,
        members: Option<&MemberList>,
        has_signed: impl Fn(&ServerKey) -> bool,
    ) -> bool {
        let Some(servers) = &self.servers else {
            // A server that does not know its catalog yet has no key to verify with.
            let may_be_closed = || {
                self.is_closed.as_ref().is_some_and(|is_closed| *is_closed.borrow())
                    || self.has_access_control()
                    || members.is_some_and(has_closed_server)
            };
            let is_known = self.node.catalog.is_ready() || !may_be_closed();
            return is_known
                && self.key().is_none_or(|key| has_signed(&key) || self.neighbouring_keys().iter().any(&has_signed));
        };
        if !self.has_access_control() && !members.is_some_and(has_closed_server) {
            return true;
        }
        let mut known = servers.known.lock().await;
        for pause in [Duration::ZERO, KEY_PAUSE] {
            // Servers that sign nothing may do so soon: after an update, or when access control has begun.
            if known.verify(&has_signed) || !known.may_ask() {
                break;
            }
            sleep(pause).await;
            match timeout(KEY_DEADLINE, servers.forwarder.server_key()).await {
                Ok(Ok(Some(key))) => known.learn(ServerSignatures::Key(key)),
                Ok(Ok(None)) => {
                    known.learn(ServerSignatures::Unused);
                    break;
                }
                Ok(Err(_)) | Err(_) => {
                    known.learn(ServerSignatures::Unknown);
                    break;
                }
            }
        }
        known.verify(&has_signed) || matches!(known.current, ServerSignatures::Unused)
    }

    /// On a server, the keys of those that have applied the end of a rotation sooner or later than this one.
    fn neighbouring_keys(&self) -> Vec<ServerKey> {
        let state = self.node.catalog.load();
        let RotationTable { current, last, .. } = &**state.rotations();
        let is_recent = |ended| Duration::from_millis(clock::unix_millis().abs_diff(ended)) < FORMER_KEY_TIME;
        let former = last.iter().filter(|last| is_recent(last.ended)).map(|last| &last.former_server_secret);
        let next = current.iter().filter(|it| it.secrets.is_some()).map(|rotation| &rotation.server_secret);
        former.chain(next).filter_map(|secret| ServerSigner::from_secret(secret.reveal())).map(|it| it.key()).collect()
    }
}

fn has_closed_server(members: &MemberList) -> bool {
    members.servers().iter().filter_map(ServerMember::of).any(|server| server.has_acl)
}
