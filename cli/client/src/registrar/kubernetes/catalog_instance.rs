//! An instance of a Kubernetes Service, as the catalog has it.

use usher_model::Service;

use crate::registrar::instance::RegistrarInstance;

#[derive(Debug, PartialEq)]
pub(super) struct CatalogInstance {
    pub(super) service: Service,
    /// Whether its readiness check passes. `None` if somebody has removed the check.
    pub(super) is_passing: Option<bool>,
}

impl RegistrarInstance for CatalogInstance {
    fn id(&self) -> &str {
        &self.service.id
    }

    fn name(&self) -> &str {
        &self.service.name
    }
}
