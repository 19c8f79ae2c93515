//! Sends one query over the network and receives its response.

use std::{io, net::SocketAddr, time::Duration};

use hickory_proto::op::{Edns, Message, Query};
use tokio::time::timeout_at;
use usher_net::{
    dial::{DialError, TimeLimit},
    dns::{DnsQuerier, ExchangeError, QueryTransport, ResendPauses},
    error_text,
};

use super::DnsProbe;

/// A datagram may be lost.
const RESEND: ResendPauses = ResendPauses::every(Duration::from_secs(1));
/// Size of a UDP response that no network has to fragment (RFC 9715 section 3.1).
const MAX_UDP_PAYLOAD: u16 = 1232;

/// A query without a valid response.
#[derive(Debug, thiserror::Error)]
pub(super) enum DnsProbeError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("{} {address}: {}", .network, error_text::io_error(source))]
    Network { network: &'static str, address: SocketAddr, source: io::Error },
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
            // The check's deadline is for both transports together.
            let exchange = DnsQuerier::new(address).resending(RESEND).ask(QueryTransport::Udp, &packet, Duration::MAX);
            failure = match timeout_at(limit.deadline, exchange).await {
                Ok(Ok(reply)) => {
                    return Message::from_vec(&reply).map_err(|error| DnsProbeError::Malformed(error.to_string()));
                }
                Ok(Err(ExchangeError::Io(source))) => DnsProbeError::Network { network: "udp", address, source },
                Ok(Err(ExchangeError::Truncated { source, .. })) => {
                    DnsProbeError::Network { network: "tcp", address, source }
                }
                Ok(Err(ExchangeError::Timeout(_))) | Err(_) => return Err(DnsProbeError::Timeout),
            };
        }
        Err(failure)
    }
}
