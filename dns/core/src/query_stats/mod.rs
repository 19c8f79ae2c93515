//! Statistics of the last hour: queried names and their clients. Bounded in memory, and nearly free on the query path.
//!
//! ```text
//!   responder ─► QuerySamples: all of the first queries in a second, then fewer ─► end of a batch ─► QueryStatsTable
//! ```
//!
//! Covers only names in our own domains, whether their queries fail or not. With thousands of queries a second the
//! numbers are estimates; their sums are right.
//!
//! A thread records the first 64 queries of a second, and then a decreasing sample in which each record has a weight: a
//! few hundred a second.

mod samples;
mod table;

pub use self::{samples::QuerySamples, table::QueryStatsTable};
