//! The way of a check result: from a run to the published registrations, and from there to the catalog.
//!
//! ```text
//!   health ─► queue (the newest of each check) ─► writer ─► published ─► schedule (what is due) ─► push_task ─► catalog
//! ```

pub(crate) mod push_task;
pub(crate) mod queue;
pub(crate) mod schedule;
