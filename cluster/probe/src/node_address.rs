//! A check of the node's own address, which may also be reached as localhost.
//!
//! Clients need that address to accept connections. Once it has, a failure may concern only the check: a status page may
//! be open to localhost alone, and a certificate may have only that name.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::{Either, ready, select};
use tokio::time::timeout;
use usher_model::check::HealthStatus;
use usher_net::dial::TimeLimit;

use super::{CheckOutcome, Probe, ProbeRunner};

/// First line of the output if only localhost accepts connections.
const LOCALHOST_ONLY: &str = "The service answers on localhost, but not on the address that clients get. Make it listen on that address or on 0.0.0.0.";
/// Longest wait for a refusal before localhost is probed as well. Windows takes two seconds to report one.
const REFUSAL_WAIT: Duration = Duration::from_secs(3);

pub(super) struct NodeProbe {
    pub(super) of_node: Probe,
    pub(super) of_localhost: Probe,
    /// Without it localhost only explains a refusal.
    pub(super) fallback: Option<LocalFallback>,
}

/// The probes with which the results of this host count.
pub(super) struct LocalFallback {
    /// Opens a connection to the node's address.
    pub(super) of_port: Probe,
    /// Of 127.0.0.1, which is another name to a virtual host or a certificate.
    pub(super) of_loopback: Probe,
}

#[async_trait]
impl ProbeRunner for NodeProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        let outcome = self.decide(limit).await;
        if !outcome.was_refused || self.of_localhost.runner.run(limit).await.status == HealthStatus::Critical {
            return outcome;
        }
        // The service may have started between the two runs.
        match self.decide(limit).await {
            again if again.was_refused => {
                CheckOutcome { output: format!("{LOCALHOST_ONLY}\n{}", again.output), ..again }
            }
            again => again,
        }
    }
}

impl NodeProbe {
    async fn decide(&self, limit: TimeLimit) -> CheckOutcome {
        let mut of_node = self.of_node.runner.run(limit);
        let Some(LocalFallback { of_port, of_loopback }) = &self.fallback else { return of_node.await };
        match timeout(REFUSAL_WAIT.min(self.of_node.timeout / 2), &mut of_node).await {
            Ok(outcome) if is_final(&outcome) => return outcome,
            Ok(outcome) => of_node = Box::pin(ready(outcome)),
            Err(_is_slow) => {}
        }
        let of_localhost = Box::pin(async {
            let connection = of_port.runner.run(limit).await;
            if connection.status != HealthStatus::Passing {
                return connection;
            }
            let limit = TimeLimit::after(self.of_localhost.timeout);
            match self.of_localhost.runner.run(limit).await {
                outcome if is_final(&outcome) => outcome,
                outcome => better(outcome, of_loopback.runner.run(limit).await),
            }
        });
        match select(of_node, of_localhost).await {
            Either::Left((of_node, _)) if is_final(&of_node) => of_node,
            Either::Left((of_node, of_localhost)) => better(of_node, of_localhost.await),
            Either::Right((of_localhost, _)) if of_localhost.status == HealthStatus::Passing => of_localhost,
            Either::Right((of_localhost, of_node)) => better(of_node.await, of_localhost),
        }
    }
}

fn is_final(first: &CheckOutcome) -> bool {
    first.was_refused || first.status == HealthStatus::Passing
}

fn better(first: CheckOutcome, second: CheckOutcome) -> CheckOutcome {
    let is_no_better = second.status == HealthStatus::Critical || second.status == first.status;
    if is_final(&first) || is_no_better { first } else { second }
}

#[cfg(test)]
mod tests {
    use super::{HealthStatus::*, *};

    /// Takes some seconds. Without a status the connection is refused.
    struct FakeRunner(u64, Option<HealthStatus>);

    #[async_trait]
    impl ProbeRunner for FakeRunner {
        async fn run(&self, _limit: TimeLimit) -> CheckOutcome {
            tokio::time::sleep(Duration::from_secs(self.0)).await;
            let outcome = CheckOutcome::new(self.1.clone().unwrap_or(Critical), String::new());
            CheckOutcome { was_refused: self.1.is_none(), ..outcome }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_better_address_counts_if_clients_can_connect() {
        let timeout = Duration::from_secs(10);
        let probe = |(seconds, status)| Probe { runner: Box::new(FakeRunner(seconds, status)), timeout };
        let open = Some((0, Some(Passing)));
        for (of_node, of_localhost, of_port, expected) in [
            ((0, Some(Passing)), (9, None), open.clone(), (0, Passing)),
            ((5, Some(Passing)), (0, Some(Warning)), open.clone(), (5, Passing)),
            ((0, Some(Critical)), (0, Some(Passing)), open.clone(), (0, Passing)),
            ((0, Some(Critical)), (0, Some(Passing)), None, (0, Critical)),
            ((0, Some(Critical)), (0, Some(Warning)), open.clone(), (0, Warning)),
            ((0, Some(Warning)), (0, None), open.clone(), (0, Warning)),
            ((10, Some(Critical)), (0, Some(Passing)), open.clone(), (3, Passing)),
            ((10, Some(Critical)), (10, Some(Critical)), open.clone(), (13, Critical)),
            ((10, Some(Critical)), (0, Some(Passing)), Some((7, Some(Critical))), (10, Critical)),
            ((0, Some(Critical)), (0, Some(Passing)), Some((0, Some(Critical))), (0, Critical)),
            ((2, None), (0, Some(Passing)), open.clone(), (4, Critical)),
        ] {
            let case = format!("{of_node:?} {of_localhost:?}");
            let both = NodeProbe {
                of_node: probe(of_node),
                of_localhost: probe(of_localhost),
                fallback: of_port
                    .map(|of_port| LocalFallback { of_port: probe(of_port), of_loopback: probe((0, None)) }),
            };
            let start = tokio::time::Instant::now();
            let status = both.run(TimeLimit::after(timeout)).await.status;
            assert_eq!((start.elapsed().as_secs(), status), expected, "{case}");
        }
    }
}
