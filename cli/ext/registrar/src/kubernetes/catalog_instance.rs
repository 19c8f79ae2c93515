//! An instance of a Kubernetes Service, as the catalog has it.

use usher_model::{Service, registrar::SOURCE_KEY};

use crate::instance::RegistrarInstance;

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

    fn source(&self) -> Option<&str> {
        self.service.meta.get(SOURCE_KEY).map(String::as_str)
    }

    fn describe_conflict(&self, source: &str, _: bool) -> Option<String> {
        Some(format!(
            "another cluster has instances under the same name: give each its own -cluster, or use \
             -take-over={source} to replace them"
        ))
    }
}
