//! Registers containers and pods as services.
//!
//! ```text
//!   Docker's containers  ─┐ InstanceSource                         InstanceStore ┌─► the agent's services
//!                         ├─► SourceFeed ─► Reconciler: desired ≠ registered ─► ─┤
//!   Kubernetes' Services ─┘                                                      └─► a virtual node of the catalog
//! ```
//!
//! A source lists everything and then follows changes. The store is read back periodically, so nothing depends on a
//! single event, and a restart of the engine, the agent or the registrar needs no special handling. Instances stay when
//! the registrar exits, and the next run takes them over.

#![forbid(unsafe_code)]

pub mod docker;
mod instance;
pub mod kubernetes;
mod line_buffer;
mod reconciler;
mod state_session;
mod sync_loop;

pub use self::sync_loop::RegistrarReport;
