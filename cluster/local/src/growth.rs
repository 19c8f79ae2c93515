//! Refuses registrations that would take an instance or this node above a [limit](usher_model::limits), together with what
//! is registered already.

use std::collections::HashSet;

use usher_model::{
    CheckId, ServiceDefinition,
    check::CheckSpec,
    limits::{InstanceSize, LimitExceeded, NodeSize},
};

use super::{
    LocalRegistry,
    from_definition::{self},
};

impl LocalRegistry {
    /// Checks the registration of a service whose checks have these ids. Without `replace` its other checks stay.
    pub(crate) fn check_service_growth(
        &self,
        definition: &ServiceDefinition,
        checks: &[CheckId],
        replace: bool,
    ) -> Result<(), LimitExceeded> {
        let id = &definition.effective_id();
        let registrations = self.registrations();
        let Some(known) = registrations.service(id) else {
            return self.check_node_growth(|size| size.instances += 1);
        };
        let mut all: HashSet<CheckId> = registrations.checks_of(id).map(|check| check.id.clone()).collect();
        let before = InstanceSize::of(known, all.len());
        all.retain(|_| !replace);
        all.extend(checks.iter().map(|check| registrations.own_id(check, id)));
        InstanceSize::new(id, &definition.name, &definition.tags, all.len()).check_growth(before, id)
    }

    /// Checks the registration of a check with the id `key`.
    pub(crate) fn check_check_growth(&self, key: &CheckId, spec: &CheckSpec) -> Result<(), LimitExceeded> {
        let registrations = self.registrations();
        let known = registrations.check(&registrations.own_id(key, &spec.service_id));
        if spec.service_id.is_empty() {
            let node = self.node_name();
            let before = known.map_or(0, |known| NodeSize::check_bytes(&node, known));
            let check = from_definition::check(&node, spec, "", None, known.map(|known| &**known));
            return self
                .check_node_growth(|size| size.bytes += NodeSize::check_bytes(&node, &check).saturating_sub(before));
        }
        // Replacing a check does not change their number.
        if known.is_some() {
            return Ok(());
        }
        let Some(service) = registrations.service(&spec.service_id) else { return Ok(()) };
        let checks = registrations.checks_of(&spec.service_id).count();
        InstanceSize::of(service, checks + 1).check_growth(InstanceSize::of(service, checks), &service.id)
    }

    /// Judges by the catalog's entry of this node, in which the node's own checks are found without reading the others.
    fn check_node_growth(&self, grow: impl FnOnce(&mut NodeSize)) -> Result<(), LimitExceeded> {
        let name = self.node_name();
        let before = self.sync.catalog_entry().map_or_default(|entry| entry.size());
        let mut after = before;
        grow(&mut after);
        after.check_growth(before, &name)
    }
}
