//! Support for tests: simulations of whole clusters, which `usher_simulation` runs, and disks that lose power. Nothing here
//! has an effect outside the thread of a simulation and the directory of such a disk.

pub mod packet_loss;
pub mod path_faults;
pub mod pauses;
pub(crate) mod sockets;
pub mod sync_observer;
mod volatile_disk;

use std::{
    fs::File,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub(crate) use self::volatile_disk::mark_crash_point;
pub use self::volatile_disk::{PowerLoss, VolatileDisk};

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

/// Simulates the sync of a file or directory. Returns `false` if it needs a real one.
pub(crate) fn simulate_sync(file: &File) -> bool {
    sync_observer::notify();
    // The real disk outlasts every crash of a simulated host.
    is_running() || volatile_disk::sync(file)
}
