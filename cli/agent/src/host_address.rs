//! Follows the address of this host: the agent waits for one before it starts, and restarts when it has another.

use std::{
    io::ErrorKind,
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use tokio::time::{Instant, sleep};
use tracing::{error, info};
use usher_config::{AgentFlags, Config};
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    net::interfaces,
    ticks::sleep_to_tick,
};

use super::{AgentError, print_error, signals};

/// Interval at which an agent without an address looks for one.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which it verifies an address that it has. Each wake-up adds to the CPU time of an idle agent.
const VERIFY_INTERVAL: Duration = Duration::from_secs(4);
/// Interval at which a waiting agent says so.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// Waits until the host has an address with which to join, and returns the configuration with it. `None` after a signal.
pub(crate) fn wait_for_address(flags: &AgentFlags, mut config: Config) -> Result<Option<Config>, AgentError> {
    if !config.awaits_address {
        return Ok(Some(config));
    }
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut signals = signals::listen()?;
        let mut seen = Vec::new();
        let mut next_reminder = Instant::now();
        while config.awaits_address {
            if Instant::now() >= next_reminder {
                next_reminder += REMINDER_INTERVAL;
                print_error(
                    "Waiting for an address at which other hosts can reach this one. Loopback, link-local and container \
                     bridge addresses are used only if bind_addr or advertise_addr names them. For IPv6, set bind_addr to \"::\"",
                );
            }
            tokio::select! {
                _ = signals::next_termination(&mut signals) => return Ok(None),
                () = sleep(POLL_INTERVAL) => {}
            }
            if std::mem::replace(&mut seen, interfaces()) != seen {
                config = usher_config::load(flags)?;
            }
        }
        Ok(Some(config))
    })
}

/// Resolves with the new address, once the host has lost one that the agent uses and the configuration selects another.
pub(crate) fn watch(
    flags: AgentFlags,
    config: &Config,
    conditions: ConditionRegistry,
) -> impl Future<Output = IpAddr> + use<> {
    let in_use = [config.agent.advertise, config.agent.bind];
    // Behind NAT the advertised address was never the host's.
    let watched: Vec<IpAddr> =
        in_use.into_iter().filter(|it| !it.is_loopback() && !it.is_unspecified() && is_assigned(*it)).collect();
    // Without a data directory a restart would lose all state.
    let may_restart = config.agent.data_dir.is_some();
    async move {
        if watched.is_empty() {
            return std::future::pending().await;
        }
        let mut was_lost = false;
        let mut seen = Vec::new();
        loop {
            if was_lost {
                sleep(POLL_INTERVAL).await
            } else {
                sleep_to_tick(VERIFY_INTERVAL).await
            }
            let lost = watched.iter().find(|address| !is_assigned(**address));
            conditions.set(
                ConditionKind::AddressLost,
                "",
                lost.map(|address| format!("{address} is not assigned to any interface")),
            );
            match (std::mem::replace(&mut was_lost, lost.is_some()), lost) {
                (false, Some(address)) => {
                    error!(target: "agent", %address, "The agent's address is not assigned to this host")
                }
                (true, None) => info!(target: "agent", "The agent's address is assigned to this host again"),
                _ => {}
            }
            if lost.is_none() {
                seen.clear();
            } else if may_restart
                && std::mem::replace(&mut seen, interfaces()) != seen
                && let Some(address) = select_again(flags.clone(), in_use).await
            {
                return address;
            }
        }
    }
}

/// The address that a new start would advertise, if that start would use other addresses than `in_use`, and usable ones.
async fn select_again(flags: AgentFlags, in_use: [IpAddr; 2]) -> Option<IpAddr> {
    let loaded = tokio::task::spawn_blocking(move || usher_config::load(&flags)).await.ok()?;
    let config = loaded.inspect_err(|error| error!(target: "agent", %error, "Cannot select another address")).ok()?;
    let is_other = [config.agent.advertise, config.agent.bind] != in_use;
    (is_other && config.advertises_routable_address()).then_some(config.agent.advertise)
}

/// Whether the host has the address. This costs less than listing the interfaces.
fn is_assigned(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}
