//! The handlers below `/v1`, a module for each area.

pub mod agent;
pub mod catalog;
pub(crate) mod operator;
pub(crate) mod remote_action;
pub(crate) mod status;
