//! Statistics of the last hour: queried names and their clients. Bounded in memory, and nearly free on the query path.
//!
//! ```text
//!   responder ─► QuerySamples: all of the first queries in a second, then fewer ─► end of a batch ─► QueryStatsTable
//! ```
//!
//! Covers only names in our own domains, whether they exist or not. With thousands of queries a second the numbers are
//! estimates; their sums are right.

mod samples;
mod table;

use std::{net::IpAddr, time::SystemTime};

pub use self::{samples::QuerySamples, table::QueryStatsTable};

/// Minutes counted separately.
pub const MINUTES: usize = 60;

/// Names queried in the last hour, the most frequent first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryStats {
    pub names: Vec<NameStats>,
    /// Names that do not exist (NXDOMAIN).
    pub missing: Vec<NameStats>,
}

/// Queries for one name, and their clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameStats {
    /// The name, lower case, with a trailing dot.
    pub name: String,
    pub queries: u64,
    /// The same by minute, the oldest first.
    pub minutes: [u32; MINUTES],
    pub last: SystemTime,
    /// Clients by number of queries, the most active first. If a name has many, some are missing.
    pub clients: Vec<ClientStats>,
}

/// Queries of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientStats {
    pub address: IpAddr,
    /// Its queries since it was added to the table.
    pub queries: u64,
    pub last: SystemTime,
}
