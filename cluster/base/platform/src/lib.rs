//! An agent's interface to its host. The crates of the cluster reach sockets, blocking threads and the wall clock only
//! through this one, so that a simulation can replace them.
//!
//! - [`net`]: sockets between agents. [`clock`]: the wall clock. [`blocking`]: work on blocking threads.
//! - [`tasks`]: background tasks and their shutdown. [`backoff`]: pauses between attempts.
//! - [`deadline_queue`]: deadlines by key.
//! - [`datadir`]: the data directory, its lock, and files that are replaced atomically.
//! - `simulation`, with the feature of that name: the simulated network, and bugs that tests reintroduce.

pub mod backoff;
pub mod blocking;
pub mod clock;
pub mod datadir;
pub mod deadline_queue;
pub mod net;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod tasks;
