//! A leader whose only follower grants its vote, and then takes no entry.

use std::io;

use openraft::raft::VoteResponse;
use tokio::io::AsyncReadExt as _;
use usher_net::transport::{
    AcceptedConnection,
    frame::{FrameReader, RpcFrame, send_frame},
    handshake,
    link::{PING, PONG},
};
use usher_platform::net::{TcpListener, TcpStream};

use super::{
    cluster::{Host, until},
    *,
};
use crate::{inbound, wire};

async fn grant_votes(stream: TcpStream) -> io::Result<()> {
    let AcceptedConnection { mut stream, first, .. } = AgentTransport::default().accept(stream).await?;
    handshake::receive(&mut [first].as_slice().chain(&mut stream)).await?.unwrap();
    handshake::accept(&mut stream).await?;
    let (input, mut output) = tokio::io::split(stream);
    let mut frames = FrameReader::new(input, wire::MESSAGE_LIMIT, inbound::budget(), HOLD);
    while let Some(incoming) = frames.next().await? {
        let RpcFrame { kind, id, body } = incoming.frame;
        let answer = match kind {
            PING => RpcFrame::empty(PONG, 0),
            wire::VOTE | wire::PRE_VOTE => {
                let (request, _) = wire::decode_vote(&body, None).unwrap();
                let granted = VoteResponse { vote: request.vote, vote_granted: true, last_log_id: None };
                RpcFrame::new(wire::ANSWER, id, wire::encode_vote_answer(&granted).unwrap())
            }
            _ => continue,
        };
        send_frame(&mut output, &answer).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_no_quorum_has_acknowledged_knows_and_reports_that_it_lacks_one() {
    let host = Host::start(0, false).await;
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
    let Options { node_id, node_name, .. } = Host::options(1, None);
    let address = listener.local_addr().unwrap().to_string();
    let voter = ServerIdentity { raft_id: host.consensus().raft_id() ^ 1, node_id, name: node_name, address };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(grant_votes(stream));
        }
    });
    let (consensus, servers) = (host.consensus(), [host.identity(), voter]);
    consensus.vote_for_bootstrap(&servers).await.unwrap();
    consensus.bootstrap_cluster(&servers).await.unwrap();
    until("it is elected, and names no leader", || consensus.leadership().is_leader && consensus.leader().is_none())
        .await;
    until("it says so to other servers", || consensus.progress_report().lacks_quorum).await;
    host.stop().await;
}
