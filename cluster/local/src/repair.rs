//! Registers again, within seconds, what others remove from this agent's node in the catalog. What they add stays until
//! the next full sync.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use usher_catalog::{NodeEntry, Topic};
use usher_model::CheckRole;

use super::{LocalRegistry, catalog_sync::comparison::SyncMode, registrations::SyncTarget};

/// Delay after a change of the node, and up to as much again: a script may remove all nodes at once.
const DELAY: Duration = Duration::from_secs(1);
/// Repairs in a row, after which the next full sync is left to do it.
const MAX_ATTEMPTS: usize = 8;

/// Runs until `stop`.
pub async fn run(local: Arc<LocalRegistry>, stop: CancellationToken) {
    let name = local.sync.node().name.clone();
    let mut changes = local.catalog.watch(Topic::Node(name.as_str().into()));
    let entry = || local.sync.catalog_entry();
    let repairing = async {
        // The versions of the node since the last repair.
        let mut versions: Vec<Arc<NodeEntry>> = Vec::new();
        loop {
            changes.changed().await;
            versions.extend(entry());
            // A repair that is undone at once may not show as a change, so each is looked at again.
            for _ in 0..MAX_ATTEMPTS {
                tokio::time::sleep(DELAY.mul_f64(1.0 + rand::random::<f64>())).await;
                let targets = local.damaged_targets(&versions, entry().as_deref());
                if targets.is_empty() {
                    break;
                }
                if local.push_targets(targets, SyncMode::AntiEntropy).await.is_err() {
                    local.request_full_sync();
                    break;
                }
            }
            versions = Vec::from_iter(entry());
        }
    };
    stop.run_until_cancelled(repairing).await;
}

impl LocalRegistry {
    /// The registrations of which one of the `earlier` versions of the node had more than the `current` one, and those that
    /// have the leader's check in place of a result.
    fn damaged_targets(&self, earlier: &[Arc<NodeEntry>], current: Option<&NodeEntry>) -> Vec<SyncTarget> {
        let records = self.registrations.load();
        let own_id = self.sync.node().id.clone();
        if current.is_some_and(|entry| !entry.node.id.is_empty() && entry.node.id != own_id) {
            return Vec::new();
        }
        let mut targets = BTreeSet::new();
        // Without access control nothing is hidden: a registration may have been removed before any version showed it.
        let is_all_visible = !earlier.is_empty() && !self.sync.has_access_control();
        let registered = is_all_visible.then(|| Arc::new(self.node_entry(records.state())));
        for entry in earlier.iter().chain(&registered) {
            targets.extend(current.is_none().then_some(SyncTarget::Node));
            let services = entry.services.iter().filter(|it| current.is_none_or(|now| now.service(&it.id).is_none()));
            let registered = services.map(|it| it.id.clone()).filter(|key| records.service(key).is_some());
            targets.extend(registered.map(SyncTarget::Service));
            let checks = entry.checks.iter().filter(|it| current.is_none_or(|now| now.check(&it.id).is_none()));
            targets.extend(checks.filter_map(|it| records.target_of_check(&it.id)));
        }
        let stand_ins = current.iter().flat_map(|entry| &entry.checks).filter(|it| it.role() == CheckRole::Unreported);
        targets.extend(stand_ins.map(|check| SyncTarget::Service(check.service_id.clone())));
        Vec::from_iter(targets)
    }
}
