//! The keeper: the process of root that keeps the relay in `resolv.conf`, whoever rewrites that.
//!
//! It makes the relay the only name server for as long as that is safe:
//!
//! | evidence | the other name servers |
//! |---|---|
//! | the relay responds | are hidden |
//! | it does not | return until it does |
//! | the firewall cannot be opened, or a namespace reaches them and not the relay | return until `usher dns uninstall` |
//!
//! The last state lasts because a container copies the file before its network exists, and so before it can be probed.

mod containers;
mod firewall;
mod namespaces;
mod probe;
mod resolv_file;

use std::{
    convert::Infallible,
    fs, io,
    path::Path,
    time::{Duration, Instant},
};

use tokio::{
    sync::watch,
    time::{sleep, sleep_until},
};
use usher_platform::{
    fs::DirectoryWatch,
    net::{HostRoute, route_to},
    service::{self, OwnState},
};

pub use self::{containers::containers_with_relay, firewall::close_firewall};
use self::{
    firewall::{FirewallChanges, open_firewall},
    namespaces::{NamespaceWatch, ScanResult},
    resolv_file::ResolvFile,
};
use crate::{
    detection::SHARED_ADDRESS,
    executor::write_file,
    facts::{KEEPER_NOTICE, RESOLV_CONF},
    local_host::output_of,
    plan::add_shared_address,
};

/// Interval of the probes of the relay. The file is read at least as often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Probes in a row that the relay has to miss. Its service manager has restarted it by then.
const MAX_MISSED_PROBES: u32 = 3;
const NAMESPACE_INTERVAL: Duration = Duration::from_secs(3);

/// What the keeper knows. The relay is alone if it responds, and there is no obstacle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KeeperState {
    /// `None` before the first check, like the next one.
    is_relay_responding: Option<bool>,
    has_obstacle: Option<bool>,
    missed_probes: u32,
}

impl KeeperState {
    /// Returns whether the verdict on the relay has changed.
    fn record_probe(&mut self, has_responded: bool) -> bool {
        self.missed_probes = if has_responded { 0 } else { self.missed_probes.saturating_add(1) };
        let is_decided = has_responded || self.missed_probes >= MAX_MISSED_PROBES;
        is_decided && self.is_relay_responding.replace(has_responded) != Some(has_responded)
    }

    /// Whether the namespaces are to be probed. A relay that is down would seem unreachable from all of them.
    fn needs_scan(&self) -> bool {
        self.is_relay_responding == Some(true) && self.has_obstacle != Some(true)
    }

    /// An obstacle that was found meanwhile stays.
    fn record_clear_scan(&mut self) {
        self.has_obstacle.get_or_insert(false);
    }

    /// `None` while it is not known.
    fn may_hide(self) -> Option<bool> {
        match (self.is_relay_responding, self.has_obstacle) {
            (Some(false), _) | (_, Some(true)) => Some(false),
            (Some(true), Some(false)) => Some(true),
            (None, _) | (_, None) => None,
        }
    }
}

/// Puts the relay first whenever NetworkManager has rewritten the file. Runs until it fails.
///
/// NetworkManager has no setting for a further name server, other than a connection with an interface and an address. One on `lo`
/// removes other addresses from it, and one on another link gives the host a further address.
pub async fn keep_relay_first() -> io::Result<Infallible> {
    let state = watch::Sender::new(KeeperState { has_obstacle: Some(true), ..KeeperState::default() });
    keep_file(ResolvFile::new(RESOLV_CONF.into(), None), state.subscribe()).await
}

/// Keeps the relay the only name server in this file. Runs until it fails.
pub async fn keep_relay_alone(path: &Path) -> io::Result<Infallible> {
    let notice = fs::read_to_string(KEEPER_NOTICE).ok();
    notice.iter().for_each(|obstacle| log_obstacle(obstacle));
    let state = watch::Sender::new(KeeperState { has_obstacle: notice.map(|_| true), ..KeeperState::default() });
    let changes = FirewallChanges::subscribe();
    open_firewall_or_give_up(&state).await;
    tokio::select! {
        never = keep_firewall_open(&state, changes) => Ok(never),
        failure = keep_file(ResolvFile::with_saved_servers(path.to_owned()), state.subscribe()) => failure,
        never = watch_relay(&state) => Ok(never),
        never = watch_namespaces(&state, path) => Ok(never),
    }
}

async fn keep_file(mut file: ResolvFile, mut state: watch::Receiver<KeeperState>) -> io::Result<Infallible> {
    let changes = DirectoryWatch::open()?;
    let mut is_ready = false;
    loop {
        // A link may lead elsewhere at any time, or to a directory that does not exist yet.
        file.directories().iter().for_each(|directory| drop(changes.add(directory)));
        let may_hide = state.borrow_and_update().may_hide();
        let now = Instant::now();
        let due = may_hide.and_then(|may_hide| file.update(may_hide, now)).unwrap_or(now + CHECK_INTERVAL);
        if may_hide.is_some() && !std::mem::replace(&mut is_ready, true) {
            service::notify(OwnState::Ready)?;
        }
        tokio::select! {
            change = changes.next() => change?,
            _ = state.changed() => {}
            () = sleep_until(due.into()) => {}
        }
    }
}

async fn keep_firewall_open(state: &watch::Sender<KeeperState>, mut changes: FirewallChanges) -> Infallible {
    loop {
        changes.next().await;
        open_firewall_or_give_up(state).await;
    }
}

/// The rules stay after an obstacle, for the containers that have the relay already.
async fn open_firewall_or_give_up(state: &watch::Sender<KeeperState>) {
    if let Err(error) = open_firewall().await {
        record_obstacle(state, &format!("the firewall cannot be opened for containers: {error}"));
    }
}

async fn watch_relay(state: &watch::Sender<KeeperState>) -> Infallible {
    loop {
        let result = probe_relay().await;
        if state.send_if_modified(|state| state.record_probe(result.is_ok())) {
            match result {
                Ok(()) => tracing::info!(target: "agent.keeper", "The relay responds"),
                Err(error) => {
                    tracing::error!(target: "agent.keeper", %error, "The relay does not respond: restoring the other name servers")
                }
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// The host loses the address at a boot. Without it, the probe would go to the gateway.
async fn probe_relay() -> io::Result<()> {
    if route_to(SHARED_ADDRESS)? != HostRoute::Local {
        output_of(&add_shared_address()).await.map_err(io::Error::other)?;
    }
    probe::relay_from_host().await
}

async fn watch_namespaces(state: &watch::Sender<KeeperState>, path: &Path) -> Infallible {
    let mut namespaces = NamespaceWatch::default();
    let mut changes = state.subscribe();
    loop {
        let _sender_lives = changes.wait_for(KeeperState::needs_scan).await.is_ok();
        match namespaces.scan(&fs::read(path).unwrap_or_default()).await {
            ScanResult::Clear => state.send_modify(KeeperState::record_clear_scan),
            ScanResult::Suspicious => {}
            ScanResult::CutOff(name) => {
                record_obstacle(state, &format!("{name} reaches the name servers, but not the relay"))
            }
        }
        sleep(NAMESPACE_INTERVAL).await;
    }
}

/// Only the first one is recorded.
fn record_obstacle(state: &watch::Sender<KeeperState>, obstacle: &str) {
    if state.borrow().has_obstacle == Some(true) {
        return;
    }
    log_obstacle(obstacle);
    if let Err(error) = write_file(Path::new(KEEPER_NOTICE), obstacle.as_bytes()) {
        tracing::error!(target: "agent.keeper", %error, path = KEEPER_NOTICE, "Cannot save the reason");
    }
    state.send_modify(|state| state.has_obstacle = Some(true));
}

fn log_obstacle(reason: &str) {
    tracing::warn!(target: "agent.keeper", reason, "The other name servers stay beside the relay until 'usher dns uninstall'");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_relay_has_failed_after_three_missed_probes_in_a_row() {
        let mut state = KeeperState::default();
        let mut verdict_after = |probe| match (state.record_probe(probe == '+'), state.is_relay_responding) {
            (true, Some(true)) => 'R',
            (true, _) => 'F',
            (false, _) => '.',
        };
        assert_eq!("--++--+----+---".chars().map(&mut verdict_after).collect::<String>(), "..R......F.R..F");
    }

    #[test]
    fn namespaces_are_scanned_while_the_relay_responds_and_no_scan_ends_an_obstacle() {
        let mut state = KeeperState::default();
        assert!(!state.needs_scan());
        state.record_probe(true);
        state.record_clear_scan();
        assert!(state.needs_scan() && state.may_hide() == Some(true));
        assert!(!KeeperState { is_relay_responding: Some(false), ..state }.needs_scan());
        state.has_obstacle = Some(true);
        state.record_clear_scan();
        assert!(!state.needs_scan() && state.may_hide() == Some(false));
    }

    #[test]
    fn the_servers_are_hidden_only_on_evidence() {
        let values = [None, Some(false), Some(true)];
        let verdicts = values.map(|is_relay_responding| {
            values.map(|has_obstacle| KeeperState { is_relay_responding, has_obstacle, missed_probes: 0 }.may_hide())
        });
        assert_eq!(verdicts, [[None, None, Some(false)], [Some(false); 3], [None, Some(true), Some(false)]]);
    }
}
