//! DNS of the built agent: the transports (TCP, TLS, HTTPS and QUIC), permissions, and query statistics.

mod address_families;
mod client_permissions;
mod connection_limits;
mod encrypted;
mod encrypted_clients;
mod explain;
mod failover;
mod io_uring;
mod kdig;
mod payload_size;
mod ports;
mod query_metrics;
mod query_stats;
mod update_programs;
mod updates;
mod zone_files;
mod zone_transfers;
