//! An agent's interface to its host, with every call that differs by system.
//!
//! - [`fs`], [`net`], [`process`], [`host`] and [`service`] each have one interface, a file for each system, and a
//!   fallback for what only Linux has. [`error_codes`] and [`system`] tell errors and systems apart.
//! - [`optional_call`]: the calls that a sandbox may refuse, and their fallbacks.
//! - [`clock`]: the wall clock. [`blocking`]: work on blocking threads. [`tasks`]: background tasks and their shutdown.
//!   [`supervisor`]: their panics. [`thread_group`]: threads for urgent work.
//!   [`backoff`]: pauses between attempts. [`deadline_queue`]: deadlines by key. [`conditions`]: lasting faults.
//! - [`datadir`]: the data directory, its lock, and files that are replaced atomically.
//! - [`user`]: the change from root to another user, in a container.
//! - `simulation`, with the feature of that name: the simulated network, and disks that lose power. The crates of
//!   the cluster reach sockets, blocking threads and the wall clock only through this one, so that it can replace them.

#![allow(unsafe_code, reason = "calls of the system without a safe binding; each says why it is sound")]

pub mod backoff;
pub mod blocking;
pub mod clock;
pub mod conditions;
pub mod datadir;
pub mod deadline_queue;
pub mod error_codes;
pub mod fs;
pub mod host;
pub mod net;
pub mod optional_call;
pub mod process;
pub mod service;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod supervisor;
pub mod system;
pub mod tasks;
pub mod thread_group;
pub mod ticks;
pub mod user;

// The feature `portable` leaves out the only code that uses it.
#[cfg(all(target_os = "linux", not(linux)))]
use sd_notify as _;
