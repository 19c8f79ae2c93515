//! A client agent has a server sign its certificate (auto-encrypt), and renews it: before it expires, when a server refuses
//! it, and with its token when a rotation asks for that.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    sync::broadcast::{self, error::RecvError},
    time::{sleep, timeout},
};
use usher_gossip::event::{RENEWAL_EVENT, UserEvent};
use usher_net::tls::renewal;
use usher_platform::{backoff::Backoff, clock};
use usher_rpc::{certificate_rpc, subscription::server_selector::ServerSelector as _};

use crate::secure::{SecureError, host_secrets::HostSecrets};

/// Pause while no server is known, and the first one after a failed request.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Longest pause after a failed request, and shortest time until a certificate is renewed for its age.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Interval at which the wall clock is read. Timers stand still while a machine is suspended.
const CLOCK_INTERVAL: Duration = Duration::from_secs(10);
/// Hosts do not renew their secrets all at once, but within this time for each agent that there is.
const SPREAD_PER_AGENT: Duration = Duration::from_millis(10);
/// Pauses after a failed renewal.
const RENEWAL_PAUSES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
/// Failed renewals in a row that are reported as a problem.
const REPORTED_FAILURES: u64 = 6;

/// Obtains a certificate for the agent's connections, and keeps renewing it.
pub(super) async fn maintain(secrets: Arc<HostSecrets>) {
    let node = secrets.node();
    let mut pauses = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
    loop {
        let Some(server) = node.servers.pick() else {
            sleep(FIRST_PAUSE).await;
            continue;
        };
        if let Err(reason) = obtain(&secrets, server).await {
            node.transport.warn_unreachable(server, &format!("it does not sign the certificate: {reason}"));
            *node.secrets_problem.lock() = format!("it gets no certificate: {reason}");
            node.servers.notify_failed(server);
            pauses.wait().await;
            continue;
        }
        node.secrets_problem.lock().clear();
        let signed = clock::now();
        if node.transport.current().dates().iter().any(|it| renewal::is_due(it.validity, signed)) {
            secrets.authority_due.notify_one();
        }
        let ends = node.transport.signed_until();
        let validity = ends.and_then(|ends| ends.duration_since(signed).ok()).unwrap_or_default();
        let renewal = signed + (validity / 2).max(LONGEST_PAUSE);
        // Servers that sign certificates and then refuse them are not asked without a pause.
        pauses.wait().await;
        while (signed..renewal).contains(&(clock::now() + CLOCK_INTERVAL))
            && timeout(CLOCK_INTERVAL, node.transport.certificate_refused()).await.is_err()
        {
            pauses.reset();
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum CertificateError {
    #[error(transparent)]
    Request(#[from] std::io::Error),
    #[error(transparent)]
    Unusable(#[from] usher_net::tls::TlsError),
    /// The server's reason for refusing a new token.
    #[error("{0}")]
    Refused(String),
}

/// Requests a certificate and puts it into use. If its token is refused, the agent tries to get another one.
async fn obtain(secrets: &HostSecrets, server: SocketAddr) -> Result<(), CertificateError> {
    let node = secrets.node();
    let identity = node.identity();
    match certificate_rpc::obtain_certificate(&node.transport, server, identity.clone()).await {
        // A renewal in between has brought a newer one.
        Ok(_) if node.identity() != identity => Ok(()),
        Ok(signed) => {
            tracing::info!(target: "agent.client", "a server has signed this agent's certificate");
            Ok(node.transport.set_signed_identity(signed)?)
        }
        Err(error) if secrets.is_renewable() => match secrets.refresh(server).await {
            Ok(_) if node.identity() != identity => Ok(()),
            Err(SecureError::Refused(reason)) => Err(CertificateError::Refused(reason)),
            _ => Err(error.into()),
        },
        Err(error) => Err(error.into()),
    }
}

/// Has a server check this agent's secrets when the leader says so, when its CA certificate is due, and after a renewal
/// that was interrupted.
pub(super) async fn renew_when_told(secrets: Arc<HostSecrets>, mut events: broadcast::Receiver<Arc<UserEvent>>) {
    let mut is_due = secrets.is_unfinished().await;
    loop {
        if is_due {
            renew(&secrets).await;
        }
        is_due = tokio::select! {
            () = secrets.authority_due.notified() => true,
            event = events.recv() => match event {
                Ok(event) => event.event.name == RENEWAL_EVENT,
                Err(RecvError::Lagged(_)) => false,
                Err(RecvError::Closed) => return,
            },
        };
    }
}

/// Tries until a server has confirmed or replaced the secrets: the leader repeats its event only during the rotation.
async fn renew(secrets: &HostSecrets) {
    let node = secrets.node();
    sleep(SPREAD_PER_AGENT.mul_f64(node.servers.agent_count() as f64 * rand::random::<f64>())).await;
    let mut pauses = RENEWAL_PAUSES;
    let mut error = "no server is known".to_owned();
    let mut reported = String::new();
    for attempt in 1.. {
        if let Some(server) = node.servers.pick() {
            match secrets.refresh(server).await {
                Ok(_) => break,
                Err(failure) => error = failure.to_string(),
            }
            node.servers.notify_failed(server);
        }
        if attempt == REPORTED_FAILURES {
            tracing::error!(target: "agent.client", error, "The secrets of this agent cannot be renewed");
        }
        if attempt >= REPORTED_FAILURES {
            reported = format!("it cannot renew its secrets: {error}");
            node.secrets_problem.lock().clone_from(&reported);
        }
        pauses.wait().await;
    }
    // A problem of the certificate stays.
    let mut problem = node.secrets_problem.lock();
    if *problem == reported {
        problem.clear();
    }
}
