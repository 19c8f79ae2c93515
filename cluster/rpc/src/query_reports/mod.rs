//! The names that each node was queried for in the last hour, as servers know them.
//!
//! ```text
//!   an agent's statistics ─► QueryReport ─► one server ─► the other servers ─► QueryReportTable ─► summary
//! ```
//!
//! A report has the whole hour of its process, and replaces the one before. So a lost or repeated report does no harm, a new
//! server has everything after one round, and nothing depends on Raft or on a leader. `agent::query_reporting` sends them;
//! all that is here is pure.

mod failed_names;
pub mod limits;
mod node_report;
mod packed;
mod report;
mod summary;
mod table;
#[cfg(test)]
mod tests;

pub use self::{
    failed_names::{FailedName, FailedNames, failed_names},
    node_report::NodeReport,
    report::QueryReport,
    summary::{QuerySubject, QuerySummary},
    table::QueryReportTable,
};
