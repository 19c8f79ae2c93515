//! Registers the containers of Docker or Podman at the agent of their host, which runs their checks.
//!
//! A container without a check of its own gets a TTL check: a registrar in a container stops together with its engine,
//! and cannot remove it.

mod agent_store;
mod container;
mod engine_error;
mod engine_identity;
mod events;
mod networks;
mod source;
mod stopping;

use usher_client::ApiClient;

pub use self::container::ContainerOptions;
use self::{agent_store::AgentStore, source::DockerSource};
use super::sync_loop::{self, RegistrarReport};

/// Keeps the services of containers registered until the future is dropped.
pub async fn run(
    docker: &ApiClient,
    agent: &ApiClient,
    options: &ContainerOptions,
    report: &dyn Fn(RegistrarReport),
) -> ! {
    sync_loop::run(DockerSource::new(docker, agent.address(), options), AgentStore::new(agent, options), report).await
}
