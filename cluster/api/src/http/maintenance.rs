//! Maintenance mode in responses.

pub(super) use usher_model::is_maintenance;

/// Health status of an instance in maintenance mode.
pub(super) const STATUS: &str = "maintenance";
