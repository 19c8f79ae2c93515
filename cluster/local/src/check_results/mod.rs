//! The way of a check result from the published registrations to the catalog.
//!
//! ```text
//!   health ─► published ─► schedule (what is due) ─► push_task ─► catalog
//! ```

pub(crate) mod push_task;
pub(crate) mod schedule;
