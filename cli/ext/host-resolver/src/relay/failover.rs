//! Asks name servers in their order, as the C library does: the first one may know names that the others deny.
//!
//! No failure is remembered. A server that is silent for one name may be the only one that has the next.

use std::{net::SocketAddr, time::Duration};

use hickory_proto::op::ResponseCode;
use tokio::{sync::Semaphore, time};

use super::{STATUS_BYTE, transport::RelayTransport};

/// Queries in progress. Further ones fail at once.
const MAX_QUERIES: usize = 4096;
/// The part of a client's timeout after which the next server is asked, so that its response is still in time.
const TIMEOUT_SHARE: f64 = 0.9;

pub(super) struct ServerGroup {
    queries: Semaphore,
}

impl ServerGroup {
    pub(super) fn new() -> Self {
        Self { queries: Semaphore::new(MAX_QUERIES) }
    }

    /// The first response that is not a server's failure, or else the last one that is.
    pub(super) async fn ask(
        &self,
        servers: &[SocketAddr],
        timeout: Duration,
        query: &[u8],
        transport: RelayTransport,
    ) -> Option<Vec<u8>> {
        let _permit = self.queries.try_acquire().ok()?;
        let mut failure = None;
        for server in servers {
            let wait = if servers.last() == Some(server) { timeout } else { timeout.mul_f64(TIMEOUT_SHARE) };
            match time::timeout(wait, transport.exchange(*server, query)).await {
                Ok(Ok(response)) if is_server_failure(&response) => failure = Some(response),
                Ok(Ok(response)) => return Some(response),
                Ok(Err(_)) | Err(_) => {}
            }
        }
        failure
    }
}

fn is_server_failure(response: &[u8]) -> bool {
    let code = response.get(STATUS_BYTE).map(|flags| ResponseCode::from_low(*flags));
    matches!(code, None | Some(ResponseCode::ServFail | ResponseCode::NotImp | ResponseCode::Refused))
}
