//! Maintenance mode in responses.

pub(crate) use usher_model::is_maintenance;

/// Health status of an instance in maintenance mode.
pub(crate) const STATUS: &str = "maintenance";
