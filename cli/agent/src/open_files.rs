//! Limit of open files. The usual default of 1,024 is too low for an agent that keeps a connection for each long poll
//! and each running check.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

/// Sum of all connection limits of an agent. The limit is not higher, because child processes inherit it, and some of
/// them close every possible file one by one.
const WANTED: u64 = 65_536;

/// Raises the limit to [`WANTED`], or as far as this process may.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.map_or(WANTED, |maximum| maximum.min(WANTED));
    if current.is_none_or(|current| current >= wanted) {
        return;
    }
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }) {
        warn!(target: "agent", %error, limit = current.unwrap_or_default(), "Cannot raise the limit of open files");
    }
}
