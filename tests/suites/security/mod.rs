//! TLS and secured clusters: certificates, tickets, rotations and restores.

mod certificate_files;
pub(crate) mod closed_cluster;
#[cfg(target_os = "linux")]
mod expiry;
#[cfg(target_os = "linux")]
mod lost_servers;
#[cfg(target_os = "linux")]
mod open_clusters;
#[cfg(target_os = "linux")]
mod remote_access;
mod restore;
mod rotation;
#[cfg(unix)]
mod secrets_in_messages;
#[cfg(target_os = "linux")]
mod secure_check;
mod secured_agents;
#[cfg(unix)]
mod teams;
mod tickets;
pub(crate) mod tls;
