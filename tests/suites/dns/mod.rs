//! DNS of the built agent: the transports (TCP, TLS, HTTPS and QUIC), permissions, and query statistics.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod address_families;
mod client_permissions;
#[cfg(unix)]
mod connection_limits;
#[cfg(target_os = "linux")]
mod differential;
mod encrypted;
pub(crate) mod encrypted_clients;
mod explain;
#[cfg(target_os = "linux")]
mod failover;
mod host_names;
mod kdig;
mod payload_size;
mod ports;
#[cfg(target_os = "linux")]
mod published_metadata;
mod query_metrics;
#[cfg(target_os = "linux")]
mod query_reports;
mod query_stats;
mod query_tail;
#[cfg(target_os = "linux")]
mod stable_names;
mod traffic_rules;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod udp_backends;
#[cfg(target_os = "linux")]
mod update_programs;
mod updates;
mod usable_answers;
mod verdict;
mod zone_files;
mod zone_judge;
#[cfg(target_os = "linux")]
mod zone_transfers;
#[cfg(target_os = "linux")]
mod zones;
