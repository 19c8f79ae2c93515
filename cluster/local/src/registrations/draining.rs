//! Draining as a mark that an operator sets on a service. The mark has a file of its own, and outlasts reloads, registrations
//! and restarts until it is removed, or the service is. It may have an end. Pure.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};
use usher_model::{Service, ServiceId};

use super::{FileChange, LocalError, OperationEffect, RegistrationTable, SyncTarget};

/// Maximum number of retired services that are remembered. The oldest is forgotten.
const MAX_RETIRED: usize = 1024;

/// Contents of a mark's file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredDraining {
    pub(crate) id: ServiceId,
    /// Its end, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DrainingMarks {
    /// Each with its end.
    pub(super) marked: OrdMap<ServiceId, Option<u64>>,
    /// The services that nobody has registered since they got their mark. A later registration may be that of a successor.
    retired: Vector<ServiceId>,
}

impl DrainingMarks {
    /// Returns whether the mark is new, or lasts longer. None is shortened.
    fn set(&mut self, id: &ServiceId, until: Option<u64>) -> bool {
        self.allow_return(id);
        self.retired.push_back(id.clone());
        if self.retired.len() > MAX_RETIRED {
            self.retired.pop_front();
        }
        let is_longer = self.marked.get(id).is_none_or(|end| end.unwrap_or(u64::MAX) < until.unwrap_or(u64::MAX));
        if is_longer {
            self.marked.insert(id.clone(), until);
        }
        is_longer
    }

    pub(super) fn remove(&mut self, id: &ServiceId, effect: &mut OperationEffect) {
        if self.marked.remove(id).is_some() {
            effect.files.push(FileChange::RemoveDraining(id.clone()));
        }
    }

    /// Lets the holder of the service's lease register it again once it is gone.
    pub(super) fn allow_return(&mut self, id: &ServiceId) {
        if let Some(at) = self.retired.index_of(id) {
            self.retired.remove(at);
        }
    }
}

impl RegistrationTable {
    /// Whether the service was drained and then removed, so that the holder of its lease must not register it again.
    pub(crate) fn is_drained(&self, id: &ServiceId) -> bool {
        !self.services.contains_key(id) && self.draining.retired.contains(id)
    }

    /// The mark that ends first, with its end.
    pub(crate) fn next_draining_end(&self) -> Option<(u64, ServiceId)> {
        self.draining.marked.iter().filter_map(|(id, until)| Some(((*until)?, id.clone()))).min()
    }

    /// Restores saved marks. Those of unknown services wait for configuration files to declare these.
    pub(crate) fn restore_draining(&mut self, marks: Vec<StoredDraining>) {
        for StoredDraining { id, until } in marks {
            self.draining.set(&id, until);
            self.refresh_draining(&id);
        }
    }

    /// Sets or removes the mark. A service whose definition says so drains without one.
    pub(super) fn set_draining(
        &mut self,
        id: &ServiceId,
        enable: bool,
        until: Option<u64>,
        effect: &mut OperationEffect,
    ) -> Result<(), LocalError> {
        // The mark must hold if a reaped service recovers.
        self.revive(id, effect)?;
        if !self.services.contains_key(id) {
            return Err(LocalError::NoSuchService(id.to_string()));
        }
        if !enable {
            self.draining.remove(id, effect);
            self.draining.allow_return(id);
        } else if self.draining.set(id, until) {
            effect.files.push(FileChange::WriteDraining(id.clone(), until));
        }
        self.refresh_draining(id);
        effect.targets.push(SyncTarget::Service(id.clone()));
        Ok(())
    }

    /// Removes the saved marks of services that are gone. Call it when all services are known.
    pub(super) fn remove_orphaned_marks(&mut self, effect: &mut OperationEffect) {
        for id in self.draining.marked.clone().keys().filter(|id| !self.services.contains_key(*id)) {
            self.draining.remove(id, effect);
        }
    }

    fn refresh_draining(&mut self, id: &ServiceId) {
        let Some(entry) = self.services.get_mut(id) else { return };
        let draining = entry.declares_draining || self.draining.marked.contains_key(id);
        if entry.service.draining != draining {
            entry.service = Arc::new(Service { draining, ..Service::clone(&entry.service) });
            Arc::make_mut(&mut self.state).services.insert(entry.service.id.clone(), entry.service.clone());
        }
    }
}
