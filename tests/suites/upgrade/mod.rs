//! Released versions: their data opens, their interface stays, and their agents work with ours.

mod above_limits;
#[cfg(target_os = "linux")]
mod downgrade;
mod interface;
mod released_manual;
#[cfg(target_os = "linux")]
mod rolling;
mod secured;
mod stored_data;
