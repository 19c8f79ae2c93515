//! Clusters of the built binary: bootstrap, loss and return of servers, client agents, keys, and operator commands.
//!
//! Every test starts its own agents on its own loopback addresses. `faults` needs network namespaces.

mod auto_join;
#[cfg(target_os = "linux")]
mod backups;
mod bootstrap;
mod changed_addresses;
mod changed_hosts;
mod clients;
mod clones;
mod coordinates;
mod damaged_logs;
mod datacenters;
mod dnssec;
mod emptied_hosts;
mod events;
mod faults;
#[cfg(target_os = "linux")]
mod fleet;
mod gossip_keys;
mod host_identity;
mod large_data;
mod linearizability;
mod members;
mod outages;
mod peers_json;
mod pool_joins;
mod restarts;
mod rollouts;
mod server_port;
mod servers;
mod service_reads;
mod sessions;
mod snapshots;
mod tls;
mod two_clusters;
mod zone_transfers;
