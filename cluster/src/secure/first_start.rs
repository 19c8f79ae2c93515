//! The first start of a secured agent: obtains the secrets for its directory, for a new cluster or from a join string.
//!
//! ```text
//!   no string, on a server ─► authority, keys, tokens ─┐
//!   join-servers, join-clients ────────────────────────┤
//!   ticket ─► a server ────────────────────────────────┴─► DATA/secure/
//! ```

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures_util::{StreamExt as _, future::BoxFuture, stream};
use tokio::time::{Instant, timeout};
use usher_net::transport::AgentTransport;
use usher_platform::backoff::Backoff;
use usher_rpc::admission::{JoinReply, JoinRequest};

use crate::{
    auto_join::JoinTargets,
    options::{Options, RetryJoinOptions},
    secure::{JoinBundle, JoinString, JoinTicket, SecureDirectory, SecureError, host_secrets},
};

/// Pauses before the servers are asked again.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));
/// Interval at which a host says what it waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Addresses tried at a time, so that those which nobody has any more hold up no other, and the time for each.
const MAX_CONNECTIONS: usize = 16;
const CONNECT_TIME: Duration = Duration::from_secs(3);

/// The settings of an agent that is not secured yet.
pub struct FirstStart<'a> {
    pub directory: &'a SecureDirectory,
    pub node: &'a str,
    pub is_server: bool,
    pub join_string: Option<&'a str>,
    /// Agents to join. A host with a ticket asks them, too.
    pub retry_join: RetryJoinOptions,
    /// Gets a sentence about what a host with a ticket waits for.
    pub report: &'a (dyn Fn(&str) + Sync),
}

impl FirstStart<'_> {
    /// The secrets from which the directory is created. With a ticket it waits until a server has admitted or refused the host.
    /// Blocks on the disk.
    pub fn obtain_secrets(&self) -> BoxFuture<'_, Result<JoinBundle, SecureError>> {
        Box::pin(async move {
            match self.join_string.map(JoinString::parse).transpose()? {
                Some(JoinString::Bundle(bundle)) => Ok(*bundle),
                Some(JoinString::Ticket(_)) if self.is_server => Err(SecureError::ClientJoinString),
                Some(JoinString::Ticket(ticket)) => self.redeem(*ticket).await,
                None if self.is_server => JoinBundle::for_new_cluster(),
                None => Err(SecureError::NoJoinString),
            }
        })
    }

    async fn redeem(&self, ticket: JoinTicket) -> Result<JoinBundle, SecureError> {
        let token = self.directory.next_token(&ticket.ticket)?;
        let request = JoinRequest::new(self.node, ticket.ticket.clone(), token.clone());
        let JoinReply { gossip_key, join, authority, .. } = self.ask_until_decided(&ticket, &request).await?;
        self.directory.forget_gossip_keys()?;
        Ok(JoinBundle {
            join,
            encrypt: gossip_key,
            ca: if authority.is_empty() { ticket.ca } else { authority },
            agents: token.reveal().to_owned(),
            place: Some((ticket.datacenter, ticket.domain)),
            ..JoinBundle::default()
        })
    }

    async fn ask_until_decided(&self, ticket: &JoinTicket, request: &JoinRequest) -> Result<JoinReply, SecureError> {
        let transport = &ticket.transport()?;
        let targets = JoinTargets { options: self.retry_join.clone(), own: (Ipv4Addr::UNSPECIFIED, 0).into() };
        let mut pauses = PAUSES;
        let mut reported = None::<Instant>;
        loop {
            let candidates =
                targets.with_server_addresses(ticket.servers.clone(), Options::default().server_port).await;
            let servers = candidates.addresses;
            let mut reasons = candidates.problems;
            let probes = stream::iter(servers).map(|server| async move { (server, reach(transport, server).await) });
            let mut probes = probes.buffer_unordered(MAX_CONNECTIONS);
            while let Some((server, reached)) = probes.next().await {
                match reached {
                    Err(error) => reasons.push(format!("server {server}: {error}")),
                    Ok(()) => match host_secrets::ask(transport, server, request).await {
                        Err(SecureError::Unanswered(reason)) => reasons.push(reason),
                        decided => return decided,
                    },
                }
            }
            if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                reported = Some(Instant::now());
                reasons.sort_unstable();
                (self.report)(&format!(
                    "Waiting for a server to admit this host. It asks those of the ticket and of retry_join: {}",
                    reasons.join("; ")
                ));
            }
            pauses.wait().await;
        }
    }
}

/// Passes if a server of the ticket's authorities has this address.
async fn reach(transport: &AgentTransport, server: SocketAddr) -> io::Result<()> {
    timeout(CONNECT_TIME, transport.connect(server))
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
        .map(drop)
}
