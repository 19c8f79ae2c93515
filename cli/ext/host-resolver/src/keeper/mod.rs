//! The keeper: the process of root that keeps the relay in `resolv.conf`, whoever rewrites that.
//!
//! It makes the relay the only name server for as long as that is safe:
//!
//! | evidence | the other name servers |
//! |---|---|
//! | the relay responds, and answers other names as well as they do | are hidden |
//! | it does not | return until it does |
//! | a namespace reaches them and not the relay, or the first of them forwards to the relay | return until `usher dns uninstall` |
//!
//! The last state lasts because its evidence ends with it. A container also copies the file before its network exists, and so
//! before it can be probed.
//!
//! The relay must be alone because musl asks all servers at once, and c-ares turns to the next one after any SERVFAIL. So the
//! server of a VPN client is hidden, too. A line that is added above the relay's stays, behind three lines for the relay,
//! because such clients look for it when they disconnect. The keeper leaves the file alone once another resolver has taken it
//! over.

mod containers;
mod firewall;
mod namespaces;
mod other_names;
mod probe;
mod resolv_file;
mod state;

use std::{
    fs,
    future::pending,
    io,
    net::IpAddr,
    path::Path,
    time::{Duration, Instant},
};

use tokio::{
    sync::{Notify, watch},
    time::{sleep, sleep_until, timeout},
};
use usher_net::dns::upstream::LogThrottle;
use usher_platform::{
    fs::DirectoryWatch,
    net::{HostRoute, route_to},
    service::{self, OwnState},
};

pub use self::{
    containers::containers_with_relay,
    firewall::close_firewall,
    other_names::{OtherNames, check_other_names},
};
use self::{
    firewall::{FirewallChanges, open_firewall},
    namespaces::{NamespaceWatch, ScanResult},
    resolv_file::ResolvFile,
    state::{KeeperState, RelayRole},
};
use crate::{
    detection::{FORWARDER, SHARED_ADDRESS},
    executor::write_file,
    facts::{KEEPER_NOTICE, RESOLV_CONF, RESOLVCONF_RECORD},
    hidden_servers::is_taken_over,
    local_host::output_of,
    plan::add_shared_address,
    relay::{RelayPlacement, ServerList, read_server_list},
    route::DNS_PORT,
};

/// Interval of the probes of the relay. The file is read at least as often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const NAMESPACE_INTERVAL: Duration = Duration::from_secs(3);
/// Interval of the comparisons with the name servers. After a lost one, or a change of the firewall, it is [`CHECK_INTERVAL`].
const COMPARISON_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which the first verdict waits for name servers that do not respond.
const FIRST_COMPARISON_TIME: Duration = Duration::from_secs(2);

/// Puts the relay first whenever NetworkManager has rewritten the file, until `stop` resolves.
///
/// NetworkManager has no setting for a further name server, other than a connection with an interface and an address. One on `lo`
/// removes other addresses from it, and one on another link gives the host a further address.
pub async fn keep_relay_first(stop: impl Future<Output = ()>) -> io::Result<()> {
    let state = watch::Sender::new(KeeperState::new(Some(true)));
    let mut file = ResolvFile::new(RESOLV_CONF.into(), None);
    tokio::select! {
        failure = keep_file(&mut file, state.subscribe()) => failure.map(drop),
        () = stop => Ok(()),
    }
}

/// Keeps the relay the only name server in this file, and restores the others when `stop` resolves.
pub async fn keep_relay_alone(path: &Path, stop: impl Future<Output = ()>) -> io::Result<()> {
    let notice = fs::read_to_string(KEEPER_NOTICE).ok();
    notice.iter().for_each(|obstacle| log_obstacle(obstacle));
    let state = watch::Sender::new(KeeperState::new(notice.is_some().then_some(true)));
    let mut file = ResolvFile::with_saved_servers(path.to_owned());
    let firewall_changes = FirewallChanges::subscribe();
    let firewall_log = LogThrottle::default();
    try_to_open_firewall(&firewall_log).await;
    let firewall_changed = Notify::new();
    tokio::select! {
        failure = keep_file(&mut file, state.subscribe()) => return failure.map(drop),
        never = keep_firewall_open(firewall_changes, &firewall_log, &firewall_changed) => never,
        never = watch_relay(&state) => never,
        never = watch_other_names(&state, path, &firewall_changed) => never,
        never = limit_first_comparison(&state) => never,
        never = watch_namespaces(&state, path) => never,
        () = stop => {}
    }
    file.update(RelayRole::Unreliable, Instant::now());
    file.restore_copy(Path::new(RESOLVCONF_RECORD))
}

async fn keep_file(file: &mut ResolvFile, mut state: watch::Receiver<KeeperState>) -> io::Result<!> {
    let changes = DirectoryWatch::open()?;
    let mut is_ready = false;
    loop {
        // A link may lead elsewhere at any time, or to a directory that does not exist yet.
        file.directories().iter().for_each(|directory| drop(changes.add(directory)));
        let role = state.borrow_and_update().relay_role();
        let now = Instant::now();
        let due = role.and_then(|role| file.update(role, now)).unwrap_or(now + CHECK_INTERVAL);
        if role.is_some() && !std::mem::replace(&mut is_ready, true) {
            service::notify(OwnState::Ready)?;
        }
        tokio::select! {
            change = changes.next() => change?,
            _ = state.changed() => {}
            () = sleep_until(due.into()) => {}
        }
    }
}

/// The rules stay after an obstacle, for the containers that have the relay already.
async fn keep_firewall_open(mut changes: FirewallChanges, log: &LogThrottle, changed: &Notify) -> ! {
    loop {
        changes.next().await;
        try_to_open_firewall(log).await;
        changed.notify_one();
    }
}

/// A chain that cannot be changed may well let the relay's packets pass. The probes tell.
async fn try_to_open_firewall(log: &LogThrottle) {
    if let Err(error) = open_firewall().await
        && log.admit().is_some()
    {
        tracing::info!(
            target: "agent.keeper", %error,
            "Cannot add rules to a chain of the firewall. It has to admit containers to port {DNS_PORT} of {SHARED_ADDRESS} itself"
        );
    }
}

async fn watch_relay(state: &watch::Sender<KeeperState>) -> ! {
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

async fn watch_other_names(state: &watch::Sender<KeeperState>, path: &Path, firewall_changed: &Notify) -> ! {
    loop {
        wait_until_probes_matter(state).await;
        // The servers of such a file are another resolver's business.
        if !is_taken_over(&fs::read(path).unwrap_or_default()) {
            let list = server_list(path);
            find_loop(state, &list).await;
            let result = other_names::compare(probe::relay(), &list).await;
            if state.send_if_modified(|state| state.record_comparison(result)) {
                log_comparison(result);
            }
        }
        sleep(CHECK_INTERVAL).await;
        if !state.borrow().is_in_doubt() {
            let _is_due =
                timeout(COMPARISON_INTERVAL.saturating_sub(CHECK_INTERVAL), firewall_changed.notified()).await;
        }
    }
}

async fn limit_first_comparison(state: &watch::Sender<KeeperState>) -> ! {
    wait_until_probes_matter(state).await;
    sleep(FIRST_COMPARISON_TIME).await;
    state.send_if_modified(KeeperState::assume_relaying);
    pending().await
}

fn log_comparison(result: OtherNames) {
    match result {
        OtherNames::Relayed => tracing::info!(target: "agent.keeper", "The relay answers other names"),
        OtherNames::RelayFails(server) => tracing::error!(
            target: "agent.keeper", %server,
            "A name server answers, and the relay does not: restoring the other name servers. Check that the firewall lets the \
             user nobody reach it"
        ),
        OtherNames::Unanswered => {}
    }
}

/// A resolver on this host may take its own servers from the file, and then has none but the relay.
async fn find_loop(state: &watch::Sender<KeeperState>, list: &ServerList) {
    let Some(first) = list.servers.first() else { return };
    let is_local =
        matches!(first.ip(), IpAddr::V4(address) if route_to(address).is_ok_and(|it| it == HostRoute::Local));
    if is_local && probe::forwards_to_relay(*first).await {
        record_obstacle(state, &format!("the name server {} forwards to the relay", first.ip()));
    }
}

async fn wait_until_probes_matter(state: &watch::Sender<KeeperState>) {
    let _sender_lives = state.subscribe().wait_for(KeeperState::needs_probes).await.is_ok();
}

fn server_list(path: &Path) -> ServerList {
    read_server_list(path, RelayPlacement::Alone, (FORWARDER, DNS_PORT).into())
}

async fn watch_namespaces(state: &watch::Sender<KeeperState>, path: &Path) -> ! {
    let mut namespaces = NamespaceWatch::default();
    loop {
        wait_until_probes_matter(state).await;
        match namespaces.scan(&server_list(path).servers).await {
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
