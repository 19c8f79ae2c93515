//! TLS and secured clusters: certificates, tickets, rotation of secrets.

mod certificate_files;
mod rotation;
#[cfg(target_os = "linux")]
mod secure_check;
mod secured_agents;
mod tickets;
pub(crate) mod tls;
