//! Keeps the signer of answers up to date with the zone's keys in the catalog.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::sleep;
use usher_catalog::{SubscriptionKey, Topic};
use usher_dns_core::dnssec::ZoneSigner;
use usher_platform::conditions::ConditionKind;

use super::server_state::DnsServerState;

/// Delay before the next attempt after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// Maximum time between checks of the keys' schedule.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(3600);

/// Updates the signer until the future is dropped.
pub(super) async fn run(state: Arc<DnsServerState>) {
    let mut reloads = state.reloads.subscribe();
    let mut has_warned = false;
    let unsigned = state.conditions().guard(ConditionKind::DnssecUnsigned, "");
    loop {
        let mut changed = state.catalog().watch(Topic::Signing);
        if !state.signs() {
            unsigned.set(None);
            state.set_signer(None);
            if reloads.changed().await.is_err() {
                return;
            }
            continue;
        }
        // The subscription keeps the keys up to date on client agents.
        let lease = match state.source() {
            Some(source) => match source.subscribe(SubscriptionKey::Signing).await {
                Ok(lease) => Some(lease),
                Err(_) => {
                    sleep(RETRY).await;
                    continue;
                }
            },
            None => None,
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let keys = state.catalog().state().signing_keys().cloned();
        // On a server, missing keys may only mean that its catalog is not loaded yet.
        let keys_are_hidden = keys.is_none() && lease.is_some();
        if keys_are_hidden && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("DNS answers are not signed: this agent's token lacks keyring:read");
        }
        let signer = keys.and_then(|keys| ZoneSigner::new(&keys.keys, now));
        let reason = if keys_are_hidden { "this agent's token lacks keyring:read" } else { "there is no usable key" };
        unsigned.set(signer.is_none().then(|| reason.to_owned()));
        let pause = signer
            .as_ref()
            .and_then(ZoneSigner::expires_at)
            .map_or(MAX_POLL_INTERVAL, |expires_at| Duration::from_secs(expires_at - now));
        state.set_signer(signer);
        tokio::select! {
            () = changed.changed() => {}
            () = sleep(pause.min(MAX_POLL_INTERVAL)) => {}
            reloaded = reloads.changed() => if reloaded.is_err() { return },
        }
    }
}
