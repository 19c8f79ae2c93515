//! Sends one query over the network and receives its response.

use std::{io, net::SocketAddr, time::Duration};

use hickory_proto::{
    op::{Edns, Message, MessageType, Query},
    rr::Name,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{timeout, timeout_at},
};
use usher_net::{
    dial::{DialError, TimeLimit},
    error_text,
};
use usher_platform::net::receive_datagram;

use super::DnsProbe;
use crate::udp::connected;

/// Pause before an unanswered query is sent again: a datagram may be lost.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// Size of a UDP response that no network has to fragment (RFC 9715 section 3.1).
const MAX_UDP_PAYLOAD: u16 = 1232;

/// A query without a valid response.
#[derive(Debug, thiserror::Error)]
pub(super) enum DnsProbeError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("{} {address}: {}", .network, error_text::io_error(source))]
    Network { network: &'static str, address: SocketAddr, source: io::Error },
    #[error("{network}: {}", error_text::io_error(source))]
    Stream { network: &'static str, source: io::Error },
    #[error("i/o timeout")]
    Timeout,
    #[error("the response cannot be parsed: {0}")]
    Malformed(String),
}

impl DnsProbe {
    /// Queries the server's addresses in turn, until one responds or the deadline has passed.
    pub(super) async fn query(&self, limit: TimeLimit) -> Result<Message, DnsProbeError> {
        let mut query = Message::query();
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(self.name.clone(), self.record_type));
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP_PAYLOAD);
        query.set_edns(edns);
        let packet = query.to_vec().map_err(|error| DnsProbeError::Malformed(error.to_string()))?;
        let mut failure = DnsProbeError::Timeout;
        for address in self.server.addresses("udp", limit).await? {
            match timeout_at(limit.deadline, over_udp(address, &query, &packet)).await {
                Ok(Ok(response)) if response.metadata.truncation => return self.over_tcp(&query, &packet, limit).await,
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(source)) => failure = DnsProbeError::Network { network: "udp", address, source },
                Err(_) => return Err(DnsProbeError::Timeout),
            }
        }
        Err(failure)
    }

    async fn over_tcp(&self, query: &Message, packet: &[u8], limit: TimeLimit) -> Result<Message, DnsProbeError> {
        let mut stream = self.server.connect(limit).await?;
        let exchanged = timeout_at(limit.deadline, async {
            let length = u16::try_from(packet.len()).map_err(io::Error::other)?;
            stream.write_all(&[&length.to_be_bytes(), packet].concat()).await?;
            let length = stream.read_u16().await?;
            let mut response = vec![0; usize::from(length)];
            stream.read_exact(&mut response).await?;
            Ok(response)
        });
        let response = exchanged
            .await
            .map_err(|_| DnsProbeError::Timeout)?
            .map_err(|source| DnsProbeError::Stream { network: "tcp", source })?;
        let message = Message::from_vec(&response).map_err(|error| DnsProbeError::Malformed(error.to_string()))?;
        if !is_response_to(&message, query) {
            return Err(DnsProbeError::Malformed("it does not match the query".to_owned()));
        }
        Ok(message)
    }
}

/// Sends the query every [`RESEND_INTERVAL`] until its response arrives. Ignores all other datagrams.
async fn over_udp(address: SocketAddr, query: &Message, packet: &[u8]) -> io::Result<Message> {
    let socket = connected(address).await?;
    let mut buffer = vec![0; usize::from(MAX_UDP_PAYLOAD).max(4096)];
    loop {
        socket.send(packet).await?;
        let received = timeout(RESEND_INTERVAL, async {
            loop {
                let length = receive_datagram(&socket, &mut buffer).await?;
                let response = Message::from_vec(buffer.get(..length).unwrap_or_default());
                if let Ok(response) = response
                    && is_response_to(&response, query)
                {
                    return Ok(response);
                }
            }
        });
        if let Ok(response) = received.await {
            return response;
        }
    }
}

/// Whether a message is the response to this query (RFC 5452 section 9.1).
fn is_response_to(message: &Message, query: &Message) -> bool {
    let question_of = |message: &Message| -> Option<(Name, _)> {
        message.queries.first().map(|question| (question.name().to_lowercase(), question.query_type()))
    };
    message.metadata.message_type == MessageType::Response
        && message.metadata.id == query.metadata.id
        // A server that cannot parse a query may respond without its question.
        && (message.queries.is_empty() || question_of(message) == question_of(query))
}
