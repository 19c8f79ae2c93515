//! Builds a new version of each transferable zone for every revision of the catalog that changes it.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Instant,
};

use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
};
use usher_catalog::Revision;
use usher_dns_core::{
    transferable_zones::TransferableZones,
    zone_transfer::{ZoneBuilder, ZoneSource, ZoneVersion},
};

use super::{answer_snapshot::AnswerInputs, notify, server_state::DnsServerState};

/// The state of all zones between revisions.
#[derive(Default)]
struct ZonePublisher {
    builders: HashMap<Vec<u8>, ZoneBuilder>,
    inputs: Option<AnswerInputs>,
}

/// Publishes versions until the future is dropped.
pub(super) async fn run(state: Arc<DnsServerState>) {
    let mut reloads = state.reloads.subscribe();
    let mut publisher = ZonePublisher::default();
    loop {
        let zones = state.transferable_zones();
        // Client agents hold only parts of the catalog.
        if zones.is_empty() || state.source().is_some() {
            publisher = ZonePublisher::default();
            if reloads.changed().await.is_err() {
                return;
            }
            continue;
        }
        let published = watch::Sender::new(());
        let mut notifiers = JoinSet::new();
        for address in state.notified() {
            notifiers.spawn(notify::run(address, state.clone(), published.subscribe()));
        }
        let revisions = state.revisions();
        loop {
            let revision = tokio::select! {
                reloaded = reloads.changed() => match reloaded {
                    Ok(()) => break,
                    Err(_) => return,
                },
                revision = revisions.next() => revision,
            };
            let shared_state = state.clone();
            let zones = zones.clone();
            let task = tokio::task::spawn_blocking(move || publisher.publish(&shared_state, &zones, &revision));
            publisher = match task.await.map_err(JoinError::try_into_panic) {
                Ok(publisher) => publisher,
                Err(Ok(reason)) => std::panic::resume_unwind(reason),
                // The runtime shuts down.
                Err(Err(_)) => return,
            };
            published.send_replace(());
        }
    }
}

impl ZonePublisher {
    fn publish(mut self, state: &DnsServerState, zones: &TransferableZones, revision: &Revision) -> Self {
        let snapshot = state.snapshot_at(revision.state.clone());
        let inputs = snapshot.inputs();
        let same_settings = self.inputs.replace(inputs.clone()) == Some(inputs);
        let source = ZoneSource { context: snapshot.context(), state: revision.state.clone(), same_settings };
        let mut newer = BTreeMap::new();
        for zone in zones.iter() {
            let builder = self.builders.entry(zone.origin.clone()).or_default();
            let previous = state.zone_version(&zone.origin);
            let number = (revision.state.client_index(), revision.missed);
            let next = ZoneVersion::next(previous.as_deref(), builder, &source, &zone.origin, number, Instant::now());
            newer.extend(next.map(|next| (zone.origin.clone(), Arc::new(next))));
        }
        state.publish(zones, newer);
        self
    }
}
