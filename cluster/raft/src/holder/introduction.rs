//! The request by which two servers tell each other who they are, whatever their configurations say.

use std::{
    net::{AddrParseError, SocketAddr},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{error::Elapsed, timeout};
use usher_net::transport::{
    frame::RpcFrame,
    handshake::{Handshake, RpcType},
    link::{LinkConfig, LinkError, RpcLink},
};

use super::{
    Holder,
    renaming::{LogEnd, Renaming},
};
use crate::{
    Consensus, RaftPeer, ServerIdentity,
    codec::{self, CodecError, RecordKind},
    types::{RaftNode, term_of},
    wire,
};

/// Time within which a server must respond to count as running.
const PROBE_TIME: Duration = Duration::from_secs(2);
/// Time for a response that may follow a probe.
pub(super) const INTRODUCTION_TIME: Duration = Duration::from_secs(3);
/// Silence never ends the connection of such a request before its time has passed.
const LINK_CONFIG: LinkConfig = LinkConfig {
    dial: PROBE_TIME,
    ping_after: INTRODUCTION_TIME,
    silence_max: INTRODUCTION_TIME.saturating_mul(2),
    idle: INTRODUCTION_TIME,
    answer_limit: wire::ANSWER_LIMIT,
};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Introduction {
    /// The caller; `None` if it only asks who responds.
    pub(super) server: Option<RaftNode>,
    /// Whether the caller has been refused as a copy.
    pub(super) is_refused: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IntroductionAnswer {
    pub(super) server: RaftNode,
    /// Log index of its committed configuration.
    pub(super) configuration_index: u64,
    pub(super) log_end: LogEnd,
    /// The running server that this configuration lists under the caller's Raft id, if that is not the caller.
    pub(super) rival: Option<RaftNode>,
    pub(super) renaming: Option<Renaming>,
    /// See [`Consensus::is_established`].
    #[serde(default)]
    pub(super) is_established: bool,
}

/// Why a request has no usable response.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Address(#[from] AddrParseError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Timeout(#[from] Elapsed),
}

impl Consensus {
    /// Sends an introduction to the server with a Raft id at an address. `None` if no such server responds there.
    pub(super) async fn introduce(
        &self,
        (raft_id, address): (u64, &str),
        introduction: &Introduction,
        deadline: Duration,
    ) -> Option<IntroductionAnswer> {
        let exchange = async {
            let body = codec::encode(RecordKind::Introduction, introduction)?;
            let frame = self.request_once((raft_id, address), wire::INTRODUCE, body.into(), deadline).await?;
            Ok(codec::decode(RecordKind::IntroductionAnswer, &frame.body)?)
        };
        let log = |error: &RequestError| {
            tracing::debug!(target: "agent.server.raft", "The server at {address} did not identify itself: {error}");
        };
        exchange.await.inspect_err(log).ok()
    }

    async fn request_once(
        &self,
        (raft_id, address): (u64, &str),
        kind: u8,
        body: Bytes,
        deadline: Duration,
    ) -> Result<RpcFrame, RequestError> {
        let address: SocketAddr = address.parse()?;
        let handshake = Handshake { rpc_type: RpcType::Raft, sender: self.raft_id, target: raft_id };
        let mut request = RpcLink::open(&self.transport, address, handshake, LINK_CONFIG).request(kind, body);
        Ok(timeout(deadline, request.answer()).await??)
    }

    /// Responds to the introduction of a server with the Raft id `sender`.
    pub(crate) async fn answer_introduction(&self, sender: u64, body: &[u8]) -> Result<Bytes, CodecError> {
        let Introduction { server, is_refused } = codec::decode(RecordKind::Introduction, body)?;
        let configuration_index = self.addresses.configuration_index();
        let mut rival = None;
        if let (Some(caller), Some(listed)) = (server, self.addresses.settled_entry(sender))
            && !caller.is_same_server(&listed)
            && (is_refused || self.runs_beside(sender, &listed, &caller).await)
        {
            self.refused_copies.record(&caller, &listed);
            rival = Some(listed);
        }
        let server = self.addresses.own().clone();
        let answer = IntroductionAnswer {
            server,
            configuration_index,
            log_end: self.log_end(),
            rival,
            renaming: self.addresses.renaming(),
            is_established: self.is_established(),
        };
        Ok(codec::encode(RecordKind::IntroductionAnswer, &answer)?.into())
    }

    pub(super) fn log_end(&self) -> LogEnd {
        self.log.cache().last().map_or((0, 0), |last| (term_of(&last), last.index))
    }

    /// Whether the holder that is `listed` under a Raft id runs, and is not `claimant` at another of its addresses.
    async fn runs_beside(&self, raft_id: u64, listed: &RaftNode, claimant: &RaftNode) -> bool {
        if listed.address == claimant.address {
            return false;
        }
        let answer = self.introduce((raft_id, &listed.address), &Introduction::default(), PROBE_TIME).await;
        answer.is_some_and(|it| !it.server.is_same_server(claimant) && Holder::of(&it.server) == Holder::of(listed))
    }

    /// Whether a server with the Raft id of `peer` responds at its address.
    pub fn is_reachable<'a>(&'a self, peer: &'a RaftPeer) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let answer = self.introduce((peer.raft_id, &peer.address), &Introduction::default(), PROBE_TIME).await;
            answer.is_some()
        })
    }

    /// Whether the quorum of a claimant goes before this one. Two leaders that meet would stop each other, so the one
    /// with the later configuration yields: a copy has written its new name into it.
    fn yields_to(&self, other: &IntroductionAnswer) -> bool {
        (other.configuration_index, &other.server.address)
            < (self.addresses.configuration_index(), &self.addresses.own().address)
    }

    /// Returns whether a server may not take over its Raft id. If the holder runs beside it, the copy stops with an error
    /// that says how to go on.
    pub fn refuse_if_copy<'a>(&'a self, found: &'a ServerIdentity) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let claimant = RaftNode::from(found);
            let Some(listed) = self.addresses.settled_entry(found.raft_id) else { return false };
            let copy = (found.raft_id, found.address.as_str());
            let answer = self.introduce(copy, &Introduction::default(), PROBE_TIME).await;
            let in_other_quorum = answer.as_ref().filter(|answer| answer.is_established);
            if !self.runs_beside(found.raft_id, &listed, &claimant).await {
                // Its log may have other entries with the same terms and indexes.
                return in_other_quorum.is_some();
            }
            // A slow response must not stop the wrong server. The leader asks again.
            if answer.is_none() || in_other_quorum.is_some_and(|other| self.yields_to(other)) {
                return true;
            }
            self.refused_copies.record(&claimant, &listed);
            if let Err(error) = self.request_once(copy, wire::DUPLICATE_ID, listed.to_string().into(), PROBE_TIME).await
            {
                tracing::debug!(target: "agent.server.raft", "{claimant} was not notified: {error}");
            }
            true
        })
    }
}
