//! The handlers below `/v1`, a module for each area.

pub(crate) mod acl;
pub mod agent;
pub mod catalog;
pub(crate) mod coordinate;
pub(crate) mod event;
pub(crate) mod event_buffer;
pub mod kv;
pub(crate) mod operator;
pub mod prepared;
pub(crate) mod remote_action;
pub(crate) mod session;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod txn;
