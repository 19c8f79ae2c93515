//! Support for simulations of whole clusters, which `usher_simulation` runs. Outside the thread of a simulation
//! nothing here has an effect.

mod bug;
pub mod packet_loss;
pub(crate) mod sockets;
pub mod synced_files;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use self::bug::Bug;

/// Wall clock at the start of every simulation, in 2027.
pub const EPOCH: Duration = Duration::from_secs(1_800_000_000);

/// Whether the caller runs on a simulated host.
pub fn is_running() -> bool {
    turmoil::in_simulation()
}

/// Wall clock of the simulated host that the caller runs on.
pub(crate) fn wall_clock() -> Option<SystemTime> {
    turmoil::sim_elapsed().map(|elapsed| UNIX_EPOCH + EPOCH + elapsed)
}
