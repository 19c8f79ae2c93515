//! Changes that the commands for one target make in the catalog, for the log and for [`DeclaredTags`]. Pure.

use usher_catalog::command::Command;

use super::comparison::SyncMode;
use crate::{declared_tags::DeclaredTags, registrations::SyncTarget};

/// Changes of one target that were sent to the catalog.
#[derive(Debug)]
pub(super) struct SyncReport {
    pub(super) target: SyncTarget,
    mode: SyncMode,
    /// Whether something is registered, and not only removed.
    registers: bool,
    removed: Vec<SyncTarget>,
    /// Registered tags that others may change.
    tags: Option<Vec<String>>,
}

impl SyncReport {
    pub(super) fn new(target: &SyncTarget, mode: SyncMode, commands: &[Command]) -> Self {
        let mut report = Self { target: target.clone(), mode, registers: false, removed: Vec::new(), tags: None };
        for command in commands {
            match command {
                Command::Deregister(removal) if removal.service_id.is_empty() => {
                    report.removed.push(SyncTarget::Check(removal.check_id.clone()));
                }
                Command::Deregister(removal) => {
                    report.removed.push(SyncTarget::Service(removal.service_id.clone()));
                }
                Command::Register(registration) => {
                    report.registers = true;
                    let service = registration.service.as_ref().filter(|service| service.enable_tag_override);
                    report.tags = service.map(|service| service.tags.clone()).or(report.tags);
                }
                _ => {}
            }
        }
        report
    }

    /// Logs the changes, which the catalog has now.
    pub(super) fn finish(&self, declared_tags: &DeclaredTags) {
        if let (SyncTarget::Service(key), Some(tags)) = (&self.target, &self.tags) {
            declared_tags.mark_known(key, tags);
        }
        for removed in &self.removed {
            match self.mode {
                SyncMode::Registration => tracing::info!(target: "agent", "Deregistered {}", describe(removed)),
                // Somebody else has registered it on this node, or its removal could not be sent at once.
                SyncMode::AntiEntropy => tracing::warn!(
                    target: "agent",
                    "Removed from the catalog, because it is not registered at the agent of its node: {}",
                    describe(removed)
                ),
            }
        }
        if self.registers {
            tracing::info!(target: "agent", "Synced {}", describe(&self.target));
        }
    }
}

/// A target as the log names it. It is also the subject of a condition, so all spellings must give one text.
pub(super) fn describe(target: &SyncTarget) -> String {
    match target {
        SyncTarget::Node => "node info".to_owned(),
        SyncTarget::Service(id) => format!("service: service={}", id.folded()),
        SyncTarget::Check(id) => format!("check: check={}", id.folded()),
    }
}
