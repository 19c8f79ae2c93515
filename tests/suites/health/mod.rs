//! Health checks: every type runs against a real target that passes, fails and recovers, and DNS and the API follow the
//! results. `USHER_BIN` may name another implementation; behaviour that only Usher promises is then left out.

mod alias;
#[cfg(unix)]
mod check_types;
mod checks;
mod draining;
mod healthy_services;
mod http;
#[cfg(unix)]
mod leases;
mod like_curl;
mod maintenance;
#[cfg(target_os = "linux")]
mod open_file_limit;
mod reaped;
mod reload;
mod restarts;
#[cfg(unix)]
mod scripts;
#[cfg(target_os = "linux")]
mod server_changes;
#[cfg(target_os = "linux")]
mod service_address;
mod shared_ids;
mod thresholds;
mod ttl;
