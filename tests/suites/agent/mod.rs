//! One agent: its process, its configuration, its disk and its own registrations.

pub(crate) mod configuration;
mod definition_files;
#[cfg(target_os = "linux")]
mod disk;
mod durability;
mod local_registrations;
#[cfg(target_os = "linux")]
mod malformed_input;
#[cfg(debug_assertions)]
mod panics;
#[cfg(unix)]
mod process;
#[cfg(all(target_os = "linux", target_arch = "x86_64", not(feature = "portable")))]
mod refused_calls;
mod refused_starts;
mod registration_warnings;
mod service_fields;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod service_manager;
mod variables;
