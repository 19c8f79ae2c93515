//! Queries to the agent, which are held while it restarts.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{self, Notify},
    time::{self, Instant},
};

use super::{failure_log::FailureLog, transport::RelayTransport};

/// After this time the agent is down, and not restarting. Its queries then fail at once.
const MAX_RESTART_TIME: Duration = Duration::from_secs(10);
/// Interval of the attempts of all held queries together.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct AgentClient {
    address: SocketAddr,
    outage: Mutex<AgentOutage>,
    /// Held queries take turns to try again.
    turn: sync::Mutex<()>,
    /// Wakes all of them when one has succeeded.
    recovery: Notify,
    log: FailureLog,
}

impl AgentClient {
    pub(super) fn new(address: SocketAddr) -> Self {
        let log = FailureLog::new("The agent fails", address);
        Self { address, outage: Mutex::default(), turn: sync::Mutex::default(), recovery: Notify::new(), log }
    }

    /// `source` is the address from which an agent on loopback gets the query.
    pub(super) async fn ask(
        &self,
        query: &[u8],
        transport: RelayTransport,
        source: Option<IpAddr>,
        timeout: Duration,
    ) -> Option<Vec<u8>> {
        let source =
            source.filter(|source| self.address.ip().is_loopback() && source.is_ipv4() == self.address.is_ipv4());
        let response = time::timeout(timeout, self.ask_until_down(query, transport, source)).await;
        response.inspect_err(|_| self.log.report(format_args!("no response within {timeout:?}"))).ok().flatten()
    }

    async fn ask_until_down(&self, query: &[u8], transport: RelayTransport, source: Option<IpAddr>) -> Option<Vec<u8>> {
        loop {
            let recovery = self.recovery.notified();
            match transport.exchange_from(source, self.address, query).await {
                Ok(response) => {
                    *self.outage.lock() = AgentOutage::default();
                    self.recovery.notify_waiters();
                    return Some(response);
                }
                Err(error) => self.log.report(error),
            }
            if !self.outage.lock().may_be_restart(Instant::now()) {
                return None;
            }
            let own_turn = async {
                let _turn = self.turn.lock().await;
                time::sleep(RETRY_INTERVAL).await;
            };
            tokio::select! {
                () = recovery => {}
                () = own_turn => {}
            }
        }
    }
}

/// The first and the last of the failures since the agent's last response.
#[derive(Default)]
struct AgentOutage(Option<(Instant, Instant)>);

impl AgentOutage {
    /// Records a failure. During a long pause between two the agent may have run, so the second begins a new outage.
    fn may_be_restart(&mut self, now: Instant) -> bool {
        let first = self.0.filter(|(_, last)| now - *last < MAX_RESTART_TIME).map_or(now, |(first, _)| first);
        self.0 = Some((first, now));
        now - first < MAX_RESTART_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_held_only_at_the_start_of_an_outage() {
        let (mut outage, start) = (AgentOutage::default(), Instant::now());
        let held = [0, 9, 10, 19, 29, 38].map(|seconds| outage.may_be_restart(start + Duration::from_secs(seconds)));
        assert_eq!(held, [true, true, false, false, true, true]);
    }
}
