//! Limit of open files. The usual default of 1,024 is too low for an agent that keeps a connection for each long poll
//! and each running check.

use tracing::warn;
use usher_platform::process::{open_file_limit, raise_open_file_limit};

/// Sum of all connection limits of an agent. The limit is not higher, because child processes inherit it, and some of
/// them close every possible file one by one.
const WANTED: u64 = 65_536;

/// Raises the limit to [`WANTED`], or as far as this process may.
pub fn raise_limit() {
    if let Err(error) = raise_open_file_limit(WANTED) {
        warn!(target: "agent", %error, limit = open_file_limit().unwrap_or_default(), "Cannot raise the limit of open files");
    }
}
