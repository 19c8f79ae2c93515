//! Auto-encrypt: a client agent without a certificate has a server sign one, and renews it before it expires.

use std::{
    io,
    net::SocketAddr,
    time::{Duration, SystemTime},
};

use usher_net::{tls::UnsignedIdentity, transport::AgentTransport};
use usher_platform::backoff::Backoff;

use crate::{
    datacenter::KnownServers,
    rpc::{self, admission::AgentIdentity},
    subscription::server_selector::ServerSelector as _,
};

/// Pause while no server is known, and the first one after a failed request.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Longest pause after a failed request, and shortest time until a certificate is renewed.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Obtains a certificate for the agent's connections and keeps renewing it. `identity` gives the agent's current token.
pub(super) async fn maintain_certificate(
    transport: AgentTransport,
    servers: KnownServers,
    identity: impl Fn() -> AgentIdentity,
) {
    let mut pauses = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
    loop {
        let Some(server) = servers.pick() else {
            tokio::time::sleep(FIRST_PAUSE).await;
            continue;
        };
        match obtain(&transport, server, identity()).await {
            Ok(expires_at) => {
                tracing::info!(target: "agent.client", "a server has signed this agent's certificate");
                pauses.reset();
                tokio::time::sleep(time_until_renewal(expires_at, SystemTime::now())).await;
            }
            Err(error) => {
                transport.warn_unreachable(server, &format!("it does not sign the certificate: {error}"));
                servers.notify_failed(server);
                pauses.wait().await;
            }
        }
    }
}

/// Requests a certificate and puts it into use. Returns its expiry.
pub(super) async fn obtain(
    transport: &AgentTransport,
    server: SocketAddr,
    identity: AgentIdentity,
) -> io::Result<Option<SystemTime>> {
    let mut unsigned = UnsignedIdentity::new().map_err(io::Error::other)?;
    let request = std::mem::take(&mut unsigned.request);
    let signed = rpc::certificate_rpc::request_certificate(transport, server, identity, request).await?;
    let identity = unsigned.into_identity(signed).map_err(io::Error::other)?;
    transport.set_signed_identity(identity).map_err(io::Error::other)
}

/// Time until renewal: half of the remaining validity, at least [`LONGEST_PAUSE`].
fn time_until_renewal(expires_at: Option<SystemTime>, now: SystemTime) -> Duration {
    let validity = expires_at.and_then(|expires_at| expires_at.duration_since(now).ok()).unwrap_or_default();
    (validity / 2).max(LONGEST_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_long_before_it_ends() {
        let now = SystemTime::now();
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        assert_eq!(time_until_renewal(Some(now + hours(72)), now), hours(36));
        assert_eq!(time_until_renewal(Some(now - hours(1)), now), LONGEST_PAUSE);
        assert_eq!(time_until_renewal(None, now), LONGEST_PAUSE);
    }
}
