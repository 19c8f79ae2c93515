//! Programs of other projects with Usher: resolvers, secondaries, monitoring, containers, and Consul itself.

mod applications;
mod dashboards;
mod databases;
mod deploys;
mod eureka;
mod guides;
mod migration;
mod nomad;
mod podman;
mod prometheus;
mod recorded_clients;
pub(crate) mod resolvers;
mod zone_files;
