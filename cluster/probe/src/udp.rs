//! `udp`: sends an empty datagram. A reply passes, and so does silence until the timeout, since most servers ignore
//! invalid requests. Only an ICMP error (port or host unreachable) is critical.
//!
//! So the check shows that a socket is open, not that a program reads from it. On a network that drops ICMP it does not
//! even show that. It waits for the timeout, but at most for [`SILENCE`]: errors arrive earlier.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use async_trait::async_trait;
use tokio::{
    net::UdpSocket,
    time::{Instant, timeout},
};
use usher_model::check::CheckSpec;
use usher_net::{
    dial::{HostPort, TimeLimit},
    error_text,
};
use usher_platform::net::receive_datagram;

use super::{CheckOutcome, ProbeError, ProbeRunner, critical, error_outcome, passing};

/// Longer than a host needs to find that a neighbour is missing (three ARP or NDP requests, a second each).
const SILENCE: Duration = Duration::from_secs(4);

/// A UDP check.
pub(super) struct UdpProbe {
    target: HostPort,
    address: Box<str>,
}

impl UdpProbe {
    pub(super) fn parse(spec: &CheckSpec) -> Result<Self, ProbeError> {
        let target = HostPort::parse(&spec.udp).map_err(|error| ProbeError::field("UDP", &spec.udp, error))?;
        Ok(Self { target, address: spec.udp.as_str().into() })
    }
}

#[async_trait]
impl ProbeRunner for UdpProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        let addresses = match self.target.addresses("udp", limit).await {
            Ok(addresses) => addresses,
            Err(error) => return error_outcome(error.to_string(), &error),
        };
        let mut failure = None;
        for address in addresses {
            let exchange = async {
                let socket = connected(address).await?;
                socket.send(&[]).await?;
                receive_datagram(&socket, &mut [0]).await
            };
            // Without the local port, which differs every time: a changed output would count as a change of the check.
            let left = limit.deadline.saturating_duration_since(Instant::now());
            match timeout(left.min(SILENCE), exchange).await {
                Ok(Ok(_)) | Err(_) => return passing(format!("UDP connect {}: Success", self.address)),
                Ok(Err(error)) => {
                    let reason = format!("read udp {address}: {}", error_text::io_error(&error));
                    failure.get_or_insert(error_outcome(reason, &error));
                }
            }
        }
        // `addresses` returns at least one.
        failure.unwrap_or_else(|| critical(format!("{} has no address", self.target)))
    }
}

/// A socket that receives only from `peer`, including ICMP errors.
async fn connected(peer: SocketAddr) -> std::io::Result<UdpSocket> {
    let any = if peer.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(peer).await?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{SHORT, failure, refusing, run};

    fn spec(udp: impl Into<String>) -> CheckSpec {
        CheckSpec { udp: udp.into(), ..CheckSpec::default() }
    }

    #[tokio::test]
    async fn an_answer_and_silence_pass() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.expect("a port is free");
        let address = silent.local_addr().expect("bound");
        let success = passing(format!("UDP connect {address}: Success"));
        assert_eq!(run(CheckSpec { timeout: Some(SHORT), ..spec(address.to_string()) }).await, success);
        silent.recv_from(&mut [0]).await.expect("the first run's datagram");
        let answer = async {
            let (length, peer) = silent.recv_from(&mut [0]).await.expect("the second run's datagram");
            silent.send_to(b"pong", peer).await.expect("sent");
            length
        };
        assert_eq!(tokio::join!(run(spec(address.to_string())), answer), (success, 0));
    }

    #[tokio::test]
    async fn a_refusal_is_critical() {
        let refusing = refusing().await;
        let address = refusing.local_addr().expect("bound");
        let outcome = run(spec(address.to_string())).await;
        assert_eq!(outcome, failure(format!("read udp {address}: connection refused")));
    }
}
